//! The cluster, its network, its clients and its clock.

use std::collections::{BTreeMap, BTreeSet};

use reeve_raft::{Body, LogRead, MemberId, Message, Role};

use super::checks::Checks;
use super::options::{MILLISECOND, Options, SECOND, TICK};
use super::random::Random;
use super::summary::Summary;
use crate::support::{Host, Machine, configuration};

pub(crate) enum Event {
    Tick(MemberId),
    Deliver(Box<Message>, Option<Machine>),
    Flushed {
        id: MemberId,
        incarnation: u64,
        writes: usize,
    },
    Apply {
        id: MemberId,
        incarnation: u64,
    },
    LogRead {
        id: MemberId,
        incarnation: u64,
        read: LogRead,
    },
    MakeSnapshot {
        id: MemberId,
        incarnation: u64,
        peer: MemberId,
    },
    Restart(MemberId),
    Propose,
    Read,
    Fault(Fault),
    Heal(MemberId, MemberId),
    /// Partitions a member, in addition to the scheduled partitions.
    Cut(MemberId),
    Depose(MemberId),
    /// Sends a burst of proposals to one member.
    Burst(MemberId),
    /// Crashes a member, unless it has restarted since.
    Die {
        id: MemberId,
        incarnation: u64,
    },
}

#[derive(Clone, Copy)]
pub(crate) enum Fault {
    Crash,
    Partition,
    Pause,
    Change,
    Transfer,
    Compact,
    ControlCall,
}

pub(crate) struct Node {
    pub(crate) host: Host,
    /// Counts restarts, so that events meant for an earlier process can be ignored.
    pub(crate) incarnation: u64,
    /// This member's clock runs at `clock_rate_permille` / 1000 of the true speed.
    pub(crate) clock_rate_permille: u64,
    pub(crate) paused_until: u64,
    flushing: bool,
    applying: bool,
    /// The commit index up to which durability on a majority has been checked.
    checked_index: u64,
    /// The entries that this process has committed on an offer, as of that check.
    follower_commits: u64,
    /// Pending reads, with the minimum index that each must see.
    pub(crate) reads: BTreeMap<u64, u64>,
}

pub(crate) struct World {
    pub(crate) options: Options,
    pub(crate) random: Random,
    pub(crate) now: u64,
    queue: BTreeMap<(u64, u64), Event>,
    sequence: u64,
    pub(crate) nodes: BTreeMap<MemberId, Node>,
    pub(crate) cuts: BTreeSet<(MemberId, MemberId)>,
    pub(crate) checks: Checks,
    pub(crate) summary: Summary,
    /// Whether the run is in its final phase, in which no faults are injected.
    pub(crate) faults_stopped: bool,
    /// Data of snapshots by sender, recipient and index.
    snapshots: BTreeMap<(MemberId, MemberId, u64), Machine>,
    pub(crate) counter: u64,
}

impl World {
    pub(crate) fn new(options: Options) -> Self {
        let mut world = Self {
            random: Random::new(options.seed ^ 0xfeed),
            now: 0,
            queue: BTreeMap::new(),
            sequence: 0,
            nodes: BTreeMap::new(),
            cuts: BTreeSet::new(),
            checks: Checks::default(),
            summary: Summary::default(),
            faults_stopped: false,
            snapshots: BTreeMap::new(),
            counter: 0,
            options,
        };
        for id in world.options.all() {
            let mut config = world.options.config.clone();
            config.id = id;
            config.seed = world.random.next();
            let mut host = Host::new(config, configuration(&world.options.initial_voters(), &[]));
            host.set_follower_commit(world.options.follower_commit(id));
            let clock_rate_permille = world.random.between(950, 1050);
            world.nodes.insert(
                id,
                Node {
                    host,
                    incarnation: 0,
                    clock_rate_permille,
                    paused_until: 0,
                    flushing: false,
                    applying: false,
                    checked_index: 0,
                    follower_commits: 0,
                    reads: BTreeMap::new(),
                },
            );
            let first = world.random.below(TICK);
            world.schedule(first, Event::Tick(id));
        }
        world.schedule(0, Event::Propose);
        world.schedule(0, Event::Read);
        world.schedule_faults();
        world
    }

    pub(crate) fn schedule(&mut self, delay: u64, event: Event) {
        self.sequence += 1;
        self.queue.insert((self.now + delay, self.sequence), event);
    }

    pub(crate) fn run(mut self) -> Result<Summary, String> {
        match self.run_phases() {
            Ok(()) => Ok(self.summary),
            Err(finding) => Err(format!("{finding}\n{}", self.describe())),
        }
    }

