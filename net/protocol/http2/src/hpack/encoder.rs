//! The HPACK encoder for response headers.
//!
//! Two fields occur in nearly every gRPC response: `content-type: application/grpc` and `grpc-status: 0`. Each is added once to the
//! client's dynamic table and costs one byte from then on. No other field is ever added to that table.

use super::{integer, static_table};

/// `:status: 200` in the static table.
const STATUS_200: u8 = 0x88;
/// `content-type` in the static table.
const CONTENT_TYPE: usize = 31;
/// First index of the dynamic table.
const FIRST_DYNAMIC_INDEX: usize = static_table::ENTRIES.len() + 1;
/// The dynamic table size that is needed to hold both fields (RFC 7541, section 4.1).
const MIN_TABLE_BYTES: u32 = (12 + 16 + 32) + (11 + 1 + 32);
/// The largest table size that the encoder uses, which is also the default before any SETTINGS.
const MAX_TABLE_BYTES: u32 = 4_096;

/// The two fields that go into the client's table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum IndexedField {
    ContentType,
    StatusOk,
}

/// The encoding half of a connection's header compression.
#[derive(Debug)]
pub(crate) struct ResponseEncoder {
    /// A mirror of the client's dynamic table, newest entry first.
    table: [Option<IndexedField>; 2],
    /// The current table size.
    capacity: u32,
    /// A pending size update for the start of the next block: the smallest size since the last block, and the latest size.
    resize: Option<(u32, u32)>,
}

impl ResponseEncoder {
    pub(crate) fn new() -> Self {
        ResponseEncoder {
            table: [None; 2],
            capacity: MAX_TABLE_BYTES,
            resize: None,
        }
    }

    /// Applies the client's SETTINGS_HEADER_TABLE_SIZE.
    pub(crate) fn set_peer_capacity(&mut self, announced: u32) {
        let capacity = announced.min(MAX_TABLE_BYTES);
        self.resize = match self.resize {
            Some((lowest, _)) => Some((lowest.min(capacity), capacity)),
            None if capacity == self.capacity => None,
            None => Some((capacity, capacity)),
        };
    }

    /// `:status: 200` and `content-type: application/grpc`.
    #[inline]
    pub(crate) fn grpc_headers(&mut self, into: &mut Vec<u8>) {
        self.begin_block(into);
        into.push(STATUS_200);
        self.write_indexed_field(IndexedField::ContentType, into);
    }

    /// `grpc-status: 0`.
    #[inline]
    pub(crate) fn grpc_ok(&mut self, into: &mut Vec<u8>) {
        self.begin_block(into);
        self.write_indexed_field(IndexedField::StatusOk, into);
    }

    /// `grpc-status` and, if it is not empty, `grpc-message` (already percent-encoded). If `headers` is set, the response headers
    /// come first.
    pub(crate) fn grpc_status(
        &mut self,
        headers: bool,
        status: u32,
        message: &[u8],
        into: &mut Vec<u8>,
    ) {
        if headers {
            self.grpc_headers(into);
        } else {
            self.begin_block(into);
        }
        if status == 0 {
            self.write_indexed_field(IndexedField::StatusOk, into);
        } else {
            literal(b"grpc-status", &decimal(status), into);
        }
        if !message.is_empty() {
            literal(b"grpc-message", message, into);
        }
    }

    /// Any response headers; names must be in lower case.
    pub(crate) fn headers(&mut self, status: u16, fields: &[(&str, &[u8])], into: &mut Vec<u8>) {
        self.begin_block(into);
        let text = decimal(u32::from(status));
        let known = static_table::ENTRIES
            .iter()
            .position(|(name, value)| *name == ":status" && value.as_bytes() == text);
        match known {
            Some(position) => into.push(0x80 | (position as u8 + 1)),
            None => literal_with_indexed_name(8, &text, into),
        }
        for (name, value) in fields {
            literal(name.as_bytes(), value, into);
        }
    }

    #[inline]
    fn begin_block(&mut self, into: &mut Vec<u8>) {
        if self.resize.is_some() {
            self.announce_resize(into);
        }
    }

    /// Writes the pending table size updates: first the smallest intermediate size, so that the client evicts entries, and then the
    /// final size (RFC 7541, section 4.2).
    #[cold]
    fn announce_resize(&mut self, into: &mut Vec<u8>) {
        let Some((lowest, last)) = self.resize.take() else {
            return;
        };
        if lowest < last {
            integer::encode(lowest as usize, 5, 0x20, into);
        }
        integer::encode(last as usize, 5, 0x20, into);
        if lowest < MIN_TABLE_BYTES {
            self.table = [None; 2];
        }
        self.capacity = last;
    }

    #[inline]
    fn write_indexed_field(&mut self, field: IndexedField, into: &mut Vec<u8>) {
        match self.table.iter().position(|known| *known == Some(field)) {
            Some(position) => into.push(0x80 | (FIRST_DYNAMIC_INDEX + position) as u8),
            None => self.write_new_field(field, into),
        }
    }

    /// Writes the field as a literal, with incremental indexing if the client's table can hold both fields.
    #[cold]
    fn write_new_field(&mut self, field: IndexedField, into: &mut Vec<u8>) {
        let add_to_table = self.capacity >= MIN_TABLE_BYTES;
        let (prefix_bits, pattern) = if add_to_table { (6, 0x40) } else { (4, 0) };
        match field {
            IndexedField::ContentType => {
                integer::encode(CONTENT_TYPE, prefix_bits, pattern, into);
                string(b"application/grpc", into);
            }
            IndexedField::StatusOk => {
                into.push(pattern);
                string(b"grpc-status", into);
                string(b"0", into);
            }
        }
        if add_to_table {
            self.table = [Some(field), self.table[0]];
        }
    }
}

/// A literal without indexing.
fn literal(name: &[u8], value: &[u8], into: &mut Vec<u8>) {
    into.push(0);
    string(name, into);
    string(value, into);
}

/// A literal without indexing, whose name is in the static table.
fn literal_with_indexed_name(index: usize, value: &[u8], into: &mut Vec<u8>) {
    integer::encode(index, 4, 0, into);
    string(value, into);
}

fn string(text: &[u8], into: &mut Vec<u8>) {
    integer::encode(text.len(), 7, 0, into);
    into.extend_from_slice(text);
}

fn decimal(number: u32) -> Vec<u8> {
    number.to_string().into_bytes()
}
