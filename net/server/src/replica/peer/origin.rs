//! Keeps members apart whose logs have different origins ([`LogOrigin`]). Such a peer is called foreign.
//!
//! Both ends of a handshake state their origin. It becomes more precise when a member applies its first entries or a snapshot, so
//! every ping repeats it, and a change is sent ahead of all later messages. A member without data states none.
//!
//! The same statements keep out a member that has lost its disk. It is *empty* like a new member: it has no entry from any leader.
//! But it has forgotten its votes and acknowledgements, so it could elect a leader that lacks committed entries.

use crate::runtime::planted::{Bug, is_planted};
use reeve_engine::origin::LogOrigin;
use reeve_raft::MemberId;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// A peer counts as foreign for this long after a refused handshake. Lanes redial at least every 3 s.
const EVIDENCE_LIFETIME: Duration = Duration::from_secs(10);

/// What a member states about its log to one peer. It is encoded as the [`LogOrigin`] and a little-endian 64-bit word of flags.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct StatedOrigin {
    log: LogOrigin,
    flags: u64,
}

/// The sender was restored, and has no entry beyond the restored data.
pub(super) const SENDER_NEVER_RAN: u64 = 1;

/// The recipient's member ID has started in the sender's log.
const RECIPIENT_HAS_STARTED: u64 = 2;
/// The sender was restored with a revision jump, which is still pending.
pub(super) const JUMP_PENDING: u64 = 4;
/// The sender has been down and has not caught up since, so it does not know who has joined in the meantime.
pub(super) const MAY_HAVE_MISSED_JOINS: u64 = 8;

impl StatedOrigin {
    pub(super) fn to_bytes(self) -> Vec<u8> {
        [&self.log.to_bytes()[..], &self.flags.to_le_bytes()].concat()
    }

    pub(super) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let log = LogOrigin::from_bytes(bytes)?;
        let flags = bytes.get(log.to_bytes().len()..)?.first_chunk()?;
        let flags = u64::from_le_bytes(*flags);
        Some(StatedOrigin { log, flags })
    }

    /// A member publishes its client URLs only after it has received entries. If it has none now, it was restored again since.
    fn is_restored_after(self, other: Self) -> bool {
        self.flags & SENDER_NEVER_RAN != 0 && other.flags & RECIPIENT_HAS_STARTED != 0
    }

    /// A peer that expects no jump could win the first election and omit it. If its cluster has started, the decision is made.
    fn jumps_without(self, other: Self) -> bool {
        self.flags & JUMP_PENDING != 0
            && other.flags & JUMP_PENDING == 0
            && !other.log.has_started()
    }

    /// Fails if the sender of this statement must not replicate with its recipient, which is empty.
    fn check_empty_recipient(self, recipient: Side) -> Result<(), OriginMismatch> {
        if self.flags & RECIPIENT_HAS_STARTED != 0 {
            Err(OriginMismatch::Emptied(recipient))
        } else if self.flags & MAY_HAVE_MISSED_JOINS != 0 && self.log.has_started() {
            Err(OriginMismatch::MaybeEmptied(recipient))
        } else {
            Ok(())
        }
    }
}

/// What this member knows about its own log.
#[derive(Debug, Default)]
pub(super) struct OwnOrigin {
    common: Cell<Option<StatedOrigin>>,
    started: RefCell<Vec<MemberId>>,
    /// This member has left etcd without data, and expects that of the migration's seed.
    pub(super) joins_migration: Cell<bool>,
    /// This process has started with entries from a leader, and has yet to catch up.
    pub(super) is_returning: Cell<bool>,
    /// This member is not empty. That stays true while it installs a snapshot, and may state no origin.
    has_entries: Cell<bool>,
}

