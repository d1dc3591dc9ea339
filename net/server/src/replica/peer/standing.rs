//! Decides whether two members replicate, from this member's [`Standing`] and the origins that both have stated.
//!
//! A member that has lost its disk has forgotten its votes and acknowledgements. Like a new member it is *empty*, so it could elect
//! a leader that lacks committed entries. If its flags list only itself, it founds its cluster again, with the same IDs.
//!
//! Both ends of a link run [`judge`], whichever has dialed.

use super::origin::{
    JUMP_PENDING, MAY_HAVE_MISSED_JOINS, OriginMismatch, RECIPIENT_HAS_STARTED, SENDER_NEVER_RAN,
    Side, StatedOrigin,
};
use crate::runtime::planted::{Bug, is_planted};
use reeve_engine::origin::LogOrigin;

/// What this member's data is, which decides what a single peer can prove against it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Standing {
    /// It has no entry from any leader.
    #[default]
    Empty,
    /// It is empty, has left etcd, and expects the data of the migration's seed.
    AwaitingMigration,
    /// Its cluster was founded empty from its flags, and still has exactly those members.
    Founder,
    /// It was restored, forced or migrated, or its cluster has changed its members. Only a majority can stop it.
    Established,
}

impl Standing {
    /// The standing once the log has this origin. A member with entries stays as it is while it installs a snapshot, and has no origin.
    pub(super) fn with_log(self, log: Option<LogOrigin>, is_as_founded: bool) -> Self {
        match log.filter(|log| log.founding_entries == 0) {
            Some(_) if is_as_founded => Standing::Founder,
            Some(_) => Standing::Established,
            None => self,
        }
    }

    fn is_empty(self) -> bool {
        matches!(self, Standing::Empty | Standing::AwaitingMigration)
    }
}

/// What this member knows about one link.
#[derive(Clone, Copy, Debug)]
pub(super) struct Encounter {
    pub(super) standing: Standing,
    pub(super) own: Option<StatedOrigin>,
    pub(super) peer: Option<StatedOrigin>,
    /// Whether the peer's statement is about this member. A dialer may expect another one at this address.
    pub(super) is_recipient: bool,
}

/// Fails if the two members must not replicate.
pub(super) fn judge(encounter: Encounter) -> Result<(), OriginMismatch> {
    let (standing, own) = (encounter.standing, encounter.own);
    let Some(peer) = encounter.peer else {
        return Ok(());
    };
    let detects_loss = !is_planted(Bug::EmptiedPeerAccepted);

    // A proof of this member's own loss comes first, because it explains any conflict of the origins.
    if detects_loss && encounter.is_recipient && peer.has(RECIPIENT_HAS_STARTED) {
        if standing.is_empty() {
            return Err(OriginMismatch::Emptied(Side::ThisMember));
        }
        // If the peer has started in this log too, each could say the same of the other, so the majority decides.
        let is_later_log =
            |own: StatedOrigin| own.log.conflicts_with(peer.log) && !own.has(RECIPIENT_HAS_STARTED);
        let is_refounded = standing == Standing::Founder && own.is_some_and(is_later_log);
        if is_refounded && !is_planted(Bug::FormerPeersIgnored) {
            return Err(OriginMismatch::Refounded);
        }
    }

    // A founder that has lost its disk must not outvote the members that have its data.
    let has_lost_log = |own: StatedOrigin| {
        own.has(RECIPIENT_HAS_STARTED)
            && !peer.has(RECIPIENT_HAS_STARTED)
            && peer.log.started_empty()
            && own.log.conflicts_with(peer.log)
    };
    if detects_loss && own.is_some_and(has_lost_log) {
        return Err(OriginMismatch::Emptied(Side::Peer));
    }

    // The seed serves as the only voter, so a vote for a restored peer would create a second cluster.
    if standing == Standing::AwaitingMigration && peer.has(SENDER_NEVER_RAN) {
        return Err(OriginMismatch::NotMigrated);
    }
    own.map_or(Ok(()), |own| compare(own, peer))?;

    let empty_peer_of = own.filter(|_| peer.log.founding_entries != 0);
    match empty_peer_of {
        _ if !detects_loss => Ok(()),
        _ if standing.is_empty() => check_suspicion(peer, Side::ThisMember),
        Some(own) if own.has(RECIPIENT_HAS_STARTED) => Err(OriginMismatch::Emptied(Side::Peer)),
        Some(own) => check_suspicion(own, Side::Peer),
        None => Ok(()),
    }
}

