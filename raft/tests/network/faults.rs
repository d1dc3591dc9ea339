//! Injected faults and operator actions.

use reeve_raft::{ChangeKind, ConfigurationChange, MemberId};

use super::options::{MILLISECOND, SECOND};
use super::world::{Event, Fault, World};

impl World {
    pub(crate) fn schedule_faults(&mut self) {
        for fault in [
            Fault::Crash,
            Fault::Partition,
            Fault::Pause,
            Fault::Change,
            Fault::Transfer,
            Fault::Compact,
            Fault::ControlCall,
        ] {
            self.schedule_fault(fault);
        }
    }

    fn schedule_fault(&mut self, fault: Fault) {
        let every = match fault {
            Fault::Crash => self.options.crash,
            Fault::Partition => self.options.partition,
            Fault::Pause => self.options.pause,
            Fault::Change => self.options.change,
            Fault::Transfer => self.options.transfer,
            Fault::Compact => self.options.compact,
            Fault::ControlCall => self.options.control_call,
        };
        if every > 0 {
            let delay = self.random.between(every / 4, every * 2);
            self.schedule(delay, Event::Fault(fault));
        }
    }

    pub(crate) fn fault(&mut self, fault: Fault) -> Result<(), String> {
        if self.faults_stopped && !matches!(fault, Fault::Compact) {
            return Ok(());
        }
        self.schedule_fault(fault);
        let mut id = self.random.pick(&self.options.all());
        if self.random.chance(300) {
            id = self.some_leader().unwrap_or(id);
        }
        match fault {
            Fault::Crash => self.crash_some(id),
            Fault::Partition if self.random.chance(300) => self.freeze_leader_with(id),
            Fault::Partition => self.partition(id),
            Fault::Pause => {
                let until = self.now + self.random.between(10 * MILLISECOND, 2 * SECOND);
                self.nodes.get_mut(&id).unwrap().paused_until = until;
                self.summary.pauses += 1;
            }
            Fault::Change => return self.change(),
            Fault::Transfer => return self.transfer(id),
            Fault::Compact => return self.compact(id),
            Fault::ControlCall => return self.control_call(id),
        }
        Ok(())
    }

    /// Sometimes crashes or partitions a newly elected leader.
    pub(crate) fn maybe_depose(&mut self, id: MemberId) {
        if !self.faults_stopped && self.random.chance(self.options.depose_permille) {
            let delay = self.random.between(0, 3 * self.options.delay);
            self.schedule(delay, Event::Depose(id));
            if self.random.chance(500) {
                self.schedule(delay / 2, Event::Burst(id));
            }
        }
    }

    /// Sometimes restarts a follower that has just committed on an offer. Returns whether it did.
    pub(crate) fn maybe_forget_commit(&mut self, id: MemberId) -> bool {
        let permille = self.options.offer_crash_permille;
        let restarts = !self.faults_stopped && permille > 0 && self.random.chance(permille);
        if restarts {
            self.crash(id);
            self.schedule(0, Event::Restart(id));
        }
        restarts
    }

    /// Deposes a leader by crashing or partitioning it.
    pub(crate) fn depose(&mut self, id: MemberId) {
        if self.faults_stopped {
            return;
        }
        if self.random.chance(500) {
            self.crash_some(id);
        } else {
            let length = self.random.between(50 * MILLISECOND, SECOND / 2);
            self.cut(&[id], (true, true), length);
        }
    }

    /// Crashes one member, or sometimes all of them.
    fn crash_some(&mut self, id: MemberId) {
        let all = self.random.chance(100);
        for victim in self.options.all() {
            let is_victim = victim == id || all;
            if is_victim && self.nodes[&victim].host.is_up() {
                self.crash_and_restart(victim);
            }
        }
    }

    /// Crashes a member and restarts it after a random delay.
    pub(crate) fn crash_and_restart(&mut self, id: MemberId) {
        self.crash(id);
        let longest = self.random.pick(&[20 * MILLISECOND, SECOND]);
        let downtime = self.random.between(MILLISECOND, longest);
        self.schedule(downtime, Event::Restart(id));
    }

    pub(crate) fn partition(&mut self, id: MemberId) {
        let all = self.options.all();
        let side: Vec<MemberId> = match self.random.below(3) {
            0 => vec![id],
            _ => all
                .iter()
                .copied()
                .filter(|_| self.random.chance(500))
                .collect(),
        };
        let directions =
            self.random
                .pick(&[(true, true), (true, true), (true, false), (false, true)]);
        let longest = self.random.pick(&[SECOND / 3, 2 * SECOND]);
        let length = self.random.between(50 * MILLISECOND, longest);
        self.cut(&side, directions, length);
    }

