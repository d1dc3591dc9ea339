//! The row format of the `keys` tree, which holds the current state of each user key.
//!
//! The row's key is the user key. The row is marked as live, and so included in subtree counts, unless the key is deleted. It has
//! no blob, and its inline part is:
//!
//! ```text
//! offset  field
//! 0       flags: 1 deleted (a tombstone), 2 the value is in this row, 4 attached to a lease,
//!         8 the sub revision is not 0, 16 there are older trees or the rank is above 1,
//!         32 the key has a slot in `facts`
//! ..      main and sub revision of the slot (varints)           only with flag 32
//! ..      main revision of the last change (varint)
//! ..      its sub revision (varint)                             only with flag 8
//! ..      main revision minus create revision (varint)          only if not deleted
//! ..      version (varint)                                      only if not deleted
//! ..      lease (8 bytes little-endian)                         only with flag 4
//! ..      rank of the newest version tree (1 byte)              only with flag 16
//! ..      length of the older trees (varint), older trees       only with flag 16
//! ..      length of the value (varint)                          only if not deleted
//! ..      the value, up to the end of the row                   only with flag 2
//! ```
//!
//! The row of an existing key with a slot ends after the slot. The remaining fields are stored in that slot, with their own flags
//! byte. See [`super::key_metadata`] for slots and [`super::spine`] for version trees.

use super::revision::Revision;
use super::spine::{OlderTrees, VersionTree};
use crate::rows::{RowReader, put_varint};
use crate::value::StoredValue;
use std::borrow::Cow;

const DELETED: u8 = 1;
const VALUE_IN_ROW: u8 = 2;
const LEASED: u8 = 4;
const HAS_SUB: u8 = 8;
const HAS_SPINE: u8 = 16;
const HAS_SLOT: u8 = 32;
const KNOWN_FLAGS: u8 = DELETED | VALUE_IN_ROW | LEASED | HAS_SUB | HAS_SPINE | HAS_SLOT;

/// The current state of a key. Create revision, version, lease and value are 0 or empty if deleted.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeyRow<'a> {
    pub(crate) live: bool,
    pub(crate) modified: Revision,
    pub(crate) create: i64,
    pub(crate) version: i64,
    pub(crate) lease: i64,
    /// Rank of the version tree whose root is `modified`.
    pub(crate) rank: u8,
    older: &'a [u8],
    pub(crate) value_length: u64,
    /// The value, unless it is stored only in the revision's row.
    pub(crate) value: Option<&'a [u8]>,
    /// The key's slot in the key metadata tree (`facts`), if it has one.
    pub(crate) slot: Option<Revision>,
}

/// Decodes a row that holds only a slot, which means that the key exists and its metadata is in that slot.
pub(crate) fn decode_slot(row: &[u8]) -> Option<Revision> {
    let mut reader = RowReader::new(row);
    if reader.byte()? != HAS_SLOT {
        return None;
    }
    let slot = Revision::new(reader.number()?, reader.number()?);
    reader.is_empty().then_some(slot)
}

/// Appends the row of an existing key whose metadata is in `slot`.
pub(crate) fn encode_slot(slot: Revision, into: &mut Vec<u8>) {
    into.push(HAS_SLOT);
    put_varint(into, slot.main.unsigned_abs());
    put_varint(into, slot.sub.unsigned_abs());
}

/// Strips the slot from a tombstone's row. A malformed row is returned unchanged.
pub(crate) fn without_slot(row: &[u8]) -> Cow<'_, [u8]> {
    let mut reader = RowReader::new(row);
    match (reader.byte(), reader.number(), reader.number()) {
        (Some(flags), Some(_), Some(_)) if flags & HAS_SLOT != 0 => {
            Cow::Owned([&[flags & !HAS_SLOT], reader.rest()].concat())
        }
        _ => Cow::Borrowed(row),
    }
}

/// Adds the value to the valid row of an existing key, which must not have it yet.
pub(crate) fn with_value(row: &[u8], value: &[u8]) -> Vec<u8> {
    [&[row[0] | VALUE_IN_ROW], &row[1..], value].concat()
}