    /// The members' states, for a failure report.
    fn describe(&self) -> String {
        let mut text = format!("at {} ms; {:?}\n", self.now / MILLISECOND, self.options);
        for (id, node) in &self.nodes {
            match &node.host.raft {
                Some(raft) => {
                    text += &format!(
                        "{id}: {:?} {:?} last {:?} start {:?} applied {} durable {} {:?}\n",
                        raft.leadership(),
                        raft.hard_state(),
                        raft.last_point(),
                        raft.start_point(),
                        raft.applied_index(),
                        raft.durable_index(),
                        raft.configuration(),
                    )
                }
                None => text += &format!("{id}: down\n"),
            }
        }
        text
    }

    fn run_phases(&mut self) -> Result<(), String> {
        for id in self.options.all() {
            self.drain_output(id)?;
        }
        let end = self.options.fault_duration;
        self.run_until(end)?;
        self.end_faults()?;
        // Allow time for an election, and then for all members to catch up.
        self.run_until(end + 29 * SECOND)?;
        let last_request = self.counter;
        self.run_until(end + 30 * SECOND)?;
        self.check_reads_finish(last_request)?;
        self.check_recovery()
    }

    fn run_until(&mut self, end: u64) -> Result<(), String> {
        while let Some(((time, _), event)) = self.queue.pop_first() {
            self.now = time;
            self.summary.events += 1;
            self.handle(event)?;
            if time >= end {
                break;
            }
        }
        Ok(())
    }

    fn handle(&mut self, event: Event) -> Result<(), String> {
        match event {
            Event::Tick(id) => self.tick(id),
            Event::Deliver(message, data) => self.deliver(*message, data),
            Event::Flushed {
                id,
                incarnation,
                writes,
            } => self.with_live(id, incarnation, |node| {
                node.flushing = false;
                node.host.flush(writes);
            }),
            Event::Apply { id, incarnation } => {
                let count = self.random.between(1, 20) as usize;
                self.with_live(id, incarnation, |node| {
                    node.applying = false;
                    node.host.apply(count);
                })
            }
            Event::LogRead {
                id,
                incarnation,
                read,
            } => {
                self.summary.log_reads += 1;
                self.with_live(id, incarnation, |node| node.host.read_log(read))
            }
            Event::MakeSnapshot {
                id,
                incarnation,
                peer,
            } => self.make_snapshot(id, incarnation, peer),
            Event::Restart(id) => self.restart(id),
            Event::Propose => self.propose(),
            Event::Read => self.read(),
            Event::Fault(fault) => self.fault(fault),
            Event::Heal(from, to) => {
                self.cuts.remove(&(from, to));
                Ok(())
            }
            Event::Cut(id) => {
                if !self.faults_stopped {
                    self.partition(id);
                }
                Ok(())
            }
            Event::Burst(id) => {
                let count = self.random.between(1, 10);
                self.propose_to(id, count)
            }
            Event::Die { id, incarnation } => {
                let node = &self.nodes[&id];
                if !self.faults_stopped && node.incarnation == incarnation && node.host.is_up() {
                    self.crash_and_restart(id);
                }
                Ok(())
            }
            Event::Depose(id) => {
                self.depose(id);
                Ok(())
            }
        }
    }

    /// Runs an action on a member and then drains its output, unless the member has restarted. The output of a paused member is
    /// drained only after it resumes.
    fn with_live(
        &mut self,
        id: MemberId,
        incarnation: u64,
        act: impl FnOnce(&mut Node),
    ) -> Result<(), String> {
        let node = self.nodes.get_mut(&id).unwrap();
        if node.incarnation != incarnation || !node.host.is_up() {
            return Ok(());
        }
        act(node);
        self.drain_output(id)
    }

    fn tick(&mut self, id: MemberId) -> Result<(), String> {
        let node = self.nodes.get_mut(&id).unwrap();
        let (wait, clock_rate_permille) = (
            node.paused_until.saturating_sub(self.now),
            node.clock_rate_permille,
        );
        if wait == 0 && node.host.is_up() {
            node.host.raft().tick();
        }
        self.schedule(wait.max(TICK * 1000 / clock_rate_permille), Event::Tick(id));
        if wait == 0 {
            self.drain_output(id)
        } else {
            Ok(())
        }
    }

    fn deliver(&mut self, message: Message, data: Option<Machine>) -> Result<(), String> {
        let id = message.to;
        let node = self.nodes.get_mut(&id).unwrap();
        let wait = node.paused_until.saturating_sub(self.now);
        if wait > 0 {
            self.schedule(wait, Event::Deliver(Box::new(message), data));
            return Ok(());
        }
        if !node.host.is_up() {
            return Ok(());
        }
        self.summary.delivered += 1;
        let text = format!("{message:?}");
        node.host
            .step(message, data)
            .map_err(|error| format!("{error} for {text}"))?;
        self.drain_output(id)
    }

