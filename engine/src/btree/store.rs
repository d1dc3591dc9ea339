//! The store, which is the single writer of all trees.
//!
//! The store modifies its *working root*, which is a private state of all trees. [`Store::publish`] makes that state visible to
//! readers.

use super::append::EndPath;
use super::descent::TreePath;
use super::editor::{Editor, LastInsert, Scratch};
use super::hints::{Hints, SearchedTree};
use super::insert::NewRecord;
use super::insert_queue::InsertQueue;
use super::interleaved::{WillChange, prepare_writes};
use super::reader::{Reader, Shared};
use super::record::Record;
use super::root::{Root, TreeRoot};
use super::view::sealed::Rooted;
use super::view::{View, found_record};
use crate::disk::{Disk, FileHandle};
use crate::pages::{
    Allocator, CheckpointSummary, EmptyFile, EpochCell, MetaError, OpenError, Outcome, PAGE_BYTES,
    PageSource, PageSpace, Pages, TreeId, Workspace, open_page_file,
};
use std::path::Path;
use std::sync::Arc;

/// The maximum number of pages in a store without a file (64 GiB).
const MEMORY_PAGES: u32 = 1 << 23;

/// The first command formats whose releases can all read key prefixes and the dense layout.
const KEY_PREFIX_FORMAT: u64 = 5;
pub(crate) const DENSE_LAYOUT_FORMAT: u64 = 6;

/// The size settings of a store. All have defaults.
#[derive(Clone, Debug)]
pub struct StoreOptions {
    /// Bytes of free pages reserved for operations that do not grow the store. A small store reserves less: four times its size, but
    /// at least 4 MiB.
    pub reserve_bytes: u64,
    /// The approximate limit on the bytes of clean pages kept in memory.
    pub cache_bytes: u64,
}

impl Default for StoreOptions {
    fn default() -> Self {
        StoreOptions {
            reserve_bytes: 32 << 20,
            cache_bytes: 64 << 20,
        }
    }
}

/// The result of [`Store::open`].
#[derive(Debug)]
pub struct OpenedStore {
    /// The store.
    pub store: Store,
    /// The page file, for checkpoints and for allocating space.
    pub file: FileHandle,
    /// The checkpoint at which the store was opened.
    pub checkpoint: CheckpointSummary,
    /// Why the other meta page is unreadable, if it is. That is expected after a crash during a checkpoint, and is corruption
    /// otherwise.
    pub passed_over: Option<MetaError>,
}

/// The set of all trees. Only the store can modify them.
#[derive(Debug)]
pub struct Store {
    pub(super) workspace: Workspace,
    pub(super) root: Root,
    scratch: Scratch,
    last_inserts: [LastInsert; TreeId::COUNT],
    pub(super) hints: Hints,
    /// The path to the last leaf of `revisions`, while it is known.
    revisions_end: Option<EndPath>,
    use_reserve: bool,
    shared: Arc<Shared>,
    /// For each tree, how often a lookup, a prefetch or a change has walked down from its root.
    #[cfg(test)]
    walks: [std::cell::Cell<usize>; TreeId::COUNT],
}

impl Store {
    /// Creates an empty store without a file, for tests. It supports everything except checkpoints.
    #[must_use]
    pub fn in_memory(options: StoreOptions) -> Store {
        let space = Arc::new(PageSpace::new(None, MEMORY_PAGES, 0));
        let allocator = Allocator::new(MEMORY_PAGES, MEMORY_PAGES);
        let workspace = Workspace::new(space, allocator, options.reserve_bytes / PAGE_BYTES as u64);
        Store::new(workspace, Root::default())
    }

    /// Opens the page file at `path` at the newest checkpoint that `usable` accepts. The caller should accept the checkpoints from
    /// which the WAL can be replayed. `source` reads the pages of the same file.
    ///
    /// # Errors
    /// An I/O error, corruption (reported with page and offset), an unknown format version, or no usable checkpoint.
    pub fn open(
        disk: &mut impl Disk,
        path: &Path,
        source: Box<dyn PageSource>,
        options: &StoreOptions,
        mut usable: impl FnMut(&CheckpointSummary) -> bool,
    ) -> Result<OpenedStore, OpenError> {
        let reserve = options.reserve_bytes / PAGE_BYTES as u64;
        let mut opened = open_page_file(disk, path, source, reserve, &mut usable)?;
        opened.workspace.set_cache_bytes(options.cache_bytes);
        let mut root = Root {
            stamp: opened.meta.stamp,
            has_key_prefixes: opened.meta.has_key_prefixes,
            has_packed_values: opened.meta.has_packed_values,
            has_dense_layout: opened.meta.has_dense_layout,
            ..Root::default()
        };
        for (tree, (reference, level)) in root.trees.iter_mut().zip(opened.meta.roots) {
            *tree = TreeRoot { reference, level };
        }
        Ok(OpenedStore {
            store: Store::new(opened.workspace, root),
            file: opened.file,
            checkpoint: opened.meta.summary,
            passed_over: opened.passed_over,
        })
    }

