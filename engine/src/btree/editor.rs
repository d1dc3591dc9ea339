//! The operations that insertion and removal share.
//!
//! A *run* is a sequence of contiguous overflow pages that holds one long key or large blob. A *cell* is one entry of a page.

use super::descent::TreePath;
use super::hints::Hints;
use super::root::TreeRoot;
use super::run::{self, RunOwner};
use crate::pages::cell::{CellKey, LONG_KEY_STORED_BYTES, PREFIX_LIMIT, RunShape};
use crate::pages::header::{KIND_BLOB, KIND_KEY};
use crate::pages::key_prefix::{KEY_PREFIX_LIMIT, KeyPrefix, MovedCell};
use crate::pages::node_edit::NodeEdit;
use crate::pages::{Generation, PageNumber, Reference, Workspace};

/// Reusable buffers for tree modifications.
#[derive(Debug, Default)]
pub(crate) struct Scratch {
    /// The cell being built.
    pub(crate) cell: Vec<u8>,
    /// The separator key being built for a split.
    pub(crate) separator: Vec<u8>,
}

/// The position of the last insertion into a tree, used to detect ascending keys.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct LastInsert {
    pub(crate) leaf: PageNumber,
    pub(crate) index: usize,
}

/// The writer's handle for modifying one tree.
///
/// Every operation has two phases: planning, which may fail but changes nothing, and modification, which cannot fail.
#[derive(Debug)]
pub(crate) struct Editor<'a> {
    pub(crate) workspace: &'a mut Workspace,
    pub(crate) root: &'a mut TreeRoot,
    pub(crate) tree: u8,
    /// Whether rebuilt leaves use prefix compression.
    pub(crate) has_key_prefixes: bool,
    /// Whether the tree is a key index with the dense layout.
    pub(crate) is_dense: bool,
    pub(crate) scratch: &'a mut Scratch,
    pub(crate) last_insert: &'a mut LastInsert,
    pub(crate) hints: &'a Hints,
    /// Whether an operation that grows the tree may use the reserve of free pages that is kept for deletes and compaction.
    pub(crate) from_reserve: bool,
}

