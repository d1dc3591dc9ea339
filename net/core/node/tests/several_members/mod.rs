//! Clusters of nodes on simulated disks. The network delivers messages immediately unless a member is partitioned.

#![allow(clippy::unwrap_used)]

mod auto_compaction;
mod catch_up;
mod compaction_by_space;
mod corruption_check;
mod forwarding;
mod full_disks;
mod large_delete;
mod lease_checkpoints;
mod leases;
mod load;
mod membership;
mod progress;
mod quotas;
mod ranks;
mod sizes;
mod slow_disks;
mod slow_links;
mod snapshots;
mod space;
mod steady_state;

use bytes::Bytes;
use reeve_engine::apply::Applied;
use reeve_engine::btree::{Store, StoreOptions};
use reeve_engine::command::{
    Body, COMMAND_FORMAT, Compact, Encoder, Header, LeaseGrant, Put, RangeRequest, RequestId,
};
use reeve_engine::disk::Disk;
use reeve_engine::mvcc::{Budget, RangeTask};
use reeve_engine::pages::{PageSpace, create_page_file};
use reeve_engine::rows::run_to_end;
use reeve_engine::wal::{Identity, Wal, WalOptions};
use reeve_node::{
    AutoCompaction, CheckpointOptions, LeaseCheckpointOptions, LogRetention, MemberRecord, Node,
    NodeError, NodeMessage, NodeOptions, Planted, SnapshotOptions, StepRefusal, Turn,
    recover_page_files,
};
use reeve_raft::{
    ChangeKind, ConfigurationChange, EntryKind, LogPoint, MemberId, Message, SnapshotPoint,
};
use reeve_simulated_disk::{SimulatedDevice, SimulatedDisk, SimulatedPageFiles, SimulatedSource};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::Path;
use std::sync::Arc;

const TICK_MS: u64 = 100;

struct Member {
    node: Node<SimulatedDisk>,
    space: Arc<PageSpace>,
    turn: Turn,
    /// The `RequestId::member` value of this process.
    nonce: u64,
}

struct Cluster {
    devices: BTreeMap<MemberId, SimulatedDevice>,
    members: BTreeMap<MemberId, Member>,
    voters: Vec<MemberId>,
    partitioned: BTreeSet<MemberId>,
    /// The messages of this member are lost if they are larger than a packet.
    loses_large_packets: Option<MemberId>,
    /// The heartbeats of this member are lost.
    loses_heartbeats: Option<MemberId>,
    /// All messages of this member are lost, but it still receives.
    loses_messages: Option<MemberId>,
    dead: BTreeSet<MemberId>,
    keep_entries: u64,
    /// Entries after which an idle member starts a checkpoint.
    checkpoint_entries: u64,
    /// Bytes of WAL growth after which a checkpoint starts.
    checkpoint_log_bytes: u64,
    segment_bytes: u64,
    large_store_keys: u64,
    /// Changes the options of each node that starts.
    adjust_options: fn(&mut NodeOptions),
    /// The largest size of a page file, and the size of its cache.
    range_bytes: u64,
    cache_bytes: u64,
    /// The free disk space that the members are told.
    free_bytes: Option<u64>,
    /// The pages that background work needs are loaded only at multiples of this time.
    background_load_ms: u64,
    /// If set, the members follow their load, with segments of at least this length.
    shortest_segment: Option<u64>,
    now_ms: u64,
    sequence: u64,
    notices: Vec<String>,
    reports: Vec<String>,
    /// One in this many node messages (peer messages outside Raft) is lost, and as many are duplicated; 0 for none.
    lose_one_in: u64,
    /// Pairs of sender and node message kind for which every node message is lost.
    drop_filters: BTreeSet<(MemberId, u8)>,
    /// If set, bulk node messages wait here with their senders, until the test delivers them.
    bulk_queue: Option<VecDeque<(MemberId, NodeMessage)>>,
    node_messages: u64,
    /// Whether node messages are corrupted in transit.
    corrupts_node_messages: bool,
    corrupted_node_messages: u64,
    /// A member that is expected to hit a fatal error. The error stops the member instead of failing the test.
    may_fail: Option<MemberId>,
    refused: Vec<RequestId>,
    encoder: Encoder,
    /// Members with a different command format from this release's.
    formats: BTreeMap<MemberId, u64>,
    /// The member to start with `force_new_cluster`.
    forced: Option<MemberId>,
    /// What the host does with a member's files before it starts the node.
    before_start: fn(&mut Wal, &Store, &mut SimulatedDisk),
    comparison_ticks: u64,
    auto_compaction: Option<AutoCompaction>,
    apply_bytes: u64,
    recovered_bytes: u64,
    /// The members that write lease checkpoints while they lead.
    lease_checkpoint_writers: BTreeSet<MemberId>,
    /// The leader ranks with which members start.
    ranks: BTreeMap<MemberId, u32>,
    /// Members with a planted bug.
    planted: BTreeMap<MemberId, Planted>,
}

