//! Administrative operations.

use crate::node::Node;
use reeve_engine::disk::Disk;
use reeve_raft::{MemberId, TransferError};

impl<D: Disk> Node<D> {
    /// Transfers leadership to another voter, which keeps it for ten minutes even if a voter has a better leader rank.
    ///
    /// # Errors
    /// [`TransferError`].
    pub fn transfer_leadership(&mut self, to: MemberId) -> Result<(), TransferError> {
        self.progress.ranks.transfer_on_request(&mut self.raft, to)
    }

    /// Starts a defragmentation, which returns unused space in the page file to the file system. Does nothing if one is running.
    pub fn defragment(&mut self) {
        let tasks = &mut self.background;
        (tasks.defragmentation).start(&mut tasks.housekeeping, &mut self.storage.store);
    }

    /// Gives the cluster a new identity once this member leads it, as `--force-new-cluster` does.
    pub fn renew_cluster_identity(&mut self) {
        self.version_proposals.has_left_cluster = true;
    }
}
