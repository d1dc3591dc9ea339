//! Key metadata stored separately from the keys, in the `facts` tree of a large store.
//!
//! A key's revisions, version, lease and version index (spine) take about 20 bytes. If they were stored next to the key, nearly
//! every put in a large store would dirty a different page. In a large store, the row in `keys` only refers to a *slot*, and 16
//! slots share one row of `facts`:
//!
//! ```text
//! key     if the slot's sub revision is 0: main revision / 16; otherwise: main revision, sub revision / 16
//!         (8 bytes big-endian each)
//! blob    for each slot in ascending order: the remainder of that division (1 byte), length of the metadata (varint),
//!         and the metadata, which has the format of a row of `keys`
//! ```
//!
//! A slot is identified by the revision that created the key, or is assigned by
//! [`LayoutMigrationTask`](super::LayoutMigrationTask). It belongs to that key until a compaction drops the key's tombstone. The
//! row in `keys` determines whether the slot's contents are current.

use super::history;
use super::revision::Revision;
use crate::btree::{Record, TreeId, View};
use crate::pages::{Outcome, PageFault};
use crate::rows::{RowReader, Writer, bad_record_error, put_varint};

/// Slots in one row of `facts`.
const SLOTS_PER_ROW: i64 = 16;

/// The key of a row of `facts`.
#[derive(Clone, Copy, Debug)]
pub(super) struct RowKey {
    bytes: [u8; 16],
    length: usize,
}

impl RowKey {
    fn bytes(&self) -> &[u8] {
        self.bytes.get(..self.length).unwrap_or(&self.bytes)
    }
}

impl AsRef<[u8]> for RowKey {
    fn as_ref(&self) -> &[u8] {
        self.bytes()
    }
}

/// The key of a slot's row.
pub(super) fn row_key(slot: Revision) -> RowKey {
    locate(slot).0
}

/// Returns the key of a slot's row, and the slot's index in that row.
fn locate(slot: Revision) -> (RowKey, u8) {
    let Revision { main, sub } = slot;
    let (numbers, length, rest) = match sub {
        0 => ([main / SLOTS_PER_ROW, 0], 8, main % SLOTS_PER_ROW),
        _ => ([main, sub / SLOTS_PER_ROW], 16, sub % SLOTS_PER_ROW),
    };
    let mut bytes = [0; 16];
    bytes.copy_from_slice(numbers.map(i64::to_be_bytes).as_flattened());
    (RowKey { bytes, length }, rest as u8)
}

/// A row split around one slot.
#[derive(Debug)]
struct SplitRow<'a> {
    before: &'a [u8],
    metadata: Option<&'a [u8]>,
    after: &'a [u8],
}

/// Returns `None` if the row is malformed.
fn find(row: &[u8], wanted: u8) -> Option<SplitRow<'_>> {
    let mut reader = RowReader::new(row);
    loop {
        let from = reader.rest();
        let before = row.get(..row.len() - from.len())?;
        if from.is_empty() || *from.first()? > wanted {
            return Some(SplitRow {
                before,
                metadata: None,
                after: from,
            });
        }
        let index = reader.byte()?;
        let length = reader.length()?;
        let metadata = reader.take(length)?;
        if index == wanted {
            return Some(SplitRow {
                before,
                metadata: Some(metadata),
                after: reader.rest(),
            });
        }
    }
}

fn lookup<'v>(view: &'v impl View, key: &RowKey, slot: u8) -> Outcome<SplitRow<'v>> {
    split_record(view.get(TreeId::Facts, key.bytes())?, key, slot)
}

fn split_record<'v>(record: Option<Record<'v>>, key: &RowKey, slot: u8) -> Outcome<SplitRow<'v>> {
    let row = match record {
        Some(record) => record.blob()?.unwrap_or_default(),
        None => &[],
    };
    find(row, slot)
        .ok_or_else(|| bad_record_error(TreeId::Facts, key.bytes(), "the row is malformed"))
}

/// Whether the store keeps key metadata separately.
pub(crate) fn is_separate(view: &impl View) -> Outcome<bool> {
    Ok(view.count_live(TreeId::Facts, &[], None)? > 0)
}

/// Reads the metadata in a slot.
pub(crate) fn get(view: &impl View, slot: Revision) -> Outcome<Option<&[u8]>> {
    let (key, slot) = locate(slot);
    Ok(lookup(view, &key, slot)?.metadata)
}

/// Reads the metadata in a slot, given the record under its [`row_key`].
pub(super) fn in_record(record: Option<Record<'_>>, slot: Revision) -> Outcome<Option<&[u8]>> {
    let (key, slot) = locate(slot);
    Ok(split_record(record, &key, slot)?.metadata)
}

/// The position at which a slot is missing from a copy of its row.
#[derive(Clone, Copy, Debug)]
pub(super) struct Gap {
    slot: Revision,
    at: usize,
}

/// Reads the metadata in a slot, and copies the rest of its row to `row`. [`fill`] can then write the slot without another lookup.
pub(super) fn open<'v>(
    view: &'v impl View,
    slot: Revision,
    row: &mut Vec<u8>,
) -> Outcome<(Option<&'v [u8]>, Gap)> {
    let (key, index) = locate(slot);
    let found = lookup(view, &key, index)?;
    row.clear();
    row.extend_from_slice(found.before);
    row.extend_from_slice(found.after);
    let at = found.before.len();
    Ok((found.metadata, Gap { slot, at }))
}