    /// Drains a member's output, checks it, and schedules the resulting events.
    pub(crate) fn drain_output(&mut self, id: MemberId) -> Result<(), String> {
        let node = self.nodes.get_mut(&id).unwrap();
        if !node.host.is_up() || node.paused_until > self.now {
            return Ok(());
        }
        let drained = node.host.drain();
        let raft = node.host.raft.as_ref().unwrap();
        if let Some(write) = &drained.wrote {
            self.checks.appended(raft, &write.entries)?;
            self.summary.installs += u64::from(write.install.is_some());
        }
        self.checks.committed(raft, &drained.committed)?;
        self.checks.observe(raft);
        if drained.leadership.is_some() {
            self.checks.leader(raft)?;
            self.summary.terms = self.summary.terms.max(raft.term());
        }
        self.checks.applied(id, &node.host.machine)?;
        for ready in &drained.reads {
            let floor = node.reads.remove(&ready.id).unwrap_or(0);
            self.summary.reads += 1;
            self.checks.read_index(id, ready.index, floor)?;
        }
        self.summary.refused += drained.refused.len() as u64;
        let has_taken_offer = raft.follower_commits() > node.follower_commits;
        self.check_durability(id)?;
        if has_taken_offer && self.maybe_forget_commit(id) {
            return Ok(());
        }
        if drained
            .leadership
            .is_some_and(|leadership| leadership.role == Role::Leader)
        {
            self.maybe_depose(id);
        }
        let incarnation = self.nodes[&id].incarnation;
        for read in drained.log_reads {
            let slowest = if self.faults_stopped { 1 } else { 10 };
            let delay = self.random.between(0, slowest * MILLISECOND);
            self.schedule(
                delay,
                Event::LogRead {
                    id,
                    incarnation,
                    read,
                },
            );
        }
        for peer in drained.snapshots_needed {
            let delay = self.random.between(0, 30 * MILLISECOND);
            self.schedule(
                delay,
                Event::MakeSnapshot {
                    id,
                    incarnation,
                    peer,
                },
            );
        }
        for message in drained.messages {
            self.transmit(message);
        }
        self.start_work(id);
        Ok(())
    }

    fn check_durability(&mut self, id: MemberId) -> Result<(), String> {
        let node = &self.nodes[&id];
        let raft = node.host.raft.as_ref().unwrap();
        if raft.role() == Role::Leader {
            for index in node.checked_index.max(raft.start_point().index) + 1..=raft.commit_index()
            {
                let term = raft.term_at(index).unwrap();
                let point = reeve_raft::LogPoint { index, term };
                self.checks
                    .durable(raft, point, |voter| &self.nodes[&voter].host.disk)?;
            }
        }
        let commit = raft.commit_index();
        let follower_commits = raft.follower_commits();
        if follower_commits > node.follower_commits {
            let term = raft.term_at(commit).unwrap();
            let point = reeve_raft::LogPoint {
                index: commit,
                term,
            };
            self.checks
                .durable_when_offered(raft, point, |voter| &self.nodes[&voter].host.disk)?;
            self.summary.follower_commits += follower_commits - node.follower_commits;
        }

        let trace = (commit, raft.term(), raft.last_point().index, id);
        let mixed = trace.0 ^ trace.1 << 20 ^ trace.2 << 40 ^ trace.3 << 60 ^ self.now;
        self.summary.trace = self.summary.trace.rotate_left(5).wrapping_add(mixed);
        let node = self.nodes.get_mut(&id).unwrap();
        (node.checked_index, node.follower_commits) = (commit, follower_commits);
        Ok(())
    }

    fn start_work(&mut self, id: MemberId) {
        let flush = self.random.between(1, self.options.flush);
        let apply = self.random.between(0, 3 * MILLISECOND);
        let node = self.nodes.get_mut(&id).unwrap();
        let incarnation = node.incarnation;
        let writes = node.host.pending.len();
        let start_flush = writes > 0 && !node.flushing;
        let start_apply = !node.host.to_apply.is_empty() && !node.applying;
        node.flushing |= start_flush;
        node.applying |= start_apply;
        if start_flush {
            if self.random.chance(self.options.fsync_crash_permille) {
                let crash_delay = self.random.between(0, flush);
                self.schedule(crash_delay, Event::Die { id, incarnation });
            }
            self.schedule(
                flush,
                Event::Flushed {
                    id,
                    incarnation,
                    writes,
                },
            );
        }
        if start_apply {
            self.schedule(apply, Event::Apply { id, incarnation });
        }
    }

