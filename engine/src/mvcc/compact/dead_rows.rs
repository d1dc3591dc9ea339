//! The `dead` tree, which lists the *dead rows*: compacted changes that are still stored. It has one row per *stretch* of 1,024
//! main revisions.
//!
//! ```text
//! key      stretch number: main revision / 1024, 8 bytes big-endian
//! inline   three varints: size of the stretch when last measured, approximate size of its dead rows, number of dead rows
//! blob     the dead rows in revision order, one or two varints each. The first is `delta << 1 | has_sub`, where `delta` is the
//!          distance from the previous main revision, or from the start of the stretch. If `has_sub` is 1, a second varint holds
//!          the sub revision, which is otherwise 0.
//! ```

use crate::btree::{Entry, Record, TreeId, View};
use crate::mvcc::Revision;
use crate::pages::{Outcome, PAGE_BYTES};
use crate::rows::{RowReader, Writer, bad_record, bad_record_error, put_varint};

/// Base-2 logarithm of the number of main revisions in a stretch. Unit tests use a small value to get many stretches from a short
/// history.
const STRETCH_BITS: u32 = if cfg!(test) { 4 } else { 10 };

const STRETCH: i64 = 1 << STRETCH_BITS;

/// Changes with this sub revision or a higher one are not listed, because there could be millions of them.
const MAX_LISTED_SUB: i64 = if cfg!(test) { 3 } else { 128 };

/// Bits for the sub revision in an in-memory offset.
const SUB_BITS: u32 = 7;

/// A stretch that occupies at most this many leaves is measured row by row.
const MAX_SCANNED_LEAVES: u64 = 3;

/// Maximum number of leaves to count. Only huge transactions make a stretch this large.
const MAX_COUNTED_LEAVES: u64 = 1 << 14;

/// Bytes that a row takes in a leaf in addition to its inline part and its value.
const ROW_BYTES: u64 = 32;

/// Approximate size of a row, including the value's overflow pages.
pub(super) fn row_bytes(record: Record<'_>) -> u64 {
    ROW_BYTES + record.inline().len() as u64 + record.blob_length().unwrap_or(0)
}

/// A range of consecutive main revisions, identified by its number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Stretch(i64);

impl Stretch {
    pub(super) fn of(revision: Revision) -> Self {
        Self(revision.main >> STRETCH_BITS)
    }

    pub(super) fn next(self) -> Self {
        Self(self.0 + 1)
    }

    /// The first revision of the stretch.
    fn start(self) -> Revision {
        Revision::new(self.0 << STRETCH_BITS, 0)
    }

    pub(super) fn key(self) -> [u8; 8] {
        self.0.to_be_bytes()
    }

    pub(super) fn from_key(key: &[u8]) -> Outcome<Self> {
        let number = key.try_into().map(i64::from_be_bytes);
        match number {
            Ok(number) if (0..i64::MAX >> STRETCH_BITS).contains(&number) => Ok(Self(number)),
            _ => bad_record(
                TreeId::Dead,
                key,
                "the key is not the number of a revision range",
            ),
        }
    }

    /// The size of all rows in the stretch, dead or not. It is estimated from the number of leaves, unless there are so few that
    /// the rows of neighbouring stretches would distort the result.
    pub(super) fn measure(self, view: &impl View) -> Outcome<u64> {
        let (from, to) = (self.start().key(), self.next().start().key());
        let leaves = view.count_leaves(TreeId::Revisions, &from, Some(&to), MAX_COUNTED_LEAVES)?;
        if leaves > MAX_SCANNED_LEAVES {
            return Ok((leaves - 1) * PAGE_BYTES as u64);
        }
        let mut bytes = 0;
        let mut cursor = view.cursor(TreeId::Revisions);
        let mut entry = cursor.seek(&from)?;
        while let Some(current_entry) = entry {
            if *current_entry.key()? >= to[..] {
                break;
            }
            bytes += row_bytes(current_entry.record());
            entry = cursor.next()?;
        }
        Ok(bytes)
    }
}

