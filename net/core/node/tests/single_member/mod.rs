//! A single node on a simulated disk: it elects itself, acknowledges only durable writes, and recovers all of them.

#![allow(clippy::unwrap_used)]

mod admission;
mod cold_pages;
mod cold_sweep;
mod compaction;
mod defragmentation;
mod full_disk;
mod group_commit;
mod large_checkpoint;
mod large_store;
mod nearly_full_disk;
mod pace;
mod page_file;
mod responses;
mod tokens;
mod wal_space;
mod write_back;

use bytes::Bytes;
use reeve_engine::apply::Applied;
use reeve_engine::btree::{OpenedStore, Store, StoreOptions};
use reeve_engine::command::{
    Body, COMMAND_FORMAT, Compact, DeleteRange, Encoder, Header, LeaseGrant, Put, RangeRequest,
    RequestId,
};
use reeve_engine::disk::Disk;
use reeve_engine::mvcc::{Budget, RangeTask, Step};
use reeve_engine::pages::{CheckpointSummary, PageAccessError, PageSpace, create_page_file};
use reeve_engine::wal::{Identity, Wal, WalOptions};
use reeve_node::{
    CheckpointOptions, LeaseCheckpointOptions, MemberRecord, Node, NodeOptions, Planted,
    ProposalRefusal, SnapshotOptions, Turn,
};
use reeve_simulated_disk::{
    Delay, IoOutcome, Request, SimulatedDevice, SimulatedDisk, SimulatedPageFiles, SimulatedSource,
};
use std::path::{Path, PathBuf};
use std::sync::Arc;

const NONCE: u64 = 77;

fn options() -> NodeOptions {
    NodeOptions {
        member_id: 1,
        founders: vec![MemberRecord::bare(1)],
        force_new_cluster: false,
        format: COMMAND_FORMAT,
        election_ticks: 10,
        election_ms: 1000,
        pre_vote: true,
        minimum_lease_ttl: 2,
        lease_retry_ms: 7000,
        append_bytes: 1 << 20,
        log_cache_bytes: 1 << 20,
        apply_bytes: 64 << 20,
        recovered_bytes: 64 << 20,
        request_nonce: NONCE,
        seed: 1,
        incarnation: 1,
        checkpoints: CheckpointOptions {
            dirty_bytes: 256 << 10,
            log_bytes: 1 << 20,
            log_limit: 2 << 20,
            settled_bytes: 64 << 10,
            entries: 20,
            quiet_ms: 500,
            dirty_limit: 1 << 20,
            slice_bytes: 16 << 10,
            sync_bytes: 64 << 10,
            ..CheckpointOptions::default()
        },
        large_store_keys: 20,
        snapshots: SnapshotOptions::default(),
        comparison_ticks: 0,
        auto_compaction: None,
        lease_checkpoints: LeaseCheckpointOptions::default(),
        load_retention: None,
        leader_rank: 0,
        detects_iops_limit: true,
        planted: Planted::default(),
    }
}

const PAGES: &str = "/pages";

/// The maximum size of the page file.
const MAX_FILE_BYTES: u64 = 256 << 20;

/// The page cache size, small enough to make page faults frequent.
const CACHE_BYTES: u64 = 64 << 10;

type Pairs = Vec<(Vec<u8>, Vec<u8>)>;

struct Member {
    node: Node<SimulatedDisk>,
    space: Arc<PageSpace>,
    /// The number of entries replayed at startup.
    replayed: u64,
    /// The replayed commands.
    commands: Vec<Bytes>,
    /// How often applying has waited for pages.
    faults: u64,
    /// The number of pages and multi-page values that applying has waited for.
    faulted_pages: u64,
    /// How often compaction has waited for pages.
    background_faults: u64,
    /// Whether prefetch requests are served, as in the server.
    prefetches: bool,
    turn: Turn,
    now_ms: u64,
    sequence: u64,
    encoder: Encoder,
}

