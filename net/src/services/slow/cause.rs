//! Names the likely cause of a slow request, from its own waits for pages and the waits of applying that it has shared.

use crate::metrics;
use crate::protocols::grpc::SlowCall;
use reeve_api::etcdserverpb::{kv_methods, lease_methods};
use reeve_node::ApplyWait;
use std::time::{Duration, Instant};

/// A cause, and what an operator can do about it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Cause {
    pub(super) text: &'static str,
    pub(super) remedy: &'static str,
}

const WARM_UP: Cause = Cause {
    text: "the page cache is still warming up after the start",
    remedy: "wait until reeve_warm_up_remaining_bytes is 0",
};

const PAGE_MISSES: Cause = Cause {
    text: "pages had to be read from disk",
    remedy: "give the member more memory, or a disk with more read IOPS",
};

impl Cause {
    fn of(wait: ApplyWait, is_warming_up: bool) -> Cause {
        const FASTER_WRITES: &str = "give the member a disk with more write throughput";
        let (text, remedy) = match wait {
            ApplyWait::Pages if is_warming_up => return WARM_UP,
            ApplyWait::Pages => return PAGE_MISSES,
            ApplyWait::Sweep => (
                "writes are slowed because the compaction sweep lags",
                "give the member more memory or read IOPS, or compact more often",
            ),
            ApplyWait::DirtyPages => (
                "applying waited for a checkpoint to write dirty pages",
                FASTER_WRITES,
            ),
            ApplyWait::WriteBack => (
                "applying waited for large values to be written to the page file",
                FASTER_WRITES,
            ),
            ApplyWait::FreePages => (
                "applying waited for free space in the page file",
                "check the free space of the data directory's file system",
            ),
            ApplyWait::Wal => (
                "applying waited for this member's WAL, which is slower than those of its peers",
                "check etcd_disk_wal_fsync_duration_seconds on this member",
            ),
            ApplyWait::Snapshot => (
                "the member was installing a snapshot",
                "use another member until this one has caught up",
            ),
            ApplyWait::Backlog => (
                "committed writes took this long to apply",
                "split large deletes and transactions, or give the member more CPU",
            ),
        };
        Cause { text, remedy }
    }
}

/// How long a request has waited for each reason, indexed by [`ApplyWait`].
type Waited = [Duration; ApplyWait::ALL.len()];

/// The waits of applying in the period of this `length` that began `ago`.
fn shared_waits(ago: Duration, length: Duration) -> Waited {
    let now = Instant::now();
    let start = now.checked_sub(ago).unwrap_or(now);
    metrics::apply_waits_within(&(start..start + length))
}

/// For how much of its wait for the read index a call has waited for applying instead of for its peers.
pub(super) fn apply_wait_of_read(call: &SlowCall<'_>) -> Duration {
    shared_waits(call.took, call.read_index_wait).iter().sum()
}

/// The cause of a call that has just ended.
pub(super) fn of_call(call: &SlowCall<'_>) -> Option<Cause> {
    if is_write(call.context.path(), call.is_local) {
        of_write(call.page_wait, call.took)
    } else {
        of_read(call.page_wait, call.read_index_wait, call.took)
    }
}

/// Whether a call spends its time waiting for its Raft entry. A lock, for example, waits mostly for its holder instead.
fn is_write(path: &str, is_local: bool) -> bool {
    match path {
        kv_methods::PUT
        | kv_methods::DELETE_RANGE
        | lease_methods::LEASE_GRANT
        | lease_methods::LEASE_REVOKE => true,
        kv_methods::TXN => !is_local,
        _ => false,
    }
}

/// The cause of a read that has just ended. It shares the waits of applying while it waits for its read index, which comes first.
pub(super) fn of_read(
    page_wait: Duration,
    read_index_wait: Duration,
    took: Duration,
) -> Option<Cause> {
    let shared = shared_waits(took, read_index_wait);
    decide(shared, page_wait, took, metrics::is_warming_up())
}

/// The cause of a write that has just ended. Entries are applied in order, so it shares the waits of applying.
pub(super) fn of_write(page_wait: Duration, took: Duration) -> Option<Cause> {
    // The write was proposed only after its own waits.
    let since_proposal = took.saturating_sub(page_wait);
    let shared = shared_waits(since_proposal, since_proposal);
    decide(shared, page_wait, took, metrics::is_warming_up())
}

/// The longest wait is the cause if it covers more than half of the request.
fn decide(
    mut waited: Waited,
    own_page_wait: Duration,
    took: Duration,
    is_warming_up: bool,
) -> Option<Cause> {
    waited[ApplyWait::Pages as usize] += own_page_wait;
    let waits = ApplyWait::ALL.into_iter().zip(waited);
    let (wait, longest) = waits.max_by_key(|(_, waited)| *waited)?;
    (longest > took / 2).then(|| Cause::of(wait, is_warming_up))
}

/// Logs a line with the macro `$level`. Without a cause, the line has exactly etcd's fields.
macro_rules! log_with_cause {
    ($level:ident, $cause:expr, $($line:tt)*) => {
        match $cause {
            Some(cause) => crate::$level!($($line)* "likely-cause" => cause.text, "remedy" => cause.remedy),
            None => crate::$level!($($line)*),
        }
    };
}
pub(super) use log_with_cause;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_waits_of_other_requests_are_not_a_cause() {
        // So long that the waits of applying in other tests cannot cover half of it.
        let took = Duration::from_secs(1 << 20);
        metrics::record_page_wait(took);

        let of_read = |page_wait, took| of_read(page_wait, Duration::ZERO, took);
        for find in [of_read, of_write] {
            assert_eq!(find(Duration::ZERO, took), None);
            assert!(matches!(find(took, took), Some(PAGE_MISSES | WARM_UP)));
        }
    }

    #[test]
    fn a_read_shares_the_waits_of_applying_only_until_it_has_its_read_index() {
        let millis = Duration::from_millis;
        let now = Instant::now();
        metrics::record_apply_wait(ApplyWait::Wal, now - millis(20_000)..now);

        let cause = |read_index_ms| of_read(Duration::ZERO, millis(read_index_ms), millis(20_000));
        assert_eq!(cause(19_000), Some(Cause::of(ApplyWait::Wal, false)));
        assert_eq!(cause(1000), None);
    }

    #[test]
    fn writes_wait_for_applying_throughout() {
        assert!(is_write(kv_methods::DELETE_RANGE, false));
        assert!(is_write(kv_methods::TXN, false));
        assert!(!is_write(kv_methods::TXN, true));
        assert!(!is_write(kv_methods::RANGE, false));
        assert!(!is_write(reeve_api::v3lockpb::lock_methods::LOCK, false));
    }

    #[test]
    fn only_a_wait_that_covers_half_of_the_request_is_its_cause() {
        for (pages, sweep, is_warming_up, expected) in [
            (4, 4, true, None),
            (6, 1, false, Some(PAGE_MISSES)),
            (6, 1, true, Some(WARM_UP)),
            (6, 9, true, Some(Cause::of(ApplyWait::Sweep, false))),
        ] {
            let seconds = Duration::from_secs;
            let mut waited = Waited::default();
            waited[ApplyWait::Sweep as usize] = seconds(sweep);
            assert_eq!(
                decide(waited, seconds(pages), seconds(10), is_warming_up),
                expected
            );
        }
    }
}
