//! HPACK header compression (RFC 7541).
//!
//! The server's decoder and response encoder are private. The public items serve clients such as the load generator.

mod decoder;
mod encoder;
mod huffman;
mod integer;
mod shared;
mod static_table;
mod table;

pub(crate) use decoder::{Decoder, FieldList};
pub(crate) use encoder::ResponseEncoder;
pub use shared::{DecodeError, STATIC_TABLE, StreamingDecoder, write_integer, write_string};

/// Why a header block cannot be decoded. The compression state is lost, so the connection must be closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HpackError {
    /// The block ends inside a field.
    Truncated,
    /// An integer exceeds the supported range.
    IntegerTooLarge,
    /// An index is zero or beyond both tables.
    BadIndex,
    /// An invalid Huffman code, an end-of-string symbol or invalid padding.
    BadHuffman,
    /// A table size update exceeds the advertised size or is not at the start of a block.
    BadTableSize,
}

impl HpackError {
    /// A description for the GOAWAY frame or for an error message.
    pub(crate) fn reason(self) -> &'static str {
        match self {
            HpackError::Truncated => "a header block ends inside a field",
            HpackError::IntegerTooLarge => "a number in a header block is too large",
            HpackError::BadIndex => "a header block names a table entry that does not exist",
            HpackError::BadHuffman => "a header string is not valid Huffman code",
            HpackError::BadTableSize => "a header block has an invalid dynamic table size update",
        }
    }
}

#[cfg(test)]
mod hpack_test;
#[cfg(test)]
mod shared_test;
