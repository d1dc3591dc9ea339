//! The node's status, which the sequencer publishes in atomics so that all reactors can read it without a lock.

mod forecast;
pub(crate) mod freeze;
mod hash_cache;
mod quota_exemption;
mod rollback;
mod settings;
mod space_alarm;
mod stall;

pub(crate) use settings::Settings;

use crate::metrics::{Count, TimedDisk, count};
use crate::replica::failure::Failure;
use crate::replica::journal::Journal;
use crate::replica::peer::{Activity, ForeignPeers};
use crate::replica::storage::FatalError;
use crate::runtime::client_load::Controls;
use forecast::Growth;
pub(crate) use forecast::Sample;
use hash_cache::HashCache;
use quota_exemption::QuotaExemption;
use reeve_engine::auth::AuthState;
use reeve_engine::command::Body;
use reeve_node::{FOUNDING_TERM, Node, SpaceUsage};
use rollback::Rollback;
use space_alarm::SpaceAlarm;
use stall::PublishedStall;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// The published status. The sequencer updates it after each turn (one iteration of the node's event loop).
#[derive(Debug)]
pub(crate) struct Published {
    /// Which peers are reachable.
    pub(crate) activity: Activity,
    /// Which peers have data of another origin.
    pub(crate) foreign: ForeignPeers,
    diverged_members: Mutex<Vec<u64>>,
    /// The client connections of all reactors.
    pub(crate) clients: Arc<Controls>,
    pub(crate) stall: PublishedStall,
    pub(crate) rollback: Rollback,
    /// The origin of the millisecond timestamps.
    start: Instant,
    /// The time of the last leader change. If there is no leader, this is when the previous leader was lost.
    leader_changed_ms: AtomicU64,
    /// When the most recent leader became known; 0 if there has been none.
    elected_ms: AtomicU64,
    term: AtomicU64,
    leader: AtomicU64,
    /// A planned transfer between ranked members has just begun.
    expects_new_leader: AtomicBool,
    committed: AtomicU64,
    applied: AtomicU64,
    linearizable: AtomicBool,
    reclaimed_revision: AtomicI64,
    stopping: AtomicBool,
    /// The size of the page file, the bytes in use, and the quota for the bytes in use (0 for none).
    file_bytes: AtomicU64,
    used_bytes: AtomicU64,
    quota_bytes: AtomicU64,
    settings: Mutex<Arc<Settings>>,
    /// Compaction by space keeps the store within the quota.
    can_make_room: AtomicBool,
    space: Mutex<SpaceUsage>,
    /// The disk is full, so requests that grow the store are rejected.
    no_space: AtomicBool,
    /// Applying entries is stalled because the disk is full.
    waits_for_space: AtomicBool,
    space_alarm: SpaceAlarm,
    growth: Mutex<Growth>,
    /// The cluster is going back to etcd; see [`freeze`].
    frozen: AtomicBool,
    quota_exemption: QuotaExemption,
    /// The page file is being defragmented.
    defragmenting: AtomicBool,
    /// This member is a learner.
    learner: AtomicBool,
    /// The cluster version is committed.
    version_settled: AtomicBool,
    /// The revision jump after a restore is not complete, or the node has not run yet.
    jump_pending: AtomicBool,
    /// An entry from a leader is durable in the WAL.
    has_durable_entry: AtomicBool,
    /// The highest command format that every member can read.
    agreed_format: AtomicU64,
    /// The auth revision shifted left by one. The low bit is set if authentication is enabled.
    auth: AtomicU64,
    /// The leader has reported an auth change that this member has not applied yet.
    auth_outdated: AtomicBool,
    /// The number of full-store hashes in progress. The reactors maintain it, not the sequencer.
    pub(crate) hashes: AtomicU32,
    /// The number of snapshots being streamed to clients.
    pub(crate) snapshots: AtomicU32,
    /// Recent `HashKV` results.
    pub(crate) hash_cache: HashCache,
    /// Recently applied entries.
    pub(crate) journal: Journal,
    /// The error that stopped the node, such as a disk failure or corruption.
    failed: Mutex<Option<FatalError>>,
}

/// The node's status after a turn.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct NodeStatus {
    pub(crate) term: u64,
    pub(crate) leader: u64,
    pub(crate) expects_new_leader: bool,
    pub(crate) committed: u64,
    pub(crate) applied: u64,
    pub(crate) linearizable: bool,
    pub(crate) reclaimed_revision: i64,
    pub(crate) file_bytes: u64,
    pub(crate) used_bytes: u64,
    pub(crate) can_make_room: bool,
    pub(crate) no_space: bool,
    pub(crate) waits_for_space: bool,
    pub(crate) frozen: bool,
    pub(crate) defragmenting: bool,
    pub(crate) learner: bool,
    pub(crate) version_settled: bool,
    pub(crate) jump_pending: bool,
    pub(crate) has_durable_entry: bool,
    pub(crate) agreed_format: u64,
    pub(crate) auth: AuthState,
    pub(crate) auth_outdated: bool,
}