    /// Creates the store for an empty page file that has just been written. `source` reads its pages.
    pub(crate) fn of_empty_file(
        empty: EmptyFile,
        source: Box<dyn PageSource>,
        options: &StoreOptions,
    ) -> Store {
        let reserve = options.reserve_bytes / PAGE_BYTES as u64;
        let (mut workspace, meta) = empty.into_workspace(source, reserve);
        workspace.set_cache_bytes(options.cache_bytes);
        let root = Root {
            stamp: meta.stamp,
            ..Root::default()
        };
        Store::new(workspace, root)
    }

    fn new(workspace: Workspace, root: Root) -> Store {
        let (space, pins) = (Arc::clone(workspace.space()), Arc::clone(workspace.pins()));
        Store {
            shared: Arc::new(Shared {
                root: EpochCell::new(root.clone(), workspace.participant()),
                pins,
                space,
            }),
            workspace,
            root,
            scratch: Scratch::default(),
            last_inserts: [LastInsert::default(); TreeId::COUNT],
            hints: Hints::default(),
            revisions_end: None,
            use_reserve: false,
            #[cfg(test)]
            walks: Default::default(),
        }
    }

    /// Creates a read handle for another thread.
    #[must_use]
    pub fn reader(&self) -> Reader {
        Reader::new(&self.shared)
    }

    /// Sets whether insertions may use the reserve of free pages. Deletes and compaction need the reserve, because they insert a
    /// few rows in order to free more.
    pub fn use_reserve(&mut self, use_reserve: bool) {
        self.use_reserve = use_reserve;
    }

    /// Lets the store use the page layouts that every release with command format `format` can read. It cannot be undone.
    ///
    /// From format 6 on, that is the *dense layout*: the key indexes share prefixes of any length, hold long keys in their leaves
    /// and keep those leaves well filled, and the changes of long keys fill the pages of the history.
    #[inline]
    pub fn allow_format(&mut self, format: u64) {
        self.root.has_key_prefixes |= format >= KEY_PREFIX_FORMAT;
        self.root.has_dense_layout |= format >= DENSE_LAYOUT_FORMAT;
    }

    /// The format to allow in a copy of this store, given the cluster's. A restored or imported store has the dense layout before
    /// its cluster has agreed on a format.
    #[must_use]
    pub fn format_for_copy(&self, agreed: u64) -> u64 {
        if self.root.has_dense_layout {
            agreed.max(DENSE_LAYOUT_FORMAT)
        } else {
            agreed
        }
    }

    /// Leaves the memory reclamation epoch that the last operation entered. Call this before waiting for anything, including pages,
    /// because no memory is reclaimed while the store is in an epoch. [`Store::publish`] also leaves the epoch.
    pub fn unpin(&mut self) {
        self.workspace.unpin();
    }

    /// The page space. Callers use it to load non-resident pages.
    #[must_use]
    pub fn space(&self) -> &Arc<PageSpace> {
        self.workspace.space()
    }