/// Writes the metadata in a slot. `gap` and `row` come from [`open`], and the stored row must not have changed since.
pub(super) fn fill(
    store: &mut impl Writer,
    gap: Gap,
    metadata: &[u8],
    row: &mut Vec<u8>,
) -> Outcome<()> {
    let (key, index) = locate(gap.slot);
    let after = row.len() - gap.at;
    row.push(index);
    put_varint(row, metadata.len() as u64);
    row.extend_from_slice(metadata);
    row[gap.at..].rotate_left(after);
    store.insert(TreeId::Facts, key.bytes(), &[], Some(row), true)
}

/// Writes the metadata in a slot, using `scratch` to build the row.
pub(crate) fn put(
    store: &mut impl Writer,
    slot: Revision,
    metadata: &[u8],
    scratch: &mut Vec<u8>,
) -> Outcome<()> {
    let (_, gap) = open(store, slot, scratch)?;
    fill(store, gap, metadata, scratch)
}

/// Clears a slot, if it is occupied.
pub(crate) fn remove(store: &mut impl Writer, slot: Revision) -> Outcome<()> {
    let (key, slot) = locate(slot);
    let found = lookup(store, &key, slot)?;
    if found.metadata.is_none() {
        return Ok(());
    }
    let left = [found.before, found.after].concat();
    if left.is_empty() {
        store.remove(TreeId::Facts, key.bytes())?;
        return Ok(());
    }
    store.insert(TreeId::Facts, key.bytes(), &[], Some(&left), true)
}

/// Appends the missing page, if any, on the path to the metadata of the key with this record.
pub(crate) fn collect_faults(view: &impl View, record: Record<'_>, faults: &mut Vec<PageFault>) {
    if let Some(slot) = history::slot_of(record) {
        let (row, _) = locate(slot);
        super::prefetch::collect_faults(view, TreeId::Facts, row.bytes(), faults);
    }
}

/// Asserts that occupied slots and keys with a slot correspond one to one.
#[cfg(test)]
pub(super) fn check_slots(view: &impl View) -> Outcome<()> {
    let mut slots = std::collections::HashSet::new();
    let mut cursor = view.cursor(TreeId::Keys);
    while let Some(entry) = cursor.next()? {
        let key = &*entry.key()?;
        let row = history::decode_key_row(view, key, entry.record())?;
        if let Some(slot) = row.slot {
            assert!(
                get(view, slot)?.is_some(),
                "the slot {slot:?} of {key:?} is empty"
            );
            assert!(slots.insert(slot), "two keys share the slot {slot:?}");
        }
    }
    let mut filled = 0;
    let mut cursor = view.cursor(TreeId::Facts);
    while let Some(entry) = cursor.next()? {
        let mut row = entry.record().blob()?.unwrap_or_default();
        while let Some(&slot) = row.first() {
            let found = find(row, slot).unwrap_or_else(|| panic!("malformed key metadata row"));
            (row, filled) = (found.after, filled + 1);
        }
    }
    assert_eq!(filled, slots.len(), "some slots belong to no key");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::btree::{Store, StoreOptions};
    use std::collections::BTreeMap;

    #[test]
    fn each_slot_has_its_own_metadata() {
        let mut store = Store::in_memory(StoreOptions::default());
        let (mut model, scratch) = (BTreeMap::new(), &mut Vec::new());
        let mains = [0, 1, 15, 16, 17, 1 << 40];
        let subs = [0, 1, 15, 16, 31, 1 << 40];
        let slots = mains.map(|main| subs.map(|sub| Revision::new(main, sub)));
        let slots = slots.as_flattened();
        for round in 0..5 {
            for (number, &slot) in slots.iter().enumerate() {
                if (number + round) % 3 == 0 {
                    remove(&mut store, slot).unwrap();
                    model.remove(&slot);
                } else {
                    let metadata = vec![number as u8; (number * round * 7) % 200];
                    put(&mut store, slot, &metadata, scratch).unwrap();
                    model.insert(slot, metadata);
                }
            }
            for &slot in slots {
                let expected = model.get(&slot).map(Vec::as_slice);
                assert_eq!(get(&store, slot).unwrap(), expected, "{slot:?}");
            }
        }
        assert!(is_separate(&store).unwrap());
        for &slot in slots {
            remove(&mut store, slot).unwrap();
        }
        assert!(!is_separate(&store).unwrap());
    }

    #[test]
    fn malformed_rows_are_reported() {
        let slot = Revision::new(3, 0);
        for row in [&[1][..], &[1, 5, 0], &[1, 0x80], &[1, 1, 9, 3]] {
            let mut store = Store::in_memory(StoreOptions::default());
            let key = locate(slot).0;
            store
                .insert(TreeId::Facts, key.bytes(), &[], Some(row), true)
                .unwrap();
            let error = get(&store, slot).unwrap_err();
            assert!(error.to_string().contains("malformed"), "{error}");
        }
    }
}
