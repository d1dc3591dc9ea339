//! The rows of the `keys` tree: the current state of one user key.
//!
//! The row's key is the user key, the row is live in the tree's counts unless the key is deleted,
//! it has no blob, and its inline part is:
//!
//! ```text
//! offset  field
//! 0       flags: 1 deleted (a tombstone), 2 the value lies in this row, 4 attached to a lease,
//!         8 the sub revision is not 0, 16 there are older trees or the rank is above 1,
//!         32 the key has a place in `facts`
//! ..      main and sub revision that name the place (varints)   only with flag 32
//! ..      main revision of the last change (varint)
//! ..      its sub revision (varint)                             only with flag 8
//! ..      main revision less create revision (varint)           only if not deleted
//! ..      version (varint)                                      only if not deleted
//! ..      lease (8 bytes little-endian)                         only with flag 4
//! ..      rank of the newest tree of versions (1 byte)          only with flag 16
//! ..      length of the older trees (varint), older trees       only with flag 16
//! ..      length of the value (varint)                          only if not deleted
//! ..      the value, up to the end of the row                   only with flag 2
//! ```
//!
//! If a key with a place exists, its row ends behind the place, and the rest stands there with flags of its own. See
//! [`super::key_metadata`] for places, and [`super::spine`] for the trees of versions.

use super::VALUE_INLINE_LIMIT;
use super::revision::Revision;
use super::spine::{OlderTrees, VersionTree};
use crate::rows::{RowReader, put_varint};
use crate::value::StoredValue;
use std::borrow::Cow;

const DELETED: u8 = 1;
const VALUE_HERE: u8 = 2;
const LEASED: u8 = 4;
const HAS_SUB: u8 = 8;
const HAS_SPINE: u8 = 16;
const HAS_SLOT: u8 = 32;
const KNOWN: u8 = DELETED | VALUE_HERE | LEASED | HAS_SUB | HAS_SPINE | HAS_SLOT;

/// The current state of a key. Create revision, version, lease and value are 0 or empty if deleted.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeyRow<'a> {
    pub(crate) live: bool,
    pub(crate) modified: Revision,
    pub(crate) create: i64,
    pub(crate) version: i64,
    pub(crate) lease: i64,
    /// Rank of the tree whose root is `modified`.
    pub(crate) rank: u8,
    older: &'a [u8],
    pub(crate) value_length: u64,
    /// The value, unless it lies in the revision's row alone.
    pub(crate) value: Option<&'a [u8]>,
    /// The place that the key has in `facts`, if it has one.
    pub(crate) slot: Option<Revision>,
}

/// The place that a row names, if that is all it says: the key exists, and the rest stands there.
pub(crate) fn decode_slot(row: &[u8]) -> Option<Revision> {
    let mut reader = RowReader::new(row);
    if reader.byte()? != HAS_SLOT {
        return None;
    }
    let slot = Revision::new(reader.number()?, reader.number()?);
    reader.is_empty().then_some(slot)
}

/// Appends the row of a key that exists and whose facts stand at `slot`.
pub(crate) fn encode_slot(slot: Revision, into: &mut Vec<u8>) {
    into.push(HAS_SLOT);
    put_varint(into, slot.main.unsigned_abs());
    put_varint(into, slot.sub.unsigned_abs());
}

/// The row without the place that a tombstone names. What cannot be read stays as it is.
pub(crate) fn without_slot(row: &[u8]) -> Cow<'_, [u8]> {
    let mut reader = RowReader::new(row);
    match (reader.byte(), reader.number(), reader.number()) {
        (Some(flags), Some(_), Some(_)) if flags & HAS_SLOT != 0 => {
            Cow::Owned([&[flags & !HAS_SLOT], reader.rest()].concat())
        }
        _ => Cow::Borrowed(row),
    }
}

impl<'a> KeyRow<'a> {
    /// Reads a row; `None` if no writer can have written it.
    pub(crate) fn decode(row: &'a [u8]) -> Option<Self> {
        let mut reader = RowReader::new(row);
        let flags = reader.byte()?;
        if flags & !KNOWN != 0 {
            return None;
        }
        let live = flags & DELETED == 0;
        let slot = match flags & HAS_SLOT {
            0 => None,
            // Of a key that exists, the rest does not stand here.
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
        let value = (flags & VALUE_HERE != 0).then_some(reader.rest());
        let whole = match value {
            Some(value) => value.len() as u64 == value_length,
            None => reader.is_empty(),
        };
        whole.then_some(Self {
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

    /// The tree of versions that the current one is the root of.
    pub(crate) fn newest_tree(&self) -> VersionTree {
        VersionTree {
            rank: self.rank,
            root: self.modified,
        }
    }

    /// The trees of older versions.
    pub(crate) fn older_trees(&self) -> OlderTrees<'a> {
        OlderTrees::new(self.older, self.modified.main)
    }
}

/// What is written as a key's row.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NewKeyRow<'a> {
    pub(crate) modified: Revision,
    pub(crate) rank: u8,
    pub(crate) older: &'a [u8],
    /// `None` for a deleted key.
    pub(crate) pair: Option<NewPair<'a>>,
    /// The place of a deleted key, if it has one.
    pub(crate) slot: Option<Revision>,
}

/// What is written of a key that exists.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NewPair<'a> {
    pub(crate) create: i64,
    pub(crate) version: i64,
    pub(crate) lease: i64,
    pub(crate) value: StoredValue<'a>,
}

impl NewKeyRow<'_> {
    /// Appends the row.
    pub(crate) fn encode(&self, into: &mut Vec<u8>) {
        let lease = self.pair.map_or(0, |pair| pair.lease);
        let value = self.pair.map(|pair| pair.value);
        let here = value.and_then(|value| value.uncompressed());
        let here = here.filter(|value| value.len() <= VALUE_INLINE_LIMIT);
        let has_spine = self.rank > 1 || !self.older.is_empty();
        into.push(
            flag(self.pair.is_none(), DELETED)
                | flag(here.is_some(), VALUE_HERE)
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
        if let Some(here) = here {
            into.extend_from_slice(here);
        }
    }
}

fn flag(set: bool, bit: u8) -> u8 {
    if set { bit } else { 0 }
}
