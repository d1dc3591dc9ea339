//! Collects the rows of deleted keys, so that a batch of deletes can write them a leaf at a time.

use super::KeyLookup;
use crate::btree::{InsertQueue, TreeId};
use crate::mvcc::key_row::NewKeyRow;
use crate::mvcc::revision_row::NewRevisionRow;
use crate::pages::Outcome;
use crate::rows::Writer;
use crate::value::StoredValue;

/// Makes a delete part of a batch. The keys of a batch must be distinct, and must not be read again until its tombstones are written.
#[derive(Debug)]
pub(crate) struct BatchedDelete<'a> {
    /// The key's current row in `keys`, if the caller has already read it.
    pub(crate) row: Option<&'a [u8]>,
    pub(crate) tombstones: &'a mut Tombstones,
}

/// The rows that a batch of deletes has yet to write.
#[derive(Debug, Default)]
pub(crate) struct Tombstones {
    revisions: InsertQueue,
    keys: InsertQueue,
}

impl Tombstones {
    /// Queues both rows of the delete of a key that is stored in its row. `older` holds the key's encoded older version trees.
    pub(super) fn push(&mut self, change: &NewRevisionRow<'_>, lookup: &KeyLookup, older: &[u8]) {
        self.revisions.push(
            &change.revision.key(),
            |row| change.encode(StoredValue::Plain(&[]), row),
            None,
            true,
        );
        let key_row = NewKeyRow {
            modified: change.revision,
            rank: lookup.pushed.rank,
            older,
            pair: None,
            slot: lookup.slot,
        };
        self.keys
            .push(change.key, |row| key_row.encode(row), None, false);
    }

    /// Writes the queued rows. After a page fault or lack of space, the next call continues with those that remain.
    pub(crate) fn write(&mut self, store: &mut impl Writer) -> Outcome<()> {
        while !self.revisions.is_empty() {
            store.insert_queued(TreeId::Revisions, &mut self.revisions)?;
        }
        while !self.keys.is_empty() {
            store.insert_queued(TreeId::Keys, &mut self.keys)?;
        }
        Ok(())
    }
}
