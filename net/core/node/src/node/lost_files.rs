//! Reacts to files that another process has deleted, moved away or replaced.

use super::Node;
use crate::NodeError;
use reeve_engine::disk::{Disk, Namespace};

impl<D: Disk> Node<D> {
    /// Fails if the disk has lost a file that a restart would need.
    pub(super) fn check_files(&mut self) -> Result<(), NodeError> {
        let lost = self.disk.namespace().map(Namespace::take_lost);
        for (file, path) in lost.into_iter().flatten() {
            let wal = &mut self.storage.wal;
            let first_index = wal.first_index();
            if !wal.give_up(file) {
                return Err(NodeError::Lost { path });
            }
            if wal.first_index() > first_index {
                self.raft.compact(wal.first_index() - 1);
            }
        }
        Ok(())
    }
}