    pub(super) fn editor(&mut self, tree: TreeId) -> Editor<'_> {
        #[cfg(test)]
        self.walks[tree as usize].update(|walks| walks + 1);
        self.workspace.begin_operation();
        if tree == TreeId::Revisions {
            self.revisions_end = None;
        }
        self.root.has_key_prefixes |=
            self.root.has_packed_values || !self.root.tree(TreeId::Facts).is_empty();
        Editor {
            has_key_prefixes: self.root.has_key_prefixes && tree == TreeId::Keys,
            is_dense: self.root.has_dense_layout && TreeId::KEY_INDEXES.contains(&tree),
            workspace: &mut self.workspace,
            root: &mut self.root.trees[tree as usize],
            tree: tree as u8,
            scratch: &mut self.scratch,
            last_insert: &mut self.last_inserts[tree as usize],
            hints: &self.hints,
            from_reserve: self.use_reserve,
        }
    }

    /// Inserts a record, or replaces the one with the same key. A small `blob` is stored in the leaf, and a large one in its own
    /// run of overflow pages.
    ///
    /// # Errors
    /// [`PageAccessError`](crate::pages::PageAccessError) if pages must be loaded, the file must grow or data is corrupt. The
    /// store is unchanged.
    ///
    /// # Panics
    /// If `inline` is longer than `RECORD_INLINE_LIMIT`, or the key or blob is longer than 256 MiB.
    pub fn insert(
        &mut self,
        tree: TreeId,
        key: &[u8],
        inline: &[u8],
        blob: Option<&[u8]>,
        live: bool,
    ) -> Outcome<()> {
        let record = NewRecord {
            key,
            inline,
            blob,
            live,
        };
        if tree == TreeId::Revisions {
            let end = self.revisions_end.take();
            self.revisions_end = self.editor(tree).append(&record, end)?;
        } else {
            self.editor(tree)
                .insert(&record, &mut TreePath::default())?;
        }
        Ok(())
    }

    /// Makes the next reads and writes of these keys faster, and has no other effect. See [`prepare_writes`].
    pub(crate) fn prepare_keys(&self, tree: TreeId, keys: &[&[u8]]) {
        self.prepare_records(tree, keys, None);
    }

    /// Like [`Store::prepare_keys`], and passes the existing records to `will_change`.
    pub(crate) fn prepare_records(
        &self,
        tree: TreeId,
        keys: &[&[u8]],
        will_change: Option<&mut WillChange<'_>>,
    ) {
        #[cfg(test)]
        self.walks[tree as usize].update(|walks| walks + keys.len());
        let searched = (&self.workspace, self.root.tree(tree), tree as u8);
        prepare_writes(searched, keys, &self.hints, will_change);
    }

    /// Returns the number of walks down `tree`, and resets it.
    #[cfg(test)]
    pub(crate) fn take_walks(&self, tree: TreeId) -> usize {
        self.walks[tree as usize].take()
    }

    /// See [`Writer::insert_queued`](crate::rows::Writer::insert_queued).
    pub(crate) fn insert_queued(&mut self, tree: TreeId, queue: &mut InsertQueue) -> Outcome<()> {
        self.editor(tree).insert_queued(queue)
    }

    /// Removes the record under `key`. Returns false if there is none.
    ///
    /// # Errors
    /// [`PageAccessError`](crate::pages::PageAccessError) if pages must be loaded, the file must grow or data is corrupt. The
    /// store is unchanged.
    pub fn remove(&mut self, tree: TreeId, key: &[u8]) -> Outcome<bool> {
        self.editor(tree).remove(key)
    }

    /// See [`Writer::remove_from_leaf`](crate::rows::Writer::remove_from_leaf).
    pub(crate) fn remove_from_leaf(
        &mut self,
        from: &[u8],
        is_removed: &mut dyn FnMut(&[u8]) -> bool,
    ) -> Outcome<()> {
        (self.editor(TreeId::Revisions)).remove_from_leaf(from, is_removed)
    }

    /// If `key` is the last key of a leaf, merges that leaf into the previous one if they fit together. Intended for a caller that
    /// shortens all records of a tree in key order.
    ///
    /// # Errors
    /// [`PageAccessError`](crate::pages::PageAccessError) if pages must be loaded, the file must grow or data is corrupt. The
    /// store is unchanged.
    pub fn pack(&mut self, tree: TreeId, key: &[u8]) -> Outcome<()> {
        self.editor(tree).pack(key)
    }

    /// Sets the page file's feature flag for packed (large and possibly compressed) values, from the next checkpoint on.
    pub(crate) fn note_packed_value(&mut self) {
        self.root.has_packed_values = true;
    }

    /// Publishes the working root, which atomically makes all changes since the last call visible to readers. Costs about a
    /// microsecond. Each page is copied at most once between two calls.
    pub fn publish(&mut self) {
        let (root, shared) = (&mut self.root, &self.shared);
        self.workspace.publish(|stamp, write_outs, guard| {
            (root.stamp, root.write_outs) = (stamp, write_outs);
            shared.root.store(root.clone(), guard);
        });
    }

    /// The number of tree and overflow pages reachable from the working root, according to the allocator.
    pub(crate) fn used_tree_pages(&self) -> u64 {
        self.workspace.used_tree_pages()
    }

    /// Bytes of dirty pages, which no checkpoint has written yet.
    #[must_use]
    pub fn dirty_bytes(&self) -> u64 {
        self.workspace.dirty_bytes()
    }

    /// Bytes in in-memory page buffers: the dirty pages, and older versions that readers or pins may still see. Excludes buffers
    /// kept for reuse.
    #[cfg(test)]
    pub(super) fn image_bytes(&self) -> u64 {
        self.workspace.image_bytes()
    }
}

impl Rooted for Store {
    fn pages(&self) -> Pages<'_> {
        self.workspace.pages()
    }

    fn tree_root(&self, tree: TreeId) -> TreeRoot {
        *self.root.tree(tree)
    }

    fn has_key_prefixes(&self) -> bool {
        self.root.has_key_prefixes
    }

    fn has_packed_values(&self) -> bool {
        self.root.has_packed_values
    }

    fn has_dense_layout(&self) -> bool {
        self.root.has_dense_layout
    }
}

impl View for Store {
    fn get(&self, tree: TreeId, key: &[u8]) -> Outcome<Option<Record<'_>>> {
        #[cfg(test)]
        self.walks[tree as usize].update(|walks| walks + 1);
        let pages = self.pages();
        let searched = SearchedTree {
            pages: &pages,
            root: self.root.tree(tree),
            id: tree as u8,
        };
        match self.hints.find(searched, key)? {
            Some(position) => found_record(&pages, &position.leaf, position.found),
            None => Ok(None),
        }
    }
}
