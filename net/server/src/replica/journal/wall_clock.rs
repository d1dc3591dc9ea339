//! Reads the system clock for the leader's time marks, and detects its steps by comparing it with the monotonic clock.

use super::Journal;
use crate::metrics::TimedDisk;
use reeve_api::clock::TOLERANCE_MS;
use reeve_node::Node;
use std::time::{Instant, SystemTime};

/// The system clock, in milliseconds since the Unix epoch.
pub(crate) fn system_time_ms() -> i64 {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    i64::try_from(now.unwrap_or_default().as_millis()).unwrap_or(i64::MAX)
}

#[derive(Debug)]
pub(crate) struct WallClock {
    start: Instant,
    /// The system clock minus the time since `start`, at the last reading.
    offset_ms: i64,
    /// The last term in which this member was the leader.
    led_term: u64,
}

impl WallClock {
    pub(crate) fn new() -> Self {
        WallClock {
            start: Instant::now(),
            offset_ms: system_time_ms(),
            led_term: 0,
        }
    }

    fn elapsed_ms(&self) -> i64 {
        self.start.elapsed().as_millis() as i64
    }

    /// Passes the time to the node. Call it between receiving requests and proposing them.
    pub(crate) fn update(&mut self, node: &mut Node<TimedDisk>, journal: &Journal) {
        let (elapsed_ms, time_ms) = (self.elapsed_ms(), system_time_ms());
        let expected_ms = self.offset_ms + elapsed_ms;
        let has_stepped = (time_ms - expected_ms).abs() > TOLERANCE_MS;
        if (time_ms - expected_ms).abs() > 1 && self.elapsed_ms() > elapsed_ms + 1 {
            // The thread was preempted between the two readings, which would look like a step.
            return self.update(node, journal);
        }
        self.offset_ms = time_ms - elapsed_ms;
        let mut stepped_from_ms = has_stepped.then_some(expected_ms);
        let raft = node.consensus();
        if raft.is_leader() && std::mem::replace(&mut self.led_term, raft.term()) != raft.term() {
            // The log shows the previous leader's clock only up to its last write, which may be long ago.
            let reached_ms = journal.reached_ms();
            stepped_from_ms = (reached_ms > time_ms + TOLERANCE_MS)
                .then_some(reached_ms)
                .or(stepped_from_ms);
        }
        node.set_wall_clock(time_ms, stepped_from_ms);
    }
}
