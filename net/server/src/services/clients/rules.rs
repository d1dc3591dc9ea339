//! Sets, reports and ends the operator's temporary rules: limits, a client's access log, and the log level.

use super::{Clients, bounded, invalid, selector};
use crate::metrics::{Exposition, Kind};
use crate::protocols::grpc::{Code, RequestContext, Status};
use crate::replica::sequencer::SequencerHandle;
use crate::runtime::client_load::{Controls, Rates, Rules, Selector};
use crate::runtime::reactor;
use reeve_api::clientspb as pb;
use reeve_doctor::limits::{BYTES_METRIC, COUNT_METRIC, PERMANENT_METRIC, REQUESTS_METRIC};
use reeve_engine::auth::load_user;
use reeve_platform::always;
use reeve_platform::log::{Level, override_level};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

const DEFAULT_LIMIT_SECONDS: u32 = 3600;
const MAX_SECONDS: u32 = 7 * 24 * 3600;

/// The maximum number of temporary limits, and of logged clients. While there is any, each request is compared with all.
const MAX_RULES: usize = 100;

/// How often the rules are checked for their end.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// How often the log repeats the temporary limits.
const REMINDER_INTERVAL: Duration = Duration::from_secs(60);

fn too_many(what: &str) -> Status {
    let text = format!("this member already has {MAX_RULES} {what}");
    Status::new(Code::ResourceExhausted, text)
}

fn log_limit(message: &str, limit: &pb::Limit, by: &str) {
    always!(
        Warn,
        message,
        "id" => limit.id,
        "limit" => limit.to_string(),
        "remaining" => Duration::from_secs(limit.seconds.into()),
        "waiting" => limit.waiting,
        "refused" => limit.refused,
        "by" => by,
    );
}

/// Refuses a limit on a user that no request can have, such as a mistyped one. It needs no quorum.
pub(in crate::services) async fn require_user(
    handle: &SequencerHandle,
    user: &str,
) -> Result<(), Status> {
    if !handle.published.auth().enabled {
        let text = "requests have no user while authentication is disabled: limit an address or a certificate name";
        return Err(Status::new(Code::FailedPrecondition, text));
    }

    let found = handle.read(|reader| load_user(&reader.view(), user.as_bytes()));
    if found.await?.is_none() {
        let text = format!("user {user:?} does not exist: `reevectl user list` lists the users");
        return Err(Status::new(Code::FailedPrecondition, text));
    }
    Ok(())
}

impl Clients {
    /// The caller, for the log.
    pub(super) fn operator(&self, context: &RequestContext) -> String {
        match self.user_of(context) {
            Some(user) => format!("{}@{}", String::from_utf8_lossy(&user), context.remote()),
            None => context.remote().to_string(),
        }
    }

    /// Changes the rules, and makes sure that they end.
    fn change_rules<T>(&self, change: impl FnOnce(&mut Rules) -> T) -> T {
        let (outcome, had_timer) = self
            .controls
            .change(|rules| (change(rules), std::mem::replace(&mut rules.has_timer, true)));
        if !had_timer {
            reactor::spawn(end_rules(Arc::clone(&self.controls))).detach();
        }
        outcome
    }

    pub(super) async fn set_limit(
        self: Rc<Self>,
        context: RequestContext,
        request: pb::SetLimitRequest,
    ) -> Result<pb::SetLimitResponse, Status> {
        let limit = request.limit.unwrap_or_default();
        let client = selector(limit.client.as_ref())?;
        let seconds = bounded("seconds", limit.seconds, DEFAULT_LIMIT_SECONDS, MAX_SECONDS)?;
        let rates = Rates::from(&limit);
        if rates.requests.is_none() && rates.bytes.is_none() {
            return Err(invalid("a limit needs a rate of requests or of bytes"));
        }
        if let Selector::User(user) = &client {
            require_user(&self.handle, user).await?;
        }

        let until = Instant::now() + Duration::from_secs(seconds.into());
        let limit = self.change_rules(|rules| {
            let others = rules.temporary_limits();
            if others.filter(|(limit, _)| limit.client != client).count() >= MAX_RULES {
                return Err(too_many("limits"));
            }
            Ok(rules.change_limit(&client, |terms| terms.temporary = Some((rates, until))))
        })?;
        log_limit("client limit set", &limit, &self.operator(&context));
        Ok(pb::SetLimitResponse {})
    }

    pub(super) fn lift_limit(
        &self,
        context: &RequestContext,
        request: &pb::LiftLimitRequest,
    ) -> Result<pb::LiftLimitResponse, Status> {
        let client = request.client.as_ref().map(|client| selector(Some(client)));
        let client = client.transpose()?;
        let lifted = self.controls.change(|rules| {
            rules.lift_limits(|limited, _| client.iter().all(|client| client == limited))
        });

        for limit in &lifted {
            log_limit("client limit lifted", limit, &self.operator(context));
        }
        let lifted = lifted.len() as u64;
        Ok(pb::LiftLimitResponse { lifted })
    }

