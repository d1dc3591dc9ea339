//! A simulated member: its disk, which survives crashes, and its node while it is running.

use super::history::to_key_value;
use super::options::{MICROSECOND, MILLISECOND, Options, SECOND, TICK};
use super::random::Random;
use super::{SimResult, finding};
use reeve_api::mvccpb::KeyValue;
use reeve_engine::btree::{Reader, Store, StoreOptions};
use reeve_engine::command::{COMMAND_FORMAT, RangeRequest, Refusal};
use reeve_engine::disk::Action;
use reeve_engine::mvcc::{
    Budget, Event, HashTask, RangeSummary, RangeTask, ScanSummary, Step, WatchScan,
};
use reeve_engine::pages::{Outcome, PageAccessError, PageSpace, create_page_file};
use reeve_engine::rows::run_to_end;
use reeve_engine::wal::{Identity, Wal, WalOptions};
use reeve_node::{
    AutoCompaction, CheckpointOptions, LeaseCheckpointOptions, LogRetention, MemberRecord, Node,
    NodeOptions, Turn, recover_page_files, usable_checkpoints,
};
use reeve_raft::{FollowerCommit, MemberId};
use reeve_simulated_disk::{
    Delay, Fault, IoOutcome, Request, SimulatedDevice, SimulatedDisk, SimulatedPageFiles,
    SimulatedSource,
};
use std::cell::{Cell, RefCell};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// Prefix of a finding about a corrupt page.
pub(crate) const CORRUPT_PAGE: &str = "a page is corrupt";

const PAGES: &str = "/pages";
/// The interval between corruption checks. It is short, so that checks complete between faults.
const CORRUPTION_CHECK_TICKS: u64 = 20;
/// Upper limit on the latency of a disk operation.
const MAX_LATENCY: u64 = 3 * SECOND;
/// The errno value of EIO.
const INPUT_OUTPUT_ERROR: i32 = 5;
/// The page cache size, small enough to make page faults frequent.
const CACHE_BYTES: u64 = 64 << 10;
/// The minimum segment length of members that follow their load.
const SHORT_SEGMENT_BYTES: u64 = 32 << 10;
/// Address space for the page file.
const MAX_FILE_BYTES: u64 = 64 << 20;

/// The latency and fault state of a member's disk.
#[derive(Debug)]
pub(crate) struct DiskFaults {
    random: RefCell<Random>,
    /// Maximum latency of a write or fsync.
    pub(crate) max_latency: Cell<u64>,
    /// Latency multiplier for WAL writes and fsyncs.
    wal_latency_factor: u64,
    /// See `Options::snapshot_latency`.
    pub(crate) snapshot_latency: Cell<u64>,
    /// Probability of a power loss during a snapshot installation.
    pub(crate) snapshot_install_crash_permille: Cell<u64>,
    /// Number of disk operations until the member crashes; 0 means never.
    pub(crate) crash_countdown: Cell<u64>,
    /// The countdown has expired and the member must crash now.
    pub(crate) must_crash: Cell<bool>,
    /// Temporary latency multiplier for all operations.
    pub(crate) slowdown: Cell<u64>,
    /// Number of writes and fsyncs until one fails; 0 means never.
    pub(crate) error_countdown: Cell<u64>,
    /// A write or fsync has failed since the member last started.
    pub(crate) has_failed: Cell<bool>,
    /// Number of page file writes until one is lost or misdirected; 0 means never.
    pub(crate) lost_write_countdown: Cell<u64>,
    /// The disk's contents differ from what was written.
    pub(crate) is_corrupt: Cell<bool>,
    /// Until this time, an operation may fail with ENOSPC, because the disk is full or was full when the operation started.
    pub(crate) full_until: Cell<u64>,
}

/// Decrements a countdown and returns true when it reaches zero.
fn count_down(left: &Cell<u64>) -> bool {
    let before = left.get();
    left.set(before.saturating_sub(1));
    before == 1
}

impl DiskFaults {
    fn decide(&self, request: &Request<'_>) -> IoOutcome {
        if count_down(&self.crash_countdown) {
            self.must_crash.set(true);
        }
        self.maybe_crash_during_install(request);
        let max_latency = self.max_latency.get() * self.slowdown.get();
        let longest = match request.action {
            Action::Write | Action::Sync if request.path.starts_with("/wal") => {
                max_latency * self.wal_latency_factor
            }
            Action::Write | Action::Sync if request.path != Path::new(PAGES) => {
                max_latency.max(self.snapshot_latency.get())
            }
            Action::Write | Action::Sync => max_latency,
            _ => max_latency.min(100 * MICROSECOND),
        };
        let longest = longest.min(MAX_LATENCY);
        let delay = self.random.borrow_mut().between(longest / 10, longest);
        IoOutcome {
            delay: Delay::Nanoseconds(delay),
            fault: self.fault(request),
        }
    }

