//! A machine's disk: its latency and faults, and how a process opens its files.

use super::moments::{self, Moment};
use crate::options::{Fault, Hardware, Options};
use crate::scheduler::{MICROSECOND, now};
use crate::{random, report};
use reeve_engine::btree::{Store, StoreOptions};
use reeve_engine::disk::{Action, Completion, Disk, Operation};
use reeve_engine::pages::create_page_file;
use reeve_engine::wal::{Identity, Recovered, Wal, WalError, WalOptions};
use reeve_net::simulation::Storage;
use reeve_node::{NodeOptions, recover_page_files, usable_checkpoints};
use reeve_sim_interpose::outside;
use reeve_simulated_disk::{
    self as simulated, Delay, IoOutcome, Request, SECTOR_BYTES, SimulatedDevice, SimulatedDisk,
    SimulatedPageFiles, SimulatedSource,
};
use std::cell::{Cell, RefCell};
use std::path::Path;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

pub(super) const PAGES: &str = "/pages";
pub(super) const WAL: &str = "/wal";
/// The address space for the page file.
pub(super) const MAX_FILE_BYTES: u64 = 1 << 30;
/// The errno value of EIO.
const INPUT_OUTPUT_ERROR: i32 = 5;

/// A fault that waits for a suitable write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WriteFault {
    Failed,
    Lost,
    Misdirected,
}

/// The disk operations that do not complete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hang {
    /// Every operation.
    All,
    /// Writes and fsyncs of the WAL.
    WalWrites,
    /// Everything but reads and the WAL, as with a frozen file system and `--wal-dir`.
    DataVolume,
    /// Writes and fsyncs of page files.
    PageWrites,
    /// The allocation of space for any file.
    Growth,
    /// Reads of any file.
    Reads,
}

impl Hang {
    fn holds(self, request: &Request<'_>) -> bool {
        let is_wal = request.path.starts_with(WAL);
        let is_write = matches!(request.action, Action::Write | Action::Sync);
        match self {
            Hang::All => true,
            Hang::WalWrites => is_wal && is_write,
            Hang::DataVolume => !is_wal && request.action != Action::Read,
            Hang::PageWrites => !is_wal && is_write,
            Hang::Growth => request.action == Action::Allocate,
            Hang::Reads => request.action == Action::Read,
        }
    }
}

fn moment_of(request: &Request<'_>) -> Option<Moment> {
    match (request.action, request.path.starts_with(WAL)) {
        (Action::Write, true) => Some(Moment::WalWrite),
        (Action::Write, false) => Some(Moment::PageWrite),
        (Action::Rename, false) => Some(Moment::Installation),
        _ => None,
    }
}

/// The injected faults of a disk.
#[derive(Default)]
pub(crate) struct DiskFaults {
    /// The maximum latency of a write or fsync.
    pub(crate) latency: Cell<u64>,
    /// Every operation takes its maximum latency.
    is_steady: bool,
    /// The factor by which all operations are slower.
    pub(crate) slowdown: Cell<Option<u64>>,
    /// A hang is listed once for each fault that causes it.
    pub(super) hangs: RefCell<Vec<Hang>>,
    pub(crate) page_loads_hang_until: Cell<u64>,
    pub(crate) pending: Cell<Option<WriteFault>>,
    /// An operation has failed with EIO since the process started.
    pub(crate) has_failed: Cell<bool>,
    pub(crate) is_full: Cell<bool>,
    /// The disk has been full at some time since the process started.
    pub(crate) was_full: Cell<bool>,
    /// The disk's contents differ from what was written.
    pub(crate) is_corrupt: Cell<bool>,
}

impl DiskFaults {
    fn decide(&self, request: &Request<'_>) -> IoOutcome {
        let latency = match request.action {
            Action::Sync => self.latency.get(),
            Action::Write if request.durable => self.latency.get(),
            _ => self.latency.get() / 20 + 20 * MICROSECOND,
        };
        let shortest = if self.is_steady {
            latency
        } else {
            latency / 10
        };
        let latency = random::between(shortest, latency) * self.slowdown.get().unwrap_or(1);
        let is_held = self.hangs.borrow().iter().any(|hang| hang.holds(request));
        IoOutcome {
            delay: if is_held {
                Delay::Held
            } else {
                Delay::Nanoseconds(latency)
            },
            fault: self.fault(request),
        }
    }

