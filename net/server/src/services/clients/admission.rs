//! Decides which limits apply to a request, and makes it wait for them.

use super::Clients;
use super::keys::key_range;
use crate::metrics::{Count, count};
use crate::protocols::console::Console;
use crate::protocols::grpc::{Admission, Limiter, RequestContext, Status};
use crate::runtime::client_load::{ClientLoad, Demand, Flow, Limit, Pass, Rules, Selector};
use crate::runtime::reactor;
use crate::services::errors;
use bytes::Bytes;
use futures_lite::future;
use prost::Message as _;
use reeve_api::LIMIT_REFUSAL;
use reeve_api::clientspb::clients_methods;
use reeve_api::etcdserverpb::{
    RangeRequest, auth_methods as auth, cluster_methods, kv_methods, lease_methods,
    maintenance_methods,
};
use reeve_api::health::health_methods;
use reeve_api::journalpb::journal_methods;
use reeve_api::settingspb::settings_methods;
use reeve_api::spacepb::space_methods;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A request is refused a fifth of its time before its deadline, but at most this long. The client then learns that it was not
/// executed, and why, instead of timing out.
const MAX_DEADLINE_MARGIN: Duration = Duration::from_millis(500);

/// A request that finds the queue full is refused only after this time, because its client may send it again at once.
const REFUSAL_DELAY: Duration = Duration::from_millis(500);

/// A browser has only six connections to a member. Requests that wait on them would keep the console from lifting the limit.
const MAX_CONSOLE_WAIT: Duration = Duration::from_secs(3);

/// A connection may have 250 requests open that are not gRPC.
const MAX_LIMITED_HTTP_CALLS: u32 = 125;

/// The estimate of a connection's first response, unless that is a list. It makes new connections wait a little for the debts of others.
const FIRST_RESPONSE_BYTES: u64 = 32 << 10;

/// The gets of `PREFIX/health` that each connection may make per second without a limit. Applications have keys with such names too.
const PROBES_PER_SECOND: u32 = 10;

/// Whether no limit applies to a request. A limit must not cost a client its leases, fail a health check, or lock out the operator.
pub(super) fn is_exempt(path: &str, request: &[u8]) -> bool {
    match path {
        lease_methods::LEASE_KEEP_ALIVE | auth::AUTHENTICATE => true,

        // `endpoint health` and the proxy read the first key, and the probes of kube-apiserver by default the second.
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
        settings_methods::GET | settings_methods::CHANGE | space_methods::METRICS => true,
        _ => clients_methods::Method::from_path(path).is_some(),
    }
}

/// Whether a request passes as the probe of a kube-apiserver with its own `--etcd-prefix`. If so, it is counted.
pub(super) fn passes_as_probe(context: &RequestContext, request: &[u8]) -> bool {
    let is_probe = context.path() == kv_methods::RANGE
        && matches!(key_range(context.path(), request), Some((key, b"")) if key.ends_with(b"/health"));
    if !is_probe {
        return false;
    }

    let (probes, now) = (&context.connection.load.probes, Instant::now());
    let current = probes.get().filter(|(until, _)| now < *until);
    let (until, count) = current.unwrap_or((now + Duration::from_secs(1), 0));
    probes.set(Some((until, count.saturating_add(1))));
    count < PROBES_PER_SECOND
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

/// The limits on the requests of `user` on this connection.
pub(super) fn limits_on<'a>(
    rules: &'a Rules,
    context: &RequestContext,
    user: Option<&[u8]>,
) -> impl Iterator<Item = &'a Arc<Limit>> {
    let limits = rules.limits.iter();
    limits.filter(move |limit| is_from(&limit.client, context, user))
}

/// Whether a request may read any number of keys.
pub(super) fn is_list(path: &str, request: &Bytes) -> bool {
    let lists =
        |range: RangeRequest| !range.range_end.is_empty() && range.limit != 1 && !range.count_only;
    path == kv_methods::RANGE && RangeRequest::decode(request.clone()).is_ok_and(lists)
}

