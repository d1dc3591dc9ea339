//! Rate limiting for log lines: an event is logged the first time, and then at most once per interval.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The maximum number of distinct events that are tracked. Once this many were logged within the interval, new events are
/// suppressed.
const MAX_KEYS: usize = 64;

/// Decides which occurrences of an event to log. `Key` identifies the event, such as an error text or a peer.
#[derive(Debug)]
pub struct RepeatedLines<Key = String> {
    interval: Duration,
    logged: RefCell<BTreeMap<Key, LastLine>>,
}

#[derive(Debug)]
struct LastLine {
    logged_at: Instant,
    /// The number of occurrences suppressed since the last line.
    suppressed: u64,
}

impl<Key: Ord> Default for RepeatedLines<Key> {
    fn default() -> Self {
        Self::every(Duration::from_secs(10))
    }
}

impl<Key: Ord> RepeatedLines<Key> {
    /// Logs each event at most once per `interval`.
    #[must_use]
    pub fn every(interval: Duration) -> Self {
        RepeatedLines {
            interval,
            logged: RefCell::default(),
        }
    }

    /// If the event should be logged now, returns the number of occurrences suppressed since its last line.
    pub fn should_log(&self, key: Key) -> Option<u64> {
        self.should_log_at(key, Instant::now())
    }

    /// Like [`Self::should_log`], at the given time.
    pub fn should_log_at(&self, key: Key, now: Instant) -> Option<u64> {
        let mut logged = self.logged.borrow_mut();
        let is_recent =
            |last: &LastLine| now.saturating_duration_since(last.logged_at) < self.interval;
        if let Some(last) = logged.get_mut(&key) {
            if is_recent(last) {
                last.suppressed += 1;
                return None;
            }
            last.logged_at = now;
            return Some(std::mem::take(&mut last.suppressed));
        }
        if logged.len() >= MAX_KEYS {
            logged.retain(|_, last| is_recent(last));
        }
        if logged.len() >= MAX_KEYS {
            return None;
        }
        let first = LastLine {
            logged_at: now,
            suppressed: 0,
        };
        logged.insert(key, first);
        Some(0)
    }

    /// Resets the limiter after recovery, so that the next event is logged.
    pub fn forget(&self) {
        self.logged.borrow_mut().clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeats_are_suppressed_and_distinct_keys_are_bounded() {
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
        let logged = (0..1000).filter(|number| at(11, &number.to_string()).is_some());
        assert_eq!(logged.count(), MAX_KEYS - 2);
        assert_eq!(at(11, "c"), None);
        assert_eq!(at(30, "c"), Some(0));
        assert!(lines.logged.borrow().len() <= MAX_KEYS);
        lines.forget();
        assert_eq!(at(31, "c"), Some(0));
    }
}
