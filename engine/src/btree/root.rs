//! The roots of the trees.

use crate::pages::{PageNumber, Reference, TreeId};

/// The root of one tree. `reference.amount` is the tree's number of live records.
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
    /// The stamp at which it was published. No page reachable from it was created later.
    pub(crate) stamp: u64,
    /// The number of write-outs that had finished by then.
    pub(crate) write_outs: u64,
    pub(crate) trees: [TreeRoot; TreeId::COUNT],
    /// Whether the leaves of `keys` use prefix compression. It is enabled with the first row of `facts`, because earlier releases,
    /// which can still open a small store, reject the file from then on anyway.
    pub(crate) has_stems: bool,
    /// A packed value has been stored, so releases that cannot read one must refuse the file.
    pub(crate) has_packed_values: bool,
}

impl Root {
    pub(crate) fn tree(&self, tree: TreeId) -> &TreeRoot {
        &self.trees[tree as usize]
    }
}