impl NodeStatus {
    pub(crate) fn of(node: &Node<TimedDisk>) -> Self {
        let (status, raft) = (node.status(), node.consensus());
        NodeStatus {
            term: status.term,
            leader: status.leader,
            expects_new_leader: node.expects_new_leader(),
            committed: status.committed,
            applied: status.applied,
            linearizable: status.local_reads_valid,
            reclaimed_revision: node.reclaimed_revision(),
            file_bytes: status.file_bytes,
            used_bytes: status.used_bytes,
            can_make_room: node.can_make_room(),
            no_space: status.no_space,
            waits_for_space: status.waits_for_space,
            frozen: freeze::is_active(node.alarms()),
            defragmenting: node.is_defragmenting(),
            learner: status.learner,
            version_settled: status.version_settled,
            jump_pending: node.is_jump_pending(),
            has_durable_entry: raft.term_at(raft.durable_index()) > Some(FOUNDING_TERM),
            agreed_format: node.agreed_format(),
            auth: status.auth,
            auth_outdated: node.is_auth_state_outdated(),
        }
    }
}

impl Published {
    /// `quota_bytes` is 0 if there is no quota.
    pub(crate) fn new(quota_bytes: u64) -> Self {
        Published {
            quota_bytes: AtomicU64::new(quota_bytes),
            settings: Mutex::default(),
            activity: Activity::default(),
            foreign: ForeignPeers::default(),
            diverged_members: Mutex::default(),
            stall: PublishedStall::default(),
            rollback: Rollback::new(),
            start: Instant::now(),
            leader_changed_ms: AtomicU64::default(),
            elected_ms: AtomicU64::default(),
            term: AtomicU64::default(),
            leader: AtomicU64::default(),
            expects_new_leader: AtomicBool::default(),
            committed: AtomicU64::default(),
            applied: AtomicU64::default(),
            linearizable: AtomicBool::default(),
            reclaimed_revision: AtomicI64::default(),
            stopping: AtomicBool::default(),
            file_bytes: AtomicU64::default(),
            used_bytes: AtomicU64::default(),
            can_make_room: AtomicBool::default(),
            space: Mutex::default(),
            no_space: AtomicBool::default(),
            waits_for_space: AtomicBool::default(),
            space_alarm: SpaceAlarm::default(),
            growth: Mutex::default(),
            frozen: AtomicBool::default(),
            quota_exemption: QuotaExemption::default(),
            defragmenting: AtomicBool::default(),
            learner: AtomicBool::default(),
            version_settled: AtomicBool::default(),
            jump_pending: AtomicBool::new(true),
            has_durable_entry: AtomicBool::default(),
            agreed_format: AtomicU64::default(),
            auth: AtomicU64::default(),
            auth_outdated: AtomicBool::default(),
            hashes: AtomicU32::default(),
            snapshots: AtomicU32::default(),
            clients: Arc::default(),
            hash_cache: HashCache::default(),
            journal: Journal::default(),
            failed: Mutex::default(),
        }
    }

    pub(crate) fn is_jump_pending(&self) -> bool {
        self.jump_pending.load(Ordering::Acquire)
    }

    pub(crate) fn has_durable_entry(&self) -> bool {
        self.has_durable_entry.load(Ordering::Relaxed)
    }

    pub(crate) fn expects_new_leader(&self) -> bool {
        self.expects_new_leader.load(Ordering::Relaxed)
    }

