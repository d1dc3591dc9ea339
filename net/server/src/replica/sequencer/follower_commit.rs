//! Decides whether this member, as the leader, lets its followers commit entries themselves.

use crate::config::FollowerCommitPolicy;
use crate::metrics::{Count, TimedDisk, count};
use crate::replica::peer::Links;
use reeve_node::Node;
use reeve_raft::FollowerCommit;
use std::time::Duration;

/// An offer saves a follower the leader's round trip to its nearest voter. Below this, the saving is not worth the extra messages,
/// or the wait of reads for entries that are being fsynced.
const MIN_ROUND_TRIP: Duration = Duration::from_micros(500);

/// Applies `--follower-commit` to the node, and publishes its metric.
pub(super) struct FollowerCommitSwitch {
    policy: FollowerCommitPolicy,
    counted_entries: u64,
}

impl FollowerCommitSwitch {
    pub(super) fn new(policy: FollowerCommitPolicy) -> Self {
        FollowerCommitSwitch {
            policy,
            counted_entries: 0,
        }
    }

    pub(super) fn tick(&mut self, node: &mut Node<TimedDisk>, links: &Links) {
        let voters = node.members().voters().iter();
        let round_trips = voters.filter_map(|voter| links.shortest_round_trip(*voter));
        node.set_follower_commit(mode(self.policy, round_trips.min()));

        let entries = node.consensus().follower_commits();
        count(Count::FollowerCommits, entries - self.counted_entries);
        self.counted_entries = entries;
    }
}

/// `nearest` is the round trip to the nearest connected voter.
fn mode(policy: FollowerCommitPolicy, nearest: Option<Duration>) -> FollowerCommit {
    match policy {
        FollowerCommitPolicy::Never => FollowerCommit::Off,
        FollowerCommitPolicy::Auto if nearest < Some(MIN_ROUND_TRIP) => FollowerCommit::Accept,
        FollowerCommitPolicy::Auto | FollowerCommitPolicy::Always => FollowerCommit::Offer,
    }
}