    /// Sometimes crashes the member just as a received snapshot is renamed to the page file.
    fn maybe_crash_during_install(&self, request: &Request<'_>) {
        let path = request.path.to_string_lossy();
        let installs = request.action == Action::Rename && path.starts_with(PAGES);
        let mut random = self.random.borrow_mut();
        if installs && random.chance(self.snapshot_install_crash_permille.get()) {
            self.crash_countdown.set(random.between(1, 8));
        }
    }

    fn fault(&self, request: &Request<'_>) -> Option<Fault> {
        let is_change = matches!(request.action, Action::Write | Action::Sync);
        if is_change && count_down(&self.error_countdown) {
            self.has_failed.set(true);
            return Some(Fault::Error(INPUT_OUTPUT_ERROR));
        }
        // Never lose a WAL write, because a lost write at the end of the WAL is indistinguishable from a torn tail.
        let is_page = request.action == Action::Write && !request.path.starts_with("/wal");
        if is_page && count_down(&self.lost_write_countdown) {
            self.is_corrupt.set(true);
            let offset = request.offset + 4096 * self.random.borrow_mut().between(1, 8);
            let is_misdirected = self.random.borrow_mut().chance(500);
            return Some(if is_misdirected {
                Fault::Misdirected { offset }
            } else {
                Fault::LostWrite
            });
        }
        None
    }

    /// Whether the disk is full or was full recently.
    pub(crate) fn is_full(&self, now: u64) -> bool {
        self.full_until.get() > now
    }

    /// Marks the disk as having free space again.
    pub(crate) fn clear_disk_full(&self, now: u64) {
        let until = self.full_until.get().min(now + 2 * MAX_LATENCY);
        self.full_until.set(until);
    }

    /// Cancels all pending faults. Existing corruption remains.
    pub(crate) fn cancel_pending(&self) {
        for countdown in [
            &self.crash_countdown,
            &self.error_countdown,
            &self.lost_write_countdown,
        ] {
            countdown.set(0);
        }
        self.must_crash.set(false);
        self.slowdown.set(1);
    }
}

/// The state of a running member.
pub(crate) struct RunningMember {
    pub(crate) node: Node<SimulatedDisk>,
    pub(crate) space: Arc<PageSpace>,
    pub(crate) reader: Reader,
    pub(crate) turn: Turn,
    /// The value of `RequestId::member`, unique per incarnation.
    pub(crate) nonce: u64,
}

/// A simulated member.
pub(crate) struct Member {
    pub(crate) id: MemberId,
    pub(crate) device: SimulatedDevice,
    pub(crate) disk_faults: Rc<DiskFaults>,
    pub(crate) running: Option<RunningMember>,
    /// The number of times that the member has started. It identifies events that were meant for an earlier process.
    pub(crate) incarnation: u64,
    pub(crate) paused_until: u64,
    /// This member's clock runs at `clock_rate_permille` / 1000 of the true speed.
    pub(crate) clock_rate_permille: u64,
    /// The clock's initial value.
    clock: u64,
    /// The disk is corrupt, so the member is replaced instead of restarted.
    pub(crate) is_lost: bool,
    /// The member has left the cluster permanently.
    pub(crate) has_left: bool,
    /// The commit index up to which this member's entry terms were compared with those of the other members.
    pub(crate) checked_index: u64,
    /// Applied index at which the store was last hashed.
    pub(crate) hashed_index: u64,
}

