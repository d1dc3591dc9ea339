//! Keeps members apart whose logs have different origins ([`LogOrigin`]). Such a peer is called foreign.
//!
//! Both ends of a handshake state their origin. It becomes more precise when a member applies its first entries or a snapshot, so
//! every ping repeats it, and a change is sent ahead of all later messages. A member without data states none, and neither do
//! releases up to 0.3.0.

use reeve_engine::origin::LogOrigin;
use reeve_raft::MemberId;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// A peer counts as foreign for this long after a refused handshake. Lanes redial at least every 3 s.
const EVIDENCE_LIFETIME: Duration = Duration::from_secs(10);

/// What a member states about its log to one peer. It is encoded as the [`LogOrigin`] and a little-endian 64-bit word of flags,
/// which release 0.4.0 neither sends nor reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct StatedOrigin {
    log: LogOrigin,
    flags: u64,
}

/// The sender was restored, and has no entry beyond the restored data.
pub(super) const SENDER_NEVER_RAN: u64 = 1;

/// The recipient's member ID has started in the sender's log.
const RECIPIENT_HAS_STARTED: u64 = 2;
/// The sender's revision jump is pending, so it may send an entry that releases up to 0.7.0 cannot apply.
pub(super) const JUMP_PENDING: u64 = 4;

impl StatedOrigin {
    pub(super) fn to_bytes(self) -> Vec<u8> {
        [&self.log.to_bytes()[..], &self.flags.to_le_bytes()].concat()
    }

    pub(super) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let log = LogOrigin::from_bytes(bytes)?;
        let flags = bytes.get(log.to_bytes().len()..)?.first_chunk();
        let flags = flags.copied().map_or(0, u64::from_le_bytes);
        Some(StatedOrigin { log, flags })
    }

    /// A member publishes its client URLs only after it has received entries. If it has none now, it was restored again since.
    fn is_restored_after(self, other: Self) -> bool {
        self.flags & SENDER_NEVER_RAN != 0 && other.flags & RECIPIENT_HAS_STARTED != 0
    }

    /// A peer that expects no jump could win the first election and omit it, or get an entry that it cannot apply. If its cluster
    /// has started, the decision is made.
    fn jumps_without(self, other: Self) -> bool {
        self.flags & JUMP_PENDING != 0
            && other.flags & JUMP_PENDING == 0
            && !other.log.has_started()
    }
}

/// What this member knows about its own log.
#[derive(Debug, Default)]
pub(super) struct OwnOrigin {
    common: Cell<Option<StatedOrigin>>,
    started: RefCell<Vec<MemberId>>,
    /// This member has left etcd without data, and expects that of the migration's seed.
    pub(super) joins_migration: Cell<bool>,
}

impl OwnOrigin {
    /// Returns whether anything has changed. Runs in every turn, and allocates only for a change.
    pub(super) fn update(
        &self,
        log: Option<LogOrigin>,
        flags: u64,
        started: impl Iterator<Item = MemberId> + Clone,
    ) -> bool {
        let common = log.map(|log| StatedOrigin { log, flags });
        let mut known = self.started.borrow_mut();
        let has_changed =
            self.common.replace(common) != common || started.clone().ne(known.iter().copied());
        if has_changed {
            *known = started.collect();
        }
        has_changed
    }

    pub(super) fn stated_to(&self, peer: MemberId) -> Option<StatedOrigin> {
        let mut stated = self.common.get()?;
        if self.started.borrow().contains(&peer) {
            stated.flags |= RECIPIENT_HAS_STARTED;
        }
        Some(stated)
    }

    /// Fails if `peer`, which has stated this origin, is foreign.
    pub(super) fn check(
        &self,
        peer: MemberId,
        stated: Option<StatedOrigin>,
    ) -> Result<(), OriginMismatch> {
        let own = self.stated_to(peer);
        let is_restored = stated.is_some_and(|stated| stated.flags & SENDER_NEVER_RAN != 0);
        // The seed serves as the only voter, so a vote for a restored peer would create a second cluster.
        if own.is_none() && self.joins_migration.get() && is_restored {
            return Err(OriginMismatch::NotMigrated);
        }
        check(own, stated)
    }
}

