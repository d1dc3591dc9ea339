//! Inserts many records with one descent per leaf.
//!
//! Most of the cost of an insertion is in finding the leaf and updating the counts of its ancestors. Records with adjacent keys can
//! share that work. The resulting tree is the same as if they were inserted one at a time.

use super::descent::TreePath;
use super::editor::Editor;
use super::insert::NewRecord;
use super::{KEY_INLINE_LIMIT, RECORD_INLINE_LIMIT};
use crate::pages::Outcome;
use crate::pages::cell::{CELL_LIMIT, CellBlob, CellKey, LEAF_KEY, LeafCell, SLOT_BYTES};
use crate::pages::node::Node;
use crate::pages::node_edit::NodeEdit;
use std::collections::VecDeque;
use std::ops::Range;

/// Records that wait to be inserted into one tree. Any order is correct, and ascending order is fastest.
#[derive(Debug, Default)]
pub struct InsertQueue {
    bytes: Vec<u8>,
    records: VecDeque<QueuedRecord>,
}

/// The positions of a record's parts in [`InsertQueue::bytes`].
#[derive(Debug)]
struct QueuedRecord {
    key: Range<usize>,
    inline: Range<usize>,
    blob: Option<Range<usize>>,
    live: bool,
}

impl InsertQueue {
    /// Queues a record. `encode` appends its inline part.
    pub(crate) fn push(
        &mut self,
        key: &[u8],
        encode: impl FnOnce(&mut Vec<u8>),
        blob: Option<&[u8]>,
        live: bool,
    ) {
        if self.is_empty() {
            self.bytes.clear();
        }
        let record = QueuedRecord {
            key: self.append(|bytes| bytes.extend_from_slice(key)),
            inline: self.append(encode),
            blob: blob.map(|blob| self.append(|bytes| bytes.extend_from_slice(blob))),
            live,
        };
        assert!(
            record.inline.len() <= RECORD_INLINE_LIMIT,
            "the inline part exceeds RECORD_INLINE_LIMIT"
        );
        self.records.push_back(record);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    fn append(&mut self, write: impl FnOnce(&mut Vec<u8>)) -> Range<usize> {
        let start = self.bytes.len();
        write(&mut self.bytes);
        start..self.bytes.len()
    }

    fn front(&self) -> Option<NewRecord<'_>> {
        let record = self.records.front()?;
        Some(NewRecord {
            key: &self.bytes[record.key.clone()],
            inline: &self.bytes[record.inline.clone()],
            blob: record.blob.clone().map(|blob| &self.bytes[blob]),
            live: record.live,
        })
    }
}

impl Editor<'_> {
    /// Inserts the first queued record, and those after it that fit in the same leaf. Removes them from the queue.
    pub(crate) fn insert_queued(&mut self, queue: &mut InsertQueue) -> Outcome<()> {
        let Some(first) = queue.front() else {
            return Ok(());
        };
        let mut path = TreePath::default();
        let keeps_leaf = self.insert(&first, &mut path)?;
        queue.records.pop_front();
        if keeps_leaf {
            self.fill_leaf(&path, queue);
        }
        Ok(())
    }

    /// Moves queued records into the leaf of the last insertion, while they fit and either replace a record or extend the tree.
    fn fill_leaf(&mut self, path: &TreePath, queue: &mut InsertQueue) {
        let mut leaf = NodeEdit::new(self.workspace.edit_tracked(path.steps[0].page));
        let (cell, mut added_live) = (&mut self.scratch.cell, 0);
        while let Some(record) = queue.front() {
            let node = leaf.node();
            let Some(key) = encode_short(&node, &record, cell) else {
                break;
            };
            let index = self.last_insert.index;
            if let Some((index, was_live)) = replaceable_after(&node, index, key, cell.len()) {
                leaf.replace(index, key, cell, record.live);
                added_live -= i64::from(was_live);
                self.last_insert.index = index;
            } else if path.is_rightmost && can_append(&node, key, cell.len()) {
                self.last_insert.index = node.count();
                leaf.insert(self.last_insert.index, key, cell, record.live);
            } else {
                break;
            }
            added_live += i64::from(record.live);
            queue.records.pop_front();
        }
        self.add_live(path, 0, added_live);
    }
}

/// Encodes a record into `cell`, and returns its key without the leaf's key prefix. Returns `None` if the key lacks that prefix, or
/// if the record may need overflow pages.
#[inline]
pub(super) fn encode_short<'r>(
    leaf: &Node<'_>,
    record: &NewRecord<'r>,
    cell: &mut Vec<u8>,
) -> Option<&'r [u8]> {
    let (key, inline) = (record.key.len(), record.inline.len());
    let bytes = LEAF_KEY + key + inline + record.blob.map_or(0, <[u8]>::len);
    if key > KEY_INLINE_LIMIT || inline > RECORD_INLINE_LIMIT || bytes > CELL_LIMIT {
        return None;
    }
    let stored = leaf.strip_key_prefix(record.key)?;
    let new = LeafCell {
        key: CellKey { stored, run: None },
        inline: record.inline,
        blob: record.blob.map_or(CellBlob::None, CellBlob::InCell),
    };
    cell.clear();
    new.encode(cell);
    Some(stored)
}

/// Finds the cell with `key` after index `after`, if it can be replaced with `length` bytes without splitting the leaf or freeing
/// overflow pages. Returns its index and whether it is live.
fn replaceable_after(
    leaf: &Node<'_>,
    after: usize,
    key: &[u8],
    length: usize,
) -> Option<(usize, bool)> {
    let index = (after + 1..leaf.count()).find(|&index| leaf.short_key(index) == Some(key))?;
    let slot = leaf.slot(index)?;
    let has_run = matches!(leaf.leaf_cell(index)?.blob, CellBlob::Run(_));
    (!has_run && length <= leaf.free_bytes() + slot.length()).then_some((index, slot.is_live()))
}

/// Whether `key` sorts after all keys of the leaf, and a cell of `length` bytes fits.
#[inline]
pub(super) fn can_append(leaf: &Node<'_>, key: &[u8], length: usize) -> bool {
    let last = leaf.short_key(leaf.count() - 1);
    last.is_some_and(|last| key > last) && SLOT_BYTES + length <= leaf.free_bytes()
}