/// Whether the `dead` tree can list this change.
pub(super) fn can_be_listed(revision: Revision) -> bool {
    revision.sub < MAX_LISTED_SUB
}

/// The inline part of a row: the sizes and the number of dead rows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct StretchStats {
    pub(super) bytes: u64,
    pub(super) dead_bytes: u64,
    dead: u64,
}

impl StretchStats {
    pub(super) fn read(key: &[u8], record: Record<'_>) -> Outcome<Self> {
        let mut reader = RowReader::new(record.inline());
        let numbers = [reader.varint(), reader.varint(), reader.varint()];
        match (numbers, reader.is_empty()) {
            ([Some(bytes), Some(dead_bytes), Some(dead)], true) => Ok(Self {
                bytes,
                dead_bytes,
                dead,
            }),
            _ => bad_record(TreeId::Dead, key, "its sizes are malformed"),
        }
    }

    /// Whether a sweep would free at least as many bytes as it has to copy.
    pub(super) fn is_mostly_dead(self) -> bool {
        self.dead_bytes.saturating_mul(2) >= self.bytes
    }
}

/// The dead rows of one stretch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct DeadRows {
    stretch: Stretch,
    pub(super) stats: StretchStats,
    /// The result of [`offset`] for each dead row, in ascending order.
    offsets: Vec<u32>,
}

impl DeadRows {
    /// Loads the list of a stretch. If there is none, measures the stretch and returns an empty list.
    pub(super) fn load(view: &impl View, stretch: Stretch) -> Outcome<Self> {
        let key = stretch.key();
        if let Some(record) = view.get(TreeId::Dead, &key)? {
            return Self::decode(stretch, record);
        }
        let stats = StretchStats {
            bytes: stretch.measure(view)?,
            ..StretchStats::default()
        };
        Ok(Self {
            stretch,
            stats,
            offsets: Vec::new(),
        })
    }

    /// Reads the pages that [`load`](Self::load) needs, without decoding the list.
    pub(super) fn touch(view: &impl View, stretch: Stretch) -> Outcome<()> {
        match view.get(TreeId::Dead, &stretch.key())? {
            Some(record) => record.blob().map(drop),
            None => stretch.measure(view).map(drop),
        }
    }

    pub(super) fn of_entry(entry: &Entry<'_>) -> Outcome<Self> {
        Self::decode(Stretch::from_key(&entry.key()?)?, entry.record())
    }

    fn decode(stretch: Stretch, record: Record<'_>) -> Outcome<Self> {
        let key = stretch.key();
        let stats = StretchStats::read(&key, record)?;
        let blob = record.blob()?.unwrap_or_default();
        let offsets = read_offsets(blob).filter(|offsets| offsets.len() as u64 == stats.dead);
        let Some(offsets) = offsets else {
            let what = "the list of dead rows is malformed";
            return Err(bad_record_error(TreeId::Dead, &key, what));
        };
        Ok(Self {
            stretch,
            stats,
            offsets,
        })
    }

    pub(super) fn save(&self, store: &mut impl Writer) -> Outcome<()> {
        let (mut inline, mut blob) = (Vec::new(), Vec::with_capacity(self.offsets.len() * 2));
        let StretchStats {
            bytes,
            dead_bytes,
            dead,
        } = self.stats;
        for number in [bytes, dead_bytes, dead] {
            put_varint(&mut inline, number);
        }
        let mut last = 0;
        for &offset in &self.offsets {
            let (main, sub) = (offset >> SUB_BITS, offset % (1 << SUB_BITS));
            put_varint(
                &mut blob,
                u64::from((main - last) << 1 | u32::from(sub > 0)),
            );
            if sub > 0 {
                put_varint(&mut blob, u64::from(sub));
            }
            last = main;
        }
        let key = self.stretch.key();
        store.insert(TreeId::Dead, &key, &inline, Some(&blob), true)
    }

