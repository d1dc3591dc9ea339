//! What the sequencer tells all reactors, in single numbers that are read without a lock.

use super::Failure;
use super::quota_exemption::QuotaExemption;
use super::space_alarm::SpaceAlarm;
use super::told_hashes::ToldHashes;
use crate::metrics::{Count, count};
use crate::peer::Activity;
use reeve_engine::auth::AuthState;
use reeve_engine::command::Body;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Written by the sequencer alone, after each turn.
#[derive(Debug)]
pub(crate) struct Published {
    /// Which other members can be reached.
    pub(crate) activity: Activity,
    /// What times are counted from.
    start: Instant,
    /// Milliseconds at which the present leader became known, or was lost.
    leader_changed_ms: AtomicU64,
    /// Milliseconds at which the last leader became known; 0 if there was none yet.
    elected_ms: AtomicU64,
    term: AtomicU64,
    leader: AtomicU64,
    committed: AtomicU64,
    applied: AtomicU64,
    linearizable: AtomicBool,
    compaction_finished: AtomicI64,
    stopping: AtomicBool,
    /// Bytes of the page file, bytes in use, and the quota for these; a quota of 0 means none.
    file_bytes: AtomicU64,
    used_bytes: AtomicU64,
    quota_bytes: AtomicU64,
    /// The disk is full: growing requests are refused until it is not.
    no_space: AtomicBool,
    /// Nothing is applied, because the disk has no room for it.
    waits_for_room: AtomicBool,
    space_alarm: SpaceAlarm,
    quota_exemption: QuotaExemption,
    /// The page file is being defragmented.
    defragmenting: AtomicBool,
    /// This member has no vote.
    learner: AtomicBool,
    /// The cluster version is committed.
    version_settled: AtomicBool,
    /// The highest command format that every member reads.
    agreed_format: AtomicU64,
    /// The revision of users and roles, twice; and one more if authorization is on.
    auth: AtomicU64,
    /// The leader has reported an auth change that is not applied here.
    auth_outdated: AtomicBool,
    /// Hashes over all that is stored that are being computed. (Not the sequencer's business: its reactors see to it.)
    pub(crate) hashes: AtomicU32,
    /// Snapshots that clients take.
    pub(crate) snapshots: AtomicU32,
    /// The hashes that were told.
    pub(crate) told_hashes: ToldHashes,
    /// Why the node has stopped, if a disk or damage stopped it.
    failed: Mutex<Option<String>>,
}

/// What a store without any data has in use, and a little more. It does not count against the quota, because nobody can free
/// it: the smallest quota leaves room for some keys, as with etcd.
const EMPTY_STORE_BYTES: u64 = 96 << 10;

/// The numbers of one turn.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Progress {
    pub(crate) term: u64,
    pub(crate) leader: u64,
    pub(crate) committed: u64,
    pub(crate) applied: u64,
    pub(crate) linearizable: bool,
    pub(crate) compaction_finished: i64,
    pub(crate) file_bytes: u64,
    pub(crate) used_bytes: u64,
    pub(crate) no_space: bool,
    pub(crate) waits_for_room: bool,
    pub(crate) defragmenting: bool,
    pub(crate) learner: bool,
    pub(crate) version_settled: bool,
    pub(crate) agreed_format: u64,
    pub(crate) auth: AuthState,
    pub(crate) auth_outdated: bool,
}

impl Published {
    /// For a server with this quota in bytes; 0 for none.
    pub(crate) fn new(quota_bytes: u64) -> Self {
        Published {
            quota_bytes: AtomicU64::new(quota_bytes),
            activity: Activity::default(),
            start: Instant::now(),
            leader_changed_ms: AtomicU64::default(),
            elected_ms: AtomicU64::default(),
            term: AtomicU64::default(),
            leader: AtomicU64::default(),
            committed: AtomicU64::default(),
            applied: AtomicU64::default(),
            linearizable: AtomicBool::default(),
            compaction_finished: AtomicI64::default(),
            stopping: AtomicBool::default(),
            file_bytes: AtomicU64::default(),
            used_bytes: AtomicU64::default(),
            no_space: AtomicBool::default(),
            waits_for_room: AtomicBool::default(),
            space_alarm: SpaceAlarm::default(),
            quota_exemption: QuotaExemption::default(),
            defragmenting: AtomicBool::default(),
            learner: AtomicBool::default(),
            version_settled: AtomicBool::default(),
            agreed_format: AtomicU64::default(),
            auth: AtomicU64::default(),
            auth_outdated: AtomicBool::default(),
            hashes: AtomicU32::default(),
            snapshots: AtomicU32::default(),
            told_hashes: ToldHashes::default(),
            failed: Mutex::default(),
        }
    }

