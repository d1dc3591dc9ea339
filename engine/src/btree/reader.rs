//! Reading the store from any thread.
//!
//! Readers see a *root*: an immutable state of all trees that the writer has published. Roots are numbered by increasing *stamps*.

use super::root::{Root, TreeRoot};
use super::view::View;
use super::view::sealed::Rooted;
use crate::pages::{
    EpochCell, EpochGuard, PageSpace, Pages, Participant, PinKind, Pins, TreeId, lock,
};
use crate::sync::Mutex;
use std::sync::Arc;

/// The state that the writer and all readers share.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) root: EpochCell<Root>,
    pub(crate) pins: Arc<Mutex<Pins>>,
    // Dropped last, because it owns the pages that the root refers to.
    pub(crate) space: Arc<PageSpace>,
}

/// One thread's read handle to a store. Get one for each thread from [`Store::reader`](super::Store::reader).
#[derive(Debug)]
pub struct Reader {
    // Must be dropped before the page space, which owns its epoch collector.
    participant: Participant,
    shared: Arc<Shared>,
}

impl Reader {
    pub(crate) fn new(shared: &Arc<Shared>) -> Reader {
        Reader {
            participant: shared.space.participant(),
            shared: Arc::clone(shared),
        }
    }

    /// A view of the last published root, to be held for microseconds. Drop it before waiting for anything, including pages,
    /// because no memory is reclaimed while a view is alive.
    #[must_use]
    pub fn view(&self) -> ReadView<'_> {
        let epoch = self.participant.pin();
        let root = self.shared.root.load(epoch.guard()).clone();
        ReadView {
            epoch,
            root,
            space: &self.shared.space,
        }
    }

    /// Pins the last published root for a long read. Its pages are not reused until the pin is dropped.
    #[must_use]
    pub fn pin(&self) -> Pinned {
        self.pin_as(PinKind::Firm)
    }

    /// Like [`Reader::pin`], for a read that can continue on newer roots. If such pins hold too many pages in memory or in the file,
    /// the store aborts the oldest.
    #[must_use]
    pub fn pin_revocably(&self) -> Pinned {
        self.pin_as(PinKind::Revocable)
    }

    fn pin_as(&self, kind: PinKind) -> Pinned {
        loop {
            // Holding the epoch keeps the root's pages from being reclaimed until the pin is registered.
            let epoch = self.participant.pin();
            let root = self.shared.root.load(epoch.guard()).clone();
            let id = lock(&self.shared.pins).add(root.stamp, root.write_outs, kind);
            // If the root is still the published one, none of its pages was freed before the pin took effect.
            if self.shared.root.load(epoch.guard()).stamp == root.stamp {
                return Pinned {
                    id,
                    root,
                    shared: Arc::clone(&self.shared),
                };
            }
            lock(&self.shared.pins).remove(id);
        }
    }

    /// A view of a pinned root, with the same rules as [`Reader::view`]. Returns `None` if the store has aborted the pin because
    /// the pin was too old or kept too many pages from being reused.
    ///
    /// # Panics
    /// If `pinned` belongs to another store.
    #[must_use]
    pub fn view_pinned<'a>(&'a self, pinned: &'a Pinned) -> Option<ReadView<'a>> {
        assert!(
            Arc::ptr_eq(&self.shared, &pinned.shared),
            "the pin belongs to another store"
        );
        // Enter the epoch before checking the pin, so that a concurrent abort cannot free pages under this view.
        let epoch = self.participant.pin();
        if !lock(&self.shared.pins).is_alive(pinned.id) {
            return None;
        }
        Some(ReadView {
            epoch,
            root: pinned.root.clone(),
            space: &self.shared.space,
        })
    }

    /// The page space. Callers use it to load non-resident pages.
    #[must_use]
    pub fn space(&self) -> &Arc<PageSpace> {
        &self.shared.space
    }
}

/// A published root, borrowed for a short time.
#[derive(Debug)]
pub struct ReadView<'a> {
    epoch: EpochGuard<'a>,
    root: Root,
    space: &'a PageSpace,
}

impl ReadView<'_> {
    /// The stamp of the published root. It increases with each [`Store::publish`](super::Store::publish).
    #[must_use]
    pub fn sequence(&self) -> u64 {
        self.root.stamp
    }
}

impl Rooted for ReadView<'_> {
    fn pages(&self) -> Pages<'_> {
        Pages::of_published(self.space, self.epoch.guard(), self.root.stamp)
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

impl View for ReadView<'_> {}

/// A published root that stays readable until this is dropped. It can be sent to another thread.
#[derive(Debug)]
pub struct Pinned {
    id: u64,
    root: Root,
    shared: Arc<Shared>,
}

impl Pinned {
    /// The stamp of the pinned root, as in [`ReadView::sequence`].
    #[must_use]
    pub fn sequence(&self) -> u64 {
        self.root.stamp
    }
}

impl Drop for Pinned {
    fn drop(&mut self) {
        // No view of this root can be alive, because views borrow from the pin.
        lock(&self.shared.pins).remove(self.id);
    }
}
