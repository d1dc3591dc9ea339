//! The row format of the `revisions` tree. Each row holds one change of one user key.
//!
//! The row's key is the revision ([`Revision::key`]). Only creates and deletes are marked as live, and so included in subtree
//! counts. Early releases marked updates too, so readers must also check the kind. The blob is the value, and is absent if the
//! value is empty. The inline part is:
//!
//! ```text
//! offset  field
//! 0       flags: the kind in the two low bits (1 create, 2 put, 3 delete), 4 attached to a lease,
//!         8 there is a previous change of the key, 16 there is a jump pointer,
//!         32 the user key is at the start of the blob, 64 the value is packed, 128 the blob is split
//! 1       length of the user key (varint)
//! ..      the user key                                          unless flag 32
//! ..      main revision minus create revision (varint)          only for kind put
//! ..      version (varint)                                      only for kind put
//! ..      lease (8 bytes little-endian)                         only with flag 4
//! ..      previous change: difference of the main revisions (varint), its sub revision (varint)
//!                                                               only with flag 8
//! ..      jump pointer, in the same encoding                    only with flag 16
//! ..      length of the value, length of its packed form (varints)
//!                                                               only with flag 64
//! ..      length of the whole blob (4 bytes little-endian)      only with flag 128, which requires flag 32
//! ```
//!
//! A packed value ([`crate::value`]) and a split blob may continue in further rows ([`super::pieces`]). Flag 128 and its field are
//! local to a member: hashes and snapshots omit them.
//!
//! The previous change may be missing if it was compacted. A missing change after the compacted revision means corruption.

use super::KEY_INLINE_LIMIT;
use super::revision::Revision;
use crate::rows::{RowReader, put_varint, varint_length};
use crate::value::StoredValue;
use std::borrow::Cow;

const KIND: u8 = 3;
const LEASED: u8 = 4;
const HAS_PREVIOUS: u8 = 8;
const HAS_JUMP: u8 = 16;
const KEY_IN_BLOB: u8 = 32;
const PACKED: u8 = 64;
const SPLIT: u8 = 128;

/// The kind of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum ChangeKind {
    /// A put of a key that did not exist.
    Create = 1,
    /// A put of an existing key.
    Put = 2,
    /// A deletion.
    Delete = 3,
}

/// The lengths of a packed value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PackedLengths {
    /// Length of the value that the client sent.
    pub(crate) value: usize,
    /// Total length of the packed form across all pieces.
    pub(crate) stored: usize,
}

/// The decoded inline part of a change's row.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RevisionRow<'a> {
    pub(crate) kind: ChangeKind,
    /// `None` if the key is stored at the start of the blob.
    pub(crate) key: Option<&'a [u8]>,
    pub(crate) key_length: usize,
    pub(crate) create: i64,
    pub(crate) version: i64,
    pub(crate) lease: i64,
    pub(crate) previous: Option<Revision>,
    pub(crate) jump: Option<Revision>,
    pub(crate) packed: Option<PackedLengths>,
    /// The length of the whole blob, if it starts with the key and may continue in further rows.
    pub(crate) split_length: Option<usize>,
}

impl<'a> RevisionRow<'a> {
    /// Whether the row's value is packed. Reads only the flags byte.
    pub(crate) fn is_packed(row: &[u8]) -> bool {
        row.first().is_some_and(|flags| flags & PACKED != 0)
    }

    /// Whether the user key is in the row's blob. Reads only the flags byte.
    pub(crate) fn has_key_in_blob(row: &[u8]) -> bool {
        row.first().is_some_and(|flags| flags & KEY_IN_BLOB != 0)
    }

    /// Whether the row's blob may continue in further rows. Reads only the flags byte.
    pub(crate) fn may_have_pieces(row: &[u8]) -> bool {
        row.first()
            .is_some_and(|flags| flags & (PACKED | SPLIT) != 0)
    }

    /// Marks a row whose key is in its blob as split. The blob has `length` bytes.
    pub(crate) fn as_split(row: &[u8], length: usize) -> Vec<u8> {
        [&[row[0] | SPLIT], &row[1..], &(length as u32).to_le_bytes()].concat()
    }

