//! The gate that every call passes first. It counts the call. Only while a rule is set or a sample runs does it do more: it applies
//! the limits, writes the access log, and attributes the load to keys.

use super::Clients;
use super::keys::key_range;
use super::stream_gate::StreamGate;
use crate::metrics::{Count, count};
use crate::protocols::console::Console;
use crate::protocols::grpc::{CallOutcome, Method, RequestContext, Responder, Router, Status};
use crate::runtime::client_load::{ClientLoad, Limit, Pass, Rules, Selector, truncated};
use crate::runtime::reactor;
use crate::services::errors;
use crate::services::slow::{Visibility, log_request};
use bytes::Bytes;
use futures_lite::future;
use reeve_api::REQUEST_BYTES;
use reeve_api::clientspb::clients_methods;
use reeve_api::etcdserverpb::{
    auth_methods as auth, cluster_methods, kv_methods, lease_methods, maintenance_methods,
};
use reeve_api::health::health_methods;
use reeve_api::journalpb::journal_methods;
use reeve_platform::log::Level;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A request is refused a fifth of its time before its deadline, but at most this long. The client then learns that it was not
/// executed, and why, instead of timing out.
const MAX_DEADLINE_MARGIN: Duration = Duration::from_millis(500);

/// A browser has only six connections to a member. Requests that wait on them would keep the console from lifting the limit.
const MAX_CONSOLE_WAIT: Duration = Duration::from_secs(3);

/// A connection may have 250 requests open that are not gRPC.
const MAX_LIMITED_HTTP_CALLS: u32 = 125;

type Serve = Rc<dyn Fn(RequestContext, Bytes, Responder)>;

/// Puts the gate before every method registered so far. Call it last, so that it also sees the calls that are not authorized.
pub(in crate::services) fn admit_requests(router: &mut Router, clients: &Rc<Clients>) {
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

/// Whether no limit applies to a request. A limit must not cost a client its leases, fail a health check, or lock out the operator.
pub(super) fn is_exempt(path: &str, request: &[u8]) -> bool {
    match path {
        lease_methods::LEASE_KEEP_ALIVE | auth::AUTHENTICATE => true,

        // `endpoint health` and the proxy read the first key, and the probes of kube-apiserver the second.
        kv_methods::RANGE => matches!(
            key_range(path, request),
            Some((b"health" | b"/registry/health", b""))
        ),
        maintenance_methods::ALARM | maintenance_methods::STATUS => true,
        health_methods::CHECK | health_methods::LIST | health_methods::WATCH => true,

        // The commands find the members, and the console finds the permissions of its user.
        cluster_methods::MEMBER_LIST | auth::AUTH_STATUS | auth::USER_GET | auth::ROLE_GET => true,
        // An empty request asks only for the cluster's identity, as `doctor` does.
        journal_methods::REVISION_TIMES => request.is_empty(),
        _ => clients_methods::Method::from_path(path).is_some(),
    }
}

/// Whether a request of `user` on this connection is one of `client`.
pub(super) fn is_from(client: &Selector, context: &RequestContext, user: Option<&[u8]>) -> bool {
    let origin = context.connection.load.origin();
    origin.is_some_and(|origin| client.matches(origin, |name| user == Some(name)))
}

pub(super) fn names_a_user(rules: &Rules) -> bool {
    let limited = rules.limits.iter().map(|limit| &limit.client);
    let mut clients = limited.chain(rules.logged.iter().map(|(client, _)| client));
    clients.any(|client| matches!(client, Selector::User(_)))
}

fn response_bytes(outcome: CallOutcome<'_>) -> Option<u64> {
    match outcome {
        CallOutcome::Message(message) => Some(message.len() as u64),
        CallOutcome::Pieces(bytes) => Some(bytes as u64),
        CallOutcome::Failure(_) => None,
    }
}

fn refusal(limit: &Limit, reason: &str) -> Status {
    limit.count_refusal();
    count(Count::LimitRefusals, 1);
    let limit = limit.to_message();
    Status::unavailable(format!(
        "the request was not executed: {limit} on this member, and {reason}"
    ))
}

/// Counts a call among those of its connection that wait for a limit.
struct LimitedCall<'a>(&'a ClientLoad);