    /// Shows the numbers of a turn.
    pub(crate) fn show(&self, progress: &Progress) {
        self.term.store(progress.term, Ordering::Relaxed);
        if self.leader() != progress.leader {
            let now = self.elapsed_ms();
            self.leader_changed_ms.store(now, Ordering::Relaxed);
            if progress.leader != 0 {
                count(Count::LeaderChanges, 1);
                self.elected_ms.store(now, Ordering::Relaxed);
            }
            self.leader.store(progress.leader, Ordering::Release);
        }
        let was_wanting = self.is_out_of_space();
        self.committed.store(progress.committed, Ordering::Relaxed);
        self.applied.store(progress.applied, Ordering::Relaxed);
        self.file_bytes
            .store(progress.file_bytes, Ordering::Relaxed);
        self.used_bytes
            .store(progress.used_bytes, Ordering::Relaxed);
        self.compaction_finished
            .store(progress.compaction_finished, Ordering::Relaxed);
        self.no_space.store(progress.no_space, Ordering::Relaxed);
        self.waits_for_room
            .store(progress.waits_for_room, Ordering::Relaxed);
        let is_wanting = self.is_out_of_space();
        self.space_alarm
            .note(was_wanting, is_wanting, || self.elapsed_ms());
        self.defragmenting
            .store(progress.defragmenting, Ordering::Relaxed);
        self.learner.store(progress.learner, Ordering::Relaxed);
        self.version_settled
            .store(progress.version_settled, Ordering::Relaxed);
        self.agreed_format
            .store(progress.agreed_format, Ordering::Relaxed);
        let auth = progress.auth.revision << 1 | u64::from(progress.auth.enabled);
        self.auth.store(auth, Ordering::Release);
        self.auth_outdated
            .store(progress.auth_outdated, Ordering::Release);
        self.linearizable
            .store(progress.linearizable, Ordering::Release);
    }

    pub(crate) fn term(&self) -> u64 {
        self.term.load(Ordering::Relaxed)
    }

    /// The leader's id; 0 if none is known.
    pub(crate) fn leader(&self) -> u64 {
        self.leader.load(Ordering::Relaxed)
    }

    /// Since when no leader has been known; `None` while there is one.
    pub(crate) fn leaderless_since(&self) -> Option<Instant> {
        let since = self.leader_changed_ms.load(Ordering::Relaxed);
        (self.leader() == 0).then(|| self.start + Duration::from_millis(since))
    }

    /// When the last leader became known, if there was one.
    pub(crate) fn elected_at(&self) -> Option<Instant> {
        let elected = self.elected_ms.load(Ordering::Relaxed);
        (elected != 0).then(|| self.start + Duration::from_millis(elected))
    }

    pub(crate) fn committed(&self) -> u64 {
        self.committed.load(Ordering::Relaxed)
    }