impl Editor<'_> {
    /// Copies each page on `path` that readers can see. Afterwards all its pages can be modified in place.
    pub(crate) fn make_writable(&mut self, path: &mut TreePath) {
        // The ancestors of a writable page are writable, because they were changed to refer to it.
        let steps = path.steps[..=path.top].iter();
        let shared = steps.take_while(|step| !self.workspace.is_writable(step.page));
        for level in (0..shared.count()).rev() {
            let page = self.workspace.writable(path.steps[level].page);
            path.steps[level].page = page;
            self.change_reference(path, level, |reference| {
                reference.page = page;
                reference.generation = Generation::NONE;
                reference.checksum = 0;
            });
        }
    }

    /// Changes the reference to the page of `path` at `level`, in its parent or in the root.
    pub(crate) fn change_reference(
        &mut self,
        path: &TreePath,
        level: usize,
        change: impl FnOnce(&mut Reference),
    ) {
        if level == path.top {
            change(&mut self.root.reference);
            return;
        }
        let parent_step = path.steps[level + 1];
        let mut parent = self.edit(parent_step.page);
        let mut reference = parent.child(parent_step.index);
        change(&mut reference);
        parent.set_child(parent_step.index, &reference);
    }

    /// Adds `delta` to the count of live records in each reference on `path`, from the page at `level` up to the root.
    pub(crate) fn add_live(&mut self, path: &TreePath, level: usize, delta: i64) {
        if delta == 0 {
            return;
        }
        for level in level..=path.top {
            self.change_reference(path, level, |reference| {
                let amount = reference.amount.checked_add_signed(delta);
                let Some(amount) = amount else {
                    unreachable!("the live record count of an ancestor page is out of range")
                };
                reference.amount = amount;
            });
        }
    }

    /// Opens a writable page for modification in place.
    pub(crate) fn edit(&mut self, page: PageNumber) -> NodeEdit<'_> {
        NodeEdit::new(self.workspace.edit_tracked(page))
    }

    /// The common key prefix for a leaf with the keys from `first` to `last`. `has_key_runs` reports whether any of them is in a run.
    pub(crate) fn key_prefix_for<'k>(
        &self,
        first: [&'k [u8]; 2],
        last: [&[u8]; 2],
        has_key_runs: impl FnOnce() -> bool,
    ) -> KeyPrefix<'k> {
        let limit = if self.is_dense {
            usize::MAX
        } else if self.has_key_prefixes {
            KEY_PREFIX_LIMIT
        } else {
            0
        };
        // Cells that are already prefix-compressed may not fit in a page uncompressed. They therefore stay compressed even if the
        // file's feature flags are off.
        let limit = limit.max(first[0].len()).max(last[0].len());
        let key_prefix = KeyPrefix::common(first, last, limit);
        if key_prefix.length() > PREFIX_LIMIT && has_key_runs() {
            return KeyPrefix::common(first, last, PREFIX_LIMIT);
        }
        key_prefix
    }

    /// Whether a leaf can hold a key of this length without a run.
    pub(crate) fn fits_in_leaf(&self, key_length: usize) -> bool {
        key_length <= super::KEY_INLINE_LIMIT
            || (self.is_dense && key_length <= super::DENSE_KEY_INLINE_LIMIT)
    }

    /// Rebuilds a leaf from the cells with these indexes.
    pub(crate) fn rebuild_leaf<'c>(
        &mut self,
        page: PageNumber,
        numbers: std::ops::Range<usize>,
        cell: impl Fn(usize) -> MovedCell<'c>,
    ) {
        // A leaf with one key gets no prefix: the whole key would become the prefix, and the next inserted key would not share it.
        let key_prefix = if numbers.len() > 1 {
            let has_key_runs = || numbers.clone().any(|number| cell(number).has_key_run());
            let (first, last) = (cell(numbers.start), cell(numbers.end - 1));
            self.key_prefix_for(first.key(), last.key(), has_key_runs)
        } else {
            KeyPrefix::NONE
        };
        self.edit(page)
            .rebuild(&key_prefix.bytes(), numbers.map(cell));
    }

    /// Creates an empty page in this tree.
    pub(crate) fn create(&mut self, level: u8) -> PageNumber {
        let page = self.workspace.create(self.tree, level);
        NodeEdit::format(self.workspace.edit(page), self.tree, level);
        page
    }

    /// Stores `contents` in a new run. `key` is the key of the owning record, or empty if the run holds that key itself.
    pub(crate) fn create_run(&mut self, kind: u8, key: &[u8], contents: &[u8]) -> Reference {
        let owner = RunOwner {
            tree: self.tree,
            level: 0,
            key,
        };
        run::create(self.workspace, kind, &owner, contents)
    }

    /// Returns the part of `key` that a cell stores. For a long key, also creates a run with the whole key.
    pub(crate) fn create_key<'k>(&mut self, key: &'k [u8]) -> CellKey<'k> {
        if key.len() <= super::KEY_INLINE_LIMIT {
            return CellKey {
                stored: key,
                run: None,
            };
        }
        let run = self.create_run(KIND_KEY, &[], key);
        CellKey {
            stored: &key[..LONG_KEY_STORED_BYTES],
            run: Some(run),
        }
    }

    /// The number of pages in the run that [`Editor::create_key`] would create.
    pub(crate) fn key_pages(&self, key: &[u8]) -> u32 {
        if key.len() <= super::KEY_INLINE_LIMIT {
            return 0;
        }
        let owner = RunOwner {
            tree: self.tree,
            level: 0,
            key: &[],
        };
        u32::from(run::shape(&owner, key.len()).pages)
    }

    /// Puts a blob into a run.
    pub(crate) fn create_blob(&mut self, key: &[u8], blob: &[u8]) -> Reference {
        self.create_run(KIND_BLOB, key, blob)
    }

    /// The number of pages in the run that [`Editor::create_blob`] would create.
    pub(crate) fn blob_pages(&self, key: &[u8], blob: &[u8]) -> u32 {
        let owner = RunOwner {
            tree: self.tree,
            level: 0,
            key,
        };
        u32::from(run::shape(&owner, blob.len()).pages)
    }

    /// Frees the run, if there is one.
    pub(crate) fn free_run(&mut self, run: Option<Reference>) {
        if let Some(run) = run {
            let created_stamp = self.workspace.min_created_stamp(run.page);
            let pages = u32::from(RunShape::of(&run).pages);
            self.workspace.free(run.page, pages, created_stamp);
        }
    }
}
