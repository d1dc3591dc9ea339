//! The Clients service, which shows and controls the clients of this member.

mod admission;
mod close;
mod gate;
mod keys;
mod list;
mod relay;
mod report;
mod rules;
mod stream_gate;

pub(super) use gate::admit_requests;
pub(super) use relay::Relay;
pub(crate) use relay::RelayTarget;
pub(super) use rules::{expose_limits, require_user};

use super::watch::Hub;
use crate::protocols::grpc::{Code, Router, Status};
use crate::replica::sequencer::SequencerHandle;
use crate::runtime::client_load::{Controls, Directory, Inquiry, Rules, Selector};
use crate::runtime::reactor::{self, MailboxReceiver};
use reeve_api::clientspb::{self as pb, clients_methods};
use reeve_platform::log::Level;
use std::cell::RefCell;
use std::future::ready;
use std::rc::Rc;
use std::sync::Arc;

/// The clients of one reactor.
pub(crate) struct Clients {
    handle: Rc<SequencerHandle>,
    hub: Rc<Hub>,
    directory: Rc<Directory>,
    controls: Arc<Controls>,
    /// This reactor's copy of the rules, and its version.
    rules: RefCell<(u64, Rc<Rules>)>,
    /// `--log-level=debug`.
    is_debug: bool,
}

impl Clients {
    /// Starts to answer inquiries about the connections of this reactor.
    pub(crate) fn start(handle: &Rc<SequencerHandle>, hub: &Rc<Hub>, level: Level) -> Rc<Self> {
        let clients = Rc::new(Clients {
            handle: Rc::clone(handle),
            hub: Rc::clone(hub),
            directory: Rc::default(),
            controls: Arc::clone(&handle.published.clients),
            rules: RefCell::default(),
            is_debug: level == Level::Debug,
        });
        let inquiries = clients.controls.add_reactor();
        reactor::spawn(Rc::clone(&clients).answer_inquiries(inquiries)).detach();
        clients
    }

    async fn answer_inquiries(self: Rc<Self>, mut inquiries: MailboxReceiver<Inquiry>) {
        loop {
            inquiries.ready().await;
            inquiries.drain(usize::MAX, |_, inquiry| {
                reactor::spawn(Rc::clone(&self).answer(inquiry)).detach();
            });
        }
    }

    async fn answer(self: Rc<Self>, inquiry: Inquiry) {
        match inquiry {
            Inquiry::List(query, reply) => {
                let is_wanted = || Arc::strong_count(&reply) > 1;
                reply.send(self.report(&query, is_wanted).await);
            }
            Inquiry::Close(query, reply) => reply.send(self.close_own(&query).await),
        }
    }

    fn rules(&self) -> Rc<Rules> {
        let (version, mut copy) = (self.controls.version(), self.rules.borrow_mut());
        if copy.0 != version {
            *copy = (version, Rc::new(self.controls.rules()));
        }
        Rc::clone(&copy.1)
    }
}

/// Registers the service.
pub(super) fn register(router: &mut Router, clients: &Rc<Clients>) {
    router.directory = Rc::clone(&clients.directory);

    let this = Rc::clone(clients);
    router.unary_message(clients_methods::SAMPLE, move |_, request| {
        Rc::clone(&this).sample(request)
    });
    let this = Rc::clone(clients);
    router.unary_message(clients_methods::LIST, move |context, request| {
        Rc::clone(&this).list(context, request)
    });
    let this = Rc::clone(clients);
    router.unary_message(clients_methods::CLOSE, move |context, request| {
        Rc::clone(&this).close(context, request)
    });

    let this = Rc::clone(clients);
    router.unary_message(clients_methods::SET_LIMIT, move |context, request| {
        Rc::clone(&this).set_limit(context, request)
    });
    let this = Rc::clone(clients);
    router.unary_message(clients_methods::LIFT_LIMIT, move |context, request| {
        ready(this.lift_limit(&context, &request))
    });
    let this = Rc::clone(clients);
    router.unary_message(clients_methods::LIMITS, move |_, _: pb::LimitsRequest| {
        ready(Ok(this.limits()))
    });
    let this = Rc::clone(clients);
    router.unary_message(clients_methods::SET_LOG, move |context, request| {
        ready(this.set_log(&context, &request))
    });
}

fn invalid(text: impl Into<String>) -> Status {
    Status::new(Code::InvalidArgument, text.into())
}

/// The value of a request field, where 0 means the default.
fn bounded(name: &str, value: u32, default: u32, max: u32) -> Result<u32, Status> {
    if value > max {
        return Err(invalid(format!("{name} must be at most {max}")));
    }
    Ok(if value == 0 { default } else { value })
}

fn selector(client: Option<&pb::Selector>) -> Result<Selector, Status> {
    let parsed = Selector::parse(client.unwrap_or(&pb::Selector::default()));
    parsed.map_err(|error| invalid(error.to_string()))
}

fn too_many_inquiries() -> Status {
    Status::unavailable("too many requests about clients are in progress")
}
