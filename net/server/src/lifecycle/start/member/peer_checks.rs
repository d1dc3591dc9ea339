//! The checks that a restarting member runs against its peers before it serves.

use super::Member;
use crate::lifecycle::bootstrap::force_new_cluster::markers::{self, Markers};
use crate::lifecycle::bootstrap::force_new_cluster::survey::Surveyor;
use crate::lifecycle::bootstrap::force_new_cluster::{self, ForceError};
use crate::lifecycle::bootstrap::initial_check::{self, CheckError};
use crate::lifecycle::bootstrap::is_copy;
use crate::metrics::TimedDisk;
use crate::replica::journal::system_time_ms;
use crate::replica::peer::http::PeerClient;
use crate::replica::storage::Storage;
use crate::runtime::planted::{Bug, is_planted};
use reeve_engine::btree::{OpenedStore, Store};
use reeve_engine::jump::{Jump, floor_at};
use reeve_engine::mvcc::KvHash;
use reeve_engine::wal::Wal;
use reeve_node::{
    MemberRecord, MemberTable, Node, NodeError, force_with_jump, has_other_voters,
    last_known_others,
};
use reeve_raft::LogPoint;
use std::sync::Arc;
use std::time::Duration;

impl Member {
    /// Whether a recorded removal ends this start. An unreadable marker fails it later, when the flag is decided.
    pub(super) fn stays_removed(&self) -> bool {
        Markers::at_start(self.config.recovery.force_new_cluster, self.directory())
            .is_ok_and(Markers::stays_removed)
    }

    /// Decides whether `--force-new-cluster` takes effect. Blocks while it queries the peers.
    pub(super) fn decide_force_new_cluster(
        &self,
        storage: &mut Storage,
    ) -> Result<bool, ForceError> {
        let Storage {
            disk, log, store, ..
        } = storage;
        let client = PeerClient {
            // Peers without a leader respond only after their request timeout.
            timeout: self.settings.timeout + Duration::from_secs(1),
            credentials: Arc::clone(&self.credentials),
        };
        let index = log.wal.last_index();
        let term = log.wal.term_of(index).unwrap_or_default();
        let surveyor = Surveyor {
            cluster: self.identity.cluster,
            member: self.identity.member,
            last_entry: LogPoint { index, term },
            client,
        };

        let survey = |flag| {
            let space = store.store.space();
            let table = space.with_pages(|| MemberTable::load(&store.store))?;
            let applied = store.checkpoint.applied_index;
            // No member has the ID 0, so the list includes this one.
            let members = last_known_others(0, table, applied, &mut log.wal, disk)?;
            Ok(surveyor.survey(&members, flag))
        };
        let flag_is_set = self.config.recovery.force_new_cluster;
        let is_due = force_new_cluster::should_apply(flag_is_set, self.directory(), survey)?;

        let is_copy = is_copy(self.directory());
        if is_due && self.record_jump(is_copy, &mut log.wal, &store.store, disk)? {
            // Until the jump is complete, its entry keeps the next start from adding another. Afterwards, only this does.
            markers::spend_flag(self.directory())?;
        }
        let recovery = &self.config.recovery;
        if !is_due && recovery.exact_bump.or(recovery.bump_amount).is_some() {
            crate::info!(
                "the bump of the revision is ignored, because this start does not force a new cluster"
            );
        }
        Ok(is_due)
    }

    /// If the revision of the forced cluster is to jump, records the forcing and the jump in the WAL, and returns true. The start of
    /// the node applies them. Like other voters, the original of a copy may have issued later revisions.
    fn record_jump(
        &self,
        is_copy: bool,
        wal: &mut Wal,
        store: &Store,
        disk: &mut TimedDisk,
    ) -> Result<bool, NodeError> {
        let exact_bump = self.config.recovery.exact_bump;
        let jump = match exact_bump.or(self.config.recovery.bump_amount) {
            None if is_copy || has_other_voters(wal, store, disk)? => {
                Jump::ToFloor(floor_at(system_time_ms()))
            }
            None | Some(0) => return Ok(false),
            Some(_) => exact_bump.map_or(Jump::ToFloor(floor_at(system_time_ms())), Jump::By),
        };
        let is_fixed = is_planted(Bug::JumpByFixedAmount);
        let jump = if is_fixed { Jump::By(1 << 30) } else { jump };
        crate::info!("raising the revision, and marking all earlier ones as compacted");
        force_with_jump(jump, wal, store, disk)?;
        Ok(true)
    }

    /// The hash of the stored data, if the initial corruption check is enabled and this member has data.
    pub(super) fn hash_stored(&self, opened: &OpenedStore) -> Result<Option<KvHash>, CheckError> {
        let is_wanted = self.config.member.feature_gates.initial_corrupt_check();
        if !is_wanted || opened.checkpoint.applied_index == 0 {
            return Ok(None);
        }
        let store = &opened.store;
        let table = store.space().with_pages(|| MemberTable::load(store));
        let members = table?.members;
        let is_new_learner =
            |member: &&MemberRecord| member.learner && member.client_urls.is_empty();
        let new_learners = members.values().filter(is_new_learner).count();
        if new_learners > 0 && new_learners + 1 == members.len() {
            // No peer has data to compare. This is the case at the end of a migration from etcd, while writes are paused.
            return Ok(None);
        }
        crate::info!(
            "starting initial corruption check",
            "local-member-id" => format!("{:x}", self.identity.member),
            "timeout" => self.settings.timeout,
        );
        initial_check::hash(&opened.store.reader(), opened.store.space()).map(Some)
    }

    /// Compares the local store's KV hash with those of the peers. Blocks.
    pub(super) fn check_with_peers(
        &self,
        node: &Node<TimedDisk>,
        stored: &KvHash,
    ) -> Result<(), CheckError> {
        let own = self.identity.member;
        let members = node.member_records().members.values();
        let peers: Vec<MemberRecord> = members.filter(|member| member.id != own).cloned().collect();
        let client = PeerClient {
            timeout: self.settings.timeout,
            credentials: Arc::clone(&self.credentials),
        };
        let compared = initial_check::compare(self.identity.cluster, own, stored, &peers, &client);
        if let Err(reason) = &compared {
            crate::error!("checkInitialHashKV failed", "error" => reason.to_string());
        }
        compared
    }
}