fn options(cluster: &Cluster, id: MemberId, nonce: u64) -> NodeOptions {
    NodeOptions {
        member_id: id,
        founders: cluster.founders(id),
        force_new_cluster: cluster.forced == Some(id),
        format: cluster.formats.get(&id).copied().unwrap_or(COMMAND_FORMAT),
        election_ticks: 10,
        election_ms: 1000,
        pre_vote: true,
        minimum_lease_ttl: 1,
        lease_retry_ms: 3000,
        append_bytes: 1 << 20,
        log_cache_bytes: 1 << 10,
        apply_bytes: cluster.apply_bytes,
        recovered_bytes: cluster.recovered_bytes,
        request_nonce: nonce,
        seed: id,
        incarnation: nonce,
        checkpoints: CheckpointOptions {
            entries: cluster.checkpoint_entries,
            log_bytes: cluster.checkpoint_log_bytes,
            quiet_ms: 200,
            keep_entries: cluster.keep_entries,
            ..CheckpointOptions::default()
        },
        large_store_keys: cluster.large_store_keys,
        snapshots: SnapshotOptions {
            part_bytes: 256,
            window_bytes: 1024,
            resend_ticks: 1,
            ..SnapshotOptions::default()
        },
        comparison_ticks: cluster.comparison_ticks,
        auto_compaction: cluster.auto_compaction,
        lease_checkpoints: LeaseCheckpointOptions {
            is_enabled: cluster.lease_checkpoint_writers.contains(&id),
            ..LeaseCheckpointOptions::default()
        },
        load_retention: cluster.shortest_segment.map(|_| LogRetention::OnDemand),
        leader_rank: cluster.ranks.get(&id).copied().unwrap_or(0),
        detects_iops_limit: true,
        planted: cluster.planted.get(&id).copied().unwrap_or_default(),
    }
}

fn page_files(device: &SimulatedDevice) -> SimulatedPageFiles {
    SimulatedPageFiles {
        device: device.clone(),
        path: "/pages".into(),
        range_bytes: 64 << 20,
        sizes: StoreOptions::default(),
    }
}

fn start(cluster: &Cluster, id: MemberId) -> Member {
    try_start(cluster, id).unwrap()
}

fn try_start(cluster: &Cluster, id: MemberId) -> Result<Member, NodeError> {
    let device = &cluster.devices[&id];
    let mut disk = device.attach();
    let identity = Identity {
        cluster_id: 1,
        member_id: id,
    };
    let wal = WalOptions {
        segment_bytes: cluster.segment_bytes,
        shortest_segment_bytes: cluster.shortest_segment,
        cache_bytes: 1 << 10,
        ..WalOptions::new(identity)
    };
    let mut log = Wal::open(&mut disk, Path::new("/wal"), wal).unwrap();
    if device.read_file(Path::new("/pages")).is_none() {
        create_page_file(&mut disk, Path::new("/pages"), [1, id]).unwrap();
    }
    recover_page_files(&mut disk, &log.wal, Path::new("/pages")).unwrap();
    let source = SimulatedSource::new(device, "/pages".into(), cluster.range_bytes).unwrap();
    let opened = Store::open(
        &mut disk,
        Path::new("/pages"),
        Box::new(source),
        &StoreOptions {
            cache_bytes: cluster.cache_bytes,
            ..StoreOptions::default()
        },
        |checkpoint| {
            log.wal
                .continues_from(checkpoint.applied_index, checkpoint.applied_term)
        },
    )
    .unwrap();
    (cluster.before_start)(&mut log.wal, &opened.store, &mut disk);
    let space = Arc::clone(opened.store.space());
    let nonce = id << 32 | cluster.sequence;
    let mut options = options(cluster, id, nonce);
    (cluster.adjust_options)(&mut options);
    let files = catch_up::WithFreeSpace(page_files(device), cluster.free_bytes);
    let mut started = Node::start(options, disk, log, opened, Box::new(files))?;
    started
        .node
        .set_follower_commit(reeve_raft::FollowerCommit::Offer);
    Ok(Member {
        node: started.node,
        space,
        turn: Turn::default(),
        nonce,
    })
}