    /// Sends a message, which may be randomly lost, duplicated or delayed.
    fn transmit(&mut self, message: Message) {
        let mut data = None;
        if let Body::Snapshot { point } = &message.body {
            data = self
                .snapshots
                .get(&(message.from, message.to, point.point.index))
                .cloned();
            assert!(
                data.is_some(),
                "a snapshot message was sent without snapshot data"
            );
        }
        let cut = self.cuts.contains(&(message.from, message.to));
        if cut || !self.faults_stopped && self.random.chance(self.options.loss_permille) {
            return;
        }
        if !self.faults_stopped && self.random.chance(self.options.repeat_permille) {
            let delay = self.delay();
            self.schedule(
                delay,
                Event::Deliver(Box::new(message.clone()), data.clone()),
            );
        }
        let delay = self.delay();
        self.schedule(delay, Event::Deliver(Box::new(message), data));
    }

    fn delay(&mut self) -> u64 {
        if self.faults_stopped {
            return self.random.between(100, MILLISECOND);
        }
        let usual = self.random.between(50, self.options.delay);
        let late = self.random.chance(self.options.late_permille);
        if late {
            usual * self.random.between(1, 100)
        } else {
            usual
        }
    }

    fn make_snapshot(
        &mut self,
        id: MemberId,
        incarnation: u64,
        peer: MemberId,
    ) -> Result<(), String> {
        let fails = !self.faults_stopped && self.random.chance(200);
        let node = self.nodes.get_mut(&id).unwrap();
        if node.incarnation != incarnation || !node.host.is_up() {
            return Ok(());
        }
        let mut made = None;
        if fails {
            node.host.raft().snapshot_failed(peer);
        } else {
            made = node.host.supply_snapshot(peer);
        }
        let Some(machine) = made else {
            return self.drain_output(id);
        };
        self.snapshots
            .insert((id, peer, machine.applied.index), machine);
        // The transport eventually notices that the transfer failed.
        self.schedule(
            SECOND,
            Event::MakeSnapshot {
                id,
                incarnation,
                peer,
            },
        );
        self.drain_output(id)
    }

    pub(crate) fn restart(&mut self, id: MemberId) -> Result<(), String> {
        let node = self.nodes.get_mut(&id).unwrap();
        if node.host.is_up() {
            return Ok(());
        }
        let last = node.host.disk.last_index();
        let tail = if self.random.chance(500) {
            0
        } else {
            self.random.between(0, last)
        };
        node.host.restart(tail);
        self.drain_output(id)
    }

    /// Crashes a member. Some of its unsynced writes may have reached the disk.
    pub(crate) fn crash(&mut self, id: MemberId) {
        let keep = self.random.pick(&[0, 0, 0, 1, 2]);
        let parts = if self.random.chance(300) {
            self.random.between(1, 5)
        } else {
            0
        };
        let node = self.nodes.get_mut(&id).unwrap();
        node.host.crash(keep, parts as usize);
        node.incarnation += 1;
        node.flushing = false;
        node.applying = false;
        node.checked_index = 0;
        node.follower_commits = 0;
        node.reads.clear();
        self.summary.crashes += 1;
    }

    /// Ends all faults and restarts the crashed members.
    fn end_faults(&mut self) -> Result<(), String> {
        self.faults_stopped = true;
        self.options.propose = self.options.propose.max(100 * MILLISECOND);
        self.cuts.clear();
        self.options.flush = MILLISECOND;
        for id in self.options.all() {
            self.nodes.get_mut(&id).unwrap().paused_until = 0;
            self.restart(id)?;
        }
        Ok(())
    }

    /// Checks that the leader's cluster has finished every read up to the ID `last`.
    fn check_reads_finish(&self, last: u64) -> Result<(), String> {
        let leaders = self
            .nodes
            .values()
            .filter_map(|node| node.host.raft.as_ref());
        let leader = leaders
            .filter(|raft| raft.is_leader())
            .max_by_key(|raft| raft.term());
        for id in leader
            .iter()
            .flat_map(|raft| raft.configuration().members())
        {
            if let Some((read, _)) = self.nodes[&id].reads.range(..=last).next() {
                return Err(format!("recovery: {id} has not finished read {read}"));
            }
        }
        Ok(())
    }

    /// Checks that there is a leader and that all members have caught up with it.
    fn check_recovery(&mut self) -> Result<(), String> {
        let leaders = self
            .nodes
            .values()
            .filter_map(|node| node.host.raft.as_ref());
        let Some(leader) = leaders
            .filter(|raft| raft.is_leader())
            .max_by_key(|raft| raft.term())
        else {
            return Err("recovery: no leader after the faults have ended".to_owned());
        };
        let committed = self.checks.committed_index();
        self.summary.committed = committed;
        let behind = committed.saturating_sub(200);
        for id in leader.configuration().members() {
            let machine = &self.nodes[&id].host.machine;
            if machine.applied.index < behind {
                return Err(format!(
                    "recovery: {id} is at {:?} of {committed}",
                    machine.applied
                ));
            }
        }
        let start = self.options.fault_duration;
        if committed < (self.now - start) / self.options.propose.max(1) / 20 {
            return Err(format!("recovery: only {committed} entries were committed"));
        }
        Ok(())
    }
}