impl Member {
    fn start(device: &SimulatedDevice) -> Member {
        Member::start_with(device, options())
    }

    fn start_with(device: &SimulatedDevice, options: NodeOptions) -> Member {
        Member::start_with_max_size(device, options, MAX_FILE_BYTES)
    }

    /// Starts a member whose page file can grow to `range_bytes`.
    fn start_with_max_size(
        device: &SimulatedDevice,
        options: NodeOptions,
        range_bytes: u64,
    ) -> Member {
        let mut disk = device.attach();
        let identity = Identity {
            cluster_id: 1,
            member_id: 1,
        };
        let wal = WalOptions {
            segment_bytes: 1 << 20,
            ..WalOptions::new(identity)
        };
        let log = Wal::open(&mut disk, Path::new("/wal"), wal).unwrap();
        let opened = open_pages(device, &mut disk, &log.wal, range_bytes);
        let space = Arc::clone(opened.store.space());
        let page_files = Box::new(SimulatedPageFiles {
            device: device.clone(),
            path: PAGES.into(),
            range_bytes: 64 << 20,
            sizes: StoreOptions::default(),
        });
        let started = Node::start(options, disk, log, opened, page_files).unwrap();
        let turn = Turn::default();
        Member {
            node: started.node,
            space,
            replayed: started.entries_to_apply,
            commands: started.commands_to_apply,
            faults: 0,
            faulted_pages: 0,
            background_faults: 0,
            prefetches: false,
            turn,
            now_ms: 0,
            sequence: 0,
            encoder: Encoder::new(),
        }
    }

    /// Runs turns until the member is idle.
    fn settle(&mut self) {
        while self.run_turn() {}
    }

    /// Runs one turn and loads the pages that it requests. Returns whether more work is pending.
    fn run_turn(&mut self) -> bool {
        self.node.turn(self.now_ms, &mut self.turn).unwrap();
        if self.prefetches {
            let faults = std::mem::take(&mut self.turn.early_faults);
            self.space.load_pages(&faults).unwrap();
        }
        let faults = std::mem::take(&mut self.turn.background_faults);
        if !faults.is_empty() {
            self.background_faults += 1;
            self.space.load_pages(&faults).unwrap();
            self.node.background_pages_arrived();
            return true;
        }
        let faults = std::mem::take(&mut self.turn.faults);
        if !faults.is_empty() {
            self.faults += 1;
            self.faulted_pages += faults.len() as u64;
            self.space.load_pages(&faults).unwrap();
            self.node.pages_arrived();
            return true;
        }
        self.turn.work_left || self.node.disk().outstanding() > 0
    }

    fn propose(&mut self, body: &Body<'_>) -> u64 {
        self.try_propose(body).unwrap()
    }

    /// Retries while the proposal waits for space, as the server does.
    fn try_propose(&mut self, body: &Body<'_>) -> Result<u64, ProposalRefusal> {
        for _ in 0..100 {
            let outcome = self.propose_once(body);
            if outcome != Err(ProposalRefusal::AwaitsRoom) {
                return outcome;
            }
            self.node.turn(self.now_ms, &mut self.turn).unwrap();
            let faults = std::mem::take(&mut self.turn.early_faults);
            self.space.load_pages(&faults).unwrap();
            self.settle();
            self.now_ms += 100;
            self.node.tick();
        }
        panic!("the proposal waits for space forever");
    }

    fn propose_once(&mut self, body: &Body<'_>) -> Result<u64, ProposalRefusal> {
        self.sequence += 1;
        let request = RequestId {
            member: NONCE,
            sequence: self.sequence,
        };
        let header = Header {
            request,
            ..Header::default()
        };
        let command = self.encoder.encode(&header, body).unwrap();
        self.node.propose(command).map(|()| self.sequence)
    }

