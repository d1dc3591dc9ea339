//! Detects that a single member was put back from an older copy of its files.
//!
//! Nothing in the files tells that from a move, which must keep the revisions. But after a move, no client has seen a revision
//! that the store lacks. A watcher that resumes beyond the next revision therefore has to read its keys again.

use std::sync::{Once, OnceLock};
use std::time::{Duration, Instant};

/// How long watchers are checked. gRPC clients reconnect at least every two minutes.
const SUSPICION_PERIOD: Duration = Duration::from_secs(300);

#[derive(Debug)]
pub(crate) struct Rollback {
    suspected_since: OnceLock<Instant>,
    warning: Once,
}

impl Rollback {
    pub(super) fn new() -> Self {
        Rollback {
            suspected_since: OnceLock::new(),
            warning: Once::new(),
        }
    }

    /// Records that this member begins to serve a copy of its files.
    pub(crate) fn suspect(&self, now: Instant) {
        self.suspected_since.get_or_init(|| now);
    }

    pub(crate) fn is_suspected(&self, now: Instant) -> bool {
        let since = self.suspected_since.get();
        since.is_some_and(|since| now.saturating_duration_since(*since) < SUSPICION_PERIOD)
    }

    /// Logs the first watcher that has seen a later revision than `current`.
    pub(crate) fn report(&self, start: i64, current: i64) {
        self.warning.call_once(|| {
            crate::warn!(
                "canceled a watcher that starts at a future revision: this member runs on a copy of its files, which is probably \
                 older than the original, so it issues revisions again",
                "start-revision" => start,
                "current-revision" => current,
                "what-to-do" => "restart it once with --force-new-cluster --force-new-cluster-bump-amount=1",
            );
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_suspicion_begins_with_a_copy_and_expires() {
        let (rollback, start) = (Rollback::new(), Instant::now());
        assert!(!rollback.is_suspected(start));

        rollback.suspect(start);
        assert!(rollback.is_suspected(start + SUSPICION_PERIOD / 2));
        assert!(!rollback.is_suspected(start + SUSPICION_PERIOD));
    }
}