impl Cluster {
    fn new(voters: u64, spares: u64, keep_entries: u64) -> Cluster {
        Cluster::with_segments(voters, spares, keep_entries, 64 << 10)
    }

    fn with_segments(voters: u64, spares: u64, keep_entries: u64, segment_bytes: u64) -> Cluster {
        Cluster::configured(voters, spares, keep_entries, segment_bytes, |_| {})
    }

    /// Calls `configure` before the members start.
    fn configured(
        voters: u64,
        spares: u64,
        keep_entries: u64,
        segment_bytes: u64,
        configure: impl FnOnce(&mut Cluster),
    ) -> Cluster {
        let all = 1..=voters + spares;
        let mut cluster = Cluster {
            devices: all.clone().map(|id| (id, SimulatedDevice::new())).collect(),
            members: BTreeMap::new(),
            voters: (1..=voters).collect(),
            partitioned: BTreeSet::new(),
            loses_large_packets: None,
            loses_heartbeats: None,
            loses_messages: None,
            dead: BTreeSet::new(),
            keep_entries,
            checkpoint_entries: 1,
            checkpoint_log_bytes: CheckpointOptions::default().log_bytes,
            segment_bytes,
            large_store_keys: 20,
            adjust_options: |_| {},
            range_bytes: 64 << 20,
            cache_bytes: StoreOptions::default().cache_bytes,
            free_bytes: None,
            background_load_ms: 1,
            shortest_segment: None,
            now_ms: 0,
            sequence: 0,
            notices: Vec::new(),
            reports: Vec::new(),
            lose_one_in: 0,
            drop_filters: BTreeSet::new(),
            bulk_queue: None,
            node_messages: 0,
            corrupts_node_messages: false,
            corrupted_node_messages: 0,
            may_fail: None,
            refused: Vec::new(),
            encoder: Encoder::new(),
            formats: BTreeMap::new(),
            forced: None,
            before_start: |_, _, _| {},
            comparison_ticks: 10,
            auto_compaction: None,
            apply_bytes: 64 << 20,
            recovered_bytes: 64 << 20,
            lease_checkpoint_writers: BTreeSet::new(),
            ranks: BTreeMap::new(),
            planted: BTreeMap::new(),
        };
        configure(&mut cluster);
        for id in all {
            cluster.members.insert(id, start(&cluster, id));
        }
        cluster.wait_until(|cluster| cluster.leader().is_some());
        cluster
    }

    /// A member's initial cluster: all founders for a founder, and empty for a joining member.
    fn founders(&self, id: MemberId) -> Vec<MemberRecord> {
        if !self.voters.contains(&id) {
            return Vec::new();
        }
        let founder = |&id: &MemberId| MemberRecord {
            name: format!("m{id}"),
            peer_urls: vec![format!("http://10.0.0.{id}:2380")],
            ..MemberRecord::bare(id)
        };
        self.voters.iter().map(founder).collect()
    }

    /// The leader among the members that can be reached.
    fn leader(&self) -> Option<MemberId> {
        let reachable = self
            .members
            .iter()
            .filter(|(id, _)| !self.partitioned.contains(id));
        let mut leaders = reachable.filter(|(_, member)| member.node.consensus().is_leader());
        leaders.next().map(|(id, _)| *id)
    }

    fn follower(&self) -> MemberId {
        let leader = self.leader();
        let mut others = self.voters.iter().filter(|id| Some(**id) != leader);
        *others.next().unwrap()
    }

    fn node(&mut self, id: MemberId) -> &mut Node<SimulatedDisk> {
        &mut self.members.get_mut(&id).unwrap().node
    }

    /// Runs turns and delivers messages until the cluster is idle.
    fn settle(&mut self) {
        while self.run_turns() {}
    }