    pub(crate) fn applied(&self) -> u64 {
        self.applied.load(Ordering::Relaxed)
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

    /// The same for clients and operators: -1 for none, as with etcd, so that no share of it looks used up.
    pub(crate) fn shown_quota(&self) -> i64 {
        match self.quota_bytes() {
            0 => -1,
            bytes => i64::try_from(bytes).unwrap_or(i64::MAX),
        }
    }

    /// The revision up to which the space of compacted history is given back.
    pub(crate) fn compaction_finished(&self) -> i64 {
        self.compaction_finished.load(Ordering::Relaxed)
    }

    /// The bytes in use that count against the quota.
    pub(crate) fn counted_bytes(&self) -> u64 {
        self.used_bytes().saturating_sub(EMPTY_STORE_BYTES)
    }

    /// Whether requests that grow the store are refused: the disk is full, or the quota is used up. There is no other test for
    /// it, so that what is refused is also listed as an alarm.
    pub(crate) fn is_out_of_space(&self) -> bool {
        let quota = self.quota_bytes();
        self.no_space.load(Ordering::Relaxed) || (quota != 0 && self.counted_bytes() >= quota)
    }

    /// Whether a request that grows the store is accepted. A refusal raises the alarm.
    pub(crate) fn has_space_for(&self, body: &Body<'_>) -> bool {
        if self.is_out_of_space()
            && !self
                .quota_exemption
                .admits(body, self.compaction_finished())
        {
            self.space_alarm.raise();
            return false;
        }
        true
    }

    /// A request was refused that there is no room for, though there may be for others.
    pub(crate) fn refused_for_space(&self) {
        self.space_alarm.raise();
    }

    /// Whether nothing is applied because the disk has no room for it.
    pub(crate) fn waits_for_room(&self) -> bool {
        self.waits_for_room.load(Ordering::Relaxed)
    }

    /// Whether there is an alarm about this member's want of space.
    pub(crate) fn is_alarmed_about_space(&self) -> bool {
        self.space_alarm.is_raised()
    }

    /// Whether the list of alarms has it.
    pub(crate) fn lists_alarm_about_space(&self) -> bool {
        self.space_alarm.is_listed(self.elapsed_ms())
    }

    /// Disarms it; whether there was one.
    pub(crate) fn disarm_space(&self) -> bool {
        self.space_alarm.disarm(self.elapsed_ms())
    }

    fn elapsed_ms(&self) -> u64 {
        self.start.elapsed().as_millis() as u64
    }

    /// Whether the page file is being defragmented.
    pub(crate) fn is_defragmenting(&self) -> bool {
        self.defragmenting.load(Ordering::Relaxed)
    }

    /// Whether this member is a learner, which serves little.
    pub(crate) fn is_learner(&self) -> bool {
        self.learner.load(Ordering::Relaxed)
    }

    /// Whether the members have agreed on a cluster version.
    pub(crate) fn is_version_settled(&self) -> bool {
        self.version_settled.load(Ordering::Relaxed)
    }

    pub(crate) fn agreed_format(&self) -> u64 {
        self.agreed_format.load(Ordering::Relaxed)
    }

    /// Whether authorization is on, and of which revision users and roles are. Whoever reads goes by the root that answers.
    pub(crate) fn auth(&self) -> AuthState {
        let auth = self.auth.load(Ordering::Acquire);
        AuthState {
            enabled: auth & 1 == 1,
            revision: auth >> 1,
        }
    }

    /// Whether the leader has reported an auth change that is not applied here.
    pub(crate) fn is_auth_outdated(&self) -> bool {
        self.auth_outdated.load(Ordering::Acquire)
    }

    /// Whether a read from the published root sees every acknowledged write.
    pub(crate) fn reads_are_linearizable(&self) -> bool {
        self.linearizable.load(Ordering::Acquire)
    }

    /// From now on requests are refused, and those that wait get no other answer: the node has ended, or has no part in its
    /// cluster any more.
    pub(crate) fn stop(&self) {
        self.stopping.store(true, Ordering::Release);
    }

    /// The node has failed and serves no longer.
    pub(crate) fn fail(&self, why: String) {
        let mut failed = self.failed.lock().unwrap_or_else(PoisonError::into_inner);
        failed.get_or_insert(why);
        self.stop();
    }

    /// Why the node has failed, if it has.
    pub(crate) fn failure(&self) -> Option<String> {
        self.failed
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    /// Fails once nobody answers any more.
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
    fn what_is_in_use_counts_against_the_quota_and_not_the_length_of_the_file() {
        let published = Published::new(1000);
        let show = |used_bytes, no_space| {
            published.show(&Progress {
                file_bytes: 5000,
                used_bytes,
                no_space,
                ..Progress::default()
            });
            published.is_out_of_space()
        };
        assert!(show(EMPTY_STORE_BYTES + 1000, false));
        assert!(!show(EMPTY_STORE_BYTES + 999, false));
        assert!(show(1, true), "the disk is full");
        assert!(published.is_alarmed_about_space());
        let without = Published::new(0);
        without.show(&Progress {
            used_bytes: u64::MAX,
            ..Progress::default()
        });
        assert!(!without.is_out_of_space());
    }
}
