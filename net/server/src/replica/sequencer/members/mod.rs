//! The sequencer's reaction to membership changes: it updates the peer links, logs the change, and shuts down if this member was
//! removed.

mod member_log;

pub(crate) use member_log::report_own_removal;

use crate::config::Url;
use crate::metrics::TimedDisk;
use crate::replica::peer::{Links, PeerAddress};
use crate::replica::published::Published;
use reeve_engine::command::ALARM_FORMAT;
use reeve_engine::members::MemberRecord;
use reeve_node::{Node, Turn};
use std::rc::Rc;
use std::time::{Duration, Instant};

/// A removed member keeps running for `LINGER`, so that its last messages reach the others (etcd uses the same delay). If
/// `LINGER_TICKS` heartbeat intervals are longer, it runs for that long instead, so that a majority learns of the removal.
const LINGER: Duration = Duration::from_secs(1);
const LINGER_TICKS: u32 = 3;

fn linger(tick: Duration) -> Duration {
    LINGER.max(tick.saturating_mul(LINGER_TICKS))
}

/// The progress of this member's removal from the cluster.
enum Removal {
    NotRemoved,
    ShutdownAt(Instant),
    Reported,
}

pub(super) struct Membership {
    /// The peers known at bootstrap.
    known_members: Vec<MemberRecord>,
    linger: Duration,
    removal: Removal,
}

impl Membership {
    pub(super) fn new(
        node: &Node<TimedDisk>,
        known_members: Vec<MemberRecord>,
        tick: Duration,
        now: Instant,
    ) -> Self {
        // A member that was already removed at startup exits without lingering.
        let removal = if node.is_removed() {
            Removal::ShutdownAt(now)
        } else {
            Removal::NotRemoved
        };
        Membership {
            known_members,
            linger: linger(tick),
            removal,
        }
    }

    /// Reacts to a possible change of the membership.
    pub(super) fn sync(
        &mut self,
        node: &Node<TimedDisk>,
        links: &Rc<Links>,
        published: &Published,
    ) {
        self.connect(node, links, published);
        if node.is_removed() {
            self.schedule_shutdown(self.linger);
        }
    }

    /// Updates the peer links to match the membership. Until this member has applied its own addition, it also connects to the
    /// peers that it knew at bootstrap, because it needs them to receive the Raft log.
    pub(super) fn connect(&self, node: &Node<TimedDisk>, links: &Rc<Links>, published: &Published) {
        let table = node.member_records();
        let own = node.consensus().id();
        let mut members: Vec<&MemberRecord> = table.members.values().collect();
        if !table.members.contains_key(&own) {
            let unknown = |member: &&MemberRecord| {
                !table.members.contains_key(&member.id) && !table.removed.contains(&member.id)
            };
            members.extend(self.known_members.iter().filter(unknown));
        }

        let voters = members.iter().filter(|member| !member.learner);
        let voters = voters.map(|member| member.id).collect();
        published.foreign.set_voters(voters);
        links.set_peers(members.into_iter().map(address).collect());
        links.set_removed(table.removed.iter().copied());
    }

    /// Schedules the shutdown of this member, which was removed from the cluster. Only the first call counts.
    pub(super) fn schedule_shutdown(&mut self, delay: Duration) {
        if matches!(self.removal, Removal::NotRemoved) {
            self.removal = Removal::ShutdownAt(Instant::now() + delay);
        }
    }

    /// Returns true once, when this member was removed and its shutdown is due.
    pub(super) fn take_due_shutdown(&mut self) -> bool {
        let is_due = matches!(self.removal, Removal::ShutdownAt(at) if Instant::now() >= at);
        if is_due {
            self.removal = Removal::Reported;
        }
        is_due
    }
}

/// Logs the membership changes that the node has applied or rejected in this turn.
pub(super) fn log_changes(node: &Node<TimedDisk>, turn: &mut Turn) {
    for changed in turn.members.drain(..) {
        member_log::report(node.consensus().id(), &changed, node.member_records());
    }
}

/// Publishes the diverged members for which no alarm can be replicated, because the cluster has not agreed on a format
/// yet, as while a member has never started.
pub(super) fn publish_diverged(node: &Node<TimedDisk>, published: &Published) {
    let has_alarms = node.agreed_format() >= ALARM_FORMAT;
    let diverged = node.differing_members().filter(|_| !has_alarms);
    *published.diverged_members() = diverged.collect();
}

/// A member's ID and parsed peer URLs.
fn address(member: &MemberRecord) -> PeerAddress {
    let urls = member
        .peer_urls
        .iter()
        .filter_map(|url| Url::parse(url).ok());
    PeerAddress {
        member: member.id,
        urls: urls.collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removed_member_lingers_for_several_heartbeats() {
        assert_eq!(linger(Duration::from_millis(100)), LINGER);
        let slow = linger(Duration::from_secs(1));
        assert_eq!(slow, Duration::from_secs(3));
    }
}
