//! Divides the duration of a slow request into stages, and logs them in the format of etcd's traces.

use super::Stats;
use super::cause::{self, Cause, Waited, log_with_cause};
use crate::metrics;
use crate::protocols::grpc::{SHORT_STAGE, SlowCall, Stage};
use crate::runtime::log::TimeValue;
use reeve_api::etcdserverpb::{kv_methods, lease_methods};
use reeve_platform::duration::format_duration;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant, SystemTime};

/// Requests that take longer are logged with their stages. The threshold is etcd's.
pub(super) const TRACE_THRESHOLD: Duration = Duration::from_millis(100);

/// The member's role, which decides for whom a request waits when it waits for Raft.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    OnlyVoter,
    Leader,
    Follower,
    /// It had no leader for a large part of the request.
    Leaderless,
}

/// The name of a stage in the trace, and the cause if it dominates the request.
type Label = (&'static str, Option<Cause>);

const WAL: Label = ("fsync the WAL on this disk", Some(cause::OWN_DISK));
const APPLY_WAIT: Label = ("wait for committed entries to be applied", None);
const CPU: Label = ("queue and send the response", Some(cause::BUSY));

impl Role {
    /// The stage in which a write waits for other members. Its name begins with etcd's.
    fn agreement(self) -> Label {
        match self {
            Role::OnlyVoter => CPU,
            Role::Leader => (
                "agreement among raft nodes: wait for a follower",
                Some(cause::FOLLOWER),
            ),
            Role::Follower => (
                "agreement among raft nodes: wait for the leader",
                Some(cause::LEADER),
            ),
            Role::Leaderless => (
                "agreement among raft nodes: wait for an election",
                Some(cause::NO_LEADER),
            ),
        }
    }

    /// The stage in which a read waits for its read index. It has etcd's name.
    fn read_index(self) -> Label {
        let name = "agreement among raft nodes before linearized reading";
        (name, self.agreement().1)
    }
}

fn label(stage: Stage) -> Label {
    match stage {
        Stage::Queue => ("wait in the write queue", Some(cause::QUEUE)),
        Stage::Apply => ("apply the request", None),
        Stage::Read => ("read the keys", Some(cause::LARGE_READ)),
        Stage::Produce => ("read and encode the values", Some(cause::LARGE_READ)),
        Stage::Client => ("wait for the client to read", Some(cause::CLIENT)),
    }
}

/// What a call waits for when none of its recorded stages runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// Its Raft entry.
    Write,
    /// Its read index, and then the CPU.
    Read,
    /// Anything, such as a password hash.
    Other,
}

impl Kind {
    fn of(path: &str, is_local: bool) -> Self {
        match path {
            kv_methods::RANGE | kv_methods::RANGE_STREAM => Kind::Read,
            kv_methods::TXN if is_local => Kind::Read,
            kv_methods::TXN
            | kv_methods::PUT
            | kv_methods::DELETE_RANGE
            | lease_methods::LEASE_GRANT
            | lease_methods::LEASE_REVOKE => Kind::Write,
            _ => Kind::Other,
        }
    }
}

/// What is known about the time of a call.
#[derive(Clone, Copy, Debug, Default)]
struct Times<'a> {
    took: Duration,
    recorded: &'a [(Stage, Duration)],
    page_wait: Duration,
    read_index_wait: Duration,
    /// The waits of applying that the call has shared.
    applying: Waited,
    /// For how long a write can have waited for this member's WAL.
    wal_wait: Duration,
}

impl Times<'_> {
    fn of(&self, wanted: Stage) -> Duration {
        let stages = self.recorded.iter().filter(|(stage, _)| *stage == wanted);
        stages.map(|(_, took)| *took).sum()
    }
}

/// The stages of a call, and the likely cause of its duration.
pub(super) struct Steps {
    steps: Vec<(Label, Duration)>,
    cause: Option<Cause>,
}

impl Steps {
    /// The steps of a call that has just ended.
    pub(super) fn of(call: &SlowCall<'_>, role: Role) -> Self {
        let kind = Kind::of(call.context.path(), call.is_local);
        let mut times = Times {
            took: call.took,
            recorded: call.stages,
            page_wait: call.page_wait,
            read_index_wait: call.read_index_wait,
            ..Times::default()
        };

        if kind == Kind::Write {
            // The entry was proposed after the write's own waits, and applied before its response began.
            let ago = (call.took).saturating_sub(call.page_wait + times.of(Stage::Queue));
            let length = ago.saturating_sub(times.of(Stage::Produce) + times.of(Stage::Client));
            let now = Instant::now();
            let start = now.checked_sub(ago).unwrap_or(now);
            times.applying = cause::shared_waits(ago, length);
            times.wal_wait = metrics::wal_wait_within(&(start..start + length));
        } else {
            times.applying = cause::shared_waits(call.took, call.read_index_wait);
        }
        Steps::divide(kind, role, &times, metrics::is_warming_up())
    }