    fn apply_command(&mut self, body: &Body<'_>) -> Applied {
        let sequence = self.propose(body);
        self.settle();
        self.result_of(sequence).unwrap()
    }

    /// Deletes the keys from `key` up to `range_end`, and compacts their history.
    fn delete_and_compact(&mut self, key: &[u8], range_end: &[u8]) {
        self.apply_command(&Body::DeleteRange(DeleteRange {
            key,
            range_end,
            ..DeleteRange::default()
        }));
        let revision = self.node.state().revision;
        self.apply_command(&Body::Compact(Compact {
            revision,
            physical: false,
        }));
    }

    /// The result of a command; `None` if it is not applied.
    fn result_of(&mut self, sequence: u64) -> Option<Applied> {
        let result = self
            .turn
            .results
            .drain(..)
            .find(|result| result.request.sequence == sequence);
        result.map(|result| result.outcome.unwrap())
    }

    fn put(&mut self, key: &[u8], value: &[u8]) -> i64 {
        match self.apply_command(&Body::Put(Put {
            key,
            value,
            ..Put::default()
        })) {
            Applied::Put { revision, .. } => revision,
            other => panic!("{other:?}"),
        }
    }

    fn all(&self) -> Pairs {
        self.range_all_counting_faults().0
    }

    /// All key-values, and how often reading them had to wait for pages.
    fn range_all_counting_faults(&self) -> (Pairs, u64) {
        let request = RangeRequest {
            key: b"\0",
            range_end: b"\0",
            ..RangeRequest::default()
        };
        let reader = self.node.reader();
        let (mut pairs, mut waits) = (Vec::new(), 0);
        let mut task = RangeTask::new(request);
        loop {
            let step = task.step(&reader.view(), &mut Budget::unlimited(), &mut |pair| {
                pairs.push((pair.key.to_vec(), pair.value.to_vec()));
            });
            match step {
                Ok(Step::Done(_)) => return (pairs, waits),
                Err(PageAccessError::NeedPages(faults)) => {
                    waits += 1;
                    self.space.load_pages(&faults).unwrap();
                }
                other => panic!("{other:?}"),
            }
        }
    }
}

fn open_pages(
    device: &SimulatedDevice,
    disk: &mut SimulatedDisk,
    wal: &Wal,
    range_bytes: u64,
) -> OpenedStore {
    if !device.files().contains(&PathBuf::from(PAGES)) {
        create_page_file(disk, Path::new(PAGES), [1, 1]).unwrap();
    }
    let source = SimulatedSource::new(device, PAGES.into(), range_bytes).unwrap();
    let options = StoreOptions {
        reserve_bytes: 1 << 20,
        cache_bytes: CACHE_BYTES,
    };
    let usable = |checkpoint: &CheckpointSummary| {
        wal.continues_from(checkpoint.applied_index, checkpoint.applied_term)
    };
    Store::open(disk, Path::new(PAGES), Box::new(source), &options, usable).unwrap()
}

fn new_device() -> SimulatedDevice {
    SimulatedDevice::new()
}

#[test]
fn a_single_member_elects_itself_and_its_first_write_has_revision_2() {
    let mut member = Member::start(&new_device());
    member.settle();
    assert_eq!(member.put(b"a", b"1"), 2);
    assert_eq!(member.put(b"b", b"2"), 3);
    assert_eq!(
        member.all(),
        [
            (b"a".to_vec(), b"1".to_vec()),
            (b"b".to_vec(), b"2".to_vec())
        ]
    );
    assert_eq!(member.turn.published.len(), 2);
}

