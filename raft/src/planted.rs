//! Deliberate bugs that can be enabled to verify that the tests detect them.

/// A bug of a kind that real Raft implementations have had. It can be enabled only with the `planted-bugs` feature or in this
/// crate's own tests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[cfg_attr(
    not(any(test, feature = "planted-bugs")),
    expect(unreachable_pub, reason = "exported only where it can be switched on")
)]
pub enum PlantedBug {
    /// Vote responses are sent before the vote is durable.
    VoteNotSynced,
    /// A leader commits entries of earlier terms by counting copies (Raft paper, figure 8).
    CommitOfOldTerm,
    /// A leader serves reads without confirming its leadership.
    StaleReadIndex,
    /// A second configuration change is accepted while the first is unapplied, and a new leader accepts one before it has committed
    /// anything.
    TwoConfigurationChanges,
    /// A leader takes a peer's ReadIndex request as the confirmation of its leadership, although the two are not a quorum.
    ReadConfirmedByMinority,
    /// A leader offers entries that it has not fsynced.
    OfferBeforeFsync,
    /// A leader makes offers to a member with which it is not a quorum.
    OfferWithoutQuorum,
    /// A follower commits offered entries that it has not fsynced.
    OfferTakenBeforeFsync,
    /// A follower commits an offered index although its own entry there is of an earlier term.
    OfferOfOldTerm,
    /// A follower keeps an offer when the term changes.
    OfferSurvivesTerm,
    /// A read index covers only the leader's commit index.
    ReadIgnoresOffers,
    /// A round ends after one report, although another follower holds an offer too.
    OneReportEndsRound,
    /// A restarted follower reports its commit index as if it had forgotten nothing.
    ReportForgetsRestart,
    /// A follower hands out a provisional read index at once.
    ProvisionalIndexReleased,
}
