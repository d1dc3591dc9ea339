//! What a put changes of its key, apart from the key.
//!
//! Revision, version, lease and the places of older versions take some twenty bytes. Beside the key, in a store whose rows
//! fill many pages, each put would write a page of its own for them. So the row of a key in a large store only names a *place*,
//! and the facts of sixteen places lie together in one row of the tree `facts`:
//!
//! ```text
//! key     of places with the sub revision 0: main revision / 16, of others: main revision, sub revision / 16
//!         (8 bytes big-endian each)
//! blob    for each place, in ascending order: the rest of that division (1 byte), bytes of the facts (varint), the facts:
//!         what stands in `keys` otherwise
//! ```
//!
//! A place is named by the revision that created the key, or is given by [`SeparateTask`](super::SeparateTask). It belongs to
//! that key until a compaction drops its tombstone; whether it means something, the row in `keys` says.

use super::history;
use super::revision::Revision;
use crate::btree::{Record, TreeId, View};
use crate::pages::{Outcome, PageFault};
use crate::rows::{RowReader, Writer, bad_record_error, put_varint};

/// Places whose facts lie in one row.
const TOGETHER: i64 = 16;

/// The key of a row of `facts`.
#[derive(Clone, Copy, Debug)]
struct RowKey {
    bytes: [u8; 16],
    length: usize,
}

impl RowKey {
    fn bytes(&self) -> &[u8] {
        self.bytes.get(..self.length).unwrap_or(&self.bytes)
    }
}

/// The row of a place, and the place in it.
fn locate(place: Revision) -> (RowKey, u8) {
    let Revision { main, sub } = place;
    let (numbers, length, rest) = match sub {
        0 => ([main / TOGETHER, 0], 8, main % TOGETHER),
        _ => ([main, sub / TOGETHER], 16, sub % TOGETHER),
    };
    let mut bytes = [0; 16];
    bytes.copy_from_slice(numbers.map(i64::to_be_bytes).as_flattened());
    (RowKey { bytes, length }, rest as u8)
}

/// What a row says of one of its places.
#[derive(Debug)]
struct Found<'a> {
    before: &'a [u8],
    facts: Option<&'a [u8]>,
    after: &'a [u8],
}

/// `None` if no writer can have written the row.
fn find(row: &[u8], wanted: u8) -> Option<Found<'_>> {
    let mut reader = RowReader::new(row);
    loop {
        let from = reader.rest();
        let before = row.get(..row.len() - from.len())?;
        if from.is_empty() || *from.first()? > wanted {
            return Some(Found {
                before,
                facts: None,
                after: from,
            });
        }
        let here = reader.byte()?;
        let length = reader.length()?;
        let facts = reader.take(length)?;
        if here == wanted {
            return Some(Found {
                before,
                facts: Some(facts),
                after: reader.rest(),
            });
        }
    }
}

fn look<'v>(view: &'v impl View, key: &RowKey, place: u8) -> Outcome<Found<'v>> {
    let record = view.get(TreeId::Facts, key.bytes())?;
    let row = match record {
        Some(record) => record.blob()?.unwrap_or_default(),
        None => &[],
    };
    find(row, place)
        .ok_or_else(|| bad_record_error(TreeId::Facts, key.bytes(), "the row is malformed"))
}

/// Whether the store keeps facts apart.
pub(crate) fn are_apart(view: &impl View) -> Outcome<bool> {
    Ok(view.count_live(TreeId::Facts, &[], None)? > 0)
}

/// The facts that stand at a place.
pub(crate) fn get(view: &impl View, place: Revision) -> Outcome<Option<&[u8]>> {
    let (key, place) = locate(place);
    Ok(look(view, &key, place)?.facts)
}

/// Writes the facts of a place. `scratch` is used for their row.
pub(crate) fn put(
    store: &mut impl Writer,
    place: Revision,
    facts: &[u8],
    scratch: &mut Vec<u8>,
) -> Outcome<()> {
    let (key, place) = locate(place);
    let found = look(store, &key, place)?;
    scratch.clear();
    scratch.extend_from_slice(found.before);
    scratch.push(place);
    put_varint(scratch, facts.len() as u64);
    scratch.extend_from_slice(facts);
    scratch.extend_from_slice(found.after);
    store.insert(TreeId::Facts, key.bytes(), &[], Some(scratch), true)
}