    pub(super) fn limits(&self) -> pb::LimitsResponse {
        let rules = self.rules();
        pb::LimitsResponse {
            member_id: self.handle.identity.member,
            limits: Vec::from_iter(rules.limits.iter().flat_map(|limit| limit.to_messages())),
        }
    }

    pub(super) fn set_log(
        &self,
        context: &RequestContext,
        request: &pb::SetLogRequest,
    ) -> Result<pb::SetLogResponse, Status> {
        let seconds = bounded("seconds", request.seconds, 0, MAX_SECONDS)?;
        let duration = Duration::from_secs(seconds.into());
        let (until, by) = (Instant::now() + duration, self.operator(context));

        match (request.level.as_str(), &request.client) {
            ("", client @ Some(_)) => {
                let client = selector(client.as_ref())?;
                let name = client.to_message().to_string();
                self.change_rules(|rules| {
                    rules.logged.retain(|(known, _)| *known != client);
                    if rules.logged.len() >= MAX_RULES {
                        return Err(too_many("logged clients"));
                    }
                    rules
                        .logged
                        .extend((seconds > 0).then_some((client, until)));
                    Ok(())
                })?;
                always!(Info, "client access log set", "client" => name, "duration" => duration, "by" => by);
            }
            (name @ ("debug" | "info" | "warn" | "error"), None) => {
                let level = name.parse::<Level>().ok().filter(|_| seconds > 0);
                self.change_rules(|rules| {
                    rules.level = level.map(|level| (level, until));
                    override_level(level);
                });
                always!(Info, "log level set", "log-level" => name, "duration" => duration, "by" => by);
            }
            _ => {
                let text = "either a client or a level (debug, info, warn or error) must be set";
                return Err(invalid(text));
            }
        }
        Ok(pb::SetLogResponse {})
    }
}

/// Ends each rule at its time, and returns when none is left.
async fn end_rules(controls: Arc<Controls>) {
    let mut reminded_at = Instant::now();
    loop {
        reactor::sleep(CHECK_INTERVAL).await;
        let now = Instant::now();
        if !controls.change(|rules| end_expired(rules, now)) {
            return;
        }

        if now.saturating_duration_since(reminded_at) >= REMINDER_INTERVAL {
            reminded_at = now;
            for (limit, _) in controls.rules().temporary_limits() {
                log_limit("client limit in force", &limit.to_message(), "");
            }
        }
    }
}

/// Returns whether any temporary rule is left.
fn end_expired(rules: &mut Rules, now: Instant) -> bool {
    for limit in rules.lift_limits(|_, until| until <= now) {
        log_limit("client limit expired", &limit, "");
    }
    for (client, _) in rules.logged.extract_if(.., |(_, until)| *until <= now) {
        always!(Info, "client access log ended", "client" => client.to_message().to_string());
    }
    if rules.level.take_if(|(_, until)| *until <= now).is_some() {
        override_level(None);
        always!(Info, "log level restored");
    }

    let has_limits = rules.temporary_limits().next().is_some();
    rules.has_timer = has_limits || !rules.logged.is_empty() || rules.level.is_some();
    rules.has_timer
}

/// Adds the limits in force to the metrics. These need no login, so they do not name the clients.
pub(in crate::services) fn expose_limits(controls: &Controls, to: &mut Exposition) {
    let rules = controls.rules();
    let limits = &rules.limits;
    let help = "Limits on clients that are in force on this member.";
    to.single(Kind::Gauge, COUNT_METRIC, help, limits.len() as f64);
    let permanent = limits.len() - rules.temporary_limits().count();
    let help = "The limits in force that are settings of the cluster.";
    to.single(Kind::Gauge, PERMANENT_METRIC, help, permanent as f64);

    let mut family = |name: &str, help: &str, rate: fn(pb::Limit) -> Option<pb::Rate>| {
        to.family(Kind::Gauge, name, help);
        for limit in limits {
            if let Some(rate) = rate(limit.to_message()) {
                let id = limit.id.to_string();
                let labels = [("id", &*id), ("kind", limit.client.kind())];
                to.sample(name, &labels, rate.per_second as f64);
            }
        }
    };
    let help = "The rate of requests that each limit allows.";
    family(REQUESTS_METRIC, help, |limit| limit.requests);
    let help = "The rate of bytes that each limit allows.";
    family(BYTES_METRIC, help, |limit| limit.bytes);
}