    /// Runs one turn on each member and delivers the messages. Returns whether work is left.
    fn run_turns(&mut self) -> bool {
        let mut messages: Vec<Message> = Vec::new();
        let mut node_messages: Vec<(MemberId, NodeMessage)> = Vec::new();
        let mut busy = false;
        for (id, member) in &mut self.members {
            if self.dead.contains(id) {
                continue;
            }
            let device = &self.devices[id];
            device.advance_to(self.now_ms * 1_000_000);
            let outcome = member.node.turn(self.now_ms, &mut member.turn);
            if self.may_fail == Some(*id) && outcome.is_err() {
                self.dead.insert(*id);
                continue;
            }
            outcome.unwrap();
            if std::mem::take(&mut member.turn.store_replaced) {
                member.space = Arc::clone(member.node.reader().space());
            }
            let faults = std::mem::take(&mut member.turn.faults);
            if !faults.is_empty() {
                member.space.load_pages(&faults).unwrap();
                member.node.pages_arrived();
                busy = true;
            }
            let faults = &mut member.turn.background_faults;
            if !faults.is_empty() && self.now_ms.is_multiple_of(self.background_load_ms) {
                member.space.load_pages(&std::mem::take(faults)).unwrap();
                member.node.background_pages_arrived();
                busy = true;
            }
            node_messages.extend(
                member
                    .turn
                    .node_messages
                    .drain(..)
                    .map(|node_message| (*id, node_message)),
            );
            busy |= member.turn.work_left;
            // Do not wait for delayed disk operations.
            let is_delayed = device.next_due().is_some_and(|due| due > device.now());
            busy |= member.node.disk().outstanding() > 0 && !is_delayed;
            messages.append(&mut member.turn.messages);
            self.notices.append(&mut member.turn.warnings);
            self.reports.append(&mut member.turn.info_messages);
            self.refused.append(&mut member.turn.refused);
        }
        busy |= !messages.is_empty() || !node_messages.is_empty();
        messages.retain(|message| self.loses_messages != Some(message.from));
        node_messages.retain(|(from, _)| self.loses_messages != Some(*from));
        messages.retain(|message| !self.is_lost(message));
        node_messages.retain(|(from, message)| !self.is_too_large(*from, &message.bytes));
        for message in messages {
            let reachable = !self.partitioned.contains(&message.from)
                && !self.partitioned.contains(&message.to);
            let alive = reachable && !self.dead.contains(&message.to);
            if alive && let Some(member) = self.members.get_mut(&message.to) {
                member.node.step(message.from, message).unwrap();
            }
        }
        for (from, node_message) in node_messages {
            let reachable =
                !self.partitioned.contains(&from) && !self.partitioned.contains(&node_message.to);
            if reachable && !self.dead.contains(&node_message.to) {
                self.send_node_message(from, node_message);
            }
        }
        busy
    }

    fn is_too_large(&self, from: MemberId, data: &[u8]) -> bool {
        self.loses_large_packets == Some(from) && data.len() > 1400
    }

    fn is_lost(&self, message: &Message) -> bool {
        match &message.body {
            reeve_raft::Body::Append { entries, .. } => {
                (entries.iter()).any(|entry| self.is_too_large(message.from, &entry.data))
            }
            reeve_raft::Body::Heartbeat { .. } => self.loses_heartbeats == Some(message.from),
            _ => false,
        }
    }

    fn send_node_message(&mut self, from: MemberId, node_message: NodeMessage) {
        match &mut self.bulk_queue {
            Some(queue) if node_message.bulk => queue.push_back((from, node_message)),
            _ => self.deliver_node_message(from, &node_message),
        }
    }

    fn deliver_node_message(&mut self, from: MemberId, node_message: &NodeMessage) {
        self.node_messages += 1;
        // A cheap pseudorandom sequence (Steele et al., "Fast splittable pseudorandom number generators", 2014).
        let mixed = self.node_messages.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32;
        let is_chosen = |what| self.lose_one_in > 0 && mixed % self.lose_one_in == what;
        let is_filtered = self.drop_filters.contains(&(from, node_message.bytes[1]));
        let (is_lost, is_repeated) = (is_chosen(0) || is_filtered, is_chosen(1));
        let Some(member) = self.members.get_mut(&node_message.to) else {
            return;
        };
        if self.corrupts_node_messages {
            let mut bytes = node_message.bytes.to_vec();
            let at = self.node_messages as usize % bytes.len();
            bytes[at] ^= 16;
            assert!(member.node.step_node_message(from, &bytes.into()).is_err());
            self.corrupted_node_messages += 1;
        } else if !is_lost {
            member
                .node
                .step_node_message(from, &node_message.bytes)
                .unwrap();
            if is_repeated {
                member
                    .node
                    .step_node_message(from, &node_message.bytes)
                    .unwrap();
            }
        }
    }

