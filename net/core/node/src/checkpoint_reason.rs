//! The reasons for a checkpoint, which the policy returns and the metrics report.

/// Why a checkpoint started. If several reasons apply, that of the first matching rule is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckpointReason {
    /// Dirty pages reached `dirty_bytes`.
    DirtyPages,
    /// The WAL grew by the interval that bounds the replay time, or by much more than the checkpoint writes.
    WalGrowth,
    /// The WAL cannot allocate another segment.
    WalFull,
    /// `entries` or `entries_limit` was reached, or applied entries have waited long enough.
    Entries,
    /// The disk is full, and a checkpoint frees pages or WAL segments.
    DiskFull,
    /// Defragmentation waits for the pages that it moved to be written.
    Defragmentation,
    /// A compaction sweep waits for the pages that it copied to be written.
    Compaction,
    /// An early write-back of dirty pages was due, and a full checkpoint would cost little more. This is typical of a bulk load in
    /// key order.
    WriteBack,
}

impl CheckpointReason {
    /// All reasons, in the order of their discriminants.
    pub const ALL: [Self; 8] = [
        Self::DirtyPages,
        Self::WalGrowth,
        Self::WalFull,
        Self::Entries,
        Self::DiskFull,
        Self::Defragmentation,
        Self::Compaction,
        Self::WriteBack,
    ];

    /// The value of the `reason` label in metrics.
    #[must_use]
    pub fn label(self) -> &'static str {
        match self {
            Self::DirtyPages => "dirty_pages",
            Self::WalGrowth => "wal_growth",
            Self::WalFull => "wal_full",
            Self::Entries => "entries",
            Self::DiskFull => "disk_full",
            Self::Defragmentation => "defragmentation",
            Self::Compaction => "compaction",
            Self::WriteBack => "write_back",
        }
    }
}
