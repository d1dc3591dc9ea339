//! Building blocks for everything stored in the trees: row encoding, running long tasks in bounded steps, and the reasons for
//! refusing a request.

mod codec;
mod error;
mod refusal;
mod step;

pub use refusal::{AuthRefusal, QuotaUnit, Refusal};
pub use step::{Budget, Step, run_to_end};

pub(crate) use codec::{RowReader, put_varint, varint_length};
pub(crate) use error::{bad_record, bad_record_error};

use crate::btree::{InsertQueue, Store, TreeId, View};
use crate::pages::Outcome;

/// A writable view. [`Store`] is the only production implementation. Tests wrap it to inject page faults.
pub trait Writer: View {
    /// As [`Store::insert`].
    ///
    /// # Errors
    /// [`PageAccessError`](crate::pages::PageAccessError) if pages must be loaded, the file must grow or data is corrupt. The
    /// store is unchanged.
    fn insert(
        &mut self,
        tree: TreeId,
        key: &[u8],
        inline: &[u8],
        blob: Option<&[u8]>,
        live: bool,
    ) -> Outcome<()>;

    /// Inserts the first record of `queue`, and any number of those that follow it. Removes them from the queue.
    ///
    /// # Errors
    /// As [`Store::insert`]. The store and the queue are unchanged.
    fn insert_queued(&mut self, tree: TreeId, queue: &mut InsertQueue) -> Outcome<()>;

    /// As [`Store::remove`].
    ///
    /// # Errors
    /// [`PageAccessError`](crate::pages::PageAccessError) if pages must be loaded, the file must grow or data is corrupt. The
    /// store is unchanged.
    fn remove(&mut self, tree: TreeId, key: &[u8]) -> Outcome<bool>;

    /// In the leaf of `revisions` that covers the key `from`, removes the records from that key on for which `is_removed` holds. It
    /// gets their keys in ascending order.
    ///
    /// # Errors
    /// As [`Store::remove`].
    fn remove_from_leaf(
        &mut self,
        from: &[u8],
        is_removed: &mut dyn FnMut(&[u8]) -> bool,
    ) -> Outcome<()>;

    /// As [`Store::pack`].
    ///
    /// # Errors
    /// [`PageAccessError`](crate::pages::PageAccessError) if pages must be loaded, the file must grow or data is corrupt. The
    /// store is unchanged.
    fn pack(&mut self, tree: TreeId, key: &[u8]) -> Outcome<()>;

    /// Sets the page file's feature flag for packed values (see [`crate::value`]), so that earlier releases refuse the file.
    fn note_packed_value(&mut self);

    /// As [`Store::allow_format`].
    fn allow_format(&mut self, format: u64);

    /// As [`Store::used_bytes`].
    fn used_bytes(&self) -> u64;
}

impl Writer for Store {
    fn insert(
        &mut self,
        tree: TreeId,
        key: &[u8],
        inline: &[u8],
        blob: Option<&[u8]>,
        live: bool,
    ) -> Outcome<()> {
        Store::insert(self, tree, key, inline, blob, live)
    }

    fn insert_queued(&mut self, tree: TreeId, queue: &mut InsertQueue) -> Outcome<()> {
        Store::insert_queued(self, tree, queue)
    }

    fn remove(&mut self, tree: TreeId, key: &[u8]) -> Outcome<bool> {
        Store::remove(self, tree, key)
    }

    fn remove_from_leaf(
        &mut self,
        from: &[u8],
        is_removed: &mut dyn FnMut(&[u8]) -> bool,
    ) -> Outcome<()> {
        Store::remove_from_leaf(self, from, is_removed)
    }

    fn pack(&mut self, tree: TreeId, key: &[u8]) -> Outcome<()> {
        Store::pack(self, tree, key)
    }

    fn note_packed_value(&mut self) {
        Store::note_packed_value(self);
    }

    fn allow_format(&mut self, format: u64) {
        Store::allow_format(self, format);
    }

    #[inline]
    fn used_bytes(&self) -> u64 {
        Store::used_bytes(self)
    }
}