    /// Pauses the leader and `partner` for long enough that the others can elect a leader. The two resume in the old term, and can
    /// reach only each other.
    fn freeze_leader_with(&mut self, partner: MemberId) {
        let Some(leader) = self.some_leader() else {
            return self.partition(partner);
        };
        let length = self.random.between(SECOND / 4, SECOND);
        for id in [leader, partner] {
            self.nodes.get_mut(&id).unwrap().paused_until = self.now + length;
        }
        self.cut(&[leader, partner], (true, true), length + SECOND / 4);
    }

    /// Cuts the links between the members in `side` and all others for `length` microseconds: outgoing if `out`, incoming if
    /// `back`.
    fn cut(&mut self, side: &[MemberId], (out, back): (bool, bool), length: u64) {
        self.summary.cuts += 1;
        for &one in side {
            for other in self
                .options
                .all()
                .into_iter()
                .filter(|other| !side.contains(other))
            {
                for (cut, from, to) in [(out, one, other), (back, other, one)] {
                    if cut && self.cuts.insert((from, to)) {
                        self.schedule(length, Event::Heal(from, to));
                    }
                }
            }
        }
    }

    /// A random running member that considers itself the leader. It may already have been deposed.
    pub(crate) fn some_leader(&mut self) -> Option<MemberId> {
        let leaders: Vec<_> = self
            .nodes
            .values()
            .filter(|node| node.paused_until <= self.now)
            .filter_map(|node| node.host.raft.as_ref())
            .filter(|raft| raft.is_leader())
            .map(reeve_raft::Raft::id)
            .collect();
        (!leaders.is_empty()).then(|| self.random.pick(&leaders))
    }

    /// Proposes one or more membership changes, and sometimes partitions the cluster soon after.
    fn change(&mut self) -> Result<(), String> {
        let Some(leader) = self.some_leader() else {
            return Ok(());
        };
        for _ in 0..self.random.between(1, 3) {
            let member = self.random.pick(&self.options.all());
            let kind = self.random.pick(&[
                ChangeKind::AddVoter,
                ChangeKind::AddVoter,
                ChangeKind::AddLearner,
                ChangeKind::Remove,
                ChangeKind::Update,
            ]);
            let raft = self.nodes.get_mut(&leader).unwrap().host.raft();
            let change = ConfigurationChange {
                kind,
                member,
                context: bytes::Bytes::new(),
            };
            if raft.propose_configuration(&change).is_ok() {
                self.summary.changes += 1;
            }
        }
        if self.options.partition > 0 && self.random.chance(500) {
            let delay = self
                .random
                .between(0, 4 * self.options.delay + self.options.flush);
            self.schedule(delay, Event::Cut(leader));
        }
        self.drain_output(leader)
    }

    fn transfer(&mut self, to: MemberId) -> Result<(), String> {
        let Some(leader) = self.some_leader() else {
            return Ok(());
        };
        let raft = self.nodes.get_mut(&leader).unwrap().host.raft();
        if raft.transfer_leadership(to).is_ok() {
            self.summary.transfers += 1;
            if self.random.chance(300) {
                // The leader and one other member do not hear of the election, and keep talking to each other.
                let partner = self.random.pick(&self.options.all());
                self.cut(&[leader, partner], (false, true), SECOND / 3);
            }
        }
        self.drain_output(leader)
    }

    fn compact(&mut self, id: MemberId) -> Result<(), String> {
        let keep = self.random.pick(&[0, 3, 50]);
        let node = self.nodes.get_mut(&id).unwrap();
        if node.host.is_up() && node.paused_until <= self.now && node.host.checkpoint() {
            node.host.compact(keep);
        }
        self.drain_output(id)
    }

    /// Calls the core's reporting and control methods at arbitrary moments.
    fn control_call(&mut self, id: MemberId) -> Result<(), String> {
        let peer = self.random.pick(&self.options.all());
        let kind = self.random.below(4);
        let node = self.nodes.get_mut(&id).unwrap();
        if !node.host.is_up() || node.paused_until > self.now {
            return Ok(());
        }
        match kind {
            0 => node.host.raft().peer_unreachable(peer),
            1 => node.host.raft().snapshot_failed(peer),
            2 => node.host.raft().snapshot_finished(peer),
            _ => node.host.raft().campaign(),
        }
        self.drain_output(id)
    }
}
