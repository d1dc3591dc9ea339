//! Logs the duration of each stage of a slow request, in the format of etcd's traces.

use super::Stats;
use super::cause::{self, Cause, log_with_cause};
use crate::protocols::grpc::{SHORT_STAGE, SlowCall};
use crate::runtime::log::TimeValue;
use reeve_api::etcdserverpb::kv_methods;
use reeve_duration::format_duration;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, SystemTime};

/// Requests that take longer are logged with their stages. The threshold is etcd's.
pub(super) const TRACE_THRESHOLD: Duration = Duration::from_millis(100);

/// The stages of a linearizable read before it reads keys. The first has etcd's name.
const READ_INDEX_STAGE: &str = "agreement among raft nodes before linearized reading";
const APPLY_WAIT_STAGE: &str = "wait for committed entries to be applied";

/// The name of the operation and the description of each stage; `None` unless it is a key-value request.
fn steps(
    path: &str,
    took: Duration,
    stages: &[(&'static str, Duration)],
) -> Option<(&'static str, Vec<String>)> {
    // `rest` labels the time that no recorded stage covers. A write spends it waiting for a quorum, and a read waiting to be
    // scheduled.
    let (operation, rest) = match path {
        kv_methods::RANGE => ("range", "queue and send the response"),
        kv_methods::PUT => ("put", "agreement among raft nodes"),
        kv_methods::DELETE_RANGE => ("delete_range", "agreement among raft nodes"),
        kv_methods::TXN => ("transaction", "agreement among raft nodes"),
        _ => return None,
    };
    let recorded: Duration = stages.iter().map(|(_, took)| *took).sum();
    let rest = (rest, took.saturating_sub(recorded));
    let all = [rest].into_iter().chain(stages.iter().copied());
    let step = |(name, took)| format!("'{name}' (duration: {})", format_duration(took));
    Some((operation, all.map(step).collect()))
}

/// Logs the stages of a key-value request.
pub(super) fn log_trace(call: &SlowCall<'_>, stats: &Stats, cause: Option<Cause>) {
    static NUMBER: AtomicU32 = AtomicU32::new(1);
    let apply_wait = cause::apply_wait_of_read(call);
    let before_read = [
        (
            READ_INDEX_STAGE,
            call.read_index_wait.saturating_sub(apply_wait),
        ),
        (APPLY_WAIT_STAGE, apply_wait),
    ];
    let before_read = before_read.iter().filter(|(_, took)| *took >= SHORT_STAGE);
    let stages: Vec<_> = before_read.chain(call.stages).copied().collect();
    let Some((operation, steps)) = steps(call.context.path(), call.took, &stages) else {
        return;
    };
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

    #[test]
    fn the_duration_is_split_into_stages() {
        let took = Duration::from_millis(150);
        let stages = [("apply the request", Duration::from_millis(30))];
        let (operation, steps) = steps(kv_methods::PUT, took, &stages).unwrap();
        assert_eq!(operation, "put");
        let expected = [
            "'agreement among raft nodes' (duration: 120ms)",
            "'apply the request' (duration: 30ms)",
        ];
        assert_eq!(steps, expected);
        assert_eq!(super::steps("/other", took, &stages), None);
    }
}