#[test]
fn replay_publishes_few_roots() {
    let device = new_device();
    let options = || NodeOptions {
        checkpoints: CheckpointOptions {
            log_limit: u64::MAX,
            log_bytes: u64::MAX,
            ..CheckpointOptions::default()
        },
        ..options()
    };
    let mut member = Member::start_with(&device, options());
    member.settle();
    for number in 0..9000 {
        member.put(format!("{number}").as_bytes(), b"1");
    }
    let all = member.all();
    drop(member);
    let mut member = Member::start_with(&device, options());
    assert!(
        member.replayed > 8192,
        "only {} entries replayed",
        member.replayed
    );
    member.settle();
    assert_eq!(member.all(), all);
    // One root for the entries known to be committed, and one for the rest after the election.
    assert!((1..=2).contains(&member.turn.published.len()));
}

#[test]
fn events_are_returned_only_if_requested() {
    let mut member = Member::start(&new_device());
    member.settle();
    let last = |member: &mut Member| {
        let last = member.turn.published.drain(..).next_back().unwrap();
        last.events.map(|events| events.len())
    };
    member.node.keep_events(false);
    member.put(b"a", b"1");
    assert_eq!(last(&mut member), None);
    member.node.keep_events(true);
    member.put(b"a", b"2");
    assert_eq!(last(&mut member), Some(1));
}

#[test]
fn no_response_is_sent_before_the_wal_fsync() {
    let device = new_device();
    let mut member = Member::start(&device);
    member.settle();
    // The simulated disk holds back every operation until `release` is called.
    let held = IoOutcome {
        delay: Delay::Held,
        fault: None,
    };
    device.set_fault_injector(move |_: &Request<'_>| held);
    member.propose(&Body::Put(Put {
        key: b"a",
        value: b"1",
        ..Put::default()
    }));
    for _ in 0..100 {
        member.node.turn(0, &mut member.turn).unwrap();
        assert!(
            member.turn.results.is_empty(),
            "a response was sent before the fsync completed"
        );
        assert!(
            member.all().is_empty(),
            "the put is visible before it is durable"
        );
    }
    device.release();
    member.node.turn(0, &mut member.turn).unwrap();
    assert_eq!(member.turn.results.len(), 1);
}

#[test]
fn acknowledged_writes_survive_a_power_loss_at_any_point() {
    for seed in 0..50 {
        let device = new_device();
        let mut member = Member::start(&device);
        member.settle();
        let mut expected = Vec::new();
        for number in 0..=seed {
            let (key, value) = (
                format!("key {:02}", number % 7).into_bytes(),
                format!("{number}").into_bytes(),
            );
            member.put(&key, &value);
            expected.retain(|(other, _): &(Vec<u8>, Vec<u8>)| *other != key);
            expected.push((key, value));
        }
        expected.sort();
        // An unacknowledged write may or may not survive, but must not affect the others.
        member.propose(&Body::DeleteRange(DeleteRange {
            key: b"none",
            ..DeleteRange::default()
        }));
        member.node.turn(0, &mut member.turn).unwrap();
        drop(member);
        device.lose_power_randomly(seed);
        let mut restarted = Member::start(&device);
        restarted.settle();
        // Discard the results of replayed commands, which have the same request IDs as new ones in this test. A real startup draws
        // a new nonce.
        restarted.turn.results.clear();
        assert_eq!(restarted.all(), expected, "seed {seed}");
        assert_eq!(restarted.put(b"next", b""), seed as i64 + 3);
    }
}

#[test]
fn an_expired_lease_deletes_its_keys() {
    let mut member = Member::start(&new_device());
    member.settle();
    let granted = member.apply_command(&Body::LeaseGrant(LeaseGrant { id: 9, ttl: 5 }));
    assert_eq!(
        granted,
        Applied::LeaseGranted {
            revision: 1,
            id: 9,
            ttl: 5
        }
    );
    member.apply_command(&Body::Put(Put {
        key: b"held",
        value: b"x",
        lease: 9,
        ..Put::default()
    }));
    member.now_ms = 4_000;
    member.settle();
    assert_eq!(member.all().len(), 1);
    member.now_ms = 7_000;
    member.settle();
    assert_eq!(member.all().len(), 0);
    assert_eq!(member.node.state().revision, 3);
}