/// Fails if the logs do not begin with the same data.
fn compare(own: StatedOrigin, peer: StatedOrigin) -> Result<(), OriginMismatch> {
    if own.log.conflicts_with(peer.log) {
        Err(OriginMismatch::Logs {
            own: own.log,
            peer: peer.log,
        })
    } else if is_restored_after(own, peer) {
        Err(OriginMismatch::RestoredAgain(Side::ThisMember))
    } else if is_restored_after(peer, own) {
        Err(OriginMismatch::RestoredAgain(Side::Peer))
    } else if jumps_without(own, peer) || jumps_without(peer, own) {
        Err(OriginMismatch::JumpUndecided)
    } else {
        Ok(())
    }
}

/// A member publishes its client URLs only after it has received entries. If it has none now, it was restored again since.
fn is_restored_after(one: StatedOrigin, other: StatedOrigin) -> bool {
    one.has(SENDER_NEVER_RAN) && other.has(RECIPIENT_HAS_STARTED)
}

/// A peer that expects no jump could win the first election and omit it. If its cluster has started, the decision is made.
fn jumps_without(one: StatedOrigin, other: StatedOrigin) -> bool {
    one.has(JUMP_PENDING) && !other.has(JUMP_PENDING) && !other.log.has_started()
}

/// Fails if the `empty` member may have joined while the sender of the statement was down.
fn check_suspicion(stated: StatedOrigin, empty: Side) -> Result<(), OriginMismatch> {
    if stated.has(MAY_HAVE_MISSED_JOINS) && stated.log.has_started() {
        return Err(OriginMismatch::MaybeEmptied(empty));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::data_loss::DataLoss;
    use super::Standing::{AwaitingMigration, Empty, Established, Founder};
    use super::*;

    const STARTED: u64 = RECIPIENT_HAS_STARTED;

    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    enum Verdict {
        Replicates,
        Waits,
        Foreign,
        Stops,
    }
    use Verdict::{Foreign, Replicates, Stops, Waits};

    type Member = (Standing, Option<StatedOrigin>);

    fn stated(words: [u64; 6]) -> Option<StatedOrigin> {
        StatedOrigin::from_bytes(&words.map(u64::to_le_bytes).concat())
    }

    /// The statement about a log that was created empty.
    fn founded(start: u64, flags: u64) -> Option<StatedOrigin> {
        stated([0, 0, start, 0, 0, flags])
    }

    fn restored(start: u64, flags: u64) -> Member {
        (Established, stated([3, 7, start, 0, 0, flags]))
    }

    fn empty_founder() -> Member {
        (Empty, stated([0, 0, 0, 0, 3, 0]))
    }

    fn verdict((standing, own): Member, (_, peer): Member, is_recipient: bool) -> Verdict {
        let encounter = Encounter {
            standing,
            own,
            peer,
            is_recipient,
        };
        match judge(encounter) {
            Ok(()) => Replicates,
            Err(mismatch) if DataLoss::proven_by(&mismatch, 2).is_some() => Stops,
            Err(mismatch) if mismatch.is_permanent() => Foreign,
            Err(_) => Waits,
        }
    }

    #[track_caller]
    fn assert_verdicts(one: Member, other: Member, expected: [Verdict; 2]) {
        let found = [verdict(one, other, true), verdict(other, one, true)];
        assert_eq!(found, expected, "{one:?} {other:?}");
    }

    #[test]
    fn an_empty_member_stops_for_a_proof_and_waits_for_a_suspicion() {
        let (joiner, lagging) = ((Empty, None), (Founder, founded(0, 0)));
        let installing = (Established, None);

        for (peer, [own, theirs]) in [
            (founded(5, STARTED), [Stops, Waits]),
            (founded(5, MAY_HAVE_MISSED_JOINS), [Waits, Waits]),
            (founded(5, 0), [Replicates; 2]),
            (founded(0, MAY_HAVE_MISSED_JOINS), [Replicates; 2]),
        ] {
            let peer = (Founder, peer);
            assert_verdicts(empty_founder(), peer, [own, theirs]);
            assert_verdicts(joiner, peer, [own, Replicates]);
            assert_verdicts(lagging, peer, [Replicates; 2]);
            assert_verdicts(installing, peer, [Replicates; 2]);
        }
    }

    #[test]
    fn only_a_founder_stops_for_a_log_in_which_it_has_run_before() {
        let old = (Founder, founded(5, STARTED));
        assert_verdicts((Founder, founded(6, 0)), old, [Stops, Waits]);
        assert_verdicts(
            (Founder, founded(6, 0)),
            restored(5, STARTED),
            [Stops, Waits],
        );

        // A member was added in this founder's absence.
        assert_verdicts((Founder, founded(5, 0)), old, [Replicates; 2]);
        // The peer is an old disk of a member of this cluster.
        assert_verdicts((Founder, founded(6, STARTED)), old, [Foreign; 2]);
        assert_verdicts(
            (Founder, founded(6, 0)),
            (Founder, founded(5, 0)),
            [Foreign; 2],
        );
        assert_verdicts((Established, founded(6, 0)), old, [Foreign, Waits]);
        assert_verdicts(restored(6, 0), old, [Foreign; 2]);
    }

    #[test]
    fn a_statement_about_another_member_stops_nobody() {
        let peer = (Established, founded(5, STARTED));
        for member in [(Empty, None), empty_founder(), (Founder, founded(6, 0))] {
            assert_ne!(verdict(member, peer, false), Stops, "{member:?}");
        }
    }

    #[test]
    fn a_restored_member_refuses_only_a_log_in_which_it_has_started() {
        let unused = restored(0, SENDER_NEVER_RAN);
        assert_verdicts(unused, restored(5, STARTED), [Foreign; 2]);
        assert_verdicts(unused, restored(5, 0), [Replicates; 2]);
        assert_verdicts(restored(0, 0), restored(5, STARTED), [Replicates; 2]);
    }

    #[test]
    fn a_migrating_member_refuses_a_restored_peer() {
        let unused = restored(0, SENDER_NEVER_RAN);
        assert_eq!(verdict((AwaitingMigration, None), unused, true), Foreign);
        assert_eq!(verdict((Empty, None), unused, true), Replicates);
    }

    #[test]
    fn a_member_that_expects_no_jump_is_refused_until_either_side_has_started() {
        let due = restored(0, JUMP_PENDING);
        assert_verdicts(due, restored(0, 0), [Waits; 2]);
        assert_verdicts(restored(5, JUMP_PENDING), restored(0, 0), [Waits; 2]);
        assert_verdicts(due, due, [Replicates; 2]);
        assert_verdicts(due, restored(5, 0), [Replicates; 2]);
        assert_verdicts(restored(5, 0), restored(0, 0), [Replicates; 2]);
    }

    #[test]
    fn a_member_never_becomes_empty_again() {
        let log = |(_, stated): Member| stated.map(|stated| stated.log);
        let (founding, led) = (log(empty_founder()), log((Founder, founded(5, 0))));

        assert_eq!(Empty.with_log(founding, true), Empty);
        assert_eq!(Empty.with_log(led, true), Founder);
        assert_eq!(Founder.with_log(led, false), Established);
        assert_eq!(Established.with_log(None, false), Established);
    }
}