    fn tick(&mut self) {
        self.now_ms += TICK_MS;
        for member in self.members.values_mut() {
            member.node.tick();
        }
        self.settle();
    }

    fn wait_until(&mut self, holds: impl Fn(&Cluster) -> bool) {
        for _ in 0..300 {
            if holds(self) {
                return;
            }
            self.tick();
        }
        panic!("timed out");
    }

    fn command(&mut self, id: MemberId, body: &Body<'_>) -> (RequestId, Bytes) {
        self.sequence += 1;
        let request = RequestId {
            member: self.members[&id].nonce,
            sequence: self.sequence,
        };
        let header = Header {
            request,
            ..Header::default()
        };
        (request, self.encoder.encode(&header, body).unwrap())
    }

    fn propose(&mut self, id: MemberId, body: &Body<'_>) -> RequestId {
        let (request, command) = self.command(id, body);
        self.node(id).propose(command).unwrap();
        request
    }

    fn take_result(&mut self, id: MemberId, request: RequestId) -> Option<Applied> {
        let answers = self.members.get_mut(&id).unwrap().turn.results.drain(..);
        let mut matching = answers.filter(|result| result.request == request);
        matching.next().map(|result| result.outcome.unwrap())
    }

    fn put(&mut self, id: MemberId, key: &[u8], value: &[u8]) -> i64 {
        let put = Body::Put(Put {
            key,
            value,
            ..Put::default()
        });
        let request = self.propose(id, &put);
        self.settle();
        match self.take_result(id, request) {
            Some(Applied::Put { revision, .. }) => revision,
            other => panic!("{other:?}"),
        }
    }

    fn value(&self, id: MemberId, key: &[u8]) -> Option<Vec<u8>> {
        let request = RangeRequest {
            key,
            ..RangeRequest::default()
        };
        let reader = self.members[&id].node.reader();
        let mut value = None;
        let mut task = RangeTask::new(request);
        let found = run_to_end(reader.space(), || {
            task.step(&reader.view(), &mut Budget::unlimited(), &mut |pair| {
                value = Some(pair.value.to_vec());
            })
        });
        found.unwrap().unwrap();
        value
    }

    fn change(&mut self, kind: ChangeKind, member: MemberId) {
        let change = ConfigurationChange {
            kind,
            member,
            context: Bytes::new(),
        };
        let leader = self.leader().unwrap();
        self.node(leader).propose_members(&change).unwrap();
        self.settle();
        let turn = &mut self.members.get_mut(&leader).unwrap().turn;
        let outcome = turn.members.pop().unwrap();
        assert_eq!(outcome.change, Some(change));
        outcome.outcome.unwrap();
    }

    fn restart(&mut self, id: MemberId) {
        self.members.remove(&id);
        self.dead.remove(&id);
        self.may_fail = None;
        self.devices[&id].lose_power_randomly(id);
        let member = start(self, id);
        self.members.insert(id, member);
    }
}

#[test]
fn a_follower_responds_to_a_forwarded_write_after_applying_it() {
    let mut cluster = Cluster::new(3, 0, 1 << 20);
    let follower = cluster.follower();
    assert_eq!(cluster.put(follower, b"a", b"1"), 2);
    assert_eq!(cluster.value(follower, b"a"), Some(b"1".to_vec()));
}

#[test]
fn a_follower_read_waits_for_a_leader_and_sees_earlier_writes() {
    let mut cluster = Cluster::new(3, 0, 1 << 20);
    let (leader, follower) = (cluster.leader().unwrap(), cluster.follower());
    cluster.partitioned.insert(follower);
    cluster.put(leader, b"a", b"1");
    cluster.node(follower).read(7).unwrap();
    for _ in 0..30 {
        cluster.tick();
    }
    assert!(
        cluster.members[&follower].turn.reads.is_empty(),
        "the read completed although no leader was reachable"
    );
    assert_eq!(cluster.value(follower, b"a"), None);
    cluster.partitioned.clear();
    cluster.wait_until(|cluster| cluster.members[&follower].turn.reads == [7]);
    assert_eq!(cluster.value(follower, b"a"), Some(b"1".to_vec()));
}