    pub(super) fn stretch(&self) -> Stretch {
        self.stretch
    }

    /// The number of listed rows.
    pub(super) fn count(&self) -> usize {
        self.offsets.len()
    }

    /// Adds changes whose total size is `bytes`. They must belong to this stretch and satisfy [`can_be_listed`].
    pub(super) fn add(&mut self, revisions: impl Iterator<Item = Revision>, bytes: u64) {
        let before = self.offsets.len();
        self.offsets.extend(revisions.map(offset));
        let new_count = (self.offsets.len() - before) as u64;
        // The old and the new offsets are each nearly sorted, which the stable sort handles quickly.
        self.offsets.sort();
        self.offsets.dedup();
        // Rows that were already listed have already been counted.
        let added = (self.offsets.len() - before) as u64;
        self.stats.dead_bytes += bytes * added / new_count.max(1);
        self.stats.dead = self.offsets.len() as u64;
    }

    pub(super) fn contains(&self, revision: Revision) -> bool {
        can_be_listed(revision) && self.offsets.binary_search(&offset(revision)).is_ok()
    }

    /// The dead rows in revision order.
    pub(super) fn revisions(&self) -> Vec<Revision> {
        let start = self.stretch.start().main;
        let revision = |offset: &u32| {
            let (main, sub) = (offset >> SUB_BITS, offset % (1 << SUB_BITS));
            Revision::new(start + i64::from(main), i64::from(sub))
        };
        self.offsets.iter().map(revision).collect()
    }
}

/// The position of a change within its stretch. Offsets sort in revision order.
fn offset(revision: Revision) -> u32 {
    let offset = (revision.main % STRETCH) << SUB_BITS | revision.sub;
    u32::try_from(offset).unwrap_or_else(|_| unreachable!("{revision:?} cannot be listed as dead"))
}

/// Returns `None` if the blob is malformed.
fn read_offsets(blob: &[u8]) -> Option<Vec<u32>> {
    let mut reader = RowReader::new(blob);
    let mut offsets: Vec<u32> = Vec::new();
    let mut main = 0;
    while !reader.is_empty() {
        let distance = u32::try_from(reader.varint()?).ok()?;
        let sub = match distance % 2 {
            0 => 0,
            _ => u32::try_from(reader.varint()?)
                .ok()
                .filter(|sub| *sub > 0)?,
        };
        main += distance >> 1;
        if i64::from(main) >= STRETCH || i64::from(sub) >= MAX_LISTED_SUB {
            return None;
        }
        let offset = main << SUB_BITS | sub;
        if offsets.last().is_some_and(|last| *last >= offset) {
            return None;
        }
        offsets.push(offset);
    }
    Some(offsets)
}

/// Checks whether changes are dead. It caches one stretch at a time, which suits scans in revision order. All calls must use views
/// of the same state of the store.
#[derive(Debug, Default)]
pub(crate) struct DeadRowLookup {
    cached: Option<DeadRows>,
}