impl<'a> LimitedCall<'a> {
    /// Returns `None` if half of the calls that the connection may have are waiting. The others are kept for exempt calls.
    fn new(context: &'a RequestContext) -> Option<Self> {
        let load = &*context.connection.load;
        let mut max = load.origin()?.max_calls / 2;
        if !context.metadata().is_grpc() {
            max = max.min(MAX_LIMITED_HTTP_CALLS);
        }

        let waiting = load.limited_calls.get();
        (waiting < max).then(|| {
            load.limited_calls.set(waiting + 1);
            LimitedCall(load)
        })
    }
}

impl Drop for LimitedCall<'_> {
    fn drop(&mut self) {
        self.0.limited_calls.set(self.0.limited_calls.get() - 1);
    }
}

impl Clients {
    /// The user of a call, if authentication is enabled and the call has valid credentials.
    pub(super) fn user_of(&self, context: &RequestContext) -> Option<Vec<u8>> {
        let state = Some(self.handle.published.auth()).filter(|state| state.enabled)?;
        let identity = self.handle.access.identify(context, &state).ok()?;
        Some(identity.user).filter(|user| !user.is_empty())
    }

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
        let user = names_a_user(&rules).then(|| self.user_of(&context));
        let user = user.flatten();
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

        let limits = rules.limits.iter().filter(|limit| applies(&limit.client));
        let limits = Vec::from_iter(limits.cloned());
        if limits.is_empty() || is_exempt(context.path(), &message) {
            return serve(context, message, responder);
        }

        // This records the connection's user, who would otherwise be unknown while all its requests wait.
        self.user_of(&context);
        let (this, serve) = (Rc::clone(self), Rc::clone(serve));
        reactor::spawn(async move {
            // A waiting request must not hold the memory that other requests of its connection need.
            let park = || responder.park().is_ok();
            let passes = this.pass(&limits, &context, message.len(), park);
            let closed =
                future::poll_fn(|cx| responder.poll_closed(cx).map(|()| Err(Status::canceled())));
            match future::or(closed, passes).await {
                Ok(passes) => {
                    responder.observe(Box::new(move |outcome| {
                        for pass in passes {
                            pass.settle(response_bytes(outcome));
                        }
                    }));
                    serve(context, message, responder);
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

    /// Waits until each of the limits admits a request. `park` runs before a wait, and returns whether there is memory for it.
    pub(super) async fn pass(
        &self,
        limits: &[Arc<Limit>],
        context: &RequestContext,
        request_bytes: usize,
        park: impl Fn() -> bool,
    ) -> Result<Vec<Pass>, Status> {
        let give_up_at = context.deadline().and_then(|deadline| {
            let remaining = deadline.saturating_duration_since(Instant::now());
            deadline.checked_sub(MAX_DEADLINE_MARGIN.min(remaining / 5))
        });
        let is_console = Console::has_sent(context);
        let give_up_at = give_up_at.or(is_console.then(|| Instant::now() + MAX_CONSOLE_WAIT));

        let mut passes = Vec::new();
        for limit in limits {
            if let Some(pass) = limit.try_pass(request_bytes as u64) {
                passes.push(pass);
                continue;
            }

            let call = LimitedCall::new(context).filter(|_| park());
            let place = call
                .as_ref()
                .and_then(|_| limit.enqueue(request_bytes as u64));
            let place = place.ok_or_else(|| refusal(limit, "too many of its requests wait"))?;
            count(Count::LimitDelays, 1);

            let deadline = async {
                let Some(time) = give_up_at else {
                    return future::pending().await;
                };
                reactor::sleep(time.saturating_duration_since(Instant::now())).await;
                Err(refusal(limit, "the request has waited until its deadline"))
            };
            let shutdown = async {
                self.handle.until_shutdown().await;
                Err(errors::stopped())
            };
            let admitted = async { Ok(place.wait().await) };
            passes.push(future::or(deadline, future::or(shutdown, admitted)).await?);
        }
        Ok(passes)
    }
}
