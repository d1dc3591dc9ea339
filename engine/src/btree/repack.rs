//! Rewrites the key indexes of a store with the dense layout into as few leaves as a copy of the store would have.
//!
//! Leaves that were written before the layout was allowed, or that deletes have thinned out, otherwise stay as they are.

use super::balance::{LeafPair, MIN_FREE_BYTES, count_while};
use super::descent::{TreePath, find_path, staged_leaf};
use super::editor::Editor;
use super::insert::NewRecord;
use super::record::Entry;
use super::search::malformed;
use super::store::Store;
use super::view::View;
use crate::pages::cell::CAPACITY;
use crate::pages::{Outcome, PageAccessError, TreeId};

/// The maximum number of passes over one tree. A pass merges only leaves with the same parent. If it shrinks the tree a lot, parents
/// merge too, and another pass can merge more leaves.
const MAX_PASSES: u32 = 4;

/// Repacks the leaves of the key indexes. The store may be modified between its steps.
#[derive(Debug, Default)]
pub struct RepackTask {
    /// The index of the current tree in [`TreeId::KEY_INDEXES`].
    tree: usize,
    /// The next leaf is that of the first key at or after this one.
    resume: Vec<u8>,
    /// The completed passes over the current tree.
    passes: u32,
    /// The leaves that the current pass has kept, and the leaves and runs that it has freed.
    kept: u64,
    freed: u64,
}

impl RepackTask {
    /// Visits up to `leaves` leaves. Returns true when the task is complete.
    ///
    /// # Errors
    /// [`PageAccessError`] if pages must be loaded, the file must grow or data is corrupt. The call
    /// can be retried.
    pub fn step(&mut self, store: &mut Store, leaves: u32) -> Outcome<bool> {
        self.scan(store, leaves)
            .map_err(|error| error.in_full_scan(TreeId::KEY_INDEXES[self.tree]))
    }

    fn scan(&mut self, store: &mut Store, leaves: u32) -> Outcome<bool> {
        for _ in 0..leaves {
            let tree = TreeId::KEY_INDEXES.get(self.tree);
            let Some(&tree) = tree.filter(|_| store.root.has_dense_layout) else {
                return Ok(true);
            };
            let Some(entry) = store.cursor(tree).for_full_scan().seek(&self.resume)? else {
                self.end_pass();
                continue;
            };
            let key = entry.key()?.into_owned();
            let repacked = store.editor(tree).repack(&key);
            if let Some(last) =
                repacked.map_err(|error| with_next_leaves(store, tree, &key, error))?
            {
                self.resume = last.max(key);
                self.resume.push(0);
                self.kept += 1;
            } else {
                self.freed += 1;
            }
        }
        Ok(false)
    }

    fn end_pass(&mut self) {
        let repeats = self.freed > self.kept && self.passes + 1 < MAX_PASSES;
        *self = RepackTask {
            tree: self.tree + usize::from(!repeats),
            passes: if repeats { self.passes + 1 } else { 0 },
            ..RepackTask::default()
        };
    }
}

/// Adds the missing leaves after that of `key` to a page fault, so that all are loaded together.
fn with_next_leaves(
    store: &Store,
    tree: TreeId,
    key: &[u8],
    mut error: PageAccessError,
) -> PageAccessError {
    let mut cursor = store.cursor(tree).for_full_scan();
    if let PageAccessError::NeedPages(faults) = &mut error
        && cursor.seek(key).is_ok()
    {
        cursor.collect_next_leaves(faults);
    }
    error
}

impl Editor<'_> {
    /// Makes one improvement to the leaf of `key`. Returns the leaf's last key if there is none left to make.
    fn repack(&mut self, key: &[u8]) -> Outcome<Option<Vec<u8>>> {
        let mut path = find_path(self.workspace, self.root, self.tree, key)?;
        if self.inline_one_key(&path)? || self.fill_from_next(&mut path)? {
            return Ok(None);
        }
        let path = find_path(self.workspace, self.root, self.tree, key)?;
        // The next sibling may have passed on such keys.
        if self.inline_one_key(&path)? {
            return Ok(None);
        }
        let last = staged_leaf(self.workspace, &path, self.tree)?.count() - 1;
        Ok(Some(self.entry(&path, last)?.key()?.into_owned()))
    }

    fn entry(&self, path: &TreePath, index: usize) -> Outcome<Entry<'_>> {
        let leaf = staged_leaf(self.workspace, path, self.tree)?;
        let entry = Entry::of(&self.workspace.pages(), &leaf, index);
        Ok(entry.ok_or_else(|| malformed(&leaf, "a cell is malformed"))?)
    }

    /// Moves a key that no longer needs its run into the leaf. Returns false if there is none.
    fn inline_one_key(&mut self, path: &TreePath) -> Outcome<bool> {
        let leaf = staged_leaf(self.workspace, path, self.tree)?;
        let Some(index) = (0..leaf.count()).find(|&index| {
            let key = leaf.key(index);
            key.is_some_and(|key| key.run.is_some() && self.fits_in_leaf(key.length()))
        }) else {
            return Ok(false);
        };
        let entry = self.entry(path, index)?;
        let (key, record) = (entry.key()?.into_owned(), entry.record());
        let (inline, live) = (record.inline().to_vec(), record.live());
        let blob = record.blob()?.map(<[u8]>::to_vec);
        let record = NewRecord {
            key: &key,
            inline: &inline,
            blob: blob.as_deref(),
            live,
        };
        self.insert(&record, &mut TreePath::default())?;
        Ok(true)
    }

    /// Fills the leaf of `path` with records of its next sibling. Returns true if that sibling is gone.
    fn fill_from_next(&mut self, path: &mut TreePath) -> Outcome<bool> {
        let right = path.steps[1].index + 1;
        if path.top == 0 || right == self.staged_parent(path)?.count() {
            return Ok(false);
        }
        let pages = self.copy_pair(path, right)?;
        let pair = LeafPair::new(&pages);
        let (boundary, count) = (pair.boundary(), pair.count());
        if self.leaf_bytes(&pair, 0..boundary) > CAPACITY - MIN_FREE_BYTES {
            return Ok(false);
        }
        if self.leaf_bytes(&pair, 0..count) <= CAPACITY {
            self.workspace
                .check_space(2 * (path.top as u64 + 1), self.from_reserve)?;
            self.make_writable(path);
            if self.merge_pair(path, 0, right, CAPACITY) {
                self.rebalance(path, 1);
                return Ok(true);
            }
        }
        let fits = |before: usize| self.leaf_bytes(&pair, 0..boundary + before + 1) <= CAPACITY;
        let moved = count_while(count - boundary - 1, fits);
        self.move_boundary(path, right, &pair, boundary + moved)?;
        Ok(false)
    }
}
