//! Writes protobuf in one pass: the lengths of messages, which stand before them, are put in at the end.

use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint};

/// A message that is being written.
#[derive(Debug, Default)]
pub(super) struct Output {
    /// Everything but the lengths of messages.
    bytes: Vec<u8>,
    /// The messages within, in the order in which they begin.
    lengths: Vec<Length>,
    /// Those that have begun and not ended, by their places in `lengths`.
    open: Vec<usize>,
    /// Bytes that the known lengths will take.
    length_bytes: usize,
}

#[derive(Debug)]
struct Length {
    /// Where it stands in `bytes`.
    at: usize,
    /// What it says; until its message has ended, the `length_bytes` of its beginning.
    value: usize,
}

impl Output {
    /// A field with a number.
    pub(super) fn number(&mut self, field: u32, value: u64) {
        encode_key(field, WireType::Varint, &mut self.bytes);
        encode_varint(value, &mut self.bytes);
    }

    /// A field with text or bytes.
    pub(super) fn bytes(&mut self, field: u32, value: &[u8]) {
        encode_key(field, WireType::LengthDelimited, &mut self.bytes);
        encode_varint(value.len() as u64, &mut self.bytes);
        self.bytes.extend_from_slice(value);
    }

    /// A field with a message begins.
    pub(super) fn begin_message(&mut self, field: u32) {
        encode_key(field, WireType::LengthDelimited, &mut self.bytes);
        self.open.push(self.lengths.len());
        self.lengths.push(Length {
            at: self.bytes.len(),
            value: self.length_bytes,
        });
    }

    /// The message that began last ends.
    pub(super) fn end_message(&mut self) {
        let length = self.open.pop().and_then(|at| self.lengths.get_mut(at));
        let Some(length) = length else {
            return;
        };
        let within = self.length_bytes - length.value;
        length.value = self.bytes.len() - length.at + within;
        self.length_bytes += encoded_len_varint(length.value as u64);
    }

    /// The whole message.
    pub(super) fn finish(self) -> Vec<u8> {
        if self.lengths.is_empty() {
            return self.bytes;
        }
        let mut whole = Vec::with_capacity(self.bytes.len() + self.length_bytes);
        let mut done = 0;
        for length in &self.lengths {
            whole.extend_from_slice(self.bytes.get(done..length.at).unwrap_or_default());
            encode_varint(length.value as u64, &mut whole);
            done = length.at;
        }
        whole.extend_from_slice(self.bytes.get(done..).unwrap_or_default());
        whole
    }
}