impl DeadRowLookup {
    /// Whether the change with this key in the `revisions` tree is listed as dead.
    pub(crate) fn contains(&mut self, view: &impl View, key: &[u8]) -> Outcome<bool> {
        let Some(revision) = Revision::from_key(key) else {
            return Ok(false);
        };
        let stretch = Stretch::of(revision);
        if let Some(cached) = &self.cached
            && cached.stretch == stretch
        {
            return Ok(cached.contains(revision));
        }
        let cached = match view.get(TreeId::Dead, &stretch.key())? {
            Some(record) => DeadRows::decode(stretch, record)?,
            None => DeadRows {
                stretch,
                ..DeadRows::default()
            },
        };
        Ok(self.cached.insert(cached).contains(revision))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::btree::{Store, StoreOptions};

    fn some_revisions(stretch: Stretch) -> Vec<Revision> {
        let first = stretch.start().main;
        [(0, 0), (0, 1), (3, 0), (3, 2), (STRETCH - 1, 1)]
            .map(|(main, sub)| Revision::new(first + main, sub))
            .to_vec()
    }

    #[test]
    fn dead_rows_are_sorted_regardless_of_insertion_order() {
        let mut store = Store::in_memory(StoreOptions::default());
        let stretch = Stretch(7);
        let revisions = some_revisions(stretch);
        let mut dead = DeadRows::load(&store, stretch).unwrap();
        assert_eq!(dead.revisions(), Vec::new());
        for one in [4, 0, 2, 2, 1, 3, 0] {
            dead.add(std::iter::once(revisions[one]), 100);
            dead.save(&mut store).unwrap();
            dead = DeadRows::load(&store, stretch).unwrap();
        }
        assert_eq!(dead.revisions(), revisions);
        assert_eq!(dead.stats.dead_bytes, 500, "a row was counted twice");
        let mut lookup = DeadRowLookup::default();
        for main in stretch.start().main - 1..=stretch.next().start().main {
            for sub in 0..=MAX_LISTED_SUB {
                let revision = Revision::new(main, sub);
                let found = lookup.contains(&store, &revision.key()).unwrap();
                assert_eq!(found, revisions.contains(&revision), "{revision:?}");
            }
        }
    }

    #[test]
    fn small_and_large_stretches_are_measured_correctly() {
        let mut store = Store::in_memory(StoreOptions::default());
        let (small_stretch, large_stretch) = (Stretch(3), Stretch(4));
        let mut put = |stretch: Stretch, value: usize| {
            for main in 0..STRETCH {
                let key = Revision::new(stretch.start().main + main, 0).key();
                let value = vec![0; value];
                store
                    .insert(TreeId::Revisions, &key, &[1; 8], Some(&value), false)
                    .unwrap();
            }
        };
        put(small_stretch, 60);
        put(large_stretch, 3960);
        put(large_stretch.next(), 60);
        let rows = STRETCH.unsigned_abs();
        assert_eq!(small_stretch.measure(&store).unwrap(), rows * 100);
        let bytes = large_stretch.measure(&store).unwrap();
        assert!(
            bytes.abs_diff(rows * 4000) <= 2 * PAGE_BYTES as u64,
            "inaccurate size: {bytes} bytes"
        );
        assert_eq!(Stretch(9).measure(&store).unwrap(), 0);
    }

    #[test]
    fn malformed_rows_are_reported() {
        let mut store = Store::in_memory(StoreOptions::default());
        let far = [STRETCH.unsigned_abs() as u8 * 2];
        let (key, good) = (Stretch(1).key(), &[9, 5, 2][..]);
        let malformed: [(&[u8], &[u8]); 9] = [
            (&[9, 5], &[2, 2]),
            (&[9, 5, 2, 0], &[2, 2]),
            (good, &[2]),
            (good, &[2, 0]),
            (good, &[2, 1, 0]),
            (good, &[2, 3]),
            (good, &[2, 3, MAX_LISTED_SUB as u8]),
            (good, &[2, 0x80]),
            (&[9, 5, 1], &far),
        ];
        for (inline, blob) in malformed {
            store
                .insert(TreeId::Dead, &key, inline, Some(blob), true)
                .unwrap();
            let error = DeadRows::load(&store, Stretch(1)).unwrap_err();
            assert!(error.to_string().contains("malformed"), "{error}");
        }
        store
            .insert(TreeId::Dead, &key, good, Some(&[2, 3, 2]), true)
            .unwrap();
        let read = DeadRows::load(&store, Stretch(1)).unwrap().revisions();
        assert_eq!(
            read,
            [(17, 0), (18, 2)].map(|(main, sub)| Revision::new(main, sub))
        );
        for key in [&[][..], &[0; 7], &[0; 9], &[0xff; 8], &[0x7f; 8]] {
            assert!(Stretch::from_key(key).is_err(), "{key:?}");
        }
    }
}
