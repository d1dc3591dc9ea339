//! What gRPC adds to HTTP/2: message prefixes, status codes and status texts.

use crate::limits::MAX_STATUS_MESSAGE_BYTES;
use bytes::{Bytes, BytesMut};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

/// The gRPC status codes, with their numbers on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Code {
    /// Success; never part of an error.
    Ok = 0,
    /// The caller cancelled the call.
    Canceled = 1,
    /// An error without a more specific code.
    Unknown = 2,
    /// The request is invalid, regardless of the server's state.
    InvalidArgument = 3,
    /// The deadline has passed.
    DeadlineExceeded = 4,
    /// The requested entity does not exist.
    NotFound = 5,
    /// The entity to be created already exists.
    AlreadyExists = 6,
    /// The caller lacks a permission.
    PermissionDenied = 7,
    /// A quota or limit is reached.
    ResourceExhausted = 8,
    /// The current state does not allow the operation.
    FailedPrecondition = 9,
    /// A conflict aborted the operation; it may be retried.
    Aborted = 10,
    /// Beyond the valid range, such as a compacted revision.
    OutOfRange = 11,
    /// No such method.
    Unimplemented = 12,
    /// An invariant is broken.
    Internal = 13,
    /// The service is temporarily unavailable; the call may be retried.
    Unavailable = 14,
    /// Data is lost or corrupt.
    DataLoss = 15,
    /// No valid credentials.
    Unauthenticated = 16,
}

/// The names of the status codes as grpc-go prints them, indexed by code.
pub const CODE_NAMES: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];

/// Length of the prefix before each message: a compression flag and the length.
pub const PREFIX_BYTES: usize = 5;

/// The minimum step by which a message buffer grows towards the announced length. It grows only when data arrives, so a length
/// prefix alone allocates nothing.
const GROWTH_BYTES: usize = 64 * 1024;

/// If the first piece of a message is at most this large, or the message exceeds [`GROWTH_BYTES`], its buffer gets no spare capacity
/// yet, because thousands of such messages may be waiting for flow-control window.
const SMALL_START_BYTES: usize = 2 * 1024;

/// The prefix of an uncompressed message of `length` bytes.
#[inline]
pub fn prefix(length: u32) -> [u8; PREFIX_BYTES] {
    let [a, b, c, d] = length.to_be_bytes();
    [0, a, b, c, d]
}

/// The prefix of a message that was compressed to `length` bytes.
pub fn compressed_prefix(length: u32) -> [u8; PREFIX_BYTES] {
    let [a, b, c, d] = length.to_be_bytes();
    [1, a, b, c, d]
}

/// A framing error. No further messages can be read from the stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MessageError {
    /// Larger than the limit.
    #[error("grpc: received message larger than max ({length} vs. {limit})")]
    TooLarge {
        /// Announced length in bytes.
        length: usize,
        /// The limit in bytes.
        limit: usize,
    },
    /// The compression flag is neither 0 nor 1.
    #[error("grpc: received unexpected payload format {0}")]
    BadFlag(u8),
}

/// A message that is borrowed from the input or reassembled from several pieces.
#[derive(Debug, PartialEq, Eq)]
pub enum Message<'a> {
    /// The message is contained in one piece of input.
    Whole(&'a [u8]),
    /// The message arrived in several pieces.
    Gathered(Bytes),
}

impl Message<'_> {
    /// The bytes.
    pub fn as_slice(&self) -> &[u8] {
        match self {
            Message::Whole(bytes) => bytes,
            Message::Gathered(bytes) => bytes,
        }
    }

    /// The bytes as an owned value. A borrowed message is copied.
    pub fn into_bytes(self) -> Bytes {
        match self {
            Message::Whole(bytes) => Bytes::copy_from_slice(bytes),
            Message::Gathered(bytes) => bytes,
        }
    }
}

/// Splits the body of one stream into messages.
///
/// A message within one piece of input is not copied. For other messages, memory grows with the bytes received rather than with the
/// announced length.
#[derive(Debug, Default)]
pub struct Messages {
    prefix: [u8; PREFIX_BYTES],
    prefix_filled: u8,
    announced: u32,
    partial: BytesMut,
    /// The compression flag of the most recent message.
    compressed: bool,
}