impl Member {
    pub(crate) fn new(id: MemberId, options: &Options, random: &mut Random) -> Self {
        let disk_faults = Rc::new(DiskFaults {
            random: RefCell::new(Random::new(random.next())),
            max_latency: Cell::new(options.max_fsync_latency),
            wal_latency_factor: random.pick(&options.wal_latency_factors),
            snapshot_install_crash_permille: Cell::new(
                options.faults.snapshot_install_crash_permille,
            ),
            snapshot_latency: Cell::new(options.snapshot_latency),
            crash_countdown: Cell::new(0),
            must_crash: Cell::new(false),
            slowdown: Cell::new(1),
            error_countdown: Cell::new(0),
            has_failed: Cell::new(false),
            lost_write_countdown: Cell::new(0),
            is_corrupt: Cell::new(false),
            full_until: Cell::new(0),
        });
        let device = SimulatedDevice::new();
        let host = Rc::clone(&disk_faults);
        device.set_fault_injector(move |request: &Request<'_>| host.decide(request));
        Member {
            id,
            device,
            disk_faults,
            running: None,
            incarnation: 0,
            paused_until: 0,
            clock_rate_permille: random
                .between(1000 - options.skew_permille, 1000 + options.skew_permille),
            clock: random.between(0, 1000 * SECOND),
            is_lost: false,
            has_left: false,
            checked_index: 0,
            hashed_index: 0,
        }
    }

    /// Whether the member is running and not paused.
    pub(crate) fn is_active(&self, now: u64) -> bool {
        self.running.is_some() && self.paused_until <= now
    }

    /// The member's local time in milliseconds.
    pub(crate) fn local_ms(&self, now: u64) -> u64 {
        (self.clock + now / 1000 * self.clock_rate_permille) / MILLISECOND
    }

    /// Whether the member has stopped permanently.
    pub(crate) fn is_gone(&self) -> bool {
        self.is_lost || self.has_left
    }

    /// Starts the member from its disk. It stays paused for the simulated duration of the recovery I/O.
    ///
    /// # Errors
    /// The reason why the member failed to start.
    pub(crate) fn start(&mut self, options: &Options, seed: u64, now: u64) -> Result<(), String> {
        self.device.advance_to(now);
        self.incarnation += 1;
        self.checked_index = 0;
        self.hashed_index = 0;
        let nonce = self.id << 32 | self.incarnation;
        let max_latency = self.disk_faults.max_latency.get();
        if options.is_quick_to_start {
            self.disk_faults.max_latency.set(10 * MICROSECOND);
        }
        let running = self.open(options, seed, nonce);
        self.disk_faults.max_latency.set(max_latency);
        self.running = Some(running?);
        self.paused_until = self.device.now();
        Ok(())
    }

    fn open(&self, options: &Options, seed: u64, nonce: u64) -> Result<RunningMember, String> {
        let mut disk = self.device.attach();
        let identity = Identity {
            cluster_id: 1,
            member_id: self.id,
        };
        let wal = WalOptions {
            segment_bytes: options.segment_bytes,
            shortest_segment_bytes: follows_load(options).then_some(SHORT_SEGMENT_BYTES),
            stock: [0, 4][(options.seed / 18 % 2) as usize],
            cache_bytes: options.log_cache_bytes,
            ..WalOptions::new(identity)
        };
        let log = Wal::open(&mut disk, Path::new("/wal"), wal).map_err(text)?;
        if !self.device.files().contains(&PathBuf::from(PAGES)) {
            create_page_file(&mut disk, Path::new(PAGES), [1, self.id]).map_err(text)?;
        }
        recover_page_files(&mut disk, &log.wal, Path::new(PAGES)).map_err(text)?;
        let source =
            SimulatedSource::new(&self.device, PAGES.into(), MAX_FILE_BYTES).map_err(text)?;
        let sizes = StoreOptions {
            reserve_bytes: 1 << 20,
            cache_bytes: CACHE_BYTES,
        };
        let usable = usable_checkpoints(&log.wal);
        let source = Box::new(source);
        let opened = Store::open(&mut disk, Path::new(PAGES), source, &sizes, usable);
        let opened = opened.map_err(text)?;
        let space = Arc::clone(opened.store.space());
        let node_options = self.node_options(options, seed, nonce);
        let page_files = Box::new(SimulatedPageFiles {
            device: self.device.clone(),
            path: PAGES.into(),
            range_bytes: MAX_FILE_BYTES,
            sizes,
        });
        let started = Node::start(node_options, disk, log, opened, page_files);
        let started = started.map_err(text)?;
        let mut node = started.node;
        node.keep_events(true);
        if options.seed / 2 % 2 == 1 {
            node.set_follower_commit(FollowerCommit::Offer);
        }
        Ok(RunningMember {
            reader: node.reader(),
            node,
            space,
            turn: Turn::default(),
            nonce,
        })
    }

    fn node_options(&self, options: &Options, seed: u64, nonce: u64) -> NodeOptions {
        NodeOptions {
            member_id: self.id,
            founders: options
                .initial_members()
                .into_iter()
                .filter(|_| options.initial_members().contains(&self.id))
                .map(|id| MemberRecord {
                    format: COMMAND_FORMAT,
                    ..MemberRecord::bare(id)
                })
                .collect(),
            force_new_cluster: false,
            format: COMMAND_FORMAT,
            election_ticks: options.election_ticks,
            election_ms: u64::from(options.election_ticks) * TICK / MILLISECOND,
            pre_vote: options.pre_vote,
            minimum_lease_ttl: 1,
            lease_retry_ms: 3000,
            append_bytes: options.append_bytes,
            log_cache_bytes: options.log_cache_bytes,
            apply_bytes: options.apply_bytes,
            recovered_bytes: options.recovered_bytes,
            request_nonce: nonce,
            seed,
            incarnation: nonce,
            checkpoints: CheckpointOptions {
                pace: [0, 20, 2000][(options.seed / 3 % 3) as usize],
                padding_bytes: [0, 256 << 10][(options.seed / 9 % 2) as usize],
                ..options.checkpoints
            },
            large_store_keys: [1, 5, u64::MAX][(options.seed % 3) as usize],
            snapshots: options.snapshots,
            comparison_ticks: CORRUPTION_CHECK_TICKS,
            auto_compaction: options
                .seed
                .is_multiple_of(3)
                .then_some(AutoCompaction::Periodic(Duration::from_secs(5))),
            lease_checkpoints: self.lease_checkpoint_options(options),
            load_retention: follows_load(options).then_some(LogRetention::OnDemand),
            leader_rank: options.rank_of(self.id),
            detects_iops_limit: true,
            planted: options.planted,
        }
    }

    fn lease_checkpoint_options(&self, options: &Options) -> LeaseCheckpointOptions {
        if options.has_lease_checkpoints {
            return LeaseCheckpointOptions {
                is_enabled: !(self.id + self.incarnation).is_multiple_of(4),
                precision_ms: 2000,
            };
        }

        // The server's precision, under which these leases are too short for checkpoints.
        LeaseCheckpointOptions {
            is_enabled: !options.seed.is_multiple_of(7),
            ..LeaseCheckpointOptions::default()
        }
    }

    /// Cuts the power. The seed decides whether each unsynced write is lost, kept or torn.
    pub(crate) fn lose_power(&mut self, now: u64, seed: u64) {
        self.device.advance_to(now);
        self.device.lose_power_randomly(seed);
        self.mark_stopped();
    }

    /// Kills the process. I/O that was already submitted to the kernel completes.
    pub(crate) fn kill(&mut self, now: u64) {
        self.device.advance_to(now);
        self.mark_stopped();
        while let Some(due) = self.device.next_due() {
            self.device.advance_to(due);
        }
    }

    /// Drops the running state after the process has ended for any reason.
    pub(crate) fn mark_stopped(&mut self) {
        self.running = None;
        let slowdown = self.disk_faults.slowdown.get();
        self.disk_faults.cancel_pending();
        self.disk_faults.slowdown.set(slowdown);
        self.disk_faults.has_failed.set(false);
        self.paused_until = 0;
    }
}

impl RunningMember {
    /// Switches to the node's new store if it was replaced.
    pub(crate) fn follow_store(&mut self) {
        if std::mem::take(&mut self.turn.store_replaced) {
            self.reader = self.node.reader();
            self.space = Arc::clone(self.reader.space());
        }
    }

