//! Defragmentation: moves pages towards the start of the file, so that the file can be truncated.
//!
//! A pass visits all leaves in key order. Every page beyond the target length of the file is copied, as in a normal copy-on-write,
//! while the allocator prefers the lowest free pages. The old page becomes free once neither checkpoint refers to it.
//!
//! A large value or long key is stored in a *run* of contiguous pages, which does not fit into scattered free pages. So from the
//! second pass on, single pages are placed at the start of the file and runs after them.

use super::cursor::Cursor;
use super::descent::{TreePath, find_path, leaf, open_staged};
use super::editor::Editor;
use super::record::Entry;
use super::search::malformed;
use super::store::Store;
use crate::pages::cell::{REFERENCE_BYTES, RunShape, encode_reference};
use crate::pages::{
    Outcome, PageAccessError, PageNumber, Reference, RunSearchCache, TreeId, run_references,
};

/// One defragmentation pass over all trees. It runs in slices (bounded steps).
#[derive(Clone, Debug)]
pub struct DefragmentTask {
    /// Two page numbers: the first for single pages and the second for runs. A page or run beyond its limit is moved if there is
    /// free space at a lower position.
    limits: (PageNumber, PageNumber),
    /// The number of pages in runs found so far.
    run_pages: u64,
    /// The index of the current tree in [`TreeId::ALL`].
    tree: usize,
    /// The first key of the next leaf.
    key: Vec<u8>,
    moved: u64,
}

/// The level of a page on a path, and the offset of a reference in that page.
type ReferenceLocation = (usize, usize);

/// A run to be moved.
struct RunToMove {
    /// Where the reference to the run is stored.
    location: ReferenceLocation,
    reference: Reference,
    bytes: Vec<u8>,
}

/// One call of `move_down` stops moving runs once it has moved this many run pages.
const RUN_PAGES: u32 = 64;

/// After a page fault, the runs of this many records are checked for further missing pages, up to this many bytes.
const PREFETCH_RECORDS: usize = 256;
const PREFETCH_BYTES: u64 = 2 << 20;

/// The result of processing one leaf.
#[derive(Clone, Copy, Debug, Default)]
struct LeafMoveResult {
    has_moved: bool,
    /// Pages of runs that were copied.
    moved_run_pages: u32,
    /// Whether the leaf has more runs to move.
    has_more: bool,
    /// Pages of all runs that the leaf refers to.
    run_pages: u32,
}

/// The runs that the pages of a path refer to.
#[derive(Debug, Default)]
struct Runs {
    /// Runs to be moved.
    to_move: Vec<(ReferenceLocation, Reference)>,
    /// Whether more runs need to move than `to_move` holds.
    has_more: bool,
    /// See [`LeafMoveResult::run_pages`].
    in_leaf: u32,
}

impl DefragmentTask {
    /// Starts a pass that aims for the shortest file that can hold the store's current contents.
    #[must_use]
    pub fn new(store: &Store) -> Self {
        let end = store.workspace.dense_end();
        DefragmentTask {
            limits: (end, end),
            run_pages: 0,
            tree: 0,
            key: Vec::new(),
            moved: 0,
        }
    }

    /// Starts a further pass, given the number of [pages in runs](DefragmentTask::run_pages) that the previous one found.
    #[must_use]
    pub fn after(store: &mut Store, run_pages: u64) -> Self {
        let mut task = DefragmentTask::new(store);
        task.limits.0 = store.workspace.place_runs_last(run_pages);
        task
    }

    /// The number of pages in runs. Complete once the pass has ended.
    #[must_use]
    pub fn run_pages(&self) -> u64 {
        self.run_pages
    }

    /// Processes about `pages` pages, counting each visited leaf and the pages of moved runs. When the pass ends, returns the
    /// number of moves. The store must be published before the first slice and after each one.
    ///
    /// # Errors
    /// [`PageAccessError`]. The task can be resumed.
    pub fn step(&mut self, store: &mut Store, pages: u32) -> Outcome<Option<u64>> {
        self.scan(store, pages)
            .map_err(|error| error.in_full_scan(TreeId::ALL[self.tree]))
    }

    fn scan(&mut self, store: &mut Store, pages: u32) -> Outcome<Option<u64>> {
        let (mut left, mut search_cache) = (pages, RunSearchCache::default());
        while left > 0 {
            let Some(tree) = TreeId::ALL.get(self.tree) else {
                return Ok(Some(self.moved));
            };
            let mut editor = store.editor(*tree);
            let next = editor.next_leaf(&self.key)?;
            let leaf_result = editor.move_down(&self.key, self.limits, &mut search_cache)?;
            self.moved += u64::from(leaf_result.has_moved);
            left = left.saturating_sub(1 + leaf_result.moved_run_pages);
            if !leaf_result.has_more {
                self.run_pages += u64::from(leaf_result.run_pages);
            }
            match next {
                _ if leaf_result.has_more => {}
                Some(key) => self.key = key,
                None => {
                    self.tree += 1;
                    self.key.clear();
                }
            }
        }
        Ok(None)
    }
}

