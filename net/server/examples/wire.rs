//! The network layer without a store, for measuring the cost of an RPC and testing the protocol.
//!
//! `cargo run --release -p reeve-net --example wire -- [PORT] [REACTORS]` serves on 127.0.0.1. `/wire.Wire/Empty` returns an empty
//! message, `/wire.Wire/Echo` returns the request, `/wire.Wire/Later` returns the request after yielding to the event loop once,
//! and `/wire.Wire/Stream` echoes every request as it arrives.

use bytes::Bytes;
use reeve_net::client_port::{Server, ServerOptions};
use reeve_net::endpoints::{
    Check, Endpoints, Health, HealthRequest, Source, SourceFuture, Versions,
};
use reeve_net::grpc::Router;
use reeve_net::http2::Limits;
use reeve_net::reactor::{self, Capacity, MailboxReceiver, Reactors, mailbox};
use reeve_net::transport::{
    Acceptor, Arrival, ListenAddress, Listener, Placement, Traffic, UrlListener,
};
use std::error::Error;
use std::future::ready;
use std::rc::Rc;
use std::sync::{Arc, Mutex};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn router() -> Router {
    let mut router = Router::new();
    router.unary_deferred("/wire.Wire/Empty", |_, _, responder| {
        responder.finish(Ok(Bytes::new()))
    });
    router.unary("/wire.Wire/Echo", |_, message| async move { Ok(message) });
    router.unary("/wire.Wire/Later", |_, message| async move {
        reactor::yield_now().await;
        Ok(message)
    });
    router.streaming(
        "/wire.Wire/Stream",
        |_, mut requests, responses| async move {
            while let Some(message) = requests.next().await? {
                if responses.send(message).await.is_err() {
                    break;
                }
            }
            Ok(())
        },
    );
    router
}

/// A source that is always healthy.
struct Healthy;

impl Source for Healthy {
    fn health(&self, _: HealthRequest) -> SourceFuture<Health> {
        Box::pin(ready(Health {
            healthy: true,
            reason: String::new(),
        }))
    }

    fn versions(&self) -> Versions {
        let version = || "3.7.0".to_owned();
        Versions {
            server: version(),
            cluster: version(),
            storage: version(),
        }
    }

    fn has_authorization(&self) -> bool {
        false
    }

    fn check(&self, _: Check) -> SourceFuture<Result<(), String>> {
        Box::pin(ready(Ok(())))
    }

    fn readings(&self) -> SourceFuture<String> {
        Box::pin(ready(String::new()))
    }

    fn raft_status(&self) -> String {
        "{}".to_owned()
    }
}

async fn run(index: usize, arrivals: MailboxReceiver<Arrival>) {
    let options = ServerOptions {
        reactor: index,
        limits: Limits::default(),
        router: router(),
        endpoints: Endpoints::new(Rc::new(Healthy)),
        credentials: None,
    };
    Server::new(options).run(arrivals).await;
}

fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let port = arguments.next().map_or(Ok(50051), |port| port.parse())?;
    let reactors = arguments.next().map_or(Ok(1), |count| count.parse())?;
    let address = ListenAddress::Tcp(([127, 0, 0, 1], port).into());
    let listener = UrlListener {
        listener: Listener::bind(&address, false)?,
        is_secure: false,
        traffic: Traffic::Any,
    };
    let (senders, receivers): (Vec<_>, Vec<_>) = (0..reactors)
        .map(|_| {
            mailbox(Capacity {
                system: 1,
                client: 4096,
            })
        })
        .unzip();
    let placement = Placement::new(senders, reactor::raise_descriptor_limit() as usize - 150);
    let receivers = Arc::new(Mutex::new(
        receivers.into_iter().map(Some).collect::<Vec<_>>(),
    ));
    let acceptor = Arc::new(Mutex::new(Some((listener, placement))));
    let running = Reactors::start(reactors, move |index| {
        let arrivals = receivers.lock().ok().and_then(|mut all| all[index].take());
        let acceptor = acceptor
            .lock()
            .ok()
            .and_then(|mut acceptor| acceptor.take());
        async move {
            if let Some((listener, placement)) = acceptor {
                reactor::spawn(Acceptor::new(listener, placement).run()).detach();
            }
            if let Some(arrivals) = arrivals {
                run(index, arrivals).await;
            }
        }
    })?;
    running.join()?;
    Ok(())
}