impl OwnOrigin {
    /// Returns whether anything has changed. Runs in every turn, and allocates only for a change.
    pub(super) fn update(
        &self,
        log: Option<LogOrigin>,
        flags: u64,
        started: impl Iterator<Item = MemberId> + Clone,
    ) -> bool {
        if log.is_some_and(|log| log.founding_entries == 0) {
            self.has_entries.set(true);
        }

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

    /// Fails if this member must not replicate with `peer`, which has stated this origin.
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
        check(own, stated)?;

        // Both sides check, because a dialer learns the verdict only from the statement in the response.
        match (own, stated) {
            _ if is_planted(Bug::EmptiedPeerAccepted) => Ok(()),
            (_, Some(stated)) if !self.has_entries.get() => {
                stated.check_empty_recipient(Side::ThisMember)
            }
            (Some(own), Some(stated)) if stated.log.founding_entries != 0 => {
                own.check_empty_recipient(Side::Peer)
            }
            _ => Ok(()),
        }
    }
}

/// One end of a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Side {
    ThisMember,
    Peer,
}

impl fmt::Display for Side {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str(match self {
            Side::ThisMember => "this member",
            Side::Peer => "the peer",
        })
    }
}

const REMEDY: &str =
    "Run `reeve rebuild` on a member that the majority refuses, or restore all members again";

/// Why two members do not replicate.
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
    RestoredAgain(Side),
    #[error(
        "origin mismatch: this member waits for the data that was migrated from etcd, and the peer was restored from a snapshot"
    )]
    NotMigrated,
    #[error(
        "only one of this member and the peer was restored with a revision jump. They replicate once a majority of either kind has \
         started. If there is none, use the same restore command on all members"
    )]
    JumpUndecided,
    #[error(
        "{0} has joined this cluster before, but its data is missing, so its votes and acknowledgements do not count. Run `reeve \
         rebuild` on it"
    )]
    Emptied(Side),
    #[error(
        "{0} has no data, and may have lost it while the other was down. They replicate once the members with data have a leader. \
         If too few of those are left, see --force-new-cluster"
    )]
    MaybeEmptied(Side),
}

impl OriginMismatch {
    /// Whether the peer is foreign, and not just early or empty.
    pub(super) fn is_permanent(&self) -> bool {
        !matches!(self, OriginMismatch::JumpUndecided) && !self.is_about_empty_member()
    }

    pub(super) fn is_about_empty_member(&self) -> bool {
        matches!(
            self,
            OriginMismatch::Emptied(_) | OriginMismatch::MaybeEmptied(_)
        )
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
        Err(OriginMismatch::RestoredAgain(Side::ThisMember))
    } else if peer.is_restored_after(own) {
        Err(OriginMismatch::RestoredAgain(Side::Peer))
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
    fn the_flags_are_encoded_as_in_0_8_0() {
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
    fn an_empty_member_is_refused_by_a_peer_that_knows_it_or_has_been_down() {
        let log = |start: u64, founding_entries| {
            let words = [0, 0, start, 0, founding_entries].map(u64::to_le_bytes);
            LogOrigin::from_bytes(&words.concat())
        };
        let member = |log, flags, started: &[MemberId]| {
            let own = OwnOrigin::default();
            own.update(log, flags, started.iter().copied());
            own
        };
        let (founder, joiner) = (member(log(0, 3), 0, &[]), member(None, 0, &[]));
        let lagging = member(log(0, 0), 0, &[]);
        let installing = member(log(0, 0), 0, &[]);
        installing.update(None, 0, [].into_iter());

        // Member 1 has data, and member 2 is checked against it.
        for (first, is_refused) in [
            (member(log(5, 0), 0, &[1, 2]), true),
            (member(log(5, 0), MAY_HAVE_MISSED_JOINS, &[1]), true),
            (member(log(5, 0), 0, &[1]), false),
            (member(log(0, 0), MAY_HAVE_MISSED_JOINS, &[]), false),
        ] {
            let refusals = |second: &OwnOrigin| {
                let by_first = first.check(2, second.stated_to(1));
                [by_first, second.check(1, first.stated_to(2))].map(|checked| checked.is_err())
            };
            assert_eq!(refusals(&founder), [is_refused; 2], "{first:?}");
            assert_eq!(refusals(&joiner), [false, is_refused], "{first:?}");
            assert_eq!(refusals(&lagging), [false; 2], "{first:?}");
            assert_eq!(refusals(&installing), [false; 2], "{first:?}");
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
