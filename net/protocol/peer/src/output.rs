//! The send queue of a connection.

use crate::frame::{FrameKind, HEADER_BYTES, checksum, header_start};
use bytes::{Buf as _, Bytes, BytesMut};
use std::collections::VecDeque;
use std::hash::Hasher as _;
use std::io::IoSlice;
use twox_hash::XxHash3_64;

/// Payloads of at least this size are referenced instead of copied.
const ZERO_COPY_BYTES: usize = 8 << 10;

/// Frames waiting to be written, in order. Small frames are copied into one buffer, and large payloads are shared without copying.
#[derive(Debug, Default)]
pub struct Output {
    pieces: VecDeque<Bytes>,
    tail: BytesMut,
    length: usize,
}

impl Output {
    /// The number of queued bytes.
    #[must_use]
    pub fn len(&self) -> usize {
        self.length
    }

    /// Whether the queue is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.length == 0
    }

    /// Appends raw bytes without a frame header.
    pub fn push_bytes(&mut self, bytes: &[u8]) {
        self.tail.extend_from_slice(bytes);
        self.length += bytes.len();
    }

    /// Appends a frame with this content.
    pub fn push_frame(&mut self, kind: FrameKind, content: &Bytes) {
        self.push_gathered(kind, &[], std::slice::from_ref(content).iter());
    }

    /// Appends a frame whose content is `head` followed by all of `data`. A frame whose length does not fit into the header is
    /// dropped.
    pub(crate) fn push_gathered<'a>(
        &mut self,
        kind: FrameKind,
        head: &[u8],
        data: impl Iterator<Item = &'a Bytes> + Clone,
    ) {
        let mut has_large_payload = false;
        let length = data.clone().fold(head.len(), |length, data| {
            has_large_payload |= data.len() >= ZERO_COPY_BYTES;
            length + data.len()
        });
        let Ok(frame_length) = u32::try_from(length) else {
            return;
        };
        let start = header_start(kind, frame_length);
        self.length += HEADER_BYTES + length;
        self.tail.reserve(
            HEADER_BYTES
                + if has_large_payload {
                    head.len()
                } else {
                    length
                },
        );
        self.tail.extend_from_slice(&start);
        if has_large_payload {
            self.push_large(start, head, data);
            return;
        }
        let checksum_at = self.tail.len();
        self.tail.extend_from_slice(&[0; 8]);
        self.tail.extend_from_slice(head);
        for data in data {
            self.tail.extend_from_slice(data);
        }
        let content = self.tail.get(checksum_at + 8..).unwrap_or_default();
        let sum = checksum(start, content).to_le_bytes();
        if let Some(slot) = self.tail.get_mut(checksum_at..checksum_at + 8) {
            slot.copy_from_slice(&sum);
        }
    }

    fn push_large<'a>(
        &mut self,
        start: [u8; 8],
        head: &[u8],
        data: impl Iterator<Item = &'a Bytes> + Clone,
    ) {
        let mut sum = XxHash3_64::with_seed(u64::from_le_bytes(start));
        sum.write(head);
        data.clone().for_each(|data| sum.write(data));
        self.tail.extend_from_slice(&sum.finish().to_le_bytes());
        self.tail.extend_from_slice(head);
        for data in data {
            if data.len() < ZERO_COPY_BYTES {
                self.tail.extend_from_slice(data);
            } else {
                self.close_tail();
                self.pieces.push_back(data.clone());
            }
        }
    }

    fn close_tail(&mut self) {
        if !self.tail.is_empty() {
            self.pieces.push_back(self.tail.split().freeze());
        }
    }

    /// Fills `slices` with the next queued buffers, and returns how many it has filled.
    pub fn slices<'a>(&'a mut self, slices: &mut [IoSlice<'a>]) -> usize {
        self.close_tail();
        let mut count = 0;
        for (slot, piece) in slices.iter_mut().zip(&self.pieces) {
            *slot = IoSlice::new(piece);
            count += 1;
        }
        count
    }

    /// Removes `written` bytes from the front of the queue.
    ///
    /// # Panics
    /// If fewer bytes are queued.
    pub fn advance(&mut self, mut written: usize) {
        assert!(
            written <= self.length,
            "cannot advance beyond the queued bytes"
        );
        self.length -= written;
        self.close_tail();
        while written > 0 {
            let Some(first) = self.pieces.front_mut() else {
                unreachable!("the queue length exceeds the queued bytes");
            };
            if first.len() > written {
                first.advance(written);
                return;
            }
            written -= first.len();
            self.pieces.pop_front();
        }
    }

    /// Copies all queued bytes into one buffer, for tests and handshakes.
    #[must_use]
    pub fn to_vec(&self) -> Vec<u8> {
        let mut all = Vec::with_capacity(self.length);
        self.pieces
            .iter()
            .for_each(|piece| all.extend_from_slice(piece));
        all.extend_from_slice(&self.tail);
        all
    }
}