    fn run_to_end<T>(&self, mut step: impl FnMut(&Reader) -> Outcome<Step<T>>) -> SimResult<T> {
        match run_to_end(&self.space, || step(&self.reader)) {
            Ok(Ok(value)) => Ok(value),
            Ok(Err(refusal)) => Err(refused(refusal)),
            Err(error) => Err(stopped(error)),
        }
    }

    /// Reads a key from the state that the member has published to readers. Returns that state's revision and the key-value.
    pub(crate) fn read(&self, key: &[u8]) -> SimResult<(i64, Option<KeyValue>)> {
        let request = RangeRequest {
            key,
            ..RangeRequest::default()
        };
        let mut found = None;
        let mut task = RangeTask::new(request);
        let RangeSummary { revision, .. } = self.run_to_end(|reader| {
            task.step(&reader.view(), &mut Budget::unlimited(), &mut |pair| {
                found = Some(to_key_value(&pair));
            })
        })?;
        Ok((revision, found))
    }

    /// Runs one step of a scan over past events.
    pub(crate) fn scan(
        &self,
        scan: &mut WatchScan<'_>,
        budget: u32,
        sink: &mut dyn FnMut(&Event<'_>),
    ) -> SimResult<Step<ScanSummary>> {
        let step = || scan.step(&self.reader.view(), &mut Budget::new(budget), sink);
        self.space.with_pages(step).map_err(stopped)
    }

    /// Hashes the replicated state that the member has published to readers.
    pub(crate) fn hash(&self) -> SimResult<u32> {
        let mut task = HashTask::new();
        let (hash, _) =
            self.run_to_end(|reader| task.step(&reader.view(), &mut Budget::unlimited()))?;
        Ok(hash)
    }
}

fn refused(refusal: Refusal) -> super::Finding {
    finding!("a read at the current revision was rejected: {refusal}")
}

fn stopped(error: PageAccessError) -> super::Finding {
    match error {
        PageAccessError::Damage(corruption) => finding!("{CORRUPT_PAGE}: {corruption}"),
        error => finding!("a read failed: {error}"),
    }
}

fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}

fn follows_load(options: &Options) -> bool {
    options.seed / 36 % 2 == 1
}
