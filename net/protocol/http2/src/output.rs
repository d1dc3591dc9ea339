//! The output buffer of a connection.

use crate::frame::{header, kind};
use crate::limits::COPY_BYTES;
use bytes::{Buf as _, Bytes};
use std::{collections::VecDeque, io::IoSlice};

/// A buffer up to this capacity is kept when it becomes empty; a larger one is freed.
const MAX_IDLE_CAPACITY: usize = 16 * 1024;

/// The copy buffer is compacted once more than this many bytes at its front have been written.
const COMPACT_BYTES: usize = 64 * 1024;

/// The bytes that the application must write to the socket, in order.
///
/// Small pieces are copied into one buffer, and large ones are kept as shared [`Bytes`].
#[derive(Debug, Default)]
pub struct Output {
    /// The copy buffer. The bytes before `consumed` have been written.
    copied: Vec<u8>,
    consumed: usize,
    /// The shared pieces in order, each with the position in `copied` at which it is inserted.
    shared: VecDeque<(usize, Bytes)>,
    shared_bytes: usize,
    /// The latest DATA frame, as long as more payload may be added to it.
    open_frame: Option<OpenFrame>,
}

/// A DATA frame of which nothing has been written yet.
#[derive(Clone, Copy, Debug)]
struct OpenFrame {
    stream: u32,
    /// The position of the frame's header in the copy buffer.
    header_at: usize,
    payload_bytes: usize,
    /// The length of the output up to the end of the frame. If the output is longer, another frame follows.
    end: usize,
}

impl Output {
    /// The number of unwritten bytes.
    #[inline]
    pub fn len(&self) -> usize {
        self.copied.len() - self.consumed + self.shared_bytes
    }

    /// Whether there is nothing to write.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The buffer into which small frames are encoded.
    #[inline]
    pub(crate) fn buffer(&mut self) -> &mut Vec<u8> {
        &mut self.copied
    }

    /// Announces `bytes` bytes of DATA payload, which the caller must append next. If the output ends with a DATA frame of the same
    /// stream, and the combined payload is at most `largest` bytes, that frame is extended. Otherwise a new frame begins.
    ///
    /// Merging matters because Rust's h2 library closes a connection on which too many small DATA frames are unread.
    #[inline]
    pub(crate) fn begin_data(&mut self, stream: u32, bytes: usize, flags: u8, largest: usize) {
        let length = self.len();
        let extensible = self.open_frame.filter(|frame| {
            frame.stream == stream && frame.end == length && frame.payload_bytes + bytes <= largest
        });
        let (header_at, payload_bytes) = match extensible {
            Some(frame) => (frame.header_at, frame.payload_bytes + bytes),
            None => (self.copied.len(), bytes),
        };
        let header = header(payload_bytes, kind::DATA, flags, stream);
        match self.copied.get_mut(header_at..header_at + header.len()) {
            Some(previous) => previous.copy_from_slice(&header),
            None => self.copied.extend_from_slice(&header),
        }
        self.open_frame = Some(OpenFrame {
            stream,
            header_at,
            payload_bytes,
            end: self.len() + bytes,
        });
    }

    /// Appends a payload: copied if it is small, shared otherwise.
    pub(crate) fn push(&mut self, piece: Bytes) {
        if piece.len() <= COPY_BYTES {
            self.copied.extend_from_slice(&piece);
        } else {
            self.shared_bytes += piece.len();
            self.shared.push_back((self.copied.len(), piece));
        }
    }

    /// The next contiguous bytes; empty if there are none.
    pub fn first_slice(&self) -> &[u8] {
        match (self.copied_run(), self.shared.front()) {
            ([], Some((_, piece))) => piece,
            (run, _) => run,
        }
    }

    /// Fills `slices` for a vectored write, and returns the number of slices used.
    pub fn slices<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        let mut filled = 0;
        let mut at = self.consumed;
        let ends = self.shared.iter().map(|(end, piece)| (*end, &**piece));
        for (end, piece) in ends.chain([(self.copied.len(), &[][..])]) {
            for slice in [self.copied.get(at..end).unwrap_or_default(), piece] {
                if filled == slices.len() {
                    return filled;
                }
                if !slice.is_empty() {
                    slices[filled] = IoSlice::new(slice);
                    filled += 1;
                }
            }
            at = end;
        }
        filled
    }

    /// Drops the first `count` bytes after they have been written.
    ///
    /// # Panics
    /// If `count` exceeds the length.
    pub fn written(&mut self, mut count: usize) {
        assert!(count <= self.len(), "count exceeds the output length");
        self.open_frame = None;
        while count > 0 {
            let run = self.copied_run().len().min(count);
            self.consumed += run;
            count -= run;
            if count == 0 {
                break;
            }
            let Some((_, piece)) = self.shared.front_mut() else {
                unreachable!("the output length exceeds the buffered bytes");
            };
            let taken = piece.len().min(count);
            piece.advance(taken);
            self.shared_bytes -= taken;
            count -= taken;
            if piece.is_empty() {
                self.shared.pop_front();
            }
        }
        self.compact();
    }

    /// The copied bytes before the next shared piece.
    fn copied_run(&self) -> &[u8] {
        let end = self.shared.front().map_or(self.copied.len(), |(at, _)| *at);
        self.copied.get(self.consumed..end).unwrap_or_default()
    }

    fn compact(&mut self) {
        if self.consumed == self.copied.len() && self.shared.is_empty() {
            self.consumed = 0;
            if self.copied.capacity() > MAX_IDLE_CAPACITY {
                self.copied = Vec::new();
            } else {
                self.copied.clear();
            }
        } else if self.consumed > COMPACT_BYTES && self.consumed * 2 > self.copied.len() {
            self.copied.drain(..self.consumed);
            for (at, _) in &mut self.shared {
                *at -= self.consumed;
            }
            self.consumed = 0;
        }
    }
}

#[cfg(test)]
#[path = "output_test.rs"]
mod output_test;
