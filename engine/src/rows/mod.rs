//! Building blocks for everything stored in the trees: row encoding, running long tasks in bounded steps, and the reasons for
//! refusing a request.

mod codec;
mod error;
mod refusal;
mod step;

pub use refusal::{AuthRefusal, Refusal};
pub use step::{Budget, Step, run_to_end};

pub(crate) use codec::{RowReader, put_varint, varint_length};
pub(crate) use error::{bad_record, bad_record_error};

use crate::btree::{Store, TreeId, View};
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

    /// As [`Store::remove`].
    ///
    /// # Errors
    /// [`PageAccessError`](crate::pages::PageAccessError) if pages must be loaded, the file must grow or data is corrupt. The
    /// store is unchanged.
    fn remove(&mut self, tree: TreeId, key: &[u8]) -> Outcome<bool>;

    /// As [`Store::pack`].
    ///
    /// # Errors
    /// [`PageAccessError`](crate::pages::PageAccessError) if pages must be loaded, the file must grow or data is corrupt. The
    /// store is unchanged.
    fn pack(&mut self, tree: TreeId, key: &[u8]) -> Outcome<()>;

    /// Sets the page file's feature flag for packed values (see [`crate::value`]), so that earlier releases refuse the file.
    fn note_packed_value(&mut self);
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

    fn remove(&mut self, tree: TreeId, key: &[u8]) -> Outcome<bool> {
        Store::remove(self, tree, key)
    }

    fn pack(&mut self, tree: TreeId, key: &[u8]) -> Outcome<()> {
        Store::pack(self, tree, key)
    }

    fn note_packed_value(&mut self) {
        Store::note_packed_value(self);
    }
}
