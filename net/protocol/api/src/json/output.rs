//! A single-pass protobuf writer. The length prefixes of nested messages are inserted at the end.

use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint};

/// A message that is being written.
#[derive(Debug, Default)]
pub(super) struct Output {
    /// The encoding without the length prefixes of nested messages.
    bytes: Vec<u8>,
    /// The length prefixes of the nested messages, in the order in which the messages start.
    lengths: Vec<LengthPrefix>,
    /// The indexes in `lengths` of the messages that are still open.
    open: Vec<usize>,
    /// The total size of the length prefixes that are known so far.
    length_bytes: usize,
}

#[derive(Debug)]
struct LengthPrefix {
    /// Its position in `bytes`.
    at: usize,
    /// The message's length. While the message is open, this temporarily holds the value that `length_bytes` had when the message
    /// started.
    value: usize,
}

impl Output {
    /// Writes a varint field.
    pub(super) fn number(&mut self, field: u32, value: u64) {
        encode_key(field, WireType::Varint, &mut self.bytes);
        encode_varint(value, &mut self.bytes);
    }

    /// Writes a string or bytes field.
    pub(super) fn bytes(&mut self, field: u32, value: &[u8]) {
        encode_key(field, WireType::LengthDelimited, &mut self.bytes);
        encode_varint(value.len() as u64, &mut self.bytes);
        self.bytes.extend_from_slice(value);
    }

    /// Starts a nested message.
    pub(super) fn begin_message(&mut self, field: u32) {
        encode_key(field, WireType::LengthDelimited, &mut self.bytes);
        self.open.push(self.lengths.len());
        self.lengths.push(LengthPrefix {
            at: self.bytes.len(),
            value: self.length_bytes,
        });
    }

    /// Ends the innermost open message.
    pub(super) fn end_message(&mut self) {
        let length = self.open.pop().and_then(|at| self.lengths.get_mut(at));
        let Some(length) = length else {
            return;
        };
        let nested_prefix_bytes = self.length_bytes - length.value;
        length.value = self.bytes.len() - length.at + nested_prefix_bytes;
        self.length_bytes += encoded_len_varint(length.value as u64);
    }

    /// Inserts the length prefixes and returns the encoded message.
    pub(super) fn finish(self) -> Vec<u8> {
        if self.lengths.is_empty() {
            return self.bytes;
        }
        let mut message = Vec::with_capacity(self.bytes.len() + self.length_bytes);
        let mut copied_bytes = 0;
        for length in &self.lengths {
            message.extend_from_slice(self.bytes.get(copied_bytes..length.at).unwrap_or_default());
            encode_varint(length.value as u64, &mut message);
            copied_bytes = length.at;
        }
        message.extend_from_slice(self.bytes.get(copied_bytes..).unwrap_or_default());
        message
    }
}
