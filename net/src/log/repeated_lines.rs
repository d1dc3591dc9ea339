//! Lines that would come again and again: the same thing is said at once, and then only now and then.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Things that are told apart; more within the same time are left out.
const DIFFERENT: usize = 64;

/// Decides which of them are worth a line. `What` names the thing: a text, or a peer.
#[derive(Debug)]
pub(crate) struct RepeatedLines<What = String> {
    pause: Duration,
    told: RefCell<BTreeMap<What, Told>>,
}

#[derive(Debug)]
struct Told {
    since: Instant,
    /// How often the same has happened since.
    repeated: u64,
}

impl<What: Ord> Default for RepeatedLines<What> {
    fn default() -> Self {
        Self::every(Duration::from_secs(10))
    }
}

impl<What: Ord> RepeatedLines<What> {
    /// The same thing is worth a line again after so long.
    pub(crate) fn every(pause: Duration) -> Self {
        RepeatedLines {
            pause,
            told: RefCell::default(),
        }
    }

    /// Whether this is worth a line now; and then, how often the same was left out since the last one.
    pub(crate) fn should_log(&self, what: What) -> Option<u64> {
        self.should_log_at(what, Instant::now())
    }

    /// The same as of a given time.
    pub(crate) fn should_log_at(&self, what: What, now: Instant) -> Option<u64> {
        let mut told = self.told.borrow_mut();
        let is_recent = |last: &Told| now.saturating_duration_since(last.since) < self.pause;
        if let Some(last) = told.get_mut(&what) {
            if is_recent(last) {
                last.repeated += 1;
                return None;
            }
            last.since = now;
            return Some(std::mem::take(&mut last.repeated));
        }
        if told.len() >= DIFFERENT {
            told.retain(|_, last| is_recent(last));
        }
        if told.len() >= DIFFERENT {
            return None;
        }
        let first = Told {
            since: now,
            repeated: 0,
        };
        told.insert(what, first);
        Some(0)
    }

    /// All is well: whatever comes next is worth a line.
    pub(crate) fn forget(&self) {
        self.told.borrow_mut().clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_same_is_told_now_and_then_and_many_different_things_are_bounded() {
        let lines = RepeatedLines::default();
        let begin = Instant::now();
        let at = |seconds, text: &str| {
            lines.should_log_at(text.to_owned(), begin + Duration::from_secs(seconds))
        };
        assert_eq!(at(0, "a"), Some(0));
        assert_eq!(at(1, "a"), None);
        assert_eq!(at(2, "a"), None);
        assert_eq!(at(2, "b"), Some(0));
        assert_eq!(at(11, "a"), Some(2));
        let told = (0..1000).filter(|number| at(11, &number.to_string()).is_some());
        assert_eq!(told.count(), DIFFERENT - 2);
        assert_eq!(at(11, "c"), None);
        assert_eq!(at(30, "c"), Some(0));
        assert!(lines.told.borrow().len() <= DIFFERENT);
        lines.forget();
        assert_eq!(at(31, "c"), Some(0));
    }
}
