//! Views whose operations report missing pages at random, so that each task has to resume from every point where it can be
//! interrupted.

use std::cell::RefCell;

use crate::btree::{InsertQueue, Record, Rooted, Store, TreeId, TreeRoot, View};
use crate::pages::{Outcome, PageAccessError, Pages};
use crate::rows::Writer;
use reeve_tier::Random;

/// Decides which operations get an injected page fault.
pub(super) struct Faults {
    random: RefCell<Random>,
    /// One in this many operations faults. 0 disables faults.
    one_in: u64,
}

impl Faults {
    pub(super) fn new(seed: u64, one_in: u64) -> Self {
        Self {
            random: RefCell::new(Random::new(seed)),
            one_in,
        }
    }

    fn maybe_fault(&self) -> Outcome<()> {
        if self.one_in > 0 && self.random.borrow_mut().chance(1, self.one_in) {
            Err(PageAccessError::NeedPages(Vec::new()))
        } else {
            Ok(())
        }
    }
}

/// A view with injected page faults.
pub(super) struct FaultyView<'a, V> {
    pub(super) view: &'a V,
    pub(super) faults: &'a Faults,
}

impl<V: View> Rooted for FaultyView<'_, V> {
    fn pages(&self) -> Pages<'_> {
        self.view.pages()
    }

    fn tree_root(&self, tree: TreeId) -> TreeRoot {
        self.view.tree_root(tree)
    }

    fn has_key_prefixes(&self) -> bool {
        self.view.has_key_prefixes()
    }

    fn has_packed_values(&self) -> bool {
        self.view.has_packed_values()
    }

    fn has_dense_layout(&self) -> bool {
        self.view.has_dense_layout()
    }
}

impl<V: View> View for FaultyView<'_, V> {
    fn get(&self, tree: TreeId, key: &[u8]) -> Outcome<Option<Record<'_>>> {
        self.faults.maybe_fault()?;
        self.view.get(tree, key)
    }

    fn count_live(&self, tree: TreeId, from: &[u8], to: Option<&[u8]>) -> Outcome<u64> {
        self.faults.maybe_fault()?;
        self.view.count_live(tree, from, to)
    }
}

/// A store with injected page faults.
pub(super) struct FaultyStore<'a> {
    pub(super) store: &'a mut Store,
    pub(super) faults: &'a Faults,
}

impl Rooted for FaultyStore<'_> {
    fn pages(&self) -> Pages<'_> {
        self.store.pages()
    }

    fn tree_root(&self, tree: TreeId) -> TreeRoot {
        self.store.tree_root(tree)
    }

    fn has_key_prefixes(&self) -> bool {
        self.store.has_key_prefixes()
    }

    fn has_packed_values(&self) -> bool {
        self.store.has_packed_values()
    }

    fn has_dense_layout(&self) -> bool {
        self.store.has_dense_layout()
    }
}

impl View for FaultyStore<'_> {
    fn get(&self, tree: TreeId, key: &[u8]) -> Outcome<Option<Record<'_>>> {
        self.faults.maybe_fault()?;
        self.store.get(tree, key)
    }

    fn count_live(&self, tree: TreeId, from: &[u8], to: Option<&[u8]>) -> Outcome<u64> {
        self.faults.maybe_fault()?;
        self.store.count_live(tree, from, to)
    }
}

impl Writer for FaultyStore<'_> {
    fn insert(
        &mut self,
        tree: TreeId,
        key: &[u8],
        inline: &[u8],
        blob: Option<&[u8]>,
        live: bool,
    ) -> Outcome<()> {
        self.faults.maybe_fault()?;
        self.store.insert(tree, key, inline, blob, live)
    }

    fn insert_queued(&mut self, tree: TreeId, queue: &mut InsertQueue) -> Outcome<()> {
        self.faults.maybe_fault()?;
        self.store.insert_queued(tree, queue)
    }

    fn remove(&mut self, tree: TreeId, key: &[u8]) -> Outcome<bool> {
        self.faults.maybe_fault()?;
        self.store.remove(tree, key)
    }

    fn remove_from_leaf(
        &mut self,
        from: &[u8],
        is_removed: &mut dyn FnMut(&[u8]) -> bool,
    ) -> Outcome<()> {
        self.faults.maybe_fault()?;
        self.store.remove_from_leaf(from, is_removed)
    }

    fn pack(&mut self, tree: TreeId, key: &[u8]) -> Outcome<()> {
        self.faults.maybe_fault()?;
        self.store.pack(tree, key)
    }

    fn allow_format(&mut self, format: u64) {
        self.store.allow_format(format);
    }

    fn used_bytes(&self) -> u64 {
        self.store.used_bytes()
    }

    fn note_packed_value(&mut self) {
        self.store.note_packed_value();
    }
}
