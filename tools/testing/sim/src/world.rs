//! The simulation's event loop, which owns the members, the event queue and the virtual clock.

use super::checks::Checks;
use super::clients::Clients;
use super::faults::Fault;
use super::history;
use super::holders::{FIRST_HOLDER, Holder};
use super::member::{CORRUPT_PAGE, Member};
use super::network::{Envelope, HiddenReset};
use super::options::{MILLISECOND, Options, RECOVERY_PHASE, SECOND, TICK};
use super::random::Random;
use super::responses;
use super::summary::Summary;
use super::watches::Watcher;
use super::{Finding, SimResult, finding, users};
use reeve_engine::pages::{PageFault, PageSpace};
use reeve_raft::{ConfigurationState, MemberId};
use reeve_sim_checks::Ledger;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A pending page load. It reads from `space`, even if the member has replaced its store since the request.
pub(crate) struct Fetch {
    pub(crate) id: MemberId,
    pub(crate) incarnation: u64,
    pub(crate) space: Arc<PageSpace>,
    pub(crate) faults: Vec<PageFault>,
    /// Whether the pages are needed by background work or an outgoing snapshot, rather than for applying entries.
    pub(crate) is_background: bool,
}

/// A scheduled event.
pub(crate) enum Event {
    Tick(MemberId),
    Deliver(Box<Envelope>),
    /// A member runs a turn because it has work left or its pause has ended.
    Work(MemberId),
    /// A member runs a turn for throttled work that it had deferred.
    DeferredWork(MemberId),
    /// The pages that a member requested are loaded.
    Pages(Fetch),
    /// A member crashes, unless it has restarted since.
    Die {
        id: MemberId,
        incarnation: u64,
    },
    Restart(MemberId),
    /// A removed member stops permanently.
    Leave(MemberId),
    /// A member with a corrupt disk is replaced.
    Replace,
    /// A disk fault ends.
    RepairDisk(MemberId, Fault),
    /// The operator cleans up the membership after the faults have stopped.
    ReconcileMembership,
    /// A watcher takes its next step.
    Watch(usize),
    NextRequest(u64),
    RequestTimeout(u64),
    /// A member again proposes the commands that a leader rejected.
    ProposeParked(MemberId),
    Fault(Fault),
    Depose(MemberId),
    Heal(MemberId, MemberId),
    /// A member is notified that a peer is down.
    PeerDown {
        peer: MemberId,
        to: MemberId,
    },
}

pub(crate) struct World {
    pub(crate) options: Options,
    pub(crate) random: Random,
    pub(crate) now: u64,
    queue: BTreeMap<(u64, u64), Event>,
    sequence: u64,
    pub(crate) members: BTreeMap<MemberId, Member>,
    pub(crate) cuts: BTreeSet<(MemberId, MemberId)>,
    pub(crate) hidden_reset: HiddenReset,
    /// Members with a turn scheduled for deferred work.
    pub(crate) deferred: BTreeSet<MemberId>,
    pub(crate) clients: Clients,
    pub(crate) summary: Summary,
    /// Whether the recovery phase has begun.
    pub(crate) faults_stopped: bool,
    pub(crate) checks: Checks,
    pub(crate) ledger: Ledger,
    pub(crate) watchers: Vec<Watcher>,
    /// The revision that each member has published.
    pub(crate) published: BTreeMap<MemberId, i64>,
    /// When each member last became leader.
    pub(crate) elected_at: BTreeMap<MemberId, u64>,
    /// Members that an operator has added, and when.
    pub(crate) added_members: Vec<(u64, MemberId)>,
    /// Each membership, by the index of the entry that established it.
    pub(crate) configurations: BTreeMap<u64, ConfigurationState>,
}