const REMEDY: &str =
    "Run `reeve rebuild` on a member that the majority refuses, or restore all members again";

/// Why a peer is foreign.
#[derive(Debug, thiserror::Error)]
pub(super) enum OriginMismatch {
    #[error(
        "origin mismatch: this member's data was {own}, and the peer's was {peer}. They were not restored together from the same \
         snapshot, so they do not replicate. {REMEDY}"
    )]
    Logs { own: LogOrigin, peer: LogOrigin },
    #[error(
        "origin mismatch: {0} was restored again after it had started in this cluster, and replicating would undo that restore. \
         {REMEDY}"
    )]
    RestoredAgain(&'static str),
    #[error(
        "origin mismatch: this member waits for the data that was migrated from etcd, and the peer was restored from a snapshot"
    )]
    NotMigrated,
    #[error(
        "only one of this member and the peer was restored with a revision jump and runs a release that supports it. They replicate \
         once a majority of either kind has started. If there is none, use the same release and the same restore command on all members"
    )]
    JumpUndecided,
}

impl OriginMismatch {
    /// Whether the peer is foreign, and not just early.
    pub(super) fn is_permanent(&self) -> bool {
        !matches!(self, OriginMismatch::JumpUndecided)
    }
}

/// Fails if both origins are known and conflict.
fn check(own: Option<StatedOrigin>, peer: Option<StatedOrigin>) -> Result<(), OriginMismatch> {
    let Some((own, peer)) = own.zip(peer) else {
        return Ok(());
    };
    if own.log.conflicts_with(peer.log) {
        Err(OriginMismatch::Logs {
            own: own.log,
            peer: peer.log,
        })
    } else if own.is_restored_after(peer) {
        Err(OriginMismatch::RestoredAgain("this member"))
    } else if peer.is_restored_after(own) {
        Err(OriginMismatch::RestoredAgain("the peer"))
    } else if own.jumps_without(peer) || peer.jumps_without(own) {
        Err(OriginMismatch::JumpUndecided)
    } else {
        Ok(())
    }
}

/// The content of the handshake field.
pub(super) fn encode(origin: Option<StatedOrigin>) -> Vec<u8> {
    origin.map(StatedOrigin::to_bytes).unwrap_or_default()
}

/// A majority of the voters is foreign, so this member's data is not the cluster's.
#[derive(Debug, thiserror::Error)]
#[error(
    "this member cannot serve, because a majority of the voters ({}) have data of another origin or another cluster ID: they were \
     not restored together with this member. To use their data, stop this member, move its data directory and any --wal-dir \
     away, and run `reeve rebuild`. To use a backup, stop all members and restore the same snapshot on each",
    .0.iter().map(|id| format!("{id:x}")).collect::<Vec<_>>().join(", ")
)]
pub(crate) struct Outvoted(Vec<MemberId>);

/// The peers that are foreign or have another cluster ID. The peer links update it, and any reactor can read it. Clones share their
/// state.
#[derive(Clone, Debug, Default)]
pub(crate) struct ForeignPeers(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    voters: Vec<MemberId>,
    refused_at: BTreeMap<MemberId, Instant>,
}

