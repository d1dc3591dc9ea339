//! Tracks which peers are reachable, and since when.

use reeve_raft::MemberId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// The reachability of each peer. The peer links update it, and any reactor can read it. Clones share their state.
///
/// A peer is active from when it accepts the connection for urgent messages (the prompt lane) until that connection closes or is
/// silent for several seconds.
#[derive(Clone, Debug, Default)]
pub(crate) struct Activity(Arc<Mutex<BTreeMap<MemberId, Option<Instant>>>>);

impl Activity {
    fn peers(&self) -> std::sync::MutexGuard<'_, BTreeMap<MemberId, Option<Instant>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Since when the peer has been reachable without interruption; `None` if it is not.
    pub(crate) fn active_since(&self, peer: MemberId) -> Option<Instant> {
        self.peers().get(&peer).copied().flatten()
    }

    /// The peers that are currently unreachable.
    pub(crate) fn unreachable(&self) -> Vec<MemberId> {
        let peers = self.peers();
        let unreachable = peers.iter().filter(|(_, since)| since.is_none());
        unreachable.map(|(peer, _)| *peer).collect()
    }

    /// Every peer, and whether it is reachable.
    pub(crate) fn all(&self) -> Vec<(MemberId, bool)> {
        let peers = self.peers();
        peers
            .iter()
            .map(|(peer, since)| (*peer, since.is_some()))
            .collect()
    }

    /// Whether the peer has been reachable for `duration` or longer.
    #[allow(dead_code, reason = "for the checks of membership changes")]
    pub(crate) fn has_been_active_for(&self, peer: MemberId, duration: Duration) -> bool {
        let since = self.active_since(peer);
        since.is_some_and(|since| since.elapsed() >= duration)
    }

    /// Whether this member and the peers that have been continuously reachable since `since` form a majority.
    pub(crate) fn has_had_quorum_since(&self, since: Instant) -> bool {
        let peers = self.peers();
        let reached = peers.values().flatten().filter(|from| **from <= since);
        (1 + reached.count()) * 2 > 1 + peers.len()
    }

    /// Replaces the set of tracked peers.
    pub(super) fn set_peers(&self, wanted: &BTreeSet<MemberId>) {
        let mut peers = self.peers();
        peers.retain(|peer, _| wanted.contains(peer));
        for peer in wanted {
            peers.entry(*peer).or_default();
        }
    }

    /// Marks a peer as reachable.
    pub(super) fn became_active(&self, peer: MemberId) {
        if let Some(since) = self.peers().get_mut(&peer) {
            since.get_or_insert_with(Instant::now);
        }
    }

    /// Marks a peer as unreachable.
    pub(super) fn became_inactive(&self, peer: MemberId) {
        if let Some(since) = self.peers().get_mut(&peer) {
            *since = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quorum_counts_this_member_and_continuously_reachable_peers() {
        let activity = Activity::default();
        assert!(
            activity.has_had_quorum_since(Instant::now()),
            "a single member must be a quorum"
        );
        activity.set_peers(&BTreeSet::from([2, 3, 4, 5]));
        let before = Instant::now();
        std::thread::sleep(Duration::from_millis(2));
        activity.became_active(2);
        activity.became_active(3);
        let after = Instant::now();
        assert!(activity.has_had_quorum_since(after));
        assert!(!activity.has_had_quorum_since(before));
        activity.became_inactive(3);
        assert!(!activity.has_had_quorum_since(after));
        assert_eq!(activity.active_since(3), None);
        assert_eq!(activity.unreachable(), [3, 4, 5]);
        activity.set_peers(&BTreeSet::from([2]));
        assert!(activity.has_had_quorum_since(after));
        activity.became_active(9);
        assert_eq!(
            activity.active_since(9),
            None,
            "unknown peers must not be tracked"
        );
    }
}