    /// Publishes the status after a turn.
    pub(crate) fn update(&self, status: &NodeStatus) {
        self.term.store(status.term, Ordering::Relaxed);
        (self.expects_new_leader).store(status.expects_new_leader, Ordering::Relaxed);
        if self.leader() != status.leader {
            let now = self.elapsed_ms();
            self.leader_changed_ms.store(now, Ordering::Relaxed);
            if status.leader != 0 {
                count(Count::LeaderChanges, 1);
                self.elected_ms.store(now, Ordering::Relaxed);
            }
            self.leader.store(status.leader, Ordering::Release);
        }
        let was_full = self.is_out_of_space();
        self.committed.store(status.committed, Ordering::Relaxed);
        (self.can_make_room).store(status.can_make_room, Ordering::Relaxed);
        self.file_bytes.store(status.file_bytes, Ordering::Relaxed);
        self.used_bytes.store(status.used_bytes, Ordering::Relaxed);
        self.reclaimed_revision
            .store(status.reclaimed_revision, Ordering::Relaxed);
        self.no_space.store(status.no_space, Ordering::Relaxed);
        self.waits_for_space
            .store(status.waits_for_space, Ordering::Relaxed);
        let is_full = self.is_out_of_space();
        self.space_alarm
            .update(was_full, is_full, || self.elapsed_ms());
        self.defragmenting
            .store(status.defragmenting, Ordering::Relaxed);
        self.frozen.store(status.frozen, Ordering::Relaxed);
        self.learner.store(status.learner, Ordering::Relaxed);
        self.version_settled
            .store(status.version_settled, Ordering::Relaxed);
        self.jump_pending
            .store(status.jump_pending, Ordering::Release);
        self.has_durable_entry
            .store(status.has_durable_entry, Ordering::Relaxed);
        self.agreed_format
            .store(status.agreed_format, Ordering::Relaxed);
        let auth = status.auth.revision << 1 | u64::from(status.auth.enabled);
        self.auth.store(auth, Ordering::Release);
        // An auth stamp relies on the auth state and the tokens being at least as new as this index.
        self.applied.store(status.applied, Ordering::Release);
        self.auth_outdated
            .store(status.auth_outdated, Ordering::Release);
        self.linearizable
            .store(status.linearizable, Ordering::Release);
    }

    pub(crate) fn term(&self) -> u64 {
        self.term.load(Ordering::Relaxed)
    }

    /// The leader's ID; 0 if there is no known leader.
    pub(crate) fn leader(&self) -> u64 {
        self.leader.load(Ordering::Relaxed)
    }

    /// Since when there has been no known leader; `None` if there is one.
    pub(crate) fn leaderless_since(&self) -> Option<Instant> {
        let since = self.leader_changed_ms.load(Ordering::Relaxed);
        (self.leader() == 0).then(|| self.start + Duration::from_millis(since))
    }

    /// When the most recent leader became known, if there has been one.
    pub(crate) fn elected_at(&self) -> Option<Instant> {
        let elected = self.elected_ms.load(Ordering::Relaxed);
        (elected != 0).then(|| self.start + Duration::from_millis(elected))
    }

    pub(crate) fn committed(&self) -> u64 {
        self.committed.load(Ordering::Relaxed)
    }

    pub(crate) fn applied(&self) -> u64 {
        self.applied.load(Ordering::Acquire)
    }

