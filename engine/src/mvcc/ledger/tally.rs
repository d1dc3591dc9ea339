//! Counts the bytes that a command writes and replaces, from lengths that applying it reads anyway.

use crate::btree::{Record, TreeId, View};
use crate::mvcc::Revision;
use crate::mvcc::revision_row::RevisionRow;
use crate::value::{MIN_PACKED_BYTES, StoredValue};

/// The typical bytes of a change's row, without its key and value.
const CHANGE_BYTES: u64 = 42;

/// The typical bytes of a key's row without the key, and the most that the key adds after its neighbors' prefix.
const INDEX_BYTES: u64 = 24;
const MAX_INDEXED_KEY_BYTES: u64 = 24;

/// The stored size of a replaced value of this length is always looked up.
const LARGE_VALUE_BYTES: u64 = 16 << 10;

/// Of the smaller packed values, one is looked up after about this many bytes. The others are assumed to compress as it did.
const SAMPLE_INTERVAL_BYTES: u64 = 64 << 10;

/// The effect of changes on the store's size.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Tally {
    /// The nominal size of the new rows.
    pub(super) written: u64,
    /// The nominal size of the rows that have become history.
    pub(super) replaced: u64,
    /// The change of the bytes in use, which are whole pages.
    pub(super) growth: i64,
}

impl Tally {
    /// A put of `value` stored bytes. `previous` is the stored size of the value that it replaces.
    pub(super) fn of_put(key: u64, value: u64, previous: Option<u64>) -> Self {
        let row = CHANGE_BYTES + key;
        Tally {
            written: row + value + previous.map_or(index_bytes(key), |_| 0),
            replaced: previous.map_or(0, |previous| row + previous),
            growth: 0,
        }
    }

    pub(super) fn of_delete(key: u64, previous: u64) -> Self {
        let row = CHANGE_BYTES + key;
        Tally {
            written: row,
            replaced: row + previous + tombstone_bytes(key),
            growth: 0,
        }
    }

    pub(super) fn weight(self) -> u64 {
        self.written.max(self.replaced)
    }

    /// The replaced bytes in pages. Nominal sizes miss the unused space in pages, so the growth corrects them. If the changes replace
    /// as much as they write, the history is exactly their growth.
    pub(super) fn history_bytes(self) -> u64 {
        let matched = self.replaced.min(self.written);
        let growth = u128::try_from(self.growth).unwrap_or(0);
        let in_pages = growth * u128::from(matched) / u128::from(self.written.max(1));
        self.replaced - matched + in_pages as u64
    }
}

impl std::ops::AddAssign for Tally {
    fn add_assign(&mut self, other: Self) {
        self.written += other.written;
        self.replaced += other.replaced;
        self.growth += other.growth;
    }
}

/// The row of a delete, and that of its key.
pub(super) fn tombstone_bytes(key: u64) -> u64 {
    CHANGE_BYTES + key + index_bytes(key)
}

pub(super) fn index_bytes(key: u64) -> u64 {
    INDEX_BYTES + key.min(MAX_INDEXED_KEY_BYTES)
}

/// The stored size of a change's value, with all its pieces.
pub(super) fn stored_value_bytes(row: &RevisionRow<'_>, record: Record<'_>) -> u64 {
    let joined = row.joined_length().map(|length| length as u64);
    let key_in_blob = row.key.map_or(row.key_length as u64, |_| 0);
    (joined.or(record.blob_length()).unwrap_or(0)).saturating_sub(key_in_blob)
}

/// The stored size of the value that was put at `revision`, if its row is in memory.
pub(super) fn look_up(view: &impl View, revision: Revision) -> Option<u64> {
    let record = view.get(TreeId::Revisions, &revision.key()).ok()??;
    let row = RevisionRow::decode(revision, record.inline())?;
    Some(stored_value_bytes(&row, record))
}

/// The version of a key that a change replaces. The key's row has only the uncompressed length of its value.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Replaced {
    pub(crate) revision: Revision,
    pub(crate) value_length: u64,
}

/// The stored size of a value, and its length.
#[derive(Clone, Copy, Debug, Default)]
struct Ratio {
    stored: u64,
    length: u64,
}

impl Ratio {
    fn of(self, length: u64) -> u64 {
        let stored = length.saturating_mul(self.stored).checked_div(self.length);
        stored.unwrap_or(length)
    }
}

/// The tally of the command that is being applied.
#[derive(Debug, Default)]
pub(crate) struct Tallying {
    tally: Tally,
    sample: Ratio,
    bytes_until_sample: u64,
}

impl Tallying {
    #[inline]
    pub(crate) fn put(
        &mut self,
        view: &impl View,
        key: &[u8],
        value: StoredValue<'_>,
        replaced: Option<Replaced>,
    ) {
        let (stored, length) = (value.bytes().len() as u64, value.length() as u64);
        let previous = replaced.map(|old| self.stored_bytes(view, old, Ratio { stored, length }));
        self.tally += Tally::of_put(key.len() as u64, stored, previous);
    }

    #[inline]
    pub(crate) fn delete(&mut self, view: &impl View, key: &[u8], replaced: Replaced) {
        // If in doubt, the value counts as uncompressed. Too low a figure could keep a full store from recovering.
        let previous = self.stored_bytes(view, replaced, Ratio::default());
        self.tally += Tally::of_delete(key.len() as u64, previous);
    }

    #[inline]
    pub(crate) fn add_growth(&mut self, bytes: i64) {
        self.tally.growth += bytes;
    }

    #[inline]
    pub(crate) fn take(&mut self) -> Tally {
        std::mem::take(&mut self.tally)
    }

    #[inline]
    fn stored_bytes(&mut self, view: &impl View, old: Replaced, fallback: Ratio) -> u64 {
        if old.value_length < MIN_PACKED_BYTES as u64 {
            return old.value_length;
        }
        self.packed_bytes(view, old, fallback)
    }

    /// `fallback` applies if a lookup would have to read the disk.
    fn packed_bytes(&mut self, view: &impl View, old: Replaced, fallback: Ratio) -> u64 {
        let length = old.value_length;
        let measure = || look_up(view, old.revision).unwrap_or_else(|| fallback.of(length));
        if length >= LARGE_VALUE_BYTES {
            return measure();
        }

        if let Some(left) = self.bytes_until_sample.checked_sub(length) {
            self.bytes_until_sample = left;
            return self.sample.of(length);
        }

        // A fixed interval could always select the same kind of value from a workload that alternates between several.
        let jitter = crate::checksum::xxh3_64(&old.revision.key()) % SAMPLE_INTERVAL_BYTES;
        self.bytes_until_sample = SAMPLE_INTERVAL_BYTES / 2 + jitter;
        let stored = measure();
        self.sample = Ratio { stored, length };
        stored
    }
}
