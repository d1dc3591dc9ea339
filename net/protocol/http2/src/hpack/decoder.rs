//! The server's HPACK decoder: turns a header block into a list of shared fields, within the header limits.

use super::{
    HpackError, huffman, integer,
    static_table::{self, StaticFields},
    table::DynamicTable,
};
use crate::{
    field::{Field, FieldKind, table_bytes},
    limits::{HEADER_TABLE_BYTES, MAX_HEADER_FIELDS, MAX_HEADER_LIST_BYTES},
};
use std::rc::Rc;

/// The decoded fields of one block, up to the header limits.
#[derive(Debug, Default)]
pub(crate) struct FieldList {
    /// All fields except `grpc-timeout`, in order.
    pub(crate) fields: Vec<Rc<Field>>,
    /// Stored separately because it is the only field that differs between otherwise equal requests.
    pub(crate) timeout: Option<Rc<Field>>,
    /// Total size as defined in RFC 7541, section 4.1.
    pub(crate) bytes: usize,
    /// Approximate memory used by fields that are not shared with the table.
    pub(crate) own_bytes: usize,
    /// Fields were dropped because a limit was reached.
    pub(crate) too_large: bool,
}

impl FieldList {
    pub(crate) fn clear(&mut self) {
        self.fields.clear();
        self.timeout = None;
        self.bytes = 0;
        self.own_bytes = 0;
        self.too_large = false;
    }

    /// Counts a field of this size and returns whether the list is still within its limits.
    #[inline]
    fn admit(&mut self, size: usize) -> bool {
        self.bytes += size;
        if self.bytes > MAX_HEADER_LIST_BYTES || self.fields.len() >= MAX_HEADER_FIELDS {
            self.too_large = true;
        }
        !self.too_large
    }

    #[inline]
    fn push(&mut self, field: Rc<Field>) {
        if field.kind() == FieldKind::GrpcTimeout {
            self.timeout = Some(field);
        } else {
            self.fields.push(field);
        }
    }
}

/// The source of a literal field's name.
enum Name<'a> {
    Indexed(Rc<Field>),
    Plain(&'a [u8]),
    /// This many bytes at the start of the scratch buffer.
    Scratch(usize),
}

/// The decoding half of a connection's header compression.
pub(crate) struct Decoder {
    statics: StaticFields,
    table: DynamicTable,
    scratch: Vec<u8>,
}

impl Decoder {
    pub(crate) fn new() -> Self {
        Decoder {
            statics: static_table::fields(),
            table: DynamicTable::new(),
            scratch: Vec::new(),
        }
    }

    /// Incremented whenever the table changes. Equal blocks decoded in the same generation have equal fields.
    pub(crate) fn generation(&self) -> u64 {
        self.table.generation()
    }

    /// Decodes a whole block into `list`. After an error the compression state is lost.
    pub(crate) fn decode(&mut self, block: &[u8], list: &mut FieldList) -> Result<(), HpackError> {
        let mut rest = block;
        let mut at_start = true;
        while let Some((&first, after)) = rest.split_first() {
            rest = after;
            if first & 0x80 != 0 {
                let index = integer::decode(first, 7, &mut rest)?;
                let field = lookup(&self.statics, &self.table, index)?;
                if list.admit(field.table_bytes()) {
                    list.push(Rc::clone(field));
                }
            } else if first & 0x40 != 0 {
                self.literal(first, 6, &mut rest, list)?;
            } else if first & 0x20 != 0 {
                let capacity = integer::decode(first, 5, &mut rest)?;
                if !at_start || capacity > HEADER_TABLE_BYTES {
                    return Err(HpackError::BadTableSize);
                }
                self.table.set_capacity(capacity);
                continue;
            } else {
                self.literal(first, 4, &mut rest, list)?;
            }
            at_start = false;
        }
        Ok(())
    }

    /// Decodes a literal field. A 6-bit prefix means that the field is added to the dynamic table.
    fn literal(
        &mut self,
        first: u8,
        prefix_bits: u8,
        rest: &mut &[u8],
        list: &mut FieldList,
    ) -> Result<(), HpackError> {
        self.scratch.clear();
        let name = match integer::decode(first, prefix_bits, rest)? {
            0 => match read_string(rest)? {
                (text, false) => Name::Plain(text),
                (text, true) => {
                    huffman::decode(text, &mut self.scratch)?;
                    Name::Scratch(self.scratch.len())
                }
            },
            index => Name::Indexed(Rc::clone(lookup(&self.statics, &self.table, index)?)),
        };
        let from = self.scratch.len();
        let value = match read_string(rest)? {
            (text, false) => text,
            (text, true) => {
                huffman::decode(text, &mut self.scratch)?;
                self.scratch.get(from..).unwrap_or_default()
            }
        };
        let name_bytes = match &name {
            Name::Indexed(field) => field.name().len(),
            Name::Plain(text) => text.len(),
            Name::Scratch(length) => *length,
        };
        let admitted = list.admit(table_bytes(name_bytes, value.len()));
        let is_indexed = prefix_bits == 6;
        if !admitted && !is_indexed {
            return Ok(());
        }
        let name = match name {
            Name::Indexed(field) => field.shared_name(),
            Name::Plain(text) => text.into(),
            Name::Scratch(length) => self.scratch.get(..length).unwrap_or_default().into(),
        };
        let field = Rc::new(Field::new(name, value));
        if admitted {
            list.push(Rc::clone(&field));
        }
        if is_indexed {
            self.table.insert(field);
        } else {
            list.own_bytes += name_bytes + value.len() + size_of::<Field>() + 32;
        }
        Ok(())
    }
}

/// Index 0 is invalid, 1 to 61 refer to the static table, and higher indexes to the dynamic table.
#[inline]
fn lookup<'a>(
    statics: &'a StaticFields,
    table: &'a DynamicTable,
    index: usize,
) -> Result<&'a Rc<Field>, HpackError> {
    let position = index.checked_sub(1).ok_or(HpackError::BadIndex)?;
    let field = match position.checked_sub(statics.len()) {
        Some(dynamic) => table.get(dynamic),
        None => statics.get(position),
    };
    field.ok_or(HpackError::BadIndex)
}

/// Reads a string literal (section 5.2). Returns its raw bytes and whether they are Huffman-coded.
#[inline]
pub(super) fn read_string<'a>(rest: &mut &'a [u8]) -> Result<(&'a [u8], bool), HpackError> {
    let (&first, after) = rest.split_first().ok_or(HpackError::Truncated)?;
    let mut after = after;
    let length = integer::decode(first, 7, &mut after)?;
    let (text, after) = after
        .split_at_checked(length)
        .ok_or(HpackError::Truncated)?;
    *rest = after;
    Ok((text, first & 0x80 != 0))
}

impl std::fmt::Debug for Decoder {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        to.debug_struct("Decoder")
            .field("table", &self.table)
            .finish_non_exhaustive()
    }
}