impl ForeignPeers {
    fn state(&self) -> MutexGuard<'_, State> {
        let mut state = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let is_recent = |at: &mut Instant| at.elapsed() < EVIDENCE_LIFETIME;
        state.refused_at.retain(|_, at| is_recent(at));
        state
    }

    /// Sets the voters, including this member if it is one.
    pub(crate) fn set_voters(&self, voters: Vec<MemberId>) {
        self.state().voters = voters;
    }

    pub(super) fn insert(&self, peer: MemberId) {
        self.state().refused_at.insert(peer, Instant::now());
    }

    pub(super) fn remove(&self, peer: MemberId) {
        self.state().refused_at.remove(&peer);
    }

    pub(crate) fn contains(&self, peer: MemberId) -> bool {
        self.state().refused_at.contains_key(&peer)
    }

    /// Fails if a majority of the voters is foreign. A minority can therefore never stop a member.
    pub(crate) fn check_majority(&self) -> Result<(), Outvoted> {
        let state = self.state();
        let voters = state.voters.iter().copied();
        let foreign = Vec::from_iter(voters.filter(|id| state.refused_at.contains_key(id)));
        if foreign.len() > state.voters.len() / 2 {
            return Err(Outvoted(foreign));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_flags_are_encoded_as_in_0_5_0() {
        let log = [1; 40];
        for (flags, byte) in [(SENDER_NEVER_RAN, 1), (RECIPIENT_HAS_STARTED, 2)] {
            let released = [&log[..], &[byte, 0, 0, 0, 0, 0, 0, 0]].concat();
            let stated = LogOrigin::from_bytes(&log).map(|log| StatedOrigin { log, flags });
            assert_eq!(encode(stated), released);
            assert_eq!(StatedOrigin::from_bytes(&released), stated);
        }
    }

    #[test]
    fn a_restored_member_refuses_only_a_log_in_which_it_has_started() {
        let log = LogOrigin::from_bytes(&[1; 40]);
        let stated = |never_ran, started: &[MemberId], peer| {
            let own = OwnOrigin::default();
            let flags = if never_ran { SENDER_NEVER_RAN } else { 0 };
            assert!(own.update(log, flags, started.iter().copied()));
            assert!(!own.update(log, flags, started.iter().copied()));
            let bytes = encode(own.stated_to(peer));
            assert_eq!(LogOrigin::from_bytes(&bytes), log, "as 0.4.0 reads it");
            StatedOrigin::from_bytes(&bytes)
        };
        for (never_ran, started, is_foreign) in [
            (true, [1, 2], true),
            (true, [2, 3], false),
            (false, [1, 2], false),
        ] {
            let first = stated(never_ran, &[], 2);
            let second = stated(false, &started, 1);
            assert_eq!(check(first, second).is_err(), is_foreign);
            assert_eq!(check(second, first).is_err(), is_foreign);
        }
        assert_eq!(StatedOrigin::from_bytes(&[1; 40]), stated(false, &[], 1));
    }

    #[test]
    fn a_member_that_expects_no_jump_is_refused_until_either_side_has_started() {
        let stated = |flags, start: u64| {
            let words = [3, 7, start, 0, 0, flags].map(u64::to_le_bytes);
            StatedOrigin::from_bytes(&words.concat())
        };
        for (one, other, is_refused) in [
            (stated(JUMP_PENDING, 0), stated(0, 0), true),
            (stated(JUMP_PENDING, 5), stated(0, 0), true),
            (stated(JUMP_PENDING, 0), stated(JUMP_PENDING, 0), false),
            (stated(JUMP_PENDING, 0), stated(0, 5), false),
            (stated(0, 5), stated(0, 0), false),
        ] {
            for checked in [check(one, other), check(other, one)] {
                let is_permanent = checked.err().map(|mismatch| mismatch.is_permanent());
                assert_eq!(
                    is_permanent,
                    is_refused.then_some(false),
                    "{one:?} {other:?}"
                );
            }
        }
    }

    #[test]
    fn only_a_majority_of_the_voters_outvotes_a_member() {
        let foreign = ForeignPeers::default();
        foreign.set_voters(vec![1, 2, 3, 4]);
        // Member 9 is a learner.
        [2, 3, 9].into_iter().for_each(|peer| foreign.insert(peer));
        foreign.check_majority().unwrap();
        foreign.insert(4);
        let error = foreign.check_majority().unwrap_err().to_string();
        assert!(error.contains("(2, 3, 4)"), "{error}");
        foreign.remove(4);
        foreign.check_majority().unwrap();
    }
}
