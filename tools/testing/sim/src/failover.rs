//! Tests fast failover, in which members are notified, correctly or not, that a peer is down.
//!
//! The server reports a peer as down only if its connections have closed and a new connection is refused. The simulator is harsher
//! and reports every connection reset, which tests how Raft handles false reports.

use super::options::{MILLISECOND, Options, SECOND};
use super::world::{Event, World};
use super::{Finding, SimResult, finding};
use reeve_raft::MemberId;

/// Incidents in one scripted run.
const INCIDENTS: u64 = 10;
/// Time between two incidents.
const INTERVAL: u64 = 4 * SECOND;

/// A fault that is injected into the leader of a healthy cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Incident {
    /// The leader's process is killed, which closes its connections.
    Kill,
    /// The leader loses power, so its peers get no notification.
    PowerLoss,
    /// The leader's connections to one follower are reset.
    ResetOne,
    /// The leader's connections to all followers are reset.
    ResetAll,
}

/// The effect of one incident.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Failover {
    /// Number of terms that began before the next incident.
    pub elections: u64,
    /// Milliseconds until a new leader had applied an entry of its term; `None` if the leader did not change.
    pub milliseconds: Option<u64>,
}

/// Runs ten incidents against a cluster with the server's default timers and no other faults. All the usual checks apply.
///
/// # Errors
/// [`Finding`].
pub fn run_incidents(seed: u64, voters: u64, incident: Incident) -> Result<Vec<Failover>, Finding> {
    let mut world = World::new(Options::healthy(seed, voters))?;
    world.run_until(INTERVAL)?;
    let outcomes = (0..INCIDENTS).map(|_| world.run_incident(incident));
    let outcomes = outcomes.collect::<SimResult<Vec<_>>>()?;
    world.run()?;
    Ok(outcomes)
}

impl World {
    fn run_incident(&mut self, incident: Incident) -> SimResult<Failover> {
        let leader = self.random_leader();
        let leader = leader.ok_or_else(|| finding!("a healthy cluster has no leader"))?;
        let (start, term) = (self.now, self.highest_term());
        match incident {
            Incident::Kill | Incident::PowerLoss => {
                let (is_killed, seed) = (incident == Incident::Kill, self.random.next());
                self.stop_member(leader, is_killed, seed, INTERVAL - SECOND);
            }
            Incident::ResetOne => self.reset_links(leader, false),
            Incident::ResetAll => self.reset_links(leader, true),
        }
        let mut milliseconds = None;
        for elapsed in 1..=INTERVAL / MILLISECOND {
            self.run_until(start + elapsed * MILLISECOND)?;
            let mut running = self.members.values().flat_map(|member| &member.running);
            if running.any(|running| running.node.state().applied_term > term) {
                milliseconds.get_or_insert(elapsed);
            }
        }
        Ok(Failover {
            elections: self.highest_term() - term,
            milliseconds,
        })
    }

    pub(crate) fn highest_term(&self) -> u64 {
        let running = self.members.values().flat_map(|member| &member.running);
        let terms = running.map(|running| running.node.consensus().term());
        terms.max().unwrap_or(0)
    }

    /// Resets the connections between a member and one or all of its peers. Both ends reconnect at once.
    pub(crate) fn reset_links(&mut self, id: MemberId, all: bool) {
        let mut peers = self.member_ids();
        peers.retain(|peer| *peer != id);
        if !all && !peers.is_empty() {
            peers = vec![self.random.pick(&peers)];
        }
        for peer in peers {
            self.summary.count("links reset");
            self.report_down(id, peer);
            self.report_down(peer, id);
        }
    }

    /// Tells `to` that `peer` is down, after the round trip of the refused connection.
    pub(crate) fn report_down(&mut self, peer: MemberId, to: MemberId) {
        if to != peer && !self.cuts.contains(&(peer, to)) {
            let delay = self.options.network.delay;
            let delay = self.random.between(delay, 3 * delay);
            self.schedule(delay, Event::PeerDown { peer, to });
        }
    }

    pub(crate) fn peer_down(&mut self, peer: MemberId, to: MemberId) -> SimResult {
        let now = self.now;
        let member = self.members.get_mut(&to);
        let member = member.filter(|member| member.is_active(now));
        if let Some(running) = member.and_then(|member| member.running.as_mut()) {
            running.node.peer_unreachable(peer);
            running.node.peer_down(peer);
        }
        self.run_turn(to)
    }
}
