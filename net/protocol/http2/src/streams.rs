//! The open streams of a connection.

use std::collections::VecDeque;

/// Identifies one stream of a connection.
///
/// The slot is small and reused, so the application can use it to index its own table. The ID is never reused, so a handle that
/// outlives its stream is detected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct StreamHandle {
    slot: u32,
    id: u32,
}

impl StreamHandle {
    /// A placeholder handle for a call on another transport, which has only one call at a time.
    pub const fn of_single_call() -> Self {
        StreamHandle { slot: 0, id: 0 }
    }

    /// The index in the table of open streams. It is less than the peak number of concurrent streams.
    #[inline]
    pub fn slot(self) -> usize {
        self.slot as usize
    }

    /// The stream ID on the wire.
    #[inline]
    pub fn id(self) -> u32 {
        self.id
    }
}

/// The state of one stream. It exists from the request's headers until the response ends or either side resets the stream.
/// `remote_ended` corresponds to "half-closed (remote)". There is no "half-closed (local)" state.
#[derive(Debug)]
pub(crate) struct Stream {
    /// The stream ID; 0 in a vacant slot.
    pub(crate) id: u32,
    /// The client has sent END_STREAM.
    pub(crate) remote_ended: bool,
    /// Response headers are written.
    pub(crate) headers_sent: bool,
    /// The stream is in the scheduler's queue.
    pub(crate) queued: bool,
    /// The stream has more to send, but its own window is exhausted.
    pub(crate) starved: bool,
    /// The stream has received a tiny DATA frame. Further ones count as control frames.
    pub(crate) had_tiny_data: bool,
    /// The bytes that the server may still send.
    pub(crate) send_window: i64,
    /// Bytes that the client may still send.
    pub(crate) receive_window: i64,
    /// Consumed bytes for which no WINDOW_UPDATE has been sent yet.
    pub(crate) pending_window_update: u32,
    /// The bytes of connection window and output space that the scheduler has reserved for this stream.
    pub(crate) grant: usize,
    /// The body bytes still expected according to `content-length`.
    pub(crate) content_left: Option<u64>,
    /// The memory for this stream's request headers, unless they are shared with an earlier request.
    pub(crate) head_bytes: usize,
}

const VACANT: Stream = Stream {
    id: 0,
    remote_ended: false,
    headers_sent: false,
    queued: false,
    starved: false,
    had_tiny_data: false,
    send_window: 0,
    receive_window: 0,
    pending_window_update: 0,
    grant: 0,
    content_left: None,
    head_bytes: 0,
};

/// Maps a stream ID to its slot. `slot` is [`REMOVED`] once the stream has closed.
#[derive(Clone, Copy, Debug)]
struct IndexEntry {
    id: u32,
    slot: u32,
}

const REMOVED: u32 = u32::MAX;

/// All open streams. Stream IDs only increase, so the index is a sorted list. New streams are appended. Closed ones leave
/// tombstones, which are purged once they are the majority.
#[derive(Debug, Default)]
pub(crate) struct Streams {
    slots: Vec<Stream>,
    vacant_slots: Vec<u32>,
    index: Vec<IndexEntry>,
    tombstones: usize,
}

impl Streams {
    pub(crate) fn len(&self) -> usize {
        self.index.len() - self.tombstones
    }

    #[inline]
    pub(crate) fn get(&self, handle: StreamHandle) -> Option<&Stream> {
        self.slots
            .get(handle.slot())
            .filter(|stream| stream.id == handle.id)
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, handle: StreamHandle) -> Option<&mut Stream> {
        self.slots
            .get_mut(handle.slot())
            .filter(|stream| stream.id == handle.id)
    }

    /// The open stream with this ID.
    #[inline]
    pub(crate) fn find(&self, id: u32) -> Option<StreamHandle> {
        let entry = match self.index.last() {
            Some(last) if last.id == id => last,
            _ => self.index.get(self.position(id)?)?,
        };
        (entry.slot != REMOVED).then_some(StreamHandle {
            slot: entry.slot,
            id,
        })
    }

    fn position(&self, id: u32) -> Option<usize> {
        self.index.binary_search_by_key(&id, |entry| entry.id).ok()
    }

    /// Adds a stream. Its ID must be larger than all earlier ones.
    pub(crate) fn open(&mut self, stream: Stream) -> StreamHandle {
        let id = stream.id;
        assert!(
            self.index.last().is_none_or(|last| last.id < id),
            "stream IDs must increase"
        );
        let slot = match self.vacant_slots.pop() {
            Some(slot) => {
                self.slots[slot as usize] = stream;
                slot
            }
            None => {
                self.slots.push(stream);
                (self.slots.len() - 1) as u32
            }
        };
        self.index.push(IndexEntry { id, slot });
        StreamHandle { slot, id }
    }

    /// Removes a stream.
    pub(crate) fn remove(&mut self, handle: StreamHandle) -> Option<Stream> {
        let stream = self
            .slots
            .get_mut(handle.slot())
            .filter(|stream| stream.id == handle.id)?;
        let stream = std::mem::replace(stream, VACANT);
        self.vacant_slots.push(handle.slot);
        let position = match self.index.last() {
            Some(last) if last.id == handle.id => self.index.len() - 1,
            _ => self.position(handle.id)?,
        };
        self.index[position].slot = REMOVED;
        self.tombstones += 1;
        while self.index.last().is_some_and(|entry| entry.slot == REMOVED) {
            self.index.pop();
            self.tombstones -= 1;
        }
        self.purge_tombstones();
        Some(stream)
    }

    fn purge_tombstones(&mut self) {
        if self.tombstones > 32 && self.tombstones > self.len() {
            self.index.retain(|entry| entry.slot != REMOVED);
            self.tombstones = 0;
        }
        if self.index.is_empty() && self.slots.len() > 1_024 {
            *self = Streams::default();
        }
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (StreamHandle, &mut Stream)> {
        let occupied = self
            .slots
            .iter_mut()
            .enumerate()
            .filter(|(_, stream)| stream.id != 0);
        occupied.map(|(slot, stream)| {
            (
                StreamHandle {
                    slot: slot as u32,
                    id: stream.id,
                },
                stream,
            )
        })
    }
}

/// How a stream was closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CloseReason {
    /// Both sides have sent END_STREAM.
    Complete,
    /// The client has reset it.
    PeerReset,
    /// The server has reset it. Frames that the client sent before it saw the reset are not errors.
    OwnReset,
}

/// The number of closed streams that are remembered, to distinguish late frames from invalid ones.
const MAX_CLOSED_STREAMS: usize = 128;

/// The most recently closed streams.
#[derive(Debug, Default)]
pub(crate) struct ClosedStreams {
    streams: VecDeque<(u32, CloseReason)>,
}

impl ClosedStreams {
    pub(crate) fn push(&mut self, id: u32, close_reason: CloseReason) {
        if self.streams.len() == MAX_CLOSED_STREAMS {
            self.streams.pop_front();
        }
        self.streams.push_back((id, close_reason));
    }

    /// How stream `id` ended, if that is still known.
    pub(crate) fn find(&self, id: u32) -> Option<CloseReason> {
        let found = self.streams.iter().rev().find(|(ended, _)| *ended == id);
        found.map(|(_, close_reason)| *close_reason)
    }
}

#[cfg(test)]
#[path = "streams_test.rs"]
mod streams_test;
