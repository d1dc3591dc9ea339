//! Detects a member that can reach its peers but gets no connections from them, usually because its registered peer URL is wrong.
//! If it cannot open reverse links either, it never finds a leader, and without a warning the cause would be hard to see.

use crate::runtime::log::RepeatedLines;
use std::cell::Cell;
use std::time::{Duration, Instant};

/// How long to wait for an inbound connection. A peer that is dialed normally dials back at once.
const GRACE_PERIOD: Duration = Duration::from_secs(5);

/// The interval at which the warning is repeated.
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(super) struct NoInboundWarning {
    /// Since when this member has had outbound connections but no inbound ones.
    since: Cell<Option<Instant>>,
    lines: RepeatedLines<()>,
}

impl Default for NoInboundWarning {
    fn default() -> Self {
        NoInboundWarning {
            since: Cell::default(),
            lines: RepeatedLines::every(WARNING_INTERVAL),
        }
    }
}

impl NoInboundWarning {
    /// Updates the state. Returns whether to log the warning now.
    pub(super) fn should_warn(&self, reaches_others: bool, is_reached: bool, now: Instant) -> bool {
        if is_reached || !reaches_others {
            self.since.set(None);
            return false;
        }
        let since = self.since.get().unwrap_or(now);
        self.since.set(Some(since));
        now.duration_since(since) >= GRACE_PERIOD && self.lines.should_log_at((), now).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_warning_is_delayed_and_then_repeated() {
        let (no_inbound, start) = (NoInboundWarning::default(), Instant::now());
        let warning_times = |reaches_others, is_reached| {
            let at = |second| start + Duration::from_secs(second);
            let warns =
                |second: &u64| no_inbound.should_warn(reaches_others, is_reached, at(*second));
            (0..60).filter(warns).collect::<Vec<u64>>()
        };
        assert!(warning_times(true, true).is_empty());
        assert!(warning_times(false, false).is_empty());
        assert_eq!(warning_times(true, false), [5, 35]);
    }

    #[test]
    fn a_briefly_lost_link_causes_no_warning() {
        let (no_inbound, start) = (NoInboundWarning::default(), Instant::now());
        for second in 0..100 {
            let is_reached = second % 4 == 0;
            assert!(!no_inbound.should_warn(true, is_reached, start + Duration::from_secs(second)));
        }
    }
}
