//! Inserting and replacing records.
//!
//! A key or blob that is too large for a cell is stored in a *run* of contiguous overflow pages.

use super::descent::{Step, TreePath, find_path, staged_leaf};
use super::editor::{Editor, LastInsert};
use super::hints::{Hint, SearchedTree};
use super::search::{find, malformed};
use super::split::{VirtualLeaf, plan_split};
use super::{DENSE_KEY_INLINE_LIMIT, KEY_INLINE_LIMIT, RECORD_INLINE_LIMIT};
use crate::pages::cell::{
    CAPACITY, CELL_LIMIT, CellBlob, CellKey, LEAF_KEY, LONG_KEY_STORED_BYTES, LeafCell,
    REFERENCE_BYTES, SLOT_BYTES,
};
use crate::pages::key_prefix::MovedCell;
use crate::pages::node::Node;
use crate::pages::{Outcome, Reference, TreeId};

/// A record to be inserted.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NewRecord<'a> {
    pub(crate) key: &'a [u8],
    pub(crate) inline: &'a [u8],
    pub(crate) blob: Option<&'a [u8]>,
    pub(crate) live: bool,
}

/// A record and the way in which its cell stores the key.
#[derive(Clone, Copy, Debug)]
struct NewCell<'a> {
    key: &'a [u8],
    has_key_run: bool,
    inline: &'a [u8],
    blob: Option<&'a [u8]>,
    live: bool,
}

impl NewCell<'_> {
    /// Bytes of the cell without its blob.
    fn bytes_without_blob(&self) -> usize {
        let key = if self.has_key_run {
            LONG_KEY_STORED_BYTES + REFERENCE_BYTES
        } else {
            self.key.len()
        };
        LEAF_KEY + key + self.inline.len()
    }

    /// Whether the blob needs a run.
    fn blob_in_run(&self) -> bool {
        let free = CELL_LIMIT.saturating_sub(self.bytes_without_blob());
        self.blob
            .is_some_and(|blob| blob.len() > free.max(REFERENCE_BYTES))
    }

    fn cell_bytes(&self) -> usize {
        let blob = match self.blob {
            Some(_) if self.blob_in_run() => REFERENCE_BYTES,
            Some(blob) => blob.len(),
            None => 0,
        };
        self.bytes_without_blob() + blob
    }

    /// The part of the key that the cell will store.
    fn stored_key(&self) -> &[u8] {
        let length = if self.has_key_run {
            LONG_KEY_STORED_BYTES
        } else {
            self.key.len()
        };
        &self.key[..length]
    }
}

/// The parts of a replaced record that must be reused or freed.
#[derive(Clone, Copy, Debug, Default)]
struct ReplacedRecord {
    key_run: Option<Reference>,
    blob_run: Option<Reference>,
    live: bool,
}

impl ReplacedRecord {
    fn of(leaf: &Node<'_>, index: usize) -> Outcome<ReplacedRecord> {
        let (cell, slot) = (leaf.leaf_cell(index), leaf.slot(index));
        let (Some(cell), Some(slot)) = (cell, slot) else {
            return Err(malformed(leaf, "a cell is malformed").into());
        };
        let blob_run = match cell.blob {
            CellBlob::Run(run) => Some(run),
            _ => None,
        };
        Ok(ReplacedRecord {
            key_run: cell.key.run,
            blob_run,
            live: slot.is_live(),
        })
    }
}

/// Everything that an insertion determines before it modifies anything.
#[derive(Debug)]
struct Plan {
    index: usize,
    replaced: Option<ReplacedRecord>,
    leaf_change: LeafChange,
}

/// How the leaf takes the new cell.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum LeafChange {
    /// The cell fits, and the leaf keeps its key prefix.
    InPlace,
    /// The leaf is rebuilt, and `left_count` cells stay in it. All cells stay if they fit with a different key prefix. Otherwise the
    /// leaf is split, and the separator key is in the scratch buffer.
    Rebuild { left_count: usize },
}

/// The result of planning an insertion.
#[derive(Debug)]
enum Planned {
    Insertion(Plan),
    /// The leaf is full, and may be able to pass records to a sibling.
    Full {
        added_bytes: usize,
    },
    /// No split into two leaves works, so the leaf must first be split at this index. The new cell is then at the end of a leaf.
    SplitFirst {
        index: usize,
    },
}

