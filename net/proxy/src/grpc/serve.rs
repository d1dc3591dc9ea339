//! Connections of clients: gRPC by HTTP/2, pages by HTTP/1.1 and HTTP/2, on the same port.

use super::{Proxy, router};
use crate::options::GrpcProxy;
use crate::process::ACCEPT_PAUSE;
use crate::tls::Accepting;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use reeve_log as log;
use socket2::{SockRef, TcpKeepalive};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::time::timeout;

/// Time for a client's greeting, and for the head of a request by HTTP/1.1.
const PATIENCE: Duration = Duration::from_secs(30);

/// Clients are not checked more often, nor given less time, as with etcd.
const LEAST_INTERVAL: Duration = Duration::from_secs(1);

/// What a client may send of requests that are not read yet: in one stream, and on one connection.
const WINDOWS: (u32, u32) = (1 << 20, 8 << 20);

/// Requests that a client may give up at once before they are looked at. Beyond that its connection ends.
const GIVEN_UP: usize = 1024;

/// Headers of a request are no larger.
const LARGEST_HEAD: u32 = 64 << 10;

/// What connections are served with.
#[derive(Clone)]
pub(super) struct Server {
    builder: Arc<Builder<TokioExecutor>>,
    proxy: Arc<Proxy>,
    /// Only pages are served.
    is_for_pages: bool,
}

impl Server {
    pub(super) fn new(options: &GrpcProxy, proxy: Arc<Proxy>) -> Self {
        let interval = options.grpc_keepalive_interval.0;
        let streams = match options.max_concurrent_streams {
            0 => u32::MAX,
            most => most,
        };
        let mut builder = Builder::new(TokioExecutor::new());
        builder
            .http1()
            .timer(TokioTimer::new())
            .header_read_timeout(PATIENCE);
        builder
            .http2()
            .timer(TokioTimer::new())
            .max_concurrent_streams(streams)
            .max_header_list_size(LARGEST_HEAD)
            .max_pending_accept_reset_streams(GIVEN_UP)
            .initial_stream_window_size(WINDOWS.0)
            .initial_connection_window_size(WINDOWS.1)
            .keep_alive_interval((!interval.is_zero()).then_some(interval.max(LEAST_INTERVAL)))
            .keep_alive_timeout(options.grpc_keepalive_timeout.0.max(LEAST_INTERVAL));
        Server {
            builder: Arc::new(builder),
            proxy,
            is_for_pages: false,
        }
    }

    /// The same for pages alone.
    pub(super) fn pages_only(&self) -> Self {
        Server {
            is_for_pages: true,
            ..self.clone()
        }
    }

    /// Takes connections until the proxy ends, and lets requests that are under way come to theirs.
    pub(super) async fn accept(self, listener: TcpListener, greeting: Option<Arc<Accepting>>) {
        let mut ends = self.proxy.ends.clone();
        let open = watch::Sender::new(());
        loop {
            let accepted = tokio::select! {
                accepted = listener.accept() => accepted,
                _ = ends.wait_for(|ends| *ends) => break,
            };
            let stream = match accepted {
                Ok((stream, _)) => stream,
                Err(error) => {
                    log::warn!("failed to accept a connection", "error" => error.to_string());
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                    continue;
                }
            };
            // Neither is worth an error.
            let _ = stream.set_nodelay(true);
            let keepalive = TcpKeepalive::new().with_time(Duration::from_secs(30));
            let _ = SockRef::from(&stream).set_tcp_keepalive(&keepalive);
            let (server, greeting, is_open) = (self.clone(), greeting.clone(), open.subscribe());
            tokio::spawn(async move {
                match greeting {
                    // A place is for those who say something.
                    None => {
                        if server.greeted(stream.readable()).await.is_some() {
                            server.serve(stream).await;
                        }
                    }
                    Some(greeting) => match server.greeted(greeting.accept(stream)).await {
                        Some(Ok(stream)) => server.serve(stream).await,
                        Some(Err(error)) => {
                            log::warn!("rejected connection on client endpoint", "error" => error);
                        }
                        None => {}
                    },
                }
                drop(is_open);
            });
        }
        drop(listener);
        open.closed().await;
    }

    /// Waits for a client's greeting, unless that takes too long or the proxy ends.
    async fn greeted<T>(&self, greeting: impl Future<Output = T>) -> Option<T> {
        let mut ends = self.proxy.ends.clone();
        tokio::select! {
            greeted = timeout(PATIENCE, greeting) => greeted.ok(),
            _ = ends.wait_for(|ends| *ends) => None,
        }
    }

    async fn serve(self, stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) {
        let (proxy, is_for_pages) = (self.proxy, self.is_for_pages);
        let mut ends = proxy.ends.clone();
        let service = service_fn(move |request| {
            let proxy = Arc::clone(&proxy);
            async move { Ok::<_, Infallible>(router::answer(proxy, request, is_for_pages).await) }
        });
        let connection = self.builder.serve_connection(TokioIo::new(stream), service);
        tokio::pin!(connection);
        // Errors are the clients' business: mostly they have gone.
        tokio::select! {
            _ = connection.as_mut() => return,
            _ = ends.wait_for(|ends| *ends) => connection.as_mut().graceful_shutdown(),
        }
        let _ = connection.await;
    }
}