#[test]
fn membership_survives_a_restart_with_or_without_a_checkpoint() {
    for quiet_ticks in [0, 20] {
        let mut cluster = Cluster::new(3, 1, 1 << 20);
        cluster.change(ChangeKind::AddLearner, 4);
        cluster.change(ChangeKind::AddVoter, 4);
        let leader = cluster.leader().unwrap();
        cluster.put(leader, b"a", b"1");
        for _ in 0..quiet_ticks {
            cluster.tick();
        }
        for id in 1..=4 {
            cluster.restart(id);
        }
        cluster.wait_until(|cluster| {
            let members = cluster.members.values();
            cluster.leader().is_some()
                && members
                    .into_iter()
                    .all(|member| member.node.state().revision == 2)
        });
        for (id, member) in &cluster.members {
            assert_eq!(member.node.members().voters(), [1, 2, 3, 4], "member {id}");
        }
        assert_eq!(cluster.value(4, b"a"), Some(b"1".to_vec()));
    }
}

/// Writes entries and waits for checkpoints, so that the log is truncated.
fn write_until_log_is_truncated(cluster: &mut Cluster, leader: MemberId) {
    for number in 0..200_u32 {
        cluster.put(leader, format!("key {number}").as_bytes(), &[7; 1000]);
        if number % 20 == 0 {
            (0..5).for_each(|_| cluster.tick());
        }
    }
    (0..10).for_each(|_| cluster.tick());
}

#[test]
fn a_follower_that_lagged_catches_up_from_the_log_even_after_the_leader_was_restarted() {
    let mut cluster = Cluster::new(3, 0, 1 << 20);
    let (leader, follower) = (cluster.leader().unwrap(), cluster.follower());
    cluster.partitioned.insert(follower);
    write_until_log_is_truncated(&mut cluster, leader);
    cluster.restart(leader);
    cluster.partitioned.clear();
    let revision = 201;
    cluster.wait_until(|cluster| cluster.members[&follower].node.state().revision == revision);
    assert!(cluster.notices.is_empty(), "{:?}", cluster.notices);
}

#[test]
fn a_lease_survives_its_leader_and_expires_under_the_next() {
    let mut cluster = Cluster::new(3, 0, 1 << 20);
    let leader = cluster.leader().unwrap();
    cluster.propose(leader, &Body::LeaseGrant(LeaseGrant { id: 9, ttl: 5 }));
    cluster.settle();
    let put = Body::Put(Put {
        key: b"held",
        lease: 9,
        ..Put::default()
    });
    cluster.propose(leader, &put);
    cluster.settle();
    cluster.partitioned.insert(leader);
    cluster.wait_until(|cluster| cluster.leader().is_some());
    let next = cluster.leader().unwrap();
    let elected = cluster.now_ms;
    cluster.wait_until(|cluster| cluster.value(next, b"held").is_none());
    assert!(
        cluster.now_ms >= elected + 5000,
        "the new leader must give the lease its full TTL again"
    );
    assert!(!cluster.members[&leader].node.lessor().is_primary());
    assert!(
        cluster.value(leader, b"held").is_some(),
        "a former leader must not revoke leases"
    );
    cluster.partitioned.clear();
    cluster.wait_until(|cluster| cluster.value(leader, b"held").is_none());
}

#[test]
fn invalid_messages_are_rejected() {
    let mut cluster = Cluster::new(3, 0, 1 << 20);
    let (leader, follower) = (cluster.leader().unwrap(), cluster.follower());
    let term = cluster.node(leader).consensus().term();
    let message = |body| Message {
        from: follower,
        to: leader,
        term,
        body,
    };
    let garbage = message(reeve_raft::Body::Propose {
        id: 1,
        kind: EntryKind::Command,
        data: vec![Bytes::from_static(b"no command")],
    });
    let refusal = cluster.node(leader).step(follower, garbage.clone());
    assert!(matches!(refusal, Err(StepRefusal::Command { .. })));
    let refusal = cluster.node(leader).step(leader + 7, garbage);
    assert!(matches!(refusal, Err(StepRefusal::Sender { .. })));
    let configuration = cluster.node(leader).members().clone();
    let snapshot = message(reeve_raft::Body::Snapshot {
        point: SnapshotPoint {
            point: LogPoint { index: 99, term },
            configuration,
        },
    });
    let refusal = cluster.node(leader).step(follower, snapshot);
    assert!(matches!(refusal, Err(StepRefusal::Snapshot { .. })));
    assert_eq!(cluster.put(leader, b"a", b"1"), 2);
}