impl World {
    pub(crate) fn new(options: Options) -> SimResult<Self> {
        let mut world = Self {
            random: Random::new(options.seed ^ 0xfeed),
            now: 0,
            queue: BTreeMap::new(),
            sequence: 0,
            members: BTreeMap::new(),
            cuts: BTreeSet::new(),
            hidden_reset: HiddenReset::default(),
            clients: Clients::default(),
            summary: Summary::default(),
            faults_stopped: false,
            checks: Checks::default(),
            ledger: Ledger::default(),
            watchers: Vec::new(),
            published: BTreeMap::new(),
            elected_at: BTreeMap::new(),
            deferred: BTreeSet::new(),
            added_members: Vec::new(),
            configurations: BTreeMap::new(),
            options,
        };
        for id in world.options.initial_members() {
            let member = Member::new(id, &world.options, &mut world.random);
            world.members.insert(id, member);
            let first = world.random.between(0, TICK);
            world.schedule(first, Event::Tick(id));
            world.start(id)?;
        }
        for client in 0..world.options.traffic.clients {
            world.schedule(SECOND, Event::NextRequest(client));
        }
        for holder in FIRST_HOLDER..FIRST_HOLDER + world.options.traffic.holders {
            let state = Holder::new(holder, world.options.has_lease_checkpoints);
            world.clients.holders.insert(holder, state);
            world.schedule(SECOND, Event::NextRequest(holder));
        }
        world.add_watchers();
        world.schedule_faults();
        Ok(world)
    }

    pub(crate) fn schedule(&mut self, delay: u64, event: Event) {
        self.sequence += 1;
        self.queue.insert((self.now + delay, self.sequence), event);
    }

    pub(crate) fn run(mut self) -> SimResult<Summary> {
        match self.run_phases() {
            Ok(()) => Ok(self.summary),
            Err(Finding(text)) => Err(Finding(format!("{text}\n{}", self.describe()))),
        }
    }

    fn run_phases(&mut self) -> SimResult {
        self.run_until(self.options.fault_phase)?;
        self.stop_faults()?;
        // A start on a slow disk advances that disk's clock, which stalls the disk until then.
        let disk_clocks = self.members.values().map(|member| member.device.now());
        let end = disk_clocks.fold(self.now, u64::max);
        self.run_until(end + RECOVERY_PHASE / 2)?;
        self.clients.stopped = true;
        if self.options.has_ranks {
            self.settle_ranks()?;
        } else {
            self.run_until(end + RECOVERY_PHASE)?;
        }
        self.check_recovery(end)?;
        self.summary
            .count_many("revisions", self.ledger.revision().unsigned_abs());
        let requests = &self.clients.requests;
        let causes = responses::check(requests, &mut self.ledger, self.options.skew_permille)?;
        self.summary
            .count_many("leases that expired with keys", causes.expiries);
        users::check(requests)?;
        self.check_watchers()
    }

    /// Describes the state of every member, for inclusion in a finding.
    fn describe(&self) -> String {
        let mut text = format!("at {} ms; {:?}\n", self.now / MILLISECOND, self.options);
        for (id, member) in &self.members {
            text += &match &member.running {
                None => format!(
                    "{id}: down, lost {} left {}\n",
                    member.is_lost, member.has_left
                ),
                Some(running) => {
                    let raft = running.node.consensus();
                    format!(
                        "{id}: {:?} {:?} last {:?} start {:?} applied {} durable {} paused until {} ms {:?} {:?}\n",
                        raft.leadership(),
                        raft.hard_state(),
                        raft.last_point(),
                        raft.start_point(),
                        raft.applied_index(),
                        raft.durable_index(),
                        member.paused_until / MILLISECOND,
                        running.node.state(),
                        raft.configuration(),
                    )
                }
            };
        }
        text
    }

    /// The time and member of the next disk completion.
    fn next_disk(&self) -> Option<(u64, MemberId)> {
        let active = self.members.values();
        let active = active.filter(|member| member.is_active(self.now));
        active
            .filter_map(|member| Some((member.device.next_due()?, member.id)))
            .min()
    }