impl Messages {
    /// The next complete message in `input`, which is advanced past the consumed bytes; `None` if more input is needed. `limit` is
    /// the maximum message size in bytes.
    ///
    /// # Errors
    /// The prefix is invalid or exceeds the limit. No further messages can be read.
    #[inline]
    pub fn next<'a>(
        &mut self,
        input: &mut &'a [u8],
        limit: usize,
    ) -> Result<Option<Message<'a>>, MessageError> {
        if self.prefix_filled == 0
            && let Some((prefix, rest)) = input.split_first_chunk::<PREFIX_BYTES>()
        {
            let announced = check_prefix(*prefix, limit)?;
            if let Some((message, rest)) = rest.split_at_checked(announced as usize) {
                *input = rest;
                self.compressed = prefix[0] == 1;
                return Ok(Some(Message::Whole(message)));
            }
        }
        self.next_gathered(input, limit)
    }

    fn next_gathered<'a>(
        &mut self,
        input: &mut &'a [u8],
        limit: usize,
    ) -> Result<Option<Message<'a>>, MessageError> {
        while usize::from(self.prefix_filled) < PREFIX_BYTES {
            let Some((&byte, rest)) = input.split_first() else {
                return Ok(None);
            };
            self.prefix[usize::from(self.prefix_filled)] = byte;
            self.prefix_filled += 1;
            *input = rest;
            if usize::from(self.prefix_filled) == PREFIX_BYTES {
                self.announced = check_prefix(self.prefix, limit)?;
                self.compressed = self.prefix[0] == 1;
            }
        }
        let missing = self.announced as usize - self.partial.len();
        let (head, rest) = input.split_at(missing.min(input.len()));
        if self.partial.is_empty() && head.len() == missing {
            *input = rest;
            self.prefix_filled = 0;
            return Ok(Some(Message::Whole(head)));
        }
        if self.partial.capacity() - self.partial.len() < head.len() {
            let is_small_start = self.partial.is_empty()
                && (head.len() <= SMALL_START_BYTES || missing > GROWTH_BYTES);
            let min_step = if is_small_start { 0 } else { GROWTH_BYTES };
            let step = missing.min(min_step.max(self.partial.len()));
            self.partial.reserve(step.max(head.len()));
        }
        self.partial.extend_from_slice(head);
        *input = rest;
        if head.len() < missing {
            return Ok(None);
        }
        self.prefix_filled = 0;
        Ok(Some(Message::Gathered(
            std::mem::take(&mut self.partial).freeze(),
        )))
    }

    /// Whether the message last returned by [`Messages::next`] is compressed with the stream's `grpc-encoding`.
    pub fn is_compressed(&self) -> bool {
        self.compressed
    }

    /// Whether the input so far ends at a message boundary.
    pub fn at_boundary(&self) -> bool {
        self.prefix_filled == 0
    }

    /// The bytes still missing from the current message, or 0 if its prefix is incomplete. If they exceed the stream's window, the
    /// application may have to [`grant`](crate::Connection::grant) more.
    pub fn missing_bytes(&self) -> usize {
        match usize::from(self.prefix_filled) {
            PREFIX_BYTES => self.announced as usize - self.partial.len(),
            _ => 0,
        }
    }

    /// The length of the current message, once its prefix is complete.
    pub fn announced_bytes(&self) -> Option<usize> {
        (usize::from(self.prefix_filled) == PREFIX_BYTES).then_some(self.announced as usize)
    }

    /// The bytes of memory held for the current message.
    pub fn held_bytes(&self) -> usize {
        self.partial.capacity()
    }
}

#[inline]
fn check_prefix(prefix: [u8; PREFIX_BYTES], limit: usize) -> Result<u32, MessageError> {
    let [flag, a, b, c, d] = prefix;
    let length = u32::from_be_bytes([a, b, c, d]);
    if length as usize > limit {
        return Err(MessageError::TooLarge {
            length: length as usize,
            limit,
        });
    }
    match flag {
        0 | 1 => Ok(length),
        other => Err(MessageError::BadFlag(other)),
    }
}

/// Appends `message` as a `grpc-message` value, in which `%` and all bytes other than printable ASCII become `%XX`. A message
/// longer than clients accept is truncated at a character boundary.
pub fn percent_encode(message: &str, into: &mut Vec<u8>) {
    const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');

    into.reserve(message.len().min(MAX_STATUS_MESSAGE_BYTES));
    let end = into.len() + MAX_STATUS_MESSAGE_BYTES;
    for character in message.split_inclusive(|_| true) {
        let start = into.len();
        into.extend(utf8_percent_encode(character, ESCAPED).flat_map(str::bytes));
        if into.len() > end {
            return into.truncate(start);
        }
    }
}

#[cfg(test)]
#[path = "grpc_test.rs"]
mod grpc_test;
