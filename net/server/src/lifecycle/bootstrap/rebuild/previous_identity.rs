//! Recovers a member's previous identity, and the state of any unfinished rebuild, from what is left in its directories.

use super::error::RebuildError;
use crate::lifecycle::bootstrap::{Bootstrap, Rebuilt, wal_identity};
use crate::replica::storage::DataDirectory;
use reeve_datadir::names::REBUILDING;
use reeve_engine::wal::Identity;
use reeve_node::MemberRecord;
use std::path::Path;

#[derive(Debug)]
pub(super) struct PreviousIdentity {
    pub(super) log: WalState,
    /// The bootstrap record.
    pub(super) saved: Option<Bootstrap>,
    /// The plan or record of an unfinished rebuild.
    pub(super) pending: Option<Bootstrap>,
}

/// The state of the member's WAL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WalState {
    /// There is no WAL.
    Missing,
    /// The WAL has this identity.
    Present(Identity),
    /// There is a WAL, but its identity cannot be read.
    Unreadable,
}

impl PreviousIdentity {
    /// Reads the WAL identity, the bootstrap record and the rebuild plan, tolerating any that are missing or corrupt.
    pub(super) fn read(data: &Path, directory: &DataDirectory) -> Self {
        let log = match wal_identity(directory.write_ahead_log()) {
            Ok(None) => WalState::Missing,
            Ok(Some(identity)) => WalState::Present(identity),
            Err(_) => WalState::Unreadable,
        };
        PreviousIdentity {
            log,
            saved: Bootstrap::load(directory.member()).unwrap_or_default(),
            pending: Bootstrap::prepared(&data.join(REBUILDING)).unwrap_or_default(),
        }
    }

    /// The peers in the bootstrap record and in the rebuild plan.
    pub(super) fn peers(&self) -> impl Iterator<Item = &MemberRecord> {
        let records = self.saved.iter().chain(&self.pending);
        records.flat_map(|record| &record.peers)
    }

    /// Fails if `--wal-dir` has the WAL of another cluster, and the data directory is not the obstacle.
    pub(super) fn check_separate_wal(
        &self,
        wal_dir: Option<&Path>,
        cluster: u64,
    ) -> Result<(), RebuildError> {
        if let (WalState::Present(identity), Some(path)) = (self.log, wal_dir)
            && identity.cluster_id != cluster
            && self
                .saved
                .as_ref()
                .is_none_or(|saved| saved.cluster == cluster)
        {
            return Err(RebuildError::WalOfOtherCluster {
                path: path.to_owned(),
                other: identity.cluster_id,
                cluster,
            });
        }
        Ok(())
    }

    /// This member's previous ID, if known.
    ///
    /// # Errors
    /// The data belongs to a different cluster.
    pub(super) fn known_id(&self, cluster: u64) -> Result<Option<u64>, RebuildError> {
        let log = match self.log {
            WalState::Present(identity) => Some((identity.cluster_id, identity.member_id)),
            WalState::Missing | WalState::Unreadable => None,
        };
        let records = self.saved.iter().chain(&self.pending);
        let known = log
            .into_iter()
            .chain(records.map(|record| (record.cluster, record.member)))
            .next();
        match known {
            Some((other, _)) if other != cluster => {
                Err(RebuildError::OtherCluster { other, cluster })
            }
            known => Ok(known.map(|(_, member)| member)),
        }
    }

    /// Whether it is certain that this member has never run under `id`, so that it can safely use that ID.
    pub(super) fn never_ran_as(&self, id: u64) -> bool {
        match self.log {
            WalState::Present(identity) => identity.member_id != id,
            // The WAL might belong to `id`.
            WalState::Unreadable => false,
            WalState::Missing => {
                !self.has_run(id) && (self.pending.is_some() || self.is_unstarted_as(id))
            }
        }
    }

    /// Whether an earlier run has completed the rebuild for `id`.
    pub(super) fn is_rebuilt_as(&self, id: u64) -> bool {
        self.log == WalState::Missing && self.pending.is_none() && self.is_unstarted_as(id)
    }

    /// Whether a record says that this member has, or may have, run under `id`.
    fn has_run(&self, id: u64) -> bool {
        let mut records = self.saved.iter().chain(&self.pending);
        records.any(|record| record.member == id && record.begun)
    }

    fn is_unstarted_as(&self, id: u64) -> bool {
        self.saved
            .as_ref()
            .is_some_and(|saved| saved.member == id && !saved.begun)
    }

    /// The role that the rebuilt member should get. `own` is the member list entry whose peer URLs match this member's. The new
    /// member becomes a voter only if the old one was a voter, or was a rebuilt voter still awaiting promotion.
    pub(super) fn role(&self, own: Option<&MemberRecord>) -> Rebuilt {
        let pending = self.pending.iter();
        let role = match own {
            Some(own) if !own.learner => Some(Rebuilt::Voter),
            Some(own) => {
                // A started learner stays a learner, unless it was itself rebuilt and is waiting for promotion.
                let pending = pending.filter(|record| !own.is_started() || record.member == own.id);
                let saved = self.saved.iter().filter(|record| record.member == own.id);
                pending.chain(saved).find_map(|record| record.rebuilt)
            }
            None => {
                let saved = self.saved.iter();
                let voter_record = saved.clone().filter(|record| started_as_voter(record));
                pending
                    .chain(saved)
                    .find_map(|record| record.rebuilt)
                    .or(voter_record.map(|_| Rebuilt::Voter).next())
            }
        };
        role.unwrap_or(Rebuilt::Learner)
    }
}

/// Whether the member entered its cluster as a voter. Voters are never demoted.
fn started_as_voter(saved: &Bootstrap) -> bool {
    let mut members = saved.founders.iter().chain(&saved.peers);
    members.any(|member| member.id == saved.member && !member.learner)
}