    pub(crate) fn run_until(&mut self, end: u64) -> SimResult {
        loop {
            let next = self.queue.first_key_value().map(|((time, _), _)| *time);
            match (next, self.next_disk()) {
                (next, Some((due, id))) if next.is_none_or(|time| due < time) => {
                    if due >= end {
                        break;
                    }
                    self.now = self.now.max(due);
                    self.run_turn(id)?;
                }
                (Some(time), _) if time < end => {
                    self.now = time;
                    if let Some((_, event)) = self.queue.pop_first() {
                        self.handle(event)?;
                    }
                }
                _ => break,
            }
        }
        self.now = end;
        Ok(())
    }

    fn handle(&mut self, event: Event) -> SimResult {
        match event {
            Event::Tick(id) => self.tick(id),
            Event::Deliver(sent) => self.deliver(*sent),
            Event::Work(id) => self.run_turn(id),
            Event::DeferredWork(id) => {
                self.deferred.remove(&id);
                self.run_turn(id)
            }
            Event::Pages(fetch) => self.load_pages(fetch),
            Event::Die { id, incarnation } => {
                if self.members[&id].incarnation == incarnation && !self.faults_stopped {
                    self.crash(id);
                }
                Ok(())
            }
            Event::Restart(id) => self.start(id),
            Event::Leave(id) => {
                self.leave(id);
                Ok(())
            }
            Event::Replace => self.replace(),
            Event::RepairDisk(id, fault) => {
                self.repair_disk(id, fault);
                Ok(())
            }
            Event::ReconcileMembership => self.reconcile_membership(),
            Event::Watch(number) => self.watch(number),
            Event::NextRequest(client) => self.send_request(client),
            Event::RequestTimeout(number) => {
                self.time_out(number);
                Ok(())
            }
            Event::ProposeParked(id) => self.propose_parked(id),
            Event::Fault(fault) => self.fault(fault),
            Event::Depose(id) => {
                self.depose(id);
                Ok(())
            }
            Event::PeerDown { peer, to } => self.peer_down(peer, to),
            Event::Heal(from, to) => {
                self.cuts.remove(&(from, to));
                Ok(())
            }
        }
    }

    fn start(&mut self, id: MemberId) -> SimResult {
        let (seed, now) = (self.random.next(), self.now);
        let Some(member) = self.members.get_mut(&id) else {
            return Ok(());
        };
        if member.running.is_some() || member.is_gone() {
            return Ok(());
        }
        if let Err(reason) = member.start(&self.options, seed, now) {
            if member.disk_faults.is_full(now) {
                self.summary.count("failed starts on a full disk");
                self.schedule(SECOND, Event::Restart(id));
                return Ok(());
            }
            return self.stopped(id, &reason);
        }
        self.published.insert(
            id,
            member
                .running
                .as_ref()
                .map_or(0, |running| running.node.state().revision),
        );
        if member.disk_faults.must_crash.get() {
            self.summary.count("crashes during disk I/O");
            self.crash(id);
            return Ok(());
        }
        let ready = member.paused_until.saturating_sub(now);
        self.schedule(ready, Event::Work(id));
        Ok(())
    }

    fn tick(&mut self, id: MemberId) -> SimResult {
        let now = self.now;
        let Some(member) = self.members.get_mut(&id) else {
            return Ok(());
        };
        let interval = TICK * 1000 / member.clock_rate_permille;
        if member.is_active(now)
            && let Some(running) = &mut member.running
        {
            running.node.tick();
        }
        self.schedule(interval, Event::Tick(id));
        self.propose_parked(id)?;
        self.run_turn(id)
    }

