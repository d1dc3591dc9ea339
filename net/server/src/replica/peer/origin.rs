//! Keeps members apart whose logs have different origins ([`LogOrigin`]). Such a peer is called foreign.
//!
//! Both ends of a handshake state their origin. It becomes more precise when a member applies its first entries or a snapshot, so
//! every ping repeats it, and a change is sent ahead of all later messages. A member without data states none.
//! `standing` decides from these statements whether two members replicate.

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
    pub(super) log: LogOrigin,
    pub(super) flags: u64,
}

/// The sender was restored, and has no entry beyond the restored data.
pub(super) const SENDER_NEVER_RAN: u64 = 1;

/// The recipient's member ID has started in the sender's log, or was removed from it.
pub(super) const RECIPIENT_HAS_STARTED: u64 = 2;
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

    pub(super) fn has(self, flag: u64) -> bool {
        self.flags & flag != 0
    }
}

/// What this member knows about its own log.
#[derive(Debug, Default)]
pub(super) struct OwnOrigin {
    common: Cell<Option<StatedOrigin>>,
    started: RefCell<Vec<MemberId>>,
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
    #[error("this member has founded its cluster again, but has run before in the peer's")]
    Refounded,
}

impl OriginMismatch {
    /// Whether the peer is foreign, and not just early or empty.
    pub(super) fn is_permanent(&self) -> bool {
        use OriginMismatch::{Emptied, JumpUndecided, MaybeEmptied};
        !matches!(self, JumpUndecided | Emptied(_) | MaybeEmptied(_))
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
     away, and run `reeve rebuild`. If they have lost their data, stop them, and start this member with --force-new-cluster. To use \
     a backup, stop all members and restore the same snapshot on each",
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
    /// The last process of any cluster whose dial this member has refused.
    refused_dialer: Option<MemberId>,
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

    pub(super) fn note_refused_dial(&self, dialer: MemberId) {
        self.state().refused_dialer = Some(dialer);
    }

    /// A peer that has the peer port's credentials, and expects another member at this address.
    pub(crate) fn refused_dialer(&self) -> Option<MemberId> {
        self.state().refused_dialer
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
    fn a_statement_says_whether_its_recipient_has_started() {
        let (own, log) = (OwnOrigin::default(), LogOrigin::from_bytes(&[1; 40]));
        assert!(own.update(log, 0, [1, 2].into_iter()));
        assert!(!own.update(log, 0, [1, 2].into_iter()));

        let flags = [2, 3].map(|peer| own.stated_to(peer).map(|stated| stated.flags));
        assert_eq!(flags, [Some(RECIPIENT_HAS_STARTED), Some(0)]);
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
