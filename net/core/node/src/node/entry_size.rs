//! The entry size limit, which applies to local proposals and to messages from peers.
//!
//! An entry must fit in one WAL segment. An oversized entry that reached the WAL would be a fatal error for this member, and for
//! each later leader when the client retried the request.

use reeve_engine::wal::Wal;
use reeve_raft::{Body, ProposeError};

/// Why a proposal was rejected. Nothing was appended to the Raft log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposalRefusal {
    /// The proposal exceeds the maximum entry size. Retrying cannot succeed.
    #[error("entry of {bytes} bytes exceeds the limit of {limit} bytes")]
    TooLarge {
        /// The proposal's size in bytes.
        bytes: usize,
        /// The maximum entry size in bytes.
        limit: usize,
    },
    /// Retry shortly: the WAL is behind, the page file is growing, pages are being loaded to estimate the command's size, or
    /// compaction by space is making room.
    #[error("waiting for space in the WAL or the page file: retry the proposal")]
    AwaitsRoom,
    /// The disk is full, and the command does not fit in the page file.
    #[error("not enough disk space for the proposal")]
    NoSpace,
    /// Raft cannot accept the proposal at the moment.
    #[error(transparent)]
    Consensus(#[from] ProposeError),
}

/// Rejects an entry that is too large for the WAL.
pub(crate) fn check_entry_size(wal: &Wal, bytes: usize) -> Result<(), ProposalRefusal> {
    let limit = wal.largest_entry();
    if bytes <= limit {
        Ok(())
    } else {
        Err(ProposalRefusal::TooLarge { bytes, limit })
    }
}

/// Rejects a message that contains an entry too large for the WAL.
pub(crate) fn check_entry_sizes(wal: &Wal, body: &Body) -> Result<(), ProposalRefusal> {
    let largest = match body {
        Body::Append { entries, .. } => entries.iter().map(|entry| entry.data.len()).max(),
        Body::Propose { data, .. } => data.iter().map(|data| data.len()).max(),
        _ => None,
    };
    check_entry_size(wal, largest.unwrap_or_default())
}
