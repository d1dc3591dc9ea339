//! Names the likely cause of a slow request, from what the member waited for while the request ran.

use crate::metrics::{self, Wait};
use reeve_api::etcdserverpb::kv_methods;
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

/// The waits that can delay a write.
pub(super) const WRITE_WAITS: &[Wait] = &[Wait::ApplyPages, Wait::Sweep];

/// The waits that can delay a request to this method.
pub(super) fn waits_of(path: &str) -> &'static [Wait] {
    match path {
        // A linearizable read also waits for applying.
        kv_methods::RANGE | kv_methods::TXN => &[Wait::ReadPages, Wait::ApplyPages, Wait::Sweep],
        _ => WRITE_WAITS,
    }
}

/// The cause of a request that has just ended after the time `took`, if it is among `waits`.
pub(super) fn find(waits: &[Wait], took: Duration) -> Option<Cause> {
    let waited = waits
        .iter()
        .map(|wait| (*wait, metrics::waited_within(*wait, took)));
    decide(waited, took, metrics::is_warming_up())
}

/// The longest wait is the cause if it covers at least half of the request.
fn decide(
    waited: impl Iterator<Item = (Wait, Duration)>,
    took: Duration,
    is_warming_up: bool,
) -> Option<Cause> {
    let (wait, longest) = waited.max_by_key(|(_, time)| *time)?;
    (longest >= took / 2).then_some(match wait {
        Wait::Sweep => SWEEP,
        Wait::ReadPages | Wait::ApplyPages if is_warming_up => WARM_UP,
        Wait::ReadPages | Wait::ApplyPages => PAGE_MISSES,
    })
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
    fn only_a_wait_that_covers_half_of_the_request_is_its_cause() {
        for (pages, sweep, is_warming_up, expected) in [
            (4, 4, true, None),
            (6, 1, false, Some(PAGE_MISSES)),
            (6, 1, true, Some(WARM_UP)),
            (6, 9, true, Some(SWEEP)),
        ] {
            let times = [pages, sweep].map(Duration::from_secs);
            let waited = WRITE_WAITS.iter().copied().zip(times);
            assert_eq!(
                decide(waited, Duration::from_secs(10), is_warming_up),
                expected
            );
        }
    }
}