impl Editor<'_> {
    /// The first key after the leaf that covers `key`.
    fn next_leaf(&self, key: &[u8]) -> Outcome<Option<Vec<u8>>> {
        let pages = self.workspace.pages();
        let Some(leaf) = leaf(&pages, self.root, self.tree, key)? else {
            return Ok(None);
        };
        let last = leaf.count().checked_sub(1);
        let last = last.and_then(|last| Entry::of(&pages, &leaf, last));
        let last = last.ok_or_else(|| malformed(&leaf, "a cell is malformed"))?;
        let mut cursor = Cursor::new(pages, *self.root, self.tree).for_full_scan();
        cursor.seek(&last.key()?)?;
        match cursor.next()? {
            Some(entry) => Ok(Some(entry.key()?.into_owned())),
            None => Ok(None),
        }
    }

    /// Moves the leaf that covers `key`, its ancestors and the runs that they refer to, if they are beyond their limit and there is
    /// free space at a lower position.
    fn move_down(
        &mut self,
        key: &[u8],
        limits: (PageNumber, PageNumber),
        search_cache: &mut RunSearchCache,
    ) -> Outcome<LeafMoveResult> {
        if self.root.is_empty() {
            return Ok(LeafMoveResult::default());
        }
        let mut path = find_path(self.workspace, self.root, self.tree, key)?;
        let found = self.runs_to_move(&path, limits, search_cache)?;
        let runs = self
            .copy_runs(&found.to_move)
            .map_err(|error| self.with_next_runs(key, limits, error))?;
        let mut steps = path.steps[..=path.top].iter();
        let mut is_high = |page| {
            self.workspace
                .can_move_down(page, 1, limits.0, search_cache)
        };
        if runs.is_empty() && !steps.any(|step| is_high(step.page)) {
            return Ok(LeafMoveResult {
                run_pages: found.in_leaf,
                ..LeafMoveResult::default()
            });
        }
        self.workspace.check_space(path.top as u64 + 1, false)?;
        self.make_writable(&mut path);
        let mut moved_run_pages = 0;
        for run in runs {
            let count = u32::from(RunShape::of(&run.reference).pages);
            // Earlier runs may have used up the free space at lower positions. This run then stays where it is, so that no move
            // goes towards the end of the file.
            let workspace = &mut self.workspace;
            let limit = if count == 1 { limits.0 } else { limits.1 };
            if !workspace.can_move_down(run.reference.page, count, limit, search_cache) {
                continue;
            }
            let moved = workspace.move_run(&run.reference, &run.bytes)?;
            moved_run_pages += count;
            let (level, at) = run.location;
            let page = workspace.edit(path.steps[level].page);
            page[at..at + REFERENCE_BYTES].copy_from_slice(&encode_reference(&moved));
        }
        Ok(LeafMoveResult {
            has_moved: true,
            moved_run_pages,
            // If nothing could be moved, retrying would loop forever.
            has_more: found.has_more && moved_run_pages > 0,
            run_pages: found.in_leaf,
        })
    }

    /// Adds to a page fault the missing runs from `key` on that are beyond their limit, so that all are loaded together.
    fn with_next_runs(
        &self,
        key: &[u8],
        limits: (PageNumber, PageNumber),
        error: PageAccessError,
    ) -> PageAccessError {
        let PageAccessError::NeedPages(mut faults) = error else {
            return error;
        };

        let mut cursor = Cursor::new(self.workspace.pages(), *self.root, self.tree);
        let first = cursor.seek(key).ok().flatten();
        let entries = std::iter::successors(first, |_| cursor.next().ok().flatten());
        let mut bytes = 0;
        for record in entries.take(PREFETCH_RECORDS).map(|entry| entry.record()) {
            if let Err(PageAccessError::NeedPages(missing)) = record.blob() {
                for run in missing {
                    let limit = if run.count == 1 { limits.0 } else { limits.1 };
                    if run.page >= limit && !faults.contains(&run) {
                        faults.push(run);
                    }
                }
            }
            bytes += record.blob_length().unwrap_or(0);
            if bytes >= PREFETCH_BYTES {
                break;
            }
        }
        PageAccessError::NeedPages(faults)
    }

    /// Copies the contents of these runs.
    fn copy_runs(&self, runs: &[(ReferenceLocation, Reference)]) -> Outcome<Vec<RunToMove>> {
        let (mut copies, mut missing) = (Vec::with_capacity(runs.len()), Vec::new());
        for (location, reference) in runs {
            let count = RunShape::of(reference).pages;
            match self.workspace.copy_run(reference, count) {
                Ok(bytes) => copies.push(RunToMove {
                    location: *location,
                    reference: *reference,
                    bytes,
                }),
                // Collect the faults, so that the pages are loaded together.
                Err(PageAccessError::NeedPages(faults)) => missing.extend(faults),
                Err(error) => return Err(error),
            }
        }
        if missing.is_empty() {
            Ok(copies)
        } else {
            Err(PageAccessError::NeedPages(missing))
        }
    }

    /// Finds the runs that the pages on `path` refer to and that should move, up to about [`RUN_PAGES`] pages.
    fn runs_to_move(
        &self,
        path: &TreePath,
        limits: (PageNumber, PageNumber),
        search_cache: &mut RunSearchCache,
    ) -> Outcome<Runs> {
        let (mut runs, mut found) = (Runs::default(), 0);
        for level in (0..=path.top).rev() {
            let page = Reference {
                page: path.steps[level].page,
                ..Reference::default()
            };
            let node = open_staged(self.workspace, &page, self.tree, level as u8)?;
            for (at, reference) in run_references(node.page()) {
                let pages = u32::from(RunShape::of(&reference).pages);
                let limit = if pages == 1 { limits.0 } else { limits.1 };
                if level == 0 && pages > 1 {
                    runs.in_leaf += pages;
                }
                let workspace = &self.workspace;
                if !workspace.can_move_down(reference.page, pages, limit, search_cache) {
                    continue;
                }
                if found >= RUN_PAGES {
                    runs.has_more = true;
                    return Ok(runs);
                }
                runs.to_move.push(((level, at), reference));
                found += pages;
            }
        }
        Ok(runs)
    }
}
