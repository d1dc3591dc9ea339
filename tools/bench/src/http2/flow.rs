//! Sending within the peer's flow-control windows (RFC 9113, section 5.2).

use std::collections::VecDeque;

use super::frame;
use super::response::Calls;

/// Message bytes that wait for the peer to open its window.
struct BlockedData {
    stream: u32,
    bytes: Vec<u8>,
    sent: usize,
    end: bool,
}

/// The connection's send window, the peer's limits, and the data that is waiting for window space.
pub(super) struct SendFlow {
    /// Bytes that may be sent on the connection.
    pub(super) window: i64,
    /// Initial send window of a stream.
    pub(super) initial: i64,
    /// Maximum frame size that the peer accepts.
    pub(super) frame_size: usize,
    blocked: VecDeque<BlockedData>,
}

impl Default for SendFlow {
    fn default() -> Self {
        Self {
            window: 65_535,
            initial: 65_535,
            frame_size: 16_384,
            blocked: VecDeque::new(),
        }
    }
}

impl SendFlow {
    /// Queues bytes that did not fit.
    pub(super) fn queue(&mut self, stream: u32, bytes: Vec<u8>, end: bool) {
        self.blocked.push_back(BlockedData {
            stream,
            bytes,
            sent: 0,
            end,
        });
    }

    /// Whether `stream` has queued data, in which case later data must queue behind it.
    pub(super) fn is_blocked(&self, stream: u32) -> bool {
        self.blocked.iter().any(|blocked| blocked.stream == stream)
    }

    /// Drops the queued data of `stream`.
    pub(super) fn forget(&mut self, stream: u32) {
        if !self.blocked.is_empty() {
            self.blocked.retain(|blocked| blocked.stream != stream);
        }
    }

    /// Writes as much as the windows allow, oldest first. A stream whose own window is exhausted does not block the others.
    pub(super) fn write_queued(&mut self, out: &mut Vec<u8>, calls: &mut Calls) {
        let mut blocked_streams: Vec<u32> = Vec::new();
        let mut index = 0;
        while let Some(blocked) = self.blocked.get_mut(index) {
            if blocked_streams.contains(&blocked.stream) {
                index += 1;
                continue;
            }
            let Some(call) = calls.get_mut(&blocked.stream) else {
                self.blocked.remove(index);
                continue;
            };
            let window = &mut call.send_window;
            if write_some(out, blocked, &mut self.window, window, self.frame_size) {
                self.blocked.remove(index);
                continue;
            }
            if self.window <= 0 {
                break;
            }
            blocked_streams.push(blocked.stream);
            index += 1;
        }
    }
}

/// Writes DATA frames from `blocked`. Returns true if all its data was written, or false if a window was exhausted first.
fn write_some(
    out: &mut Vec<u8>,
    blocked: &mut BlockedData,
    connection_window: &mut i64,
    stream_window: &mut i64,
    frame_size: usize,
) -> bool {
    loop {
        let rest = &blocked.bytes[blocked.sent..];
        let allowed = (*connection_window).min(*stream_window).max(0) as usize;
        let length = rest.len().min(allowed).min(frame_size);
        if length == 0 && !rest.is_empty() {
            return false;
        }
        let last = length == rest.len();
        let flags = if last && blocked.end {
            frame::END_STREAM
        } else {
            0
        };
        frame::write(out, frame::DATA, flags, blocked.stream, &rest[..length]);
        blocked.sent += length;
        *connection_window -= length as i64;
        *stream_window -= length as i64;
        if last {
            return true;
        }
    }
}