    /// Undoes [`Self::as_split`]. Any other row is returned unchanged.
    pub(crate) fn as_whole(row: &[u8]) -> Cow<'_, [u8]> {
        match row {
            [flags, rest @ .., _, _, _, _] if flags & SPLIT != 0 => {
                [&[flags & !SPLIT], rest].concat().into()
            }
            _ => row.into(),
        }
    }

    /// The length of the row's blob and its pieces, if it may have pieces.
    pub(crate) fn joined_length(&self) -> Option<usize> {
        let packed = self.packed.filter(|_| self.key.is_some());
        self.split_length.or(packed.map(|packed| packed.stored))
    }

    /// Converts a row that is not split, with a packed value of these lengths into the equivalent row for a plain value.
    pub(crate) fn as_plain(row: &[u8], packed: PackedLengths) -> Vec<u8> {
        let lengths = varint_length(packed.value as u64) + varint_length(packed.stored as u64);
        let mut plain = row[..row.len() - lengths].to_vec();
        plain[0] &= !PACKED;
        plain
    }

    /// Whether the change updated an existing key. Reads only the flags byte, and returns false if it is missing or has no valid
    /// kind.
    pub(crate) fn is_update(row: &[u8]) -> bool {
        let kind = row.first().map(|flags| flags & KIND);
        kind == Some(ChangeKind::Put as u8)
    }

    /// Decodes the row of `revision`. Returns `None` if it is malformed.
    #[inline(always)]
    pub(crate) fn decode(revision: Revision, row: &'a [u8]) -> Option<Self> {
        let mut reader = RowReader::new(row);
        let flags = reader.byte()?;
        let kind = match flags & KIND {
            1 => ChangeKind::Create,
            2 => ChangeKind::Put,
            3 => ChangeKind::Delete,
            _ => return None,
        };
        let key_length = reader.length()?;
        let key = match flags & KEY_IN_BLOB {
            0 => Some(reader.take(key_length)?),
            _ => None,
        };
        let (create, version) = match kind {
            ChangeKind::Create => (revision.main, 1),
            ChangeKind::Put => (
                revision.main.checked_sub(reader.number()?)?,
                reader.number()?,
            ),
            ChangeKind::Delete => (0, 0),
        };
        let lease = match flags & LEASED {
            0 => 0,
            _ => reader.word()?,
        };
        let previous = match flags & HAS_PREVIOUS {
            0 => None,
            _ => Some(read_pointer(&mut reader, revision)?),
        };
        let jump = match flags & HAS_JUMP {
            0 => None,
            _ => Some(read_pointer(&mut reader, revision)?),
        };
        let packed = match flags & PACKED {
            0 => None,
            _ if kind == ChangeKind::Delete => return None,
            _ => Some(PackedLengths {
                value: reader.length()?,
                stored: reader.length()?,
            }),
        };
        let split_length = match flags & SPLIT {
            0 => None,
            _ if key.is_some() => return None,
            _ => Some(u32::from_le_bytes(reader.take(4)?.try_into().ok()?) as usize),
        };
        let descending = previous.is_none_or(|previous| previous < revision)
            && jump.is_none_or(|jump| jump < revision);
        (reader.is_empty() && descending).then_some(Self {
            kind,
            key,
            key_length,
            create,
            version,
            lease,
            previous,
            jump,
            packed,
            split_length,
        })
    }
}

/// Reads a pointer from the change at `from` to an earlier one.
#[inline(always)]
fn read_pointer(reader: &mut RowReader<'_>, from: Revision) -> Option<Revision> {
    let main = from.main.checked_sub(reader.number()?)?;
    Some(Revision::new(main, reader.number()?))
}

/// A change's row, ready to be encoded.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NewRevisionRow<'a> {
    pub(crate) revision: Revision,
    pub(crate) kind: ChangeKind,
    pub(crate) key: &'a [u8],
    pub(crate) create: i64,
    pub(crate) version: i64,
    pub(crate) lease: i64,
    pub(crate) previous: Option<Revision>,
    pub(crate) jump: Option<Revision>,
}

impl NewRevisionRow<'_> {
    /// Whether the key is too long for the inline part and must be stored in the blob.
    pub(crate) fn key_in_blob(&self) -> bool {
        self.key.len() > KEY_INLINE_LIMIT
    }

    /// Appends the row, for a change that stores `value`.
    pub(crate) fn encode(&self, value: StoredValue<'_>, into: &mut Vec<u8>) {
        let is_packed = matches!(value, StoredValue::Packed(_));
        let flag = |set: bool, bit: u8| if set { bit } else { 0 };
        into.push(
            self.kind as u8
                | flag(self.lease != 0, LEASED)
                | flag(self.previous.is_some(), HAS_PREVIOUS)
                | flag(self.jump.is_some(), HAS_JUMP)
                | flag(self.key_in_blob(), KEY_IN_BLOB)
                | flag(is_packed, PACKED),
        );
        put_varint(into, self.key.len() as u64);
        if !self.key_in_blob() {
            into.extend_from_slice(self.key);
        }
        if self.kind == ChangeKind::Put {
            put_varint(into, self.revision.main.abs_diff(self.create));
            put_varint(into, self.version.unsigned_abs());
        }
        if self.lease != 0 {
            into.extend_from_slice(&self.lease.to_le_bytes());
        }
        for pointer in [self.previous, self.jump].into_iter().flatten() {
            put_varint(into, self.revision.main.abs_diff(pointer.main));
            put_varint(into, pointer.sub.unsigned_abs());
        }
        if is_packed {
            put_varint(into, value.length() as u64);
            put_varint(into, value.bytes().len() as u64);
        }
    }
}
