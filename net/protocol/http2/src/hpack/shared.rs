//! The public HPACK interface, for HTTP/2 clients such as the load generator.
//!
//! It uses the same integer coding, Huffman decoder and tables as the server. Only the handling of decoded fields differs: the
//! server collects them as `Rc`s, whereas [`StreamingDecoder`] passes slices to a callback and can move between threads.

use super::{
    HpackError,
    decoder::read_string,
    huffman, integer, static_table,
    table::{DynamicTable, TableEntry},
};
use crate::{field::table_bytes, limits::HEADER_TABLE_BYTES};

/// Names and values of the static table (RFC 7541, Appendix A), starting with index 1.
pub const STATIC_TABLE: [(&str, &str); 61] = static_table::ENTRIES;

/// A malformed header block. The compression state is lost, so the connection must be closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("undecodable header block: {0}")]
pub struct DecodeError(pub &'static str);

#[derive(Debug)]
struct OwnedField {
    name: Box<[u8]>,
    value: Box<[u8]>,
}

impl TableEntry for OwnedField {
    fn entry_bytes(&self) -> usize {
        table_bytes(self.name.len(), self.value.len())
    }
}

/// The decoder of one connection. It allocates only for new table entries and to grow its two buffers.
#[derive(Debug)]
pub struct StreamingDecoder {
    table: DynamicTable<OwnedField>,
    name_buffer: Vec<u8>,
    value_buffer: Vec<u8>,
}

impl Default for StreamingDecoder {
    fn default() -> Self {
        Self {
            table: DynamicTable::new(),
            name_buffer: Vec::new(),
            value_buffer: Vec::new(),
        }
    }
}

impl StreamingDecoder {
    /// Decodes a complete header block and calls `each` with every name and value, in order.
    ///
    /// # Errors
    /// [`DecodeError`] if the block is malformed.
    pub fn decode(
        &mut self,
        block: &[u8],
        mut each: impl FnMut(&[u8], &[u8]),
    ) -> Result<(), DecodeError> {
        let mut rest = block;
        while let Some((&first, after)) = rest.split_first() {
            rest = after;
            self.representation(first, &mut rest, &mut each)
                .map_err(|error| DecodeError(error.reason()))?;
        }
        Ok(())
    }

    /// Decodes the field or table size update that starts with the byte `first` (RFC 7541, section 6).
    #[inline]
    fn representation(
        &mut self,
        first: u8,
        rest: &mut &[u8],
        each: &mut impl FnMut(&[u8], &[u8]),
    ) -> Result<(), HpackError> {
        match first {
            0x80.. => {
                let (name, value) = lookup(&self.table, integer::decode(first, 7, rest)?)?;
                each(name, value);
            }
            0x20..0x40 => {
                let capacity = integer::decode(first, 5, rest)?;
                if capacity > HEADER_TABLE_BYTES {
                    return Err(HpackError::BadTableSize);
                }
                self.table.set_capacity(capacity);
            }
            _ => {
                let is_indexed = first >= 0x40;
                let prefix_bits = if is_indexed { 6 } else { 4 };
                let name = match integer::decode(first, prefix_bits, rest)? {
                    0 => decode_string(rest, &mut self.name_buffer)?,
                    index => lookup(&self.table, index)?.0,
                };
                let value = decode_string(rest, &mut self.value_buffer)?;
                each(name, value);
                if is_indexed {
                    let (name, value) = (name.into(), value.into());
                    self.table.insert(OwnedField { name, value });
                }
            }
        }
        Ok(())
    }
}

/// The name and value at `index` of the combined static and dynamic table.
#[inline]
fn lookup(table: &DynamicTable<OwnedField>, index: usize) -> Result<(&[u8], &[u8]), HpackError> {
    let position = index.checked_sub(1).ok_or(HpackError::BadIndex)?;
    if let Some((name, value)) = STATIC_TABLE.get(position) {
        return Ok((name.as_bytes(), value.as_bytes()));
    }
    let field = table
        .get(position - STATIC_TABLE.len())
        .ok_or(HpackError::BadIndex)?;
    Ok((&field.name, &field.value))
}

/// Reads a string literal, decoding it into `buffer` if it is Huffman-coded.
fn decode_string<'a, 'input: 'a>(
    rest: &mut &'input [u8],
    buffer: &'a mut Vec<u8>,
) -> Result<&'a [u8], HpackError> {
    let (text, is_huffman) = read_string(rest)?;
    if !is_huffman {
        return Ok(text);
    }
    buffer.clear();
    huffman::decode(text, buffer)?;
    Ok(buffer)
}

/// Appends an integer with a `prefix`-bit prefix. `flags` holds the remaining bits of the first byte.
pub fn write_integer(out: &mut Vec<u8>, flags: u8, prefix: u8, value: usize) {
    integer::encode(value, prefix, flags, out);
}

/// Appends a string literal without Huffman coding.
pub fn write_string(out: &mut Vec<u8>, bytes: &[u8]) {
    write_integer(out, 0, 7, bytes.len());
    out.extend_from_slice(bytes);
}