    fn divide(kind: Kind, role: Role, times: &Times<'_>, is_warming_up: bool) -> Self {
        let applying: Duration = times.applying.iter().sum();
        let recorded = |stage| (label(stage), times.of(stage));
        let (mut steps, rest) = match kind {
            Kind::Write => {
                let steps = vec![
                    (("read pages from the disk", None), times.page_wait),
                    recorded(Stage::Queue),
                    (WAL, times.wal_wait),
                    (APPLY_WAIT, applying.saturating_sub(times.of(Stage::Apply))),
                    recorded(Stage::Apply),
                ];
                (steps, role.agreement())
            }
            Kind::Read | Kind::Other => {
                let agreement = times.read_index_wait.saturating_sub(applying);
                let steps = vec![
                    (role.read_index(), agreement),
                    (APPLY_WAIT, applying),
                    recorded(Stage::Read),
                ];
                (steps, (CPU.0, CPU.1.filter(|_| kind == Kind::Read)))
            }
        };
        steps.extend([Stage::Produce, Stage::Client].map(recorded));
        steps.retain(|(_, took)| *took >= SHORT_STAGE);
        let covered = steps.iter().map(|(_, took)| *took).sum();
        steps.push((rest, times.took.saturating_sub(covered)));

        // A wait for pages or for applying is part of a stage, so it is the more exact cause.
        let exact = cause::decide(times.applying, times.page_wait, times.took, is_warming_up);
        let time_of = |cause| {
            let caused = steps.iter().filter(|((_, of), _)| *of == Some(cause));
            caused.map(|(_, took)| *took).sum::<Duration>()
        };
        let mut causes = steps.iter().filter_map(|((_, cause), _)| *cause);
        let cause = exact.or_else(|| causes.find(|cause| time_of(*cause) > times.took / 2));
        Steps { steps, cause }
    }

    /// The wait that covers more than half of the call.
    pub(super) fn cause(&self) -> Option<Cause> {
        self.cause
    }

    fn describe(&self) -> Vec<String> {
        let describe = |((name, _), took): &(Label, Duration)| {
            format!("'{name}' (duration: {})", format_duration(*took))
        };
        self.steps.iter().map(describe).collect()
    }
}

/// Logs the stages of a key-value request.
pub(super) fn log_trace(call: &SlowCall<'_>, stats: &Stats, steps: &Steps) {
    static NUMBER: AtomicU32 = AtomicU32::new(1);
    let operation = match call.context.path() {
        kv_methods::RANGE | kv_methods::RANGE_STREAM => "range",
        kv_methods::PUT => "put",
        kv_methods::DELETE_RANGE => "delete_range",
        kv_methods::TXN => "transaction",
        _ => return,
    };

    let (cause, steps) = (steps.cause, steps.describe());
    let end = SystemTime::now();
    log_with_cause!(
        info,
        cause,
        "trace",
        "trace_id" => NUMBER.fetch_add(1, Ordering::Relaxed),
        "operation" => operation,
        "detail" => format!("{{{}}}", stats.content),
        "duration" => call.took,
        "start" => TimeValue(end.checked_sub(call.took).unwrap_or(end)),
        "end" => TimeValue(end),
        "steps" => &steps,
        "step_count" => steps.len(),
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn millis(count: u64) -> Duration {
        Duration::from_millis(count)
    }

    /// The steps of a call that took a second.
    fn divide(kind: Kind, role: Role, recorded: &[(Stage, Duration)], wait_ms: u64) -> Steps {
        let times = Times {
            took: millis(1000),
            recorded,
            wal_wait: millis(wait_ms),
            read_index_wait: millis(wait_ms),
            ..Times::default()
        };
        Steps::divide(kind, role, &times, false)
    }

    #[test]
    fn the_duration_is_split_into_stages() {
        let recorded = [(Stage::Queue, millis(100)), (Stage::Apply, millis(30))];
        let expected = [
            "'wait in the write queue' (duration: 100ms)",
            "'fsync the WAL on this disk' (duration: 400ms)",
            "'apply the request' (duration: 30ms)",
            "'agreement among raft nodes: wait for a follower' (duration: 470ms)",
        ];
        let steps = divide(Kind::Write, Role::Leader, &recorded, 400);
        assert_eq!(steps.describe(), expected);
        assert_eq!(steps.cause(), None);
    }

    #[test]
    fn the_stage_that_takes_more_than_half_is_the_cause() {
        use {Kind::*, Role::*};
        let long = |stage| vec![(stage, millis(900))];
        let halves = vec![(Stage::Read, millis(400)), (Stage::Produce, millis(400))];
        for (kind, role, recorded, wait_ms, expected) in [
            (Write, OnlyVoter, vec![], 900, Some(cause::OWN_DISK)),
            (Write, OnlyVoter, vec![], 0, Some(cause::BUSY)),
            (Write, Leader, vec![], 900, Some(cause::OWN_DISK)),
            (Write, Leader, vec![], 20, Some(cause::FOLLOWER)),
            (Write, Follower, vec![], 20, Some(cause::LEADER)),
            (Write, Leaderless, vec![], 0, Some(cause::NO_LEADER)),
            (Write, Leader, long(Stage::Queue), 20, Some(cause::QUEUE)),
            (Write, Leader, long(Stage::Client), 20, Some(cause::CLIENT)),
            (Read, Leader, vec![], 900, Some(cause::FOLLOWER)),
            (Read, Leader, long(Stage::Client), 0, Some(cause::CLIENT)),
            (Read, Leader, halves, 0, Some(cause::LARGE_READ)),
            (Read, Leader, vec![], 0, Some(cause::BUSY)),
            (Other, Leader, vec![], 0, None),
        ] {
            let steps = divide(kind, role, &recorded, wait_ms);
            assert_eq!(steps.cause(), expected, "{:?}", steps.describe());
        }
    }

    #[test]
    fn only_a_transaction_with_a_raft_entry_is_a_write() {
        assert_eq!(Kind::of(kv_methods::TXN, false), Kind::Write);
        assert_eq!(Kind::of(kv_methods::TXN, true), Kind::Read);
    }
}
