//! Why committed entries are not applied yet. `docs/internals/checkpoints.md` lists the rule and the bound of each reason.

/// What committed entries wait for. Writes wait with them, and so do the reads that must see them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ApplyWait {
    /// Pages that they read are being loaded.
    Pages,
    /// The compaction sweep lags behind the writes.
    Sweep,
    /// The dirty pages have reached their limit, until a checkpoint has written some.
    DirtyPages,
    /// Large values arrive faster than an early write-back writes them.
    WriteBack,
    /// The page file must grow, or a checkpoint must free pages.
    FreePages,
    /// A checkpoint is due, and this member's WAL has not fsynced the applied entries.
    Wal,
    /// A snapshot is replacing the store.
    Snapshot,
    /// Applying runs, and has more work than fits in a turn.
    Backlog,
}

impl ApplyWait {
    /// All reasons, in the order of their discriminants.
    pub const ALL: [Self; 8] = [
        Self::Pages,
        Self::Sweep,
        Self::DirtyPages,
        Self::WriteBack,
        Self::FreePages,
        Self::Wal,
        Self::Snapshot,
        Self::Backlog,
    ];

    /// The label in metrics.
    #[must_use]
    pub fn label(self) -> &'static str {
        match self {
            Self::Pages => "pages",
            Self::Sweep => "sweep",
            Self::DirtyPages => "dirty_pages",
            Self::WriteBack => "write_back",
            Self::FreePages => "free_pages",
            Self::Wal => "wal",
            Self::Snapshot => "snapshot",
            Self::Backlog => "backlog",
        }
    }
}