/// The demand of a unary request that has arrived.
pub(super) fn unary_demand(context: &RequestContext, bytes: usize, is_list: bool) -> Demand {
    let load = &context.connection.load;
    let estimate = load.last_response.get().unwrap_or(FIRST_RESPONSE_BYTES);
    Demand {
        flow: Flow {
            connection: load.id,
            is_watch: false,
        },
        request_bytes: bytes as u64,
        held_bytes: bytes as u64,
        estimate: (!is_list || load.has_listed.get()).then_some(estimate),
    }
}

fn refusal(limit: &Limit, reason: &str) -> Status {
    limit.count_refusal();
    count(Count::LimitRefusals, 1);
    let limit = limit.to_message();
    Status::unavailable(format!(
        "{LIMIT_REFUSAL}{limit} on this member, and {reason}"
    ))
}

/// When a request stops waiting.
fn give_up_at(context: &RequestContext) -> Option<Instant> {
    let before_deadline = context.deadline().and_then(|deadline| {
        let remaining = deadline.saturating_duration_since(Instant::now());
        deadline.checked_sub(MAX_DEADLINE_MARGIN.min(remaining / 5))
    });
    before_deadline
        .or_else(|| Console::has_sent(context).then(|| Instant::now() + MAX_CONSOLE_WAIT))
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

    /// The user of a call, if a rule depends on it.
    pub(super) fn user_for(&self, rules: &Rules, context: &RequestContext) -> Option<Vec<u8>> {
        names_a_user(rules).then(|| self.user_of(context)).flatten()
    }

    fn limits_of(&self, context: &RequestContext) -> Vec<Arc<Limit>> {
        let rules = self.rules();
        let user = self.user_for(&rules, context);
        Vec::from_iter(limits_on(&rules, context, user.as_deref()).cloned())
    }

    /// Waits until each of the limits admits a request. `before_wait` returns whether there is memory for a wait.
    pub(super) async fn pass(
        &self,
        limits: &[Arc<Limit>],
        context: &RequestContext,
        demand: Demand,
        before_wait: impl Fn() -> bool,
    ) -> Result<Vec<Pass>, Status> {
        const FULL: &str = "too many of its requests wait";
        let give_up_at = give_up_at(context);

        let mut passes = Vec::new();
        for limit in limits {
            if let Some(pass) = limit.try_pass(demand) {
                passes.push(pass);
                continue;
            }

            // This records the connection's user, who would otherwise be unknown while all its requests wait.
            self.user_of(context);
            if !before_wait() {
                return Err(refusal(limit, FULL));
            }

            let admitted = async {
                if let Some(_call) = LimitedCall::new(context)
                    && let Some(place) = limit.enqueue(demand)
                {
                    count(Count::LimitDelays, 1);
                    return Ok(place.wait().await);
                }
                reactor::sleep(REFUSAL_DELAY).await;
                Err(refusal(limit, FULL))
            };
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
            passes.push(future::or(admitted, future::or(deadline, shutdown)).await?);
        }
        Ok(passes)
    }
}

impl Limiter for Clients {
    fn applies_to(&self, context: &RequestContext) -> bool {
        self.controls.has_rules()
            && !is_exempt(context.path(), &[])
            && !self.limits_of(context).is_empty()
    }

    fn admit<'a>(
        &'a self,
        context: &'a RequestContext,
        request_bytes: usize,
        before_wait: &'a dyn Fn(),
    ) -> Admission<'a, Vec<Pass>> {
        let demand = Demand {
            held_bytes: 0,
            ..unary_demand(context, request_bytes, false)
        };
        let before_wait = || {
            before_wait();
            true
        };
        Box::pin(async move {
            let limits = self.limits_of(context);
            self.pass(&limits, context, demand, before_wait).await
        })
    }
}