impl Editor<'_> {
    /// Inserts `record`, or replaces the one with its key. Returns true, with the writable path to its leaf in `path`, unless a
    /// leaf was created or rebuilt.
    #[inline]
    pub(crate) fn insert(&mut self, record: &NewRecord<'_>, path: &mut TreePath) -> Outcome<bool> {
        assert!(
            record.inline.len() <= RECORD_INLINE_LIMIT,
            "the inline part exceeds RECORD_INLINE_LIMIT"
        );
        let record = &NewCell {
            key: record.key,
            has_key_run: !self.fits_in_leaf(record.key.len()),
            inline: record.inline,
            blob: record.blob,
            live: record.live,
        };

        if self.root.is_empty() {
            let runs = self.runs(record, None, 0);
            self.workspace
                .check_space_with_runs(1, runs, self.from_reserve)?;
            return self.insert_first(record).map(|()| false);
        }

        // Making space changes no record, so a later failure still leaves the contents unchanged.
        let mut may_balance = self.is_dense;
        let plan = loop {
            let found = self.locate(record.key, path)?;
            match self.plan(path, found, record, may_balance)? {
                Planned::Insertion(plan) => break plan,
                Planned::Full { added_bytes } => self.balance(path, added_bytes),
                Planned::SplitFirst { index } => self.split_at(path, index)?,
            }
            // If balancing has freed too little space, the next plan splits the leaf.
            may_balance = false;
        };

        let keeps_leaf = plan.leaf_change == LeafChange::InPlace;
        self.apply(path, record, plan);
        Ok(keeps_leaf)
    }

    /// Sets `path` to the staged path to `key`, and returns the key's position in the leaf, as [`find`] does.
    #[inline]
    fn locate(&mut self, key: &[u8], path: &mut TreePath) -> Outcome<Result<usize, usize>> {
        let hint = if TreeId::is_append_only(self.tree) {
            Some(Hint::END)
        } else {
            self.hints.get(self.tree, key)
        };

        // A hint is followed only through dirty pages, which need no staging.
        let tree = SearchedTree {
            pages: &self.workspace.pages(),
            root: self.root,
            id: self.tree,
        };
        let page_of = |reference: &Reference| tree.pages.image(reference.page);
        let visit = |level, step| path.steps[usize::from(level)] = step;
        if let Some(hinted) = hint.and_then(|hint| hint.follow(tree, key, page_of, visit)) {
            path.top = self.root.level.into();
            path.is_rightmost = hinted.is_rightmost;
            return Ok(hinted.position.found);
        }

        *path = find_path(self.workspace, self.root, self.tree, key)?;
        let leaf = staged_leaf(self.workspace, path, self.tree)?;
        find(&leaf, key, &self.workspace.pages())
    }

    /// The lengths of the runs needed for the key, the blob and the separator of a split. `key_run` is that of the replaced record.
    fn runs(&self, record: &NewCell<'_>, key_run: Option<Reference>, separator: u32) -> [u32; 3] {
        let key = if record.has_key_run && key_run.is_none() {
            self.key_pages(record.key)
        } else {
            0
        };
        let blob = match record.blob {
            Some(blob) if record.blob_in_run() => self.blob_pages(record.key, blob),
            _ => 0,
        };
        [key, blob, separator]
    }

    fn insert_first(&mut self, record: &NewCell<'_>) -> Outcome<()> {
        let page = self.create(0);
        self.root.level = 0;
        self.root.reference = Reference {
            page,
            ..Reference::default()
        };
        let mut path = TreePath::default();
        path.steps[0] = Step { page, index: 0 };
        self.apply(
            &mut path,
            record,
            Plan {
                index: 0,
                replaced: None,
                leaf_change: LeafChange::InPlace,
            },
        );
        Ok(())
    }

    /// Decides how the leaf of `path` takes `record`, and checks that the store has space for that. It modifies no page.
    fn plan(
        &mut self,
        path: &TreePath,
        found: Result<usize, usize>,
        record: &NewCell<'_>,
        may_balance: bool,
    ) -> Outcome<Planned> {
        let pages = self.workspace.pages();
        let leaf = staged_leaf(self.workspace, path, self.tree)?;
        let index = found.unwrap_or_else(|index| index);
        let replaced = if found.is_ok() {
            Some(ReplacedRecord::of(&leaf, index)?)
        } else {
            None
        };
        let cells = VirtualLeaf {
            node: leaf,
            index,
            replaces: found.is_ok(),
            length: record.cell_bytes(),
            key: record.key,
            has_key_run: record.has_key_run,
        };

        // Every page of the path may have to be copied.
        let mut needed_pages = path.top as u64 + 1;
        let mut separator_run = 0;
        let fits_in_place =
            cells.keeps_key_prefix() && !cells.needs_shorter_prefix() && cells.bytes() <= CAPACITY;
        let leaf_change = if fits_in_place {
            LeafChange::InPlace
        } else if self.fits_with_new_prefix(&cells) {
            LeafChange::Rebuild {
                left_count: cells.count(),
            }
        } else if may_balance {
            let growth = cells.whole_bytes().saturating_sub(leaf.whole_bytes());
            let omitted = if cells.replaces {
                0
            } else {
                leaf.key_prefix().len()
            };
            let added_bytes = growth.saturating_sub(omitted);
            return Ok(Planned::Full { added_bytes });
        } else {
            let appends = found.is_err() && index == leaf.count();
            let last = LastInsert {
                leaf: path.steps[0].page,
                index: index.wrapping_sub(1),
            };
            let is_ascending = appends && (path.is_rightmost || last == *self.last_insert);
            let separator = &mut self.scratch.separator;
            let Some(left_count) = plan_split(&pages, &cells, is_ascending, separator)? else {
                return Ok(Planned::SplitFirst { index });
            };
            // The split may reach every level, and add a new root.
            needed_pages += path.top as u64 + 2;
            separator_run = self.key_pages(&self.scratch.separator);
            LeafChange::Rebuild { left_count }
        };

        // This check comes last because it allocates the runs, which the insertion must then create.
        let key_run = replaced.and_then(|replaced| replaced.key_run);
        let runs = self.runs(record, key_run, separator_run);
        self.workspace
            .check_space_with_runs(needed_pages, runs, self.from_reserve)?;
        Ok(Planned::Insertion(Plan {
            index,
            replaced,
            leaf_change,
        }))
    }

    fn fits_with_new_prefix(&self, cells: &VirtualLeaf<'_>) -> bool {
        let count = cells.count();
        let key_prefix = self.key_prefix_for(
            cells.prefix_and_suffix(0),
            cells.prefix_and_suffix(count - 1),
            || cells.has_key_run || cells.node.has_key_runs(),
        );
        key_prefix.leaf_bytes(count, cells.whole_bytes()) <= CAPACITY
    }

    /// Carries out `plan`. It cannot fail, so an insertion is never left half done.
    fn apply(&mut self, path: &mut TreePath, record: &NewCell<'_>, plan: Plan) {
        let Plan {
            index,
            replaced,
            leaf_change,
        } = plan;
        self.make_writable(path);

        // A leaf that is rebuilt may get another key prefix, so its new cell is encoded with the whole key.
        let mut cell = std::mem::take(&mut self.scratch.cell);
        let page = path.steps[0].page;
        let key_prefix = match leaf_change {
            LeafChange::Rebuild { .. } => 0,
            LeafChange::InPlace => self.edit(page).node().key_prefix().len(),
        };
        let key_run = replaced.and_then(|replaced| replaced.key_run);
        self.encode(record, key_run, key_prefix, &mut cell);

        *self.last_insert = LastInsert { leaf: page, index };
        let was_live = replaced.is_some_and(|replaced| replaced.live);
        let added_live = i64::from(record.live) - i64::from(was_live);
        match leaf_change {
            LeafChange::Rebuild { left_count } => {
                let position = (index, replaced.is_some());
                let new = MovedCell::whole(&cell, record.live);
                self.redistribute(path, position, new, left_count, added_live);
            }
            LeafChange::InPlace => {
                let mut leaf = self.edit(page);
                let key = &record.stored_key()[key_prefix..];
                match replaced {
                    Some(_) => leaf.replace(index, key, &cell, record.live),
                    None => leaf.insert(index, key, &cell, record.live),
                }
                self.add_live(path, 0, added_live);
            }
        }
        self.scratch.cell = cell;

        // The new cell has taken over the old key run if it needs one. A blob run is never reused.
        self.free_run(key_run.filter(|_| !record.has_key_run));
        self.free_run(replaced.and_then(|replaced| replaced.blob_run));
    }

    /// Builds the cell and its runs, for a page whose key prefix has the given length. A replaced record's key run is reused
    /// if the key still needs one.
    fn encode(
        &mut self,
        record: &NewCell<'_>,
        key_run: Option<Reference>,
        key_prefix: usize,
        cell: &mut Vec<u8>,
    ) {
        let mut key = match key_run {
            _ if !record.has_key_run => CellKey {
                stored: record.key,
                run: None,
            },
            Some(run) => CellKey {
                stored: record.stored_key(),
                run: Some(run),
            },
            None => self.create_key(record.key),
        };
        key.stored = &key.stored[key_prefix..];
        let blob = match record.blob {
            Some(blob) if record.blob_in_run() => CellBlob::Run(self.create_blob(record.key, blob)),
            Some(blob) => CellBlob::InCell(blob),
            None => CellBlob::None,
        };
        let new = LeafCell {
            key,
            inline: record.inline,
            blob,
        };
        cell.clear();
        new.encode(cell);
        assert!(
            key_prefix + cell.len() == record.cell_bytes(),
            "the encoded cell must have its planned length"
        );
    }
}

const _: () = assert!(
    LEAF_KEY + KEY_INLINE_LIMIT + RECORD_INLINE_LIMIT + 2 * REFERENCE_BYTES <= CELL_LIMIT,
    "the longest cell must fit in CELL_LIMIT"
);
const _: () = assert!(
    SLOT_BYTES + LEAF_KEY + DENSE_KEY_INLINE_LIMIT + RECORD_INLINE_LIMIT + REFERENCE_BYTES
        <= CAPACITY,
    "the longest cell of the dense layout must fit in a page"
);
const _: () = assert!(SLOT_BYTES + CELL_LIMIT <= CAPACITY / 2);
