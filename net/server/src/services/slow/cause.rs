//! The likely causes of a slow request, with their remedies.

use crate::metrics;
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

pub(super) const OWN_DISK: Cause = Cause {
    text: "this member's disk was slow to fsync the WAL",
    remedy: "check the WAL's disk with iostat -x 1, or move the WAL to a faster one",
};

pub(super) const FOLLOWER: Cause = Cause {
    text: "this leader waited for a follower",
    remedy: "run reevectl doctor, which names a follower that is down, or has a slow disk or a broken link",
};

pub(super) const LEADER: Cause = Cause {
    text: "this follower waited for the leader and its quorum",
    remedy: "run reevectl doctor, and read the leader's log",
};

pub(super) const NO_LEADER: Cause = Cause {
    text: "this member had no leader",
    remedy: "run reevectl doctor, which names members that are down and broken links",
};

pub(super) const QUEUE: Cause = Cause {
    text: "the write waited in the queue behind other writes",
    remedy: "find the busiest writers with reevectl client list",
};

pub(super) const BUSY: Cause = Cause {
    text: "the request waited in the queue for this member's CPU",
    remedy: "find the busiest clients with reevectl client list, or give the member more CPU",
};

pub(super) const LARGE_READ: Cause = Cause {
    text: "the request read a large range",
    remedy: "read it in pages with a limit, or less often",
};

pub(super) const CLIENT: Cause = Cause {
    text: "the client was slow to read its responses",
    remedy: "check the client and its network, or read large ranges in pages",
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
pub(super) type Waited = [Duration; ApplyWait::ALL.len()];

/// The waits of applying in the period of this `length` that began `ago`.
pub(super) fn shared_waits(ago: Duration, length: Duration) -> Waited {
    let now = Instant::now();
    let start = now.checked_sub(ago).unwrap_or(now);
    metrics::apply_waits_within(&(start..start + length))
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

/// The cause of an entry that has just been applied.
pub(super) fn of_entry(took: Duration) -> Option<Cause> {
    let shared = shared_waits(took, took);
    decide(shared, Duration::ZERO, took, metrics::is_warming_up())
}

/// The longest wait is the cause if it covers more than half of the request.
pub(super) fn decide(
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

        let of_read = |page_wait| of_read(page_wait, Duration::ZERO, took);
        assert_eq!([of_read(Duration::ZERO), of_entry(took)], [None; 2]);
        assert!(matches!(of_read(took), Some(PAGE_MISSES | WARM_UP)));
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
