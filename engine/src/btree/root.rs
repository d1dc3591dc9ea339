//! The roots of the trees.

use crate::pages::{PageNumber, Reference, TreeId};

/// The root page of one tree. `reference.amount` is the tree's number of live records.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct TreeRoot {
    /// [`PageNumber::NONE`] for an empty tree.
    pub(crate) reference: Reference,
    pub(crate) level: u8,
}

impl TreeRoot {
    pub(crate) fn is_empty(&self) -> bool {
        self.reference.page == PageNumber::NONE
    }
}

/// The roots of all trees: one consistent state of the store.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct Root {
    /// The sequence number (stamp) with which this state was published. No page that is reachable from it has a later stamp.
    pub(crate) stamp: u64,
    /// The number of write-outs (jobs that write dirty pages to the file) that had finished when this state was published.
    pub(crate) write_outs: u64,
    pub(crate) trees: [TreeRoot; TreeId::COUNT],
    /// Whether rebuilt leaves of `keys` use prefix compression. It is enabled by the cluster's format, the first packed value or the
    /// first row of the key metadata tree (`facts`). Releases without prefix compression reject such a file anyway.
    pub(crate) has_key_prefixes: bool,
    /// A packed (large and possibly compressed) value has been stored, so releases that cannot read such values must refuse the
    /// file.
    pub(crate) has_packed_values: bool,
    /// Whether the dense layout may be used. See [`Store::allow_format`](super::Store::allow_format).
    pub(crate) has_dense_layout: bool,
}

impl Root {
    pub(crate) fn tree(&self, tree: TreeId) -> &TreeRoot {
        &self.trees[tree as usize]
    }
}
