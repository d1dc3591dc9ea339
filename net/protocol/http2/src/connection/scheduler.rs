//! Round-robin scheduling of the streams that wait to send.
//!
//! A stream that cannot send all its data is queued. When connection window or output space becomes available, the streams at the
//! head of the queue get equal shares of it. A share, called a grant, stays reserved for its stream until the next call of
//! [`Connection::resume`], and any unused part then goes to the next streams. So a huge response is interleaved with small ones,
//! and a stream is delayed only while others are waiting.

use super::{Connection, Event};
use crate::{
    limits::{OUTPUT_HIGH_WATER_BYTES, TURN_BYTES},
    streams::{Stream, StreamHandle, Streams},
};
use std::collections::VecDeque;

/// The queue of waiting streams, and the capacity reserved for those that were scheduled.
#[derive(Debug, Default)]
pub(super) struct Scheduler {
    queue: VecDeque<StreamHandle>,
    /// The number of queue entries whose streams have closed.
    closed_entries: usize,
    granted_streams: Vec<StreamHandle>,
    reserved_bytes: usize,
    starved: usize,
    progress: u64,
}

impl Scheduler {
    /// Queues a stream that was blocked by its own window, if that window is now open.
    #[inline]
    pub(super) fn window_changed(&mut self, handle: StreamHandle, stream: &mut Stream) {
        if stream.starved && stream.send_window > 0 {
            stream.starved = false;
            self.starved -= 1;
            self.enqueue(handle, stream);
        }
    }

    fn enqueue(&mut self, handle: StreamHandle, stream: &mut Stream) {
        if !stream.queued {
            stream.queued = true;
            self.queue.push_back(handle);
        }
    }

    /// Makes a stream wait, because it has more data than it may send.
    pub(super) fn wait(&mut self, handle: StreamHandle, stream: &mut Stream) {
        if stream.send_window > 0 {
            self.enqueue(handle, stream);
        } else if !stream.starved {
            stream.starved = true;
            self.starved += 1;
        }
    }

    /// Accounts for a stream that was removed from `streams`. Its queue entry is skipped when it is reached, or purged once such
    /// entries are the majority.
    #[inline]
    pub(super) fn leave(&mut self, stream: &Stream, streams: &Streams) {
        self.reserved_bytes -= stream.grant;
        self.starved -= usize::from(stream.starved);
        self.closed_entries += usize::from(stream.queued);
        if self.closed_entries * 2 > self.queue.len() {
            self.queue.retain(|handle| streams.get(*handle).is_some());
            self.closed_entries = 0;
        }
    }

    /// Releases a stream's grant after the stream has sent.
    #[inline]
    pub(super) fn release(&mut self, stream: &mut Stream) {
        self.reserved_bytes -= stream.grant;
        stream.grant = 0;
    }

    /// Whether no open stream is queued.
    #[inline]
    pub(super) fn is_idle(&self) -> bool {
        self.queue.len() == self.closed_entries
    }

    pub(super) fn has_waiters(&self) -> bool {
        self.starved > 0 || !self.is_idle()
    }

    /// Records that output was sent.
    #[inline]
    pub(super) fn record_progress(&mut self) {
        self.progress += 1;
    }

    pub(super) fn progress(&self) -> u64 {
        self.progress
    }
}

impl Connection {
    /// Appends [`Event::WindowOpened`] for the waiting streams that may send now.
    ///
    /// Call it after writing output. After handling the events, call it again, until it appends no more events.
    #[inline]
    pub fn resume(&mut self, events: &mut Vec<Event>) {
        if !self.scheduler.granted_streams.is_empty() {
            self.reclaim_grants();
        }
        if !self.scheduler.queue.is_empty() {
            self.distribute(events);
        }
    }

    /// Reclaims the grants that were not used.
    fn reclaim_grants(&mut self) {
        for handle in self.scheduler.granted_streams.drain(..) {
            if let Some(stream) = self.streams.get_mut(handle) {
                self.scheduler.reserved_bytes -= stream.grant;
                stream.grant = 0;
            }
        }
        assert_eq!(
            self.scheduler.reserved_bytes, 0,
            "all grants must have been reclaimed"
        );
    }

    /// The unreserved bytes that all streams together may send.
    #[inline]
    pub(super) fn free_bytes(&self) -> usize {
        let window = usize::try_from(self.send_window).unwrap_or_default();
        let output_space = OUTPUT_HIGH_WATER_BYTES.saturating_sub(self.output.len());
        window
            .min(output_space)
            .saturating_sub(self.scheduler.reserved_bytes)
    }

    fn distribute(&mut self, events: &mut Vec<Event>) {
        let mut free = self.free_bytes();
        let share = (free / self.scheduler.queue.len()).max(TURN_BYTES);
        while free > 0 {
            let Some(handle) = self.scheduler.queue.pop_front() else {
                break;
            };
            let Some(stream) = self.streams.get_mut(handle) else {
                self.scheduler.closed_entries -= 1;
                continue;
            };
            stream.queued = false;
            let window = usize::try_from(stream.send_window).unwrap_or_default();
            let grant = window.min(share).min(free);
            if grant == 0 {
                // SETTINGS have reduced the stream's window since it was queued.
                self.scheduler.wait(handle, stream);
                continue;
            }
            stream.grant = grant;
            free -= grant;
            self.scheduler.reserved_bytes += grant;
            self.scheduler.granted_streams.push(handle);
            events.push(Event::WindowOpened { stream: handle });
        }
    }
}