/// Empties a place, if there is something.
pub(crate) fn remove(store: &mut impl Writer, place: Revision) -> Outcome<()> {
    let (key, place) = locate(place);
    let found = look(store, &key, place)?;
    if found.facts.is_none() {
        return Ok(());
    }
    let left = [found.before, found.after].concat();
    if left.is_empty() {
        store.remove(TreeId::Facts, key.bytes())?;
        return Ok(());
    }
    store.insert(TreeId::Facts, key.bytes(), &[], Some(&left), true)
}

/// Appends the page that is missing on the way to the facts of the key with this record, if one is.
pub(crate) fn note_missing(view: &impl View, record: Record<'_>, faults: &mut Vec<PageFault>) {
    if let Some(place) = history::place_of(record) {
        let (row, _) = locate(place);
        super::prefetch::note_missing(view, TreeId::Facts, row.bytes(), faults);
    }
}

/// Sees that each place that holds facts belongs to one key, and each key with a place finds it filled.
#[cfg(test)]
pub(super) fn check_places(view: &impl View) -> Outcome<()> {
    let mut places = std::collections::HashSet::new();
    let mut cursor = view.cursor(TreeId::Keys);
    while let Some(entry) = cursor.next()? {
        let key = &*entry.key()?;
        let row = history::decode_key_row(view, key, entry.record())?;
        if let Some(place) = row.place {
            assert!(
                get(view, place)?.is_some(),
                "{key:?} has nothing at {place:?}"
            );
            assert!(places.insert(place), "{place:?} is taken twice");
        }
    }
    let mut filled = 0;
    let mut cursor = view.cursor(TreeId::Facts);
    while let Some(entry) = cursor.next()? {
        let mut row = entry.record().blob()?.unwrap_or_default();
        while let Some(&place) = row.first() {
            let found = find(row, place).unwrap_or_else(|| panic!("a bad row"));
            (row, filled) = (found.after, filled + 1);
        }
    }
    assert_eq!(filled, places.len(), "places without a key");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::btree::{Store, StoreOptions};
    use std::collections::BTreeMap;

    #[test]
    fn each_place_has_its_own_facts() {
        let mut store = Store::in_memory(StoreOptions::default());
        let (mut model, scratch) = (BTreeMap::new(), &mut Vec::new());
        let mains = [0, 1, 15, 16, 17, 1 << 40];
        let subs = [0, 1, 15, 16, 31, 1 << 40];
        let places = mains.map(|main| subs.map(|sub| Revision::new(main, sub)));
        let places = places.as_flattened();
        for round in 0..5 {
            for (number, &place) in places.iter().enumerate() {
                if (number + round) % 3 == 0 {
                    remove(&mut store, place).unwrap();
                    model.remove(&place);
                } else {
                    let facts = vec![number as u8; (number * round * 7) % 200];
                    put(&mut store, place, &facts, scratch).unwrap();
                    model.insert(place, facts);
                }
            }
            for &place in places {
                let expected = model.get(&place).map(Vec::as_slice);
                assert_eq!(get(&store, place).unwrap(), expected, "{place:?}");
            }
        }
        assert!(are_apart(&store).unwrap());
        for &place in places {
            remove(&mut store, place).unwrap();
        }
        assert!(!are_apart(&store).unwrap());
    }

    #[test]
    fn what_no_writer_writes_is_named() {
        let place = Revision::new(3, 0);
        for row in [&[1][..], &[1, 5, 0], &[1, 0x80], &[1, 1, 9, 3]] {
            let mut store = Store::in_memory(StoreOptions::default());
            let key = locate(place).0;
            store
                .insert(TreeId::Facts, key.bytes(), &[], Some(row), true)
                .unwrap();
            let error = get(&store, place).unwrap_err();
            assert!(error.to_string().contains("malformed"), "{error}");
        }
    }
}
