//! Names the likely cause of a slow request, from its own waits and, for a write, those of applying.

use crate::metrics::{self, Wait};
use crate::protocols::grpc::SlowCall;
use reeve_api::etcdserverpb::{kv_methods, lease_methods};
use std::time::Duration;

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

const SWEEP: Cause = Cause {
    text: "writes are slowed because the compaction sweep lags",
    remedy: "give the member more memory or read IOPS, or compact more often",
};

/// What a request waited for.
#[derive(Clone, Copy, Default)]
struct Waited {
    pages: Duration,
    sweep: Duration,
}

/// The cause of a call that has just ended.
pub(super) fn of_call(call: &SlowCall<'_>) -> Option<Cause> {
    if is_write(call.context.path(), call.is_local) {
        of_write(call.page_wait, call.took)
    } else {
        of_read(call.page_wait, call.took)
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

/// The cause of a request that only its own waits for pages can explain.
pub(super) fn of_read(page_wait: Duration, took: Duration) -> Option<Cause> {
    let waited = Waited {
        pages: page_wait,
        ..Waited::default()
    };
    decide(waited, took, metrics::is_warming_up())
}

/// The cause of a write that has just ended. Entries are applied in order, so it shares the waits of applying.
pub(super) fn of_write(page_wait: Duration, took: Duration) -> Option<Cause> {
    // The write was proposed only after its own waits.
    let since_proposal = took.saturating_sub(page_wait);
    let waited = Waited {
        pages: page_wait + metrics::waited_within(Wait::ApplyPages, since_proposal),
        sweep: metrics::waited_within(Wait::Sweep, since_proposal),
    };
    decide(waited, took, metrics::is_warming_up())
}

/// The longest wait is the cause if it covers at least half of the request.
fn decide(waited: Waited, took: Duration, is_warming_up: bool) -> Option<Cause> {
    if waited.pages.max(waited.sweep) < took / 2 {
        None
    } else if waited.sweep >= waited.pages {
        Some(SWEEP)
    } else if is_warming_up {
        Some(WARM_UP)
    } else {
        Some(PAGE_MISSES)
    }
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

        for find in [of_read, of_write] {
            assert_eq!(find(Duration::ZERO, took), None);
            assert!(matches!(find(took, took), Some(PAGE_MISSES | WARM_UP)));
        }
    }

    #[test]
    fn only_writes_share_the_waits_of_applying() {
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
            (6, 9, true, Some(SWEEP)),
        ] {
            let waited = Waited {
                pages: Duration::from_secs(pages),
                sweep: Duration::from_secs(sweep),
            };
            assert_eq!(
                decide(waited, Duration::from_secs(10), is_warming_up),
                expected
            );
        }
    }
}
