//! Detects when a linked write and fsync were not submitted together.
//!
//! The kernel consumes the submission queue in order, and may stop early if it is short of memory. That breaks a link chain. If the
//! kernel stops between a write and its fsync, the next call starts the fsync without waiting for the write. A successful fsync
//! then does not mean that the write is durable.

use std::collections::VecDeque;

/// Mirrors the requests in the submission queue, in order.
#[derive(Debug, Default)]
pub(super) struct LinkTracker {
    /// Each request's slot, and whether it is linked to the previous request.
    queued: VecDeque<(usize, bool)>,
}

impl LinkTracker {
    /// Records that `slot` queued one request or a linked pair.
    pub(super) fn push(&mut self, slot: usize, requests: u8) {
        self.queued.push_back((slot, false));
        if requests == 2 {
            self.queued.push_back((slot, true));
        }
    }

    /// Records that the kernel consumed `count` requests. Returns the slot whose pair was split, if any.
    pub(super) fn take(&mut self, count: usize) -> Option<usize> {
        self.queued.drain(..count.min(self.queued.len()));
        match self.queued.front() {
            Some(&(slot, true)) => Some(slot),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pair_is_split_when_only_its_first_request_was_taken() {
        let mut link_tracker = LinkTracker::default();
        link_tracker.push(7, 1);
        link_tracker.push(8, 2);
        link_tracker.push(9, 2);
        assert_eq!(link_tracker.take(0), None);
        assert_eq!(link_tracker.take(1), None, "no pair should be split yet");
        assert_eq!(link_tracker.take(1), Some(8));
        assert_eq!(link_tracker.take(2), Some(9));
        assert_eq!(link_tracker.take(1), None);
        assert_eq!(link_tracker.take(5), None, "the queue should be empty");
    }
}