    /// Loads the requested pages and runs a turn immediately, before they can be evicted again.
    fn load_pages(&mut self, fetch: Fetch) -> SimResult {
        let (id, now) = (fetch.id, self.now);
        let Some(member) = self
            .members
            .get_mut(&id)
            .filter(|member| member.incarnation == fetch.incarnation)
        else {
            return Ok(());
        };
        let paused_until = member.paused_until;
        if let Some(running) = &mut member.running {
            if paused_until > now {
                self.schedule(paused_until - now, Event::Pages(fetch));
                return Ok(());
            }
            let loaded = fetch.space.load_pages(&fetch.faults);
            // Ignore pages that were requested from a store that has since been replaced.
            let is_current = Arc::ptr_eq(&fetch.space, &running.space);
            if let Err(corruption) = loaded
                && is_current
            {
                return self.stopped(id, &format!("{CORRUPT_PAGE}: {corruption}"));
            }
            match (is_current, fetch.is_background) {
                (false, _) => {}
                (true, false) => running.node.pages_arrived(),
                (true, true) => running.node.background_pages_arrived(),
            }
        }
        self.run_turn(id)
    }

    /// Stops all faults and starts the recovery phase.
    fn stop_faults(&mut self) -> SimResult {
        self.faults_stopped = true;
        self.cuts.clear();
        for id in self.member_ids() {
            if let Some(member) = self.members.get_mut(&id) {
                member.paused_until = member.paused_until.min(self.now);
                member.disk_faults.max_latency.set(MILLISECOND);
                member.disk_faults.snapshot_latency.set(0);
                member.disk_faults.cancel_pending();
                member.disk_faults.snapshot_install_crash_permille.set(0);
                member.disk_faults.clear_disk_full(self.now);
                member.device.set_capacity(u64::MAX);
            }
            // Do not start a member that never joined the cluster.
            if self.members[&id].incarnation > 0 {
                self.start(id)?;
                self.run_turn(id)?;
            }
        }
        self.schedule(SECOND, Event::ReconcileMembership);
        Ok(())
    }

    /// Checks that there is exactly one leader, that all members have applied everything and have equal stores, and that requests
    /// succeed again.
    fn check_recovery(&mut self, faults_ended_at: u64) -> SimResult {
        let committed = self.checks.committed_index();
        let mut leaders = 0;
        let member_ids = self.configuration();
        for id in member_ids.members() {
            let member = &self.members[&id];
            let Some(running) = &member.running else {
                return Err(finding!("recovery: member {id} is down"));
            };
            let applied = running.node.status().applied;
            if applied != committed {
                return Err(finding!(
                    "recovery: member {id} has applied {applied} of {committed}"
                ));
            }
            let hash = running.hash()?;
            self.checks.hash(id, applied, hash)?;
            if !running.node.lessor().is_empty() {
                let left: Vec<i64> = running.node.lessor().ids().collect();
                return Err(finding!(
                    "recovery: leases {left:?} have not expired on {id}"
                ));
            }
            leaders += u64::from(running.node.consensus().is_leader());
        }
        if leaders != 1 {
            return Err(finding!(
                "recovery: {leaders} leaders after the faults stopped"
            ));
        }
        // Ignore requests sent within the snapshot timeout after the faults stopped. If a follower restarts during a snapshot
        // transfer, the leader retries only after this timeout. The follower never responds to requests whose entries that snapshot
        // covers. A learner may also need this long to catch up if messages are small and many are lost.
        let timeout = self.options.snapshots.patience_ticks * TICK;
        let recovered_by = faults_ended_at + 5 * SECOND + timeout;
        let late =
            |request: &&history::Request| request.sent_at > recovered_by && !request.was_behind;
        let requests = self.clients.requests.iter().filter(late);
        let unanswered: Vec<_> = requests.filter(|request| request.ended.is_none()).collect();
        let traffic = &self.options.traffic;
        let open = (traffic.clients + traffic.holders) as usize;
        if unanswered.len() > open {
            return Err(finding!(
                "recovery: {} requests without a response: {unanswered:?}",
                unanswered.len()
            ));
        }
        Ok(())
    }
}