    fn fault(&self, request: &Request<'_>) -> Option<simulated::Fault> {
        // A lost write at the end of the WAL cannot be told from a torn tail, so only the page file loses writes.
        let is_page = request.action == Action::Write && !request.path.starts_with(WAL);
        let (kind, fault) = match self.pending.get()? {
            WriteFault::Failed if matches!(request.action, Action::Write | Action::Sync) => {
                self.has_failed.set(true);
                let fault = simulated::Fault::Error(INPUT_OUTPUT_ERROR);
                (Fault::FailedWrite, fault)
            }
            WriteFault::Lost if is_page => (Fault::LostWrite, simulated::Fault::LostWrite),
            WriteFault::Misdirected if is_page => {
                let offset = request.offset + 4096 * random::between(1, 8);
                let fault = simulated::Fault::Misdirected { offset };
                (Fault::MisdirectedWrite, fault)
            }
            _ => return None,
        };
        self.pending.set(None);
        self.is_corrupt
            .set(self.is_corrupt.get() || kind != Fault::FailedWrite);
        report::count(kind.name());
        Some(fault)
    }
}

/// The disk of a machine.
pub(crate) struct Drive {
    pub(crate) device: SimulatedDevice,
    pub(crate) faults: Rc<DiskFaults>,
    has_completions: Cell<bool>,
    waiter: RefCell<Option<Waker>>,
}

impl Drive {
    pub(super) fn new(machine: usize, hardware: &Hardware) -> Rc<Self> {
        let device = SimulatedDevice::new();
        let faults = Rc::new(DiskFaults {
            latency: Cell::new(hardware.disk_latency),
            is_steady: !hardware.has_jitter,
            ..DiskFaults::default()
        });
        let host = Rc::clone(&faults);
        device.set_fault_injector(move |request: &Request<'_>| {
            if let Some(moment) = moment_of(request) {
                moments::reach(moment, machine);
            }
            host.decide(request)
        });
        Rc::new(Drive {
            device,
            faults,
            has_completions: Cell::new(false),
            waiter: RefCell::default(),
        })
    }

    /// Replaces all files with those of another disk.
    pub(super) fn replace_files(&self, from: &SimulatedDevice) {
        for file in self.device.files() {
            self.device.remove_file(&file);
        }
        for file in from.files() {
            let bytes = from.read_file(&file).unwrap_or_default();
            self.device.write_file(&file, &bytes);
        }
    }

    /// Flips bits in the page file or in an old segment. Corruption at the end of the WAL cannot be told from a torn tail.
    pub(crate) fn flip_bits(&self) {
        let mut segments = self.device.files();
        segments.retain(|path| path.extension().is_some_and(|suffix| suffix == "wal"));
        segments.sort();
        segments.truncate(segments.len().saturating_sub(3));
        let path = if !segments.is_empty() && random::chance(30) {
            random::pick(&segments)
        } else {
            PAGES.into()
        };

        let bytes = self.device.read_file(&path).unwrap_or_default();
        let sectors = (0..).zip(bytes.chunks(SECTOR_BYTES));
        let written = sectors.filter(|(_, sector)| *sector != [0; SECTOR_BYTES]);
        let written: Vec<u64> = written.map(|(number, _)| number).collect();
        if written.is_empty() {
            return;
        }
        self.faults.is_corrupt.set(true);
        report::count(Fault::BitFlip.name());
        let bits = 8 * SECTOR_BYTES as u64;
        for _ in 0..random::pick(&[1, 10, 200]) {
            let bit = random::pick(&written) * bits + random::between(0, bits - 1);
            self.device.flip_bit(&path, bit);
        }
    }

    /// Limits the size of the disk.
    pub(crate) fn fill(&self, capacity: u64) {
        self.faults.is_full.set(true);
        self.faults.was_full.set(true);
        self.device.set_capacity(capacity);
    }

    pub(crate) fn make_space(&self) {
        self.device.set_capacity(u64::MAX);
        self.faults.is_full.set(false);
    }

    /// Performs the operations that are due, and wakes the task that waits for them.
    pub(super) fn catch_up(&self) {
        if self.device.next_due().is_some_and(|due| due <= now()) {
            self.has_completions.set(true);
            self.waiter.take().into_iter().for_each(Waker::wake);
        }
        self.device.advance_to(now());
    }

    pub(super) fn poll(&self, context: &Context<'_>) -> Poll<()> {
        if self.has_completions.get() {
            return Poll::Ready(());
        }
        self.waiter.replace(Some(context.waker().clone()));
        Poll::Pending
    }

    /// Completes the operations of a process that has ended, as the kernel does.
    pub(super) fn drain(&self) {
        self.waiter.take();
        self.device.release();
        while let Some(due) = self.device.next_due() {
            self.device.advance_to(due);
        }
    }

    fn attach(self: &Rc<Self>) -> ProcessDisk {
        ProcessDisk {
            disk: self.device.attach(),
            drive: Rc::clone(self),
        }
    }

    pub(super) fn peek_wal(self: &Rc<Self>) -> Result<Option<Identity>, WalError> {
        Wal::peek(&mut self.attach(), Path::new(WAL))
    }

    /// Opens the WAL and the page file, or creates them.
    pub(super) fn open(
        self: &Rc<Self>,
        options: &Options,
        identity: Identity,
        node: &NodeOptions,
    ) -> Result<Storage, String> {
        let mut disk = self.attach();
        let (pages, device) = (Path::new(PAGES), self.device.clone());
        let log = open_wal(&mut disk, options, identity, node.log_cache_bytes).map_err(text)?;
        recover_page_files(&mut disk, &log.wal, pages).map_err(text)?;
        if device.file_number(pages).is_none() {
            let ids = [identity.cluster_id, identity.member_id];
            create_page_file(&mut disk, pages, ids).map_err(text)?;
        }
        let source = SimulatedSource::new(&device, PAGES.into(), MAX_FILE_BYTES).map_err(text)?;
        let sizes = store_sizes(options);
        let usable = usable_checkpoints(&log.wal);
        let store = Store::open(&mut disk, pages, Box::new(source), &sizes, usable);
        Ok(Storage {
            store: store.map_err(text)?,
            disk: Box::new(disk),
            log,
            page_files: Box::new(SimulatedPageFiles {
                device,
                path: PAGES.into(),
                range_bytes: MAX_FILE_BYTES,
                sizes,
            }),
        })
    }
}

