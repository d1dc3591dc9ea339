//! The IDs of a store's B+trees.

/// One of the trees that share the page file and are published together.
#[derive(Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd)]
#[repr(u8)]
pub enum TreeId {
    /// Maps each user key to its current revision, and to its value if that is small.
    Keys = 0,
    /// Maps each revision to the change made at that revision.
    Revisions = 1,
    /// Maps each lease ID to its TTL.
    Leases = 2,
    /// Pairs of lease ID and attached key.
    LeaseKeys = 3,
    /// Users, roles and permissions.
    Auth = 4,
    /// Members of the cluster.
    Members = 5,
    /// The applied index and other singleton values.
    Meta = 6,
    /// Compacted rows of `Revisions` that are still stored. Local to this member.
    Dead = 7,
    /// In a large store, the part of each key's metadata that puts modify. It is local to this member.
    Facts = 8,
}

impl TreeId {
    /// Number of trees.
    pub const COUNT: usize = 9;

    /// Number of trees included in snapshots. They have the lowest IDs.
    pub const SNAPSHOT_COUNT: usize = 7;

    /// All trees, in ID order.
    pub const ALL: [TreeId; TreeId::COUNT] = [
        TreeId::Keys,
        TreeId::Revisions,
        TreeId::Leases,
        TreeId::LeaseKeys,
        TreeId::Auth,
        TreeId::Members,
        TreeId::Meta,
        TreeId::Dead,
        TreeId::Facts,
    ];

    /// The trees that are ordered by user key.
    pub(crate) const KEY_INDEXES: [TreeId; 2] = [TreeId::Keys, TreeId::LeaseKeys];

    /// The tree with this ID.
    #[must_use]
    pub fn from_number(number: u8) -> Option<TreeId> {
        TreeId::ALL.get(usize::from(number)).copied()
    }

    /// Whether the tree is append-only, so that its pages can be filled completely.
    pub(crate) fn is_append_only(number: u8) -> bool {
        number == TreeId::Revisions as u8
    }
}
