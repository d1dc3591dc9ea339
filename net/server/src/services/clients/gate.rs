//! The gate that every call passes first. It counts the call. Only while a rule is set or a sample runs does it do more: it applies
//! the limits, writes the access log, and attributes the load to keys.

use super::Clients;
use super::admission::{
    is_exempt, is_from, is_list, limits_on, names_a_user, passes_as_probe, unary_demand,
};
use super::keys::key_range;
use super::stream_gate::StreamGate;
use crate::protocols::grpc::{
    CallOutcome, Limiter, Method, RequestContext, Responder, Router, Status,
};
use crate::runtime::client_load::{Pass, Selector, truncated};
use crate::runtime::reactor;
use crate::services::slow::{Visibility, log_request};
use bytes::Bytes;
use futures_lite::future;
use reeve_api::REQUEST_BYTES;
use reeve_platform::log::Level;
use std::rc::Rc;

type Serve = Rc<dyn Fn(RequestContext, Bytes, Responder)>;

/// Puts the gate before every method registered so far. Call it last, so that it also sees the calls that are not authorized.
pub(in crate::services) fn admit_requests(router: &mut Router, clients: &Rc<Clients>) {
    router.limiter = Some(Rc::clone(clients) as Rc<dyn Limiter>);
    router.wrap(|_, method| {
        let clients = Rc::clone(clients);
        match method {
            Method::Unary(serve) => {
                let serve = Serve::from(serve);
                Method::Unary(Box::new(move |context, message, responder| {
                    count_call(&context);
                    if clients.is_debug
                        || clients.controls.has_rules()
                        || clients.directory.is_observed()
                    {
                        clients.inspect(&serve, context, message, responder);
                    } else {
                        serve(context, message, responder);
                    }
                }))
            }
            Method::Streaming(serve) => {
                let serve = Rc::new(serve);
                Method::Streaming(Box::new(move |context, mut requests, mut responses| {
                    count_call(&context);
                    let (gate, serve) = (StreamGate::new(&clients, &context), Rc::clone(&serve));
                    Box::pin(async move {
                        gate.open(&mut requests, &mut responses).await?;
                        serve(context, requests, responses).await
                    })
                }))
            }
        }
    });
}

#[inline]
fn count_call(context: &RequestContext) {
    let load = &context.connection.load;
    load.usage.add_request();
    load.record_user_agent(|| context.metadata().get_bytes("user-agent"));
}

fn response_bytes(outcome: CallOutcome<'_>) -> Option<u64> {
    match outcome {
        CallOutcome::Message(message) => Some(message.len() as u64),
        CallOutcome::Pieces(bytes) => Some(bytes as u64),
        CallOutcome::Failure(_) => None,
    }
}

/// Serves a request that its limits have admitted, and charges them its response.
fn serve_admitted(
    serve: &Serve,
    passes: Vec<Pass>,
    context: RequestContext,
    message: Bytes,
    mut responder: Responder,
) {
    let load = Rc::clone(&context.connection.load);
    let is_list = is_list(context.path(), &message);
    responder.observe(Box::new(move |outcome| {
        let bytes = response_bytes(outcome);
        if bytes.is_some() {
            load.last_response.set(bytes);
            load.has_listed.set(load.has_listed.get() || is_list);
        }
        for pass in passes {
            pass.settle(bytes);
        }
    }));
    serve(context, message, responder);
}

impl Clients {
    /// Whether a rule may apply to the call's user, whose login this member has yet to apply.
    pub(super) fn awaits_login(&self, context: &RequestContext) -> bool {
        names_a_user(&self.rules())
            && self.handle.published.auth().enabled
            && self.handle.is_token_ahead(context)
    }

    #[cold]
    #[inline(never)]
    fn inspect(
        self: &Rc<Self>,
        serve: &Serve,
        context: RequestContext,
        message: Bytes,
        responder: Responder,
    ) {
        if !self.awaits_login(&context) || is_exempt(context.path(), &message) {
            return self.apply_rules(serve, context, message, responder);
        }

        let (this, serve) = (Rc::clone(self), Rc::clone(serve));
        reactor::spawn(async move {
            let login = async { Ok(this.handle.wait_for_token_entry(&context).await?) };
            match responder.wait_for(login).await {
                Ok(()) => this.apply_rules(&serve, context, message, responder),
                Err(status) => responder.finish(Err(status)),
            }
        })
        .detach();
    }

    fn apply_rules(
        self: &Rc<Self>,
        serve: &Serve,
        context: RequestContext,
        message: Bytes,
        mut responder: Responder,
    ) {
        let rules = self.rules();
        let user = self.user_for(&rules, &context);
        let applies = |client: &Selector| is_from(client, &context, user.as_deref());

        let is_debug = (rules.level).map_or(self.is_debug, |(level, _)| level == Level::Debug);
        if rules.logged.iter().any(|(client, _)| applies(client)) {
            let visibility = Visibility::Always;
            log_request(&self.handle, &context, &message, &mut responder, visibility);
        } else if is_debug {
            let visibility = Visibility::Debug;
            log_request(&self.handle, &context, &message, &mut responder, visibility);
        }
        if self.directory.is_observed() {
            self.attribute_load(&context, &message, &mut responder);
        }

        if let Some(passes) = &context.passes {
            return serve_admitted(serve, passes.take(), context, message, responder);
        }
        let mut limits = Vec::from_iter(limits_on(&rules, &context, user.as_deref()).cloned());
        if limits.is_empty()
            || is_exempt(context.path(), &message)
            || passes_as_probe(&context, &message)
        {
            return serve(context, message, responder);
        }

        // A client that stays below its limits needs no task.
        let demand = unary_demand(&context, message.len(), is_list(context.path(), &message));
        let mut passes = Vec::from_iter(limits.iter().map_while(|limit| limit.try_pass(demand)));
        limits.drain(..passes.len());
        if limits.is_empty() {
            return serve_admitted(serve, passes, context, message, responder);
        }

        let (this, serve) = (Rc::clone(self), Rc::clone(serve));
        reactor::spawn(async move {
            let rest = this.pass(&limits, &context, demand, || responder.hold_back().is_ok());
            let closed =
                future::poll_fn(|cx| responder.poll_closed(cx).map(|()| Err(Status::canceled())));
            match future::or(closed, rest).await {
                Ok(rest) => {
                    passes.extend(rest);
                    serve_admitted(&serve, passes, context, message, responder);
                }
                Err(status) => responder.finish(Err(status)),
            }
        })
        .detach();
    }

    /// Adds the sizes of a request and of its response to the load of its key.
    fn attribute_load(&self, context: &RequestContext, message: &Bytes, responder: &mut Responder) {
        let Some((key, _)) = key_range(context.path(), message) else {
            return;
        };
        let (key, client) = (truncated(key).to_vec(), Rc::clone(&context.connection.load));
        let directory = Rc::clone(&self.directory);

        directory.record_key(&client, &key, REQUEST_BYTES + message.len() as u64);
        responder.observe(Box::new(move |outcome| {
            directory.record_key(&client, &key, response_bytes(outcome).unwrap_or(0));
        }));
    }
}
