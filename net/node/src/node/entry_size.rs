//! Entries that the log takes: nothing larger is proposed, and nothing larger is taken from others.
//!
//! The log takes no entry that does not fit into a segment. One that came so far would stop this member, and whoever led after it
//! when the same was asked again.

use crate::node::Node;
use reeve_engine::disk::Disk;
use reeve_raft::{Body, ProposeError};

/// A proposal was not taken. Nothing of it is in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposalRefusal {
    /// It is larger than an entry of the log may be; it never will be taken.
    #[error("entry of {bytes} bytes exceeds the limit of {limit} bytes")]
    TooLarge {
        /// Its size.
        bytes: usize,
        /// The largest size.
        limit: usize,
    },
    /// It may be taken shortly: the log is behind, the page file is being given more room, or it is being looked up how much the
    /// command takes.
    #[error("waiting for space in the WAL or the page file: retry the proposal")]
    AwaitsRoom,
    /// The disk is full, and the page file has no room for what the command takes.
    #[error("not enough disk space for the proposal")]
    NoSpace,
    /// The consensus core does not take it, now.
    #[error(transparent)]
    Consensus(#[from] ProposeError),
}

impl<D: Disk> Node<D> {
    /// Refuses what the log would not take as an entry.
    pub(crate) fn check_entry_size(&self, bytes: usize) -> Result<(), ProposalRefusal> {
        let limit = self.wal.largest_entry();
        if bytes <= limit {
            Ok(())
        } else {
            Err(ProposalRefusal::TooLarge { bytes, limit })
        }
    }

    /// Refuses a message with what the log would not take as an entry.
    pub(crate) fn check_entry_sizes(&self, body: &Body) -> Result<(), ProposalRefusal> {
        let largest = match body {
            Body::Append { entries, .. } => entries.iter().map(|entry| entry.data.len()).max(),
            Body::Propose { data, .. } => data.iter().map(|data| data.len()).max(),
            _ => None,
        };
        self.check_entry_size(largest.unwrap_or_default())
    }
}
