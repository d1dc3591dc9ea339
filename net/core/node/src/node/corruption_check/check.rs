//! The digests that one check has collected, and the rules for comparing them.

use reeve_engine::mvcc::Digest;
use reeve_raft::MemberId;
use std::collections::{BTreeMap, BTreeSet};

/// Ticks after which a check ends without the members that have not responded.
pub(super) const CHECK_TIMEOUT_TICKS: u64 = 20;

/// Ticks after which unanswered requests are resent.
pub(super) const RETRY_TICKS: u64 = 2;

#[derive(Debug)]
pub(super) struct Check {
    pub(super) index: u64,
    pub(super) start_tick: u64,
    /// The tick at which unanswered requests are resent.
    pub(super) due_tick: u64,
    pub(super) digests: BTreeMap<MemberId, Digest>,
    /// The members reported so far in this check.
    pub(super) reported_members: BTreeSet<MemberId>,
}

/// The digest of a majority of voters, if there is one.
pub(super) fn majority(
    digests: &BTreeMap<MemberId, Digest>,
    voters: &[MemberId],
) -> Option<Digest> {
    let voter_digests = || voters.iter().filter_map(|voter| digests.get(voter));
    let has_majority = |digest: &&Digest| {
        voter_digests().filter(|other| other == digest).count() > voters.len() / 2
    };
    voter_digests().find(has_majority).copied()
}

/// Whether two digests are comparable and unequal.
pub(super) fn digests_differ(one: Digest, other: Digest) -> bool {
    one.since == other.since && one.value != other.value
}

impl Check {
    /// The voters that differ from each other; empty unless a majority of voters has responded. Differences among learners or
    /// within a minority must not block the cluster.
    pub(super) fn split(&self, voters: &[MemberId]) -> BTreeSet<MemberId> {
        let known = |voter: &MemberId| Some((*voter, *self.digests.get(voter)?));
        let answered: Vec<(MemberId, Digest)> = voters.iter().filter_map(known).collect();
        if answered.len() <= voters.len() / 2 {
            return BTreeSet::new();
        }
        let differs = |(_, one): &&(MemberId, Digest)| {
            let mut others = answered.iter();
            others.any(|(_, other)| digests_differ(*one, *other))
        };
        let differing = answered.iter().filter(differs);
        differing.map(|(voter, _)| *voter).collect()
    }

    /// The members that have this digest, and those that have a different one.
    pub(super) fn partition_by_digest(&self, digest: Digest) -> (Vec<MemberId>, Vec<MemberId>) {
        let members_where = |wanted: fn(Digest, Digest) -> bool| {
            let members = self.digests.iter();
            let members = members.filter(|(_, other)| wanted(**other, digest));
            members.map(|(member, _)| *member).collect()
        };
        (
            members_where(|one, other| one == other),
            members_where(digests_differ),
        )
    }
}