    pub(crate) fn file_bytes(&self) -> u64 {
        self.file_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn used_bytes(&self) -> u64 {
        self.used_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn quota_bytes(&self) -> u64 {
        self.quota_bytes.load(Ordering::Relaxed)
    }

    /// The quota as reported to clients and in metrics. As in etcd, -1 means no quota, so that usage ratios do not trigger alerts.
    pub(crate) fn reported_quota(&self) -> i64 {
        match self.quota_bytes() {
            0 => -1,
            bytes => i64::try_from(bytes).unwrap_or(i64::MAX),
        }
    }

    /// The revision up to which compaction has freed its space.
    pub(crate) fn reclaimed_revision(&self) -> i64 {
        self.reclaimed_revision.load(Ordering::Relaxed)
    }

    /// The bytes in use that count against the quota.
    pub(crate) fn counted_bytes(&self) -> u64 {
        reeve_node::counted_bytes(self.used_bytes())
    }

    /// How much of the store is current keys and how much is history, as of the last tick.
    pub(crate) fn space(&self) -> SpaceUsage {
        let space = self.space.lock();
        space.unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn set_space(&self, space: SpaceUsage) {
        *self.space.lock().unwrap_or_else(PoisonError::into_inner) = space;
    }

    /// Whether the disk is full or the quota is exceeded. Both the rejection of writes and the NOSPACE alarm use this check, so
    /// they always agree. While compaction by space can make room, writes wait in the sequencer instead.
    pub(crate) fn is_out_of_space(&self) -> bool {
        let quota = self.quota_bytes();
        let is_exceeded = quota != 0 && self.counted_bytes() >= quota;
        self.no_space.load(Ordering::Relaxed) || (is_exceeded && !self.can_make_room())
    }

    /// Whether compaction by space keeps the store within the quota.
    pub(crate) fn can_make_room(&self) -> bool {
        self.can_make_room.load(Ordering::Relaxed)
    }

    /// Whether there is space for a request that grows the store. If not, this raises the NOSPACE alarm.
    pub(crate) fn has_space_for(&self, body: &Body<'_>) -> bool {
        if self.is_out_of_space() && !self.quota_exemption.admits(body, self.reclaimed_revision()) {
            self.space_alarm.raise();
            return false;
        }
        true
    }

    /// Raises the NOSPACE alarm because a request did not fit, although smaller requests still might.
    pub(crate) fn refused_for_space(&self) {
        self.space_alarm.raise();
    }

    /// Whether applying entries is stalled because the disk is full.
    pub(crate) fn waits_for_space(&self) -> bool {
        self.waits_for_space.load(Ordering::Relaxed)
    }

    /// The members that the corruption check has reported, while the cluster cannot replicate alarms.
    pub(crate) fn diverged_members(&self) -> MutexGuard<'_, Vec<u64>> {
        let members = self.diverged_members.lock();
        members.unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether this member's NOSPACE alarm is raised.
    pub(crate) fn is_space_alarm_raised(&self) -> bool {
        self.space_alarm.is_raised()
    }

    /// Whether the NOSPACE alarm appears in the alarm list, where it stays briefly after it has cleared.
    pub(crate) fn is_space_alarm_listed(&self) -> bool {
        self.space_alarm.is_listed(self.elapsed_ms())
    }

    /// Disarms the NOSPACE alarm. Returns whether it was listed.
    pub(crate) fn disarm_space_alarm(&self) -> bool {
        self.space_alarm.disarm(self.elapsed_ms())
    }

    fn elapsed_ms(&self) -> u64 {
        self.start.elapsed().as_millis() as u64
    }

    /// Whether the page file is being defragmented.
    pub(crate) fn is_defragmenting(&self) -> bool {
        self.defragmenting.load(Ordering::Relaxed)
    }

    /// Whether this member is a learner, which serves only a few RPCs.
    pub(crate) fn is_learner(&self) -> bool {
        self.learner.load(Ordering::Relaxed)
    }

    /// Whether the members have agreed on a cluster version.
    pub(crate) fn is_version_settled(&self) -> bool {
        self.version_settled.load(Ordering::Relaxed)
    }

    pub(crate) fn is_frozen(&self) -> bool {
        self.frozen.load(Ordering::Relaxed)
    }

    pub(crate) fn agreed_format(&self) -> u64 {
        self.agreed_format.load(Ordering::Relaxed)
    }

    /// Whether authentication is enabled, and the auth revision. Reads do not use this; they use the auth state in the store
    /// version that they read.
    #[inline]
    pub(crate) fn auth(&self) -> AuthState {
        let auth = self.auth.load(Ordering::Acquire);
        AuthState {
            enabled: auth & 1 == 1,
            revision: auth >> 1,
        }
    }

    /// Whether the leader has reported an auth change that this member has not applied yet.
    pub(crate) fn is_auth_outdated(&self) -> bool {
        self.auth_outdated.load(Ordering::Acquire)
    }

    /// Whether a local read sees every acknowledged write, without a ReadIndex request.
    pub(crate) fn reads_are_linearizable(&self) -> bool {
        self.linearizable.load(Ordering::Acquire)
    }

    /// Rejects all new and pending requests, because the node has stopped or was removed from the cluster.
    pub(crate) fn stop(&self) {
        self.stopping.store(true, Ordering::Release);
    }

    /// Records why the node has failed, and stops serving.
    pub(crate) fn fail(&self, why: impl Into<FatalError>) {
        let mut failed = self.failed.lock().unwrap_or_else(PoisonError::into_inner);
        failed.get_or_insert(why.into());
        self.stop();
    }

    /// The message of [`Self::fatal_error`].
    pub(crate) fn failure(&self) -> Option<String> {
        self.fatal_error().map(|error| error.to_string())
    }

    /// Why the node or its start has failed, if it has.
    pub(crate) fn fatal_error(&self) -> Option<FatalError> {
        self.failed
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    /// Fails if the sequencer has stopped.
    pub(crate) fn check_serving(&self) -> Result<(), Failure> {
        if self.stopping.load(Ordering::Acquire) {
            Err(Failure::Stopped)
        } else {
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_quota_limits_bytes_in_use_and_not_the_file_size() {
        let published = Published::new(1000);
        let is_out_of_space = |used_bytes, no_space| {
            published.update(&NodeStatus {
                file_bytes: 5000,
                used_bytes,
                no_space,
                ..NodeStatus::default()
            });
            published.is_out_of_space()
        };
        const EMPTY_STORE_BYTES: u64 = 96 << 10;
        assert!(is_out_of_space(EMPTY_STORE_BYTES + 1000, false));
        assert!(!is_out_of_space(EMPTY_STORE_BYTES + 999, false));
        assert!(
            is_out_of_space(1, true),
            "a full disk must count as out of space"
        );
        assert!(published.is_space_alarm_raised());
        let without = Published::new(0);
        without.update(&NodeStatus {
            used_bytes: u64::MAX,
            ..NodeStatus::default()
        });
        assert!(!without.is_out_of_space());
    }
}
