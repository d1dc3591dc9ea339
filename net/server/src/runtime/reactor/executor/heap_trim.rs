//! Trims the heaps of reactors, for a member that has little memory per reactor.
//!
//! The allocator keeps up to several MiB of freed memory per size class and thread until that thread allocates again.

use crate::runtime::allocator;
use std::cell::Cell;
use std::time::{Duration, Instant};

/// The delay before the next trim, counted from when the reactor resumes work.
const DELAY: Duration = Duration::from_millis(10);

/// One reactor's trim schedule.
pub(super) struct HeapTrimmer {
    trim: fn(),
    due: Cell<Option<Instant>>,
}

impl HeapTrimmer {
    /// `None` unless the allocator releases memory eagerly.
    pub(super) fn if_enabled() -> Option<Self> {
        allocator::releases_eagerly().then(|| HeapTrimmer {
            trim: allocator::trim_heap,
            due: Cell::new(None),
        })
    }

    /// Shortens a wait for events so that it ends when the next trim is due. `None` means no limit.
    pub(super) fn limit(&self, wait: Option<Duration>) -> Option<Duration> {
        let until_due = (self.due.get()).map(|due| due.saturating_duration_since(Instant::now()));
        wait.into_iter().chain(until_due).min()
    }

    /// Trims the heap if that is due, and schedules the next trim if tasks are about to run.
    pub(super) fn begin_turn(&self, now: Instant, has_work: bool) {
        if self.due.get().is_some_and(|due| due <= now) {
            (self.trim)();
            self.due.set(None);
        }
        if has_work && self.due.get().is_none() {
            self.due.set(Some(now + DELAY));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    thread_local!(static TRIMS: Cell<u32> = const { Cell::new(0) });

    #[test]
    fn a_reactor_trims_once_after_its_last_work_and_then_sleeps() {
        let trimmer = HeapTrimmer {
            trim: || TRIMS.set(TRIMS.get() + 1),
            due: Cell::new(None),
        };
        let start = Instant::now();
        trimmer.begin_turn(start, true);
        trimmer.begin_turn(start + DELAY / 2, true);
        assert_eq!(TRIMS.get(), 0);
        trimmer.begin_turn(start + DELAY, true);
        assert_eq!(TRIMS.get(), 1);
        assert!(trimmer.limit(None).is_some());
        trimmer.begin_turn(start + DELAY * 2, false);
        trimmer.begin_turn(start + DELAY * 9, false);
        assert_eq!((TRIMS.get(), trimmer.limit(None)), (2, None));
    }
}