pub(super) fn open_wal(
    disk: &mut impl Disk,
    options: &Options,
    identity: Identity,
    cache_bytes: usize,
) -> Result<Recovered, WalError> {
    let wal = WalOptions {
        segment_bytes: options.storage.segment_bytes,
        shortest_segment_bytes: Some(options.storage.segment_bytes / 4),
        stock: 1,
        cache_bytes,
        ..WalOptions::new(identity)
    };
    Wal::open(disk, Path::new(WAL), wal)
}

pub(super) fn store_sizes(options: &Options) -> StoreOptions {
    StoreOptions {
        reserve_bytes: 1 << 20,
        cache_bytes: options.storage.cache_bytes,
    }
}

fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}

/// One process's access to a [`Drive`]. Disk operations run in `outside`, so that the memory that holds the simulated files is
/// not charged to the simulated process.
struct ProcessDisk {
    disk: SimulatedDisk,
    drive: Rc<Drive>,
}

impl Disk for ProcessDisk {
    fn submit(&mut self, token: u64, operation: Operation) {
        outside(|| {
            self.drive.catch_up();
            self.disk.submit(token, operation);
        });
    }

    fn reap(&mut self, into: &mut Vec<Completion>) {
        outside(|| {
            self.drive.device.advance_to(now());
            self.disk.reap(into);
        });
        self.drive.has_completions.set(false);
    }

    fn wait(&mut self, into: &mut Vec<Completion>) {
        outside(|| {
            // A blocked thread is not simulated, so nothing hangs while a process starts or stops.
            self.drive.device.release();
            self.disk.wait(into);
        });
        self.drive.has_completions.set(false);
    }

    fn outstanding(&self) -> usize {
        self.disk.outstanding()
    }
}
