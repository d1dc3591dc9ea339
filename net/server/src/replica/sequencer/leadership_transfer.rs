//! Leadership transfer at shutdown, so that the cluster is not without a leader for an election timeout. The log lines match
//! etcd's.

use crate::metrics::TimedDisk;
use crate::replica::peer::Activity;
use reeve_node::Node;
use reeve_raft::{MemberId, PeerStatus, Raft};
use std::cmp::Reverse;
use std::time::{Duration, Instant};

/// The state of the leadership transfer at shutdown.
#[derive(Clone, Copy, Debug)]
enum TransferState {
    /// Shutdown has not been requested.
    NotStarted,
    /// A transfer to member `to` is in progress.
    InProgress { to: MemberId, since: Instant },
    /// The transfer has finished, failed or been skipped.
    Done,
}

pub(super) struct LeadershipTransfer {
    state: TransferState,
    timeout: Duration,
}

impl LeadershipTransfer {
    pub(super) fn new(timeout: Duration) -> Self {
        let state = TransferState::NotStarted;
        LeadershipTransfer { state, timeout }
    }

    /// Starts the transfer or checks its progress. Called in every iteration of the sequencer's loop during shutdown.
    pub(super) fn drive(&mut self, node: &mut Node<TimedDisk>, activity: &Activity, now: Instant) {
        match self.state {
            TransferState::NotStarted => self.state = start(node, activity, now),
            TransferState::InProgress { to, since } => {
                if check_end(node.consensus(), to, now - since, self.timeout) {
                    self.state = TransferState::Done;
                }
            }
            TransferState::Done => {}
        }
    }

    /// Whether shutdown has to wait for the transfer.
    pub(super) fn is_in_progress(&self) -> bool {
        matches!(self.state, TransferState::InProgress { .. })
    }
}

fn start(node: &mut Node<TimedDisk>, activity: &Activity, now: Instant) -> TransferState {
    node.report_shutdown();

    let own = node.consensus().id();
    let local = format!("{own:x}");
    if !node.consensus().is_leader() {
        crate::info!(
            "skipped leadership transfer; local server is not leader",
            "local-member-id" => local,
        );
        return TransferState::Done;
    }
    if node.members().voters().len() == 1 {
        crate::info!(
            "skipped leadership transfer for single voting member cluster",
            "local-member-id" => local,
        );
        return TransferState::Done;
    }

    let peers = node.consensus().peers();
    let order = |peer: &PeerStatus| node.successor_order(peer);
    let transferee = transferee(peers, order, |member| activity.active_since(member));
    let begun = transferee.filter(|to| node.transfer_leadership(*to).is_ok());
    let Some(to) = begun else {
        crate::warn!(
            "leadership transfer failed: no other voter can be reached",
            "local-member-id" => local,
        );
        return TransferState::Done;
    };
    crate::info!(
        "leadership transfer starting",
        "local-member-id" => local,
        "transferee-member-id" => format!("{to:x}"),
    );
    TransferState::InProgress { to, since: now }
}

/// Returns whether the transfer has finished or timed out, and logs which.
fn check_end(raft: &Raft, to: MemberId, took: Duration, timeout: Duration) -> bool {
    let local = format!("{:x}", raft.id());
    if !raft.is_leader() && raft.leader().is_some() {
        crate::info!(
            "leadership transfer finished",
            "local-member-id" => local,
            "transferee-member-id" => format!("{to:x}"),
            "took" => took,
        );
        return true;
    }
    if took < timeout {
        return false;
    }
    crate::warn!(
        "leadership transfer failed: the transferee did not take over in time",
        "local-member-id" => local,
        "transferee-member-id" => format!("{to:x}"),
        "took" => took,
    );
    true
}

/// Picks the transferee: the reachable voter with the longest log, because writes are blocked until the transferee has caught up.
/// This also avoids a member with a full or slow disk, whose log lags. Ties go to a member that has responded since the last quorum
/// check, and then to the member that has been continuously reachable the longest. Leader ranks (`order`) come before all of
/// that.
fn transferee(
    peers: impl Iterator<Item = PeerStatus>,
    order: impl Fn(&PeerStatus) -> u64,
    reachable_since: impl Fn(MemberId) -> Option<Instant>,
) -> Option<MemberId> {
    let voters = peers.filter(|peer| !peer.learner);
    let reachable = voters.filter_map(|peer| {
        let since = Reverse(reachable_since(peer.member)?);
        Some((
            Reverse(order(&peer)),
            peer.matched,
            peer.active,
            since,
            Reverse(peer.member),
        ))
    });
    let (.., Reverse(transferee)) = reachable.max()?;
    Some(transferee)
}

#[cfg(test)]
mod tests {
    use super::*;
    use reeve_raft::PeerPhase;

    #[test]
    fn the_transferee_is_the_reachable_voter_with_the_longest_log() {
        let begin = Instant::now();
        let peer = |member, matched| PeerStatus {
            member,
            learner: false,
            matched,
            next: matched + 1,
            phase: PeerPhase::Replicate,
            active: true,
            inflight_bytes: 0,
        };
        // In this test, members with lower IDs have been reachable for longer.
        let seconds = |member: MemberId| Some(begin + Duration::from_secs(member));
        let of = |peers: &[PeerStatus]| transferee(peers.iter().copied(), |_| 0, seconds);
        assert_eq!(of(&[]), None);
        assert_eq!(of(&[peer(2, 10), peer(3, 90), peer(4, 50)]), Some(3));
        assert_eq!(of(&[peer(4, 90), peer(3, 90), peer(2, 10)]), Some(3));
        let learner = PeerStatus {
            learner: true,
            ..peer(3, 90)
        };
        let silent = |peer| PeerStatus {
            active: false,
            ..peer
        };
        assert_eq!(of(&[peer(2, 10), learner]), Some(2));
        assert_eq!(of(&[learner]), None);
        assert_eq!(of(&[silent(peer(2, 10)), peer(4, 10)]), Some(4));
        assert_eq!(of(&[silent(peer(2, 90)), peer(4, 10)]), Some(2));
        let cut_off = |member| Some(begin).filter(|_| member != 3);
        let peers = [peer(2, 10), peer(3, 90)];
        assert_eq!(transferee(peers.into_iter(), |_| 0, cut_off), Some(2));
        let by_id = |peer: &PeerStatus| peer.member;
        assert_eq!(transferee(peers.into_iter(), by_id, seconds), Some(2));
    }
}
