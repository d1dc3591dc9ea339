//! A member whose page file and WAL were both deleted, which is how operators reset an etcd member.
//!
//! Such a member starts from its flags, as in etcd. But its bootstrap record survives, and shows whether those flags would bring back
//! a member that has forgotten its votes and acknowledged entries.

use super::{Bootstrap, BootstrapError};
use std::path::Path;

/// The identity of the member whose data was deleted.
#[derive(Debug)]
pub(crate) struct Wiped(Bootstrap);

impl Wiped {
    /// Detects that a member has run in the directory `member`, which has no data.
    pub(crate) fn find(member: &Path) -> Option<Self> {
        Bootstrap::load(member)
            .ok()?
            .filter(|saved| saved.begun)
            .map(Wiped)
    }

    /// Fails if `successor` would take the place of the old member in its cluster.
    pub(crate) fn check_successor(
        self,
        successor: &Bootstrap,
        member: &Path,
    ) -> Result<(), BootstrapError> {
        let old = self.0;
        let reuses_id = successor.member == old.member || !successor.founders.is_empty();
        let has_peers = old.peers.len() > 1 || successor.peers.len() > 1;
        if successor.cluster == old.cluster && reuses_id && has_peers {
            return Err(BootstrapError::Wiped {
                member: old.member,
                cluster: old.cluster,
                path: member.to_owned(),
            });
        }
        crate::warn!(
            "the page file and the WAL were deleted; starting as a new member",
            "previous-member-id" => format!("{:x}", old.member),
            "previous-cluster-id" => format!("{:x}", old.cluster),
        );
        Ok(())
    }
}
