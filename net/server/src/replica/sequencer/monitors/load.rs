//! Releases memory when the write load is low.

use crate::metrics::TimedDisk;
use crate::replica::events::EventRing;
use crate::runtime::allocator;
use reeve_node::Node;
use std::time::{Duration, Instant};

/// The period over which the load is measured.
const WINDOW: Duration = Duration::from_secs(1);

/// A window is busy with at least this many applied entries, or this many bytes written to the WAL.
const BUSY_ENTRIES: u64 = 10_000;
const BUSY_WAL_BYTES: u64 = 16 << 20;

/// The heaps are trimmed after this many consecutive windows that were not busy.
const QUIET_WINDOWS: u32 = 5;

/// Watch events stay in the ring for at least this long, and at most twice as long, unless it is full.
const EVENT_RETENTION: Duration = Duration::from_secs(5);

/// Counters since the process started.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Progress {
    applied_index: u64,
    wal_bytes: u64,
}

impl Progress {
    pub(crate) fn of(node: &Node<TimedDisk>) -> Self {
        Self {
            applied_index: node.consensus().applied_index(),
            wal_bytes: node.total_wal_bytes(),
        }
    }
}

#[derive(Debug)]
pub(crate) struct LoadMonitor {
    window_start: (Instant, Progress),
    quiet_windows: u32,
    /// When events were last discarded, and the ring's next sequence number at that time.
    last_discard: (Instant, u64),
}

impl LoadMonitor {
    pub(crate) fn new(now: Instant, progress: Progress) -> Self {
        Self {
            window_start: (now, progress),
            quiet_windows: 0,
            last_discard: (now, 0),
        }
    }

    /// Call this on every tick.
    pub(crate) fn tick(&mut self, now: Instant, progress: Progress, events: &EventRing) {
        if now - self.last_discard.0 >= EVENT_RETENTION {
            events.discard_before(self.last_discard.1);
            self.last_discard = (now, events.next());
        }
        if self.is_trim_due(now, progress) {
            allocator::request_trim();
        }
    }

    fn is_trim_due(&mut self, now: Instant, progress: Progress) -> bool {
        if now - self.window_start.0 < WINDOW {
            return false;
        }
        let (_, before) = std::mem::replace(&mut self.window_start, (now, progress));
        let is_busy = progress.applied_index.saturating_sub(before.applied_index) >= BUSY_ENTRIES
            || progress.wal_bytes - before.wal_bytes >= BUSY_WAL_BYTES;
        self.quiet_windows = if is_busy {
            0
        } else {
            (self.quiet_windows + 1) % QUIET_WINDOWS
        };
        !is_busy && self.quiet_windows == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heaps_are_trimmed_periodically_while_the_load_is_low() {
        let (mut now, mut progress) = (Instant::now(), Progress::default());
        let mut monitor = LoadMonitor::new(now, progress);
        let mut window = |entries, wal_bytes| {
            now += WINDOW;
            progress.applied_index += entries;
            progress.wal_bytes += wal_bytes;
            monitor.is_trim_due(now, progress)
        };
        for (entries, wal_bytes) in [(BUSY_ENTRIES, 0), (0, BUSY_WAL_BYTES)] {
            (1..QUIET_WINDOWS).for_each(|_| assert!(!window(700, 0)));
            assert!(!window(entries, wal_bytes));
        }
        for _ in 0..2 {
            (1..QUIET_WINDOWS).for_each(|_| assert!(!window(700, 0)));
            assert!(window(BUSY_ENTRIES - 1, BUSY_WAL_BYTES - 1));
        }
    }
}