impl<'a> KeyRow<'a> {
    /// Decodes a row. Returns `None` if it is malformed.
    pub(crate) fn decode(row: &'a [u8]) -> Option<Self> {
        let mut reader = RowReader::new(row);
        let flags = reader.byte()?;
        if flags & !KNOWN_FLAGS != 0 {
            return None;
        }
        let live = flags & DELETED == 0;
        let slot = match flags & HAS_SLOT {
            0 => None,
            // An existing key with a slot has no further fields in its row.
            _ if live => return None,
            _ => Some(Revision::new(reader.number()?, reader.number()?)),
        };
        let main = reader.number()?;
        let sub = match flags & HAS_SUB {
            0 => 0,
            _ => reader.number()?,
        };
        let (create, version) = if live {
            (main.checked_sub(reader.number()?)?, reader.number()?)
        } else {
            (0, 0)
        };
        let lease = match flags & LEASED {
            0 => 0,
            _ => reader.word()?,
        };
        let (rank, older) = match flags & HAS_SPINE {
            0 => (1, &[][..]),
            _ => {
                let rank = reader.byte()?;
                let length = reader.length()?;
                (rank, reader.take(length)?)
            }
        };
        let value_length = if live { reader.varint()? } else { 0 };
        let value = (flags & VALUE_IN_ROW != 0).then_some(reader.rest());
        let is_complete = match value {
            Some(value) => value.len() as u64 == value_length,
            None => reader.is_empty(),
        };
        is_complete.then_some(Self {
            live,
            modified: Revision::new(main, sub),
            create,
            version,
            lease,
            rank,
            older,
            value_length,
            value,
            slot,
        })
    }

    /// The version tree whose root is the current version.
    pub(crate) fn newest_tree(&self) -> VersionTree {
        VersionTree {
            rank: self.rank,
            root: self.modified,
        }
    }

    /// The older version trees, newest first.
    pub(crate) fn older_trees(&self) -> OlderTrees<'a> {
        OlderTrees::new(self.older, self.modified.main)
    }
}

/// A key's row, ready to be encoded.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NewKeyRow<'a> {
    pub(crate) modified: Revision,
    pub(crate) rank: u8,
    pub(crate) older: &'a [u8],
    /// `None` for a deleted key.
    pub(crate) pair: Option<LiveFields<'a>>,
    /// The slot of a deleted key, if it has one.
    pub(crate) slot: Option<Revision>,
}

/// The fields that only an existing key has.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LiveFields<'a> {
    pub(crate) create: i64,
    pub(crate) version: i64,
    pub(crate) lease: i64,
    pub(crate) value: StoredValue<'a>,
    /// The length up to which the row holds a copy of the value.
    pub(crate) inline_limit: usize,
}

impl NewKeyRow<'_> {
    /// Appends the row.
    pub(crate) fn encode(&self, into: &mut Vec<u8>) {
        let lease = self.pair.map_or(0, |pair| pair.lease);
        let value = self.pair.map(|pair| pair.value);
        let inline_value = value.and_then(|value| value.uncompressed());
        let inline_limit = self.pair.map_or(0, |pair| pair.inline_limit);
        let inline_value = inline_value.filter(|value| value.len() <= inline_limit);
        let has_spine = self.rank > 1 || !self.older.is_empty();
        into.push(
            flag(self.pair.is_none(), DELETED)
                | flag(inline_value.is_some(), VALUE_IN_ROW)
                | flag(lease != 0, LEASED)
                | flag(self.modified.sub != 0, HAS_SUB)
                | flag(has_spine, HAS_SPINE)
                | flag(self.slot.is_some(), HAS_SLOT),
        );
        if let Some(slot) = self.slot {
            put_varint(into, slot.main.unsigned_abs());
            put_varint(into, slot.sub.unsigned_abs());
        }
        put_varint(into, self.modified.main.unsigned_abs());
        if self.modified.sub != 0 {
            put_varint(into, self.modified.sub.unsigned_abs());
        }
        if let Some(pair) = self.pair {
            put_varint(into, self.modified.main.abs_diff(pair.create));
            put_varint(into, pair.version.unsigned_abs());
        }
        if lease != 0 {
            into.extend_from_slice(&lease.to_le_bytes());
        }
        if has_spine {
            into.push(self.rank);
            put_varint(into, self.older.len() as u64);
            into.extend_from_slice(self.older);
        }
        if let Some(value) = value {
            put_varint(into, value.length() as u64);
        }
        if let Some(inline_value) = inline_value {
            into.extend_from_slice(inline_value);
        }
    }
}

fn flag(set: bool, bit: u8) -> u8 {
    if set { bit } else { 0 }
}
