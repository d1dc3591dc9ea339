//! An in-memory disk whose timing, faults and crashes are controlled by a test or the simulator.
//!
//! A [`SimulatedDevice`] is the machine's disk, and outlives the processes that use it. A [`SimulatedDisk`] is one process's access
//! to it. Dropping that simulates `kill -9`: files are closed, submitted operations still finish, and visible data stays visible.
//!
//! # Fault model
//!
//! - A write, creation, rename, removal, truncation or allocation is *at risk* from its submission until an fsync submitted after
//!   its completion succeeds. That is `Sync` or `WriteDurable` for a file's data and length, and `SyncDirectory` for names.
//! - On power loss, each change at risk is independently kept or lost, and a write may be torn: any subset of its 512-byte sectors
//!   is kept. On request, a block that was being written becomes unreadable ([`CrashOutcome::Unreadable`]). Namespace changes are
//!   atomic, and have no effect if a change that they depend on is lost.
//! - A [`FaultInjector`] can fail any operation, fill the disk, lose or misdirect a write, flip a bit, or cut the power; see
//!   [`Fault`]. [`SimulatedDevice::set_capacity`] limits the disk's size.
//! - An operation is performed when its delay has elapsed in simulated time. The clock moves only in
//!   [`SimulatedDevice::advance_to`] and in [`Disk::wait`], which advances it to the next due operation.
//!
//! Enumerating crash states follows ALICE (Pillai et al., "All File Systems Are Not Created Equal", OSDI 2014) and CrashMonkey
//! (Mohan et al., OSDI 2018).
//!
//! This crate is internal to Reeve, and its interface can change in any release.

// The engine's unit tests and the interleaving tests each have their own build of the engine, with its own `Disk` trait. They
// include this file as a module, so paths in this crate must start with `super` and not with `crate`.

mod contents;
mod crash;
mod fault;
mod image;
mod page_files;
mod source;
mod state;

use std::cell::{OnceCell, RefCell};
use std::path::{Path, PathBuf};
use std::rc::Rc;

use self::contents::{Change, Contents, NameChange, Node};
use self::crash::{CrashRng, Unflushed, apply_crash, plans};
use self::state::{State, flip};
use reeve_engine::disk::{Completion, Disk, Operation};

pub use contents::SECTOR_BYTES;
pub use crash::{AtRisk, CrashOutcome};
pub use fault::{Delay, FailNth, Fault, FaultInjector, Faultless, IoOutcome, Request};
pub use page_files::SimulatedPageFiles;
pub use source::SimulatedSource;

/// A simulated machine's disk. Clones share the same disk; [`SimulatedDevice::copy`] creates an independent one.
#[derive(Clone)]
pub struct SimulatedDevice {
    state: Rc<RefCell<State>>,
}

impl Default for SimulatedDevice {
    fn default() -> Self {
        Self::new()
    }
}

/// Keeps a file readable, as an mmap does. Unlike on a real disk, the removed file takes no space.
struct Mapping {
    inode: u64,
    removed: Rc<OnceCell<image::Image>>,
}

impl SimulatedDevice {
    /// An empty disk with only the root directory, and no faults, delays or size limit.
    #[must_use]
    pub fn new() -> Self {
        Self::with(Contents::new())
    }

    fn with(contents: Contents) -> Self {
        Self {
            state: Rc::new(RefCell::new(State::new(contents))),
        }
    }

    /// Attaches a new process to this disk.
    #[must_use]
    pub fn attach(&self) -> SimulatedDisk {
        let process = self.state.borrow_mut().attach();
        SimulatedDisk {
            state: Rc::clone(&self.state),
            process,
        }
    }

    /// Sets the [`FaultInjector`], which decides the delays and faults of later operations. The device is borrowed while the
    /// injector runs, so the injector must not call the device's methods.
    pub fn set_fault_injector(&self, injector: impl FaultInjector + 'static) {
        self.state.borrow_mut().injector = Box::new(injector);
    }

    /// Sets the disk's size in bytes. Files use whole 4 KiB pages, and holes use none.
    pub fn set_capacity(&self, bytes: u64) {
        self.state.borrow_mut().capacity = bytes;
    }

    /// Bytes allocated.
    #[must_use]
    pub fn used(&self) -> u64 {
        self.state.borrow().visible.allocated()
    }

    /// Simulates a file system without direct I/O.
    pub fn refuse_direct(&self) {
        self.state.borrow_mut().supports_direct = false;
    }

    /// Simulates a file system without `fallocate`.
    pub fn refuse_reservations(&self) {
        self.state.borrow_mut().supports_fallocate = false;
    }

    /// Simulates a copy-on-write file system: every write needs new space before it frees the old.
    pub fn copy_on_write(&self) {
        self.state.borrow_mut().overwrites = false;
    }

    /// The simulated time in nanoseconds.
    #[must_use]
    pub fn now(&self) -> u64 {
        self.state.borrow().now
    }

    /// Advances the clock to `time`, never backwards, and performs the operations due by then in order.
    pub fn advance_to(&self, time: u64) {
        let mut state = self.state.borrow_mut();
        while let Some(due) = state.next_due().filter(|due| *due <= time) {
            state.now = state.now.max(due);
            state.run_due();
        }
        state.now = state.now.max(time);
    }

    /// The time at which the next operation is due. Operations that wait for [`SimulatedDevice::release`] are ignored.
    #[must_use]
    pub fn next_due(&self) -> Option<u64> {
        self.state.borrow().next_due()
    }

    /// Makes all held operations due now.
    pub fn release(&self) {
        self.state.borrow_mut().release();
    }

    /// Operations submitted so far; also the number that the next one will have.
    #[must_use]
    pub fn operations(&self) -> u64 {
        self.state.borrow().operations
    }

    /// Number of changes that a power loss could undo now.
    #[must_use]
    pub fn at_risk(&self) -> usize {
        self.state.borrow().unflushed.len()
    }

    /// Simulates a power loss and restart. `decide` chooses the outcome of each change at risk. All attached [`SimulatedDisk`]s
    /// become unusable and should be dropped.
    pub fn lose_power(&self, mut decide: impl FnMut(AtRisk<'_>) -> CrashOutcome) {
        let mut state = self.state.borrow_mut();
        let outcomes: Vec<CrashOutcome> = state
            .unflushed
            .iter()
            .map(|unit: &Unflushed| decide(unit.at_risk()))
            .collect();
        let contents = apply_crash(&state.durable, &state.unflushed, &outcomes);
        state.restart(contents);
    }

    /// Like [`SimulatedDevice::lose_power`], but keeps, loses or tears each change at random.
    pub fn lose_power_randomly(&self, seed: u64) {
        let mut rng = CrashRng::new(seed);
        self.lose_power(|unit| rng.outcome(unit));
    }

    /// The state that a power loss would leave now, as an independent disk without faults. `decide` chooses the outcome of each
    /// change at risk.
    #[must_use]
    pub fn crash_image(&self, decide: impl FnMut(AtRisk<'_>) -> CrashOutcome) -> SimulatedDevice {
        let state = self.state.borrow();
        let outcomes: Vec<CrashOutcome> = state
            .unflushed
            .iter()
            .map(Unflushed::at_risk)
            .map(decide)
            .collect();
        Self::with(apply_crash(&state.durable, &state.unflushed, &outcomes))
    }

    /// The states that a power loss could leave now, each as an independent disk without faults. For up to six changes at risk,
    /// every subset of them is kept. For more changes, the combinations are: all kept, all lost, each change as the only one kept,
    /// and each as the only one lost. Each write is also torn in several ways. Returns an evenly spaced sample of at most `limit`
    /// states.
    #[must_use]
    pub fn crash_images(&self, limit: usize) -> Vec<SimulatedDevice> {
        let state = self.state.borrow();
        let plans = plans(&state.unflushed, limit);
        plans
            .iter()
            .map(|outcomes| Self::with(apply_crash(&state.durable, &state.unflushed, outcomes)))
            .collect()
    }

    /// An independent disk without faults, on which the currently visible state is durable.
    #[must_use]
    pub fn copy(&self) -> SimulatedDevice {
        Self::with(self.state.borrow().visible.clone())
    }

    /// The visible bytes of a file.
    #[must_use]
    pub fn read_file(&self, path: &Path) -> Option<Vec<u8>> {
        let state = self.state.borrow();
        let image = state.visible.images.get(&state.visible.inode(path)?)?;
        let mut bytes = vec![0; image.length() as usize];
        image.read(0, &mut bytes);
        Some(bytes)
    }

    /// Reads a file's visible bytes into `into`. Returns the count, or `None` if the file does not exist.
    #[must_use]
    pub fn read_at(&self, path: &Path, offset: u64, into: &mut [u8]) -> Option<usize> {
        let state = self.state.borrow();
        let image = state.visible.images.get(&state.visible.inode(path)?)?;
        Some(image.read(offset, into))
    }

    /// The file's inode number, or `None` if it does not exist.
    #[must_use]
    pub fn file_number(&self, path: &Path) -> Option<u64> {
        self.state.borrow().visible.inode(path)
    }

    /// Like [`SimulatedDevice::read_at`], but by inode number. Returns `None` if the file is gone or the range is unreadable.
    #[must_use]
    pub fn read_numbered(&self, number: u64, offset: u64, into: &mut [u8]) -> Option<usize> {
        let state = self.state.borrow();
        let image = state.visible.images.get(&number)?;
        (!image.is_unreadable(offset, into.len())).then(|| image.read(offset, into))
    }

    /// Maps the file at `path`, if there is one.
    fn map(&self, path: &Path) -> Option<Mapping> {
        let (inode, removed) = (self.file_number(path)?, Rc::default());
        self.state
            .borrow_mut()
            .mappings
            .push((inode, Rc::downgrade(&removed)));
        Some(Mapping { inode, removed })
    }

    /// Like [`SimulatedDevice::read_numbered`], but also after the file was removed and closed.
    fn read_mapped(&self, mapping: &Mapping, offset: u64, into: &mut [u8]) -> Option<usize> {
        match mapping.removed.get() {
            Some(image) => Some(image.read(offset, into)),
            None => self.read_numbered(mapping.inode, offset, into),
        }
    }

    /// Durably creates or replaces a file, creating its parent directories.
    pub fn write_file(&self, path: &Path, bytes: &[u8]) {
        self.make_directory(path.parent().unwrap_or(Path::new("/")));
        let mut state = self.state.borrow_mut();
        let inode = state.new_inode();
        let create = Change::Name(NameChange::Create {
            path: path.to_path_buf(),
            inode,
        });
        let write = Change::Write {
            inode,
            offset: 0,
            bytes: Rc::from(bytes),
        };
        for change in [create, write] {
            state.visible.apply(&change);
            state.durable.apply(&change);
        }
    }

    /// Durably creates a directory and its parents.
    pub fn make_directory(&self, path: &Path) {
        let mut state = self.state.borrow_mut();
        let ancestors: Vec<PathBuf> = path.ancestors().map(Path::to_path_buf).collect();
        for path in ancestors.into_iter().rev() {
            let change = Change::Name(NameChange::CreateDirectory { path });
            state.visible.apply(&change);
            state.durable.apply(&change);
        }
    }

    /// Durably flips one bit of a file. Returns false if the file or bit does not exist.
    pub fn flip_bit(&self, path: &Path, bit: u64) -> bool {
        self.corrupt(path, bit / 8, |byte| flip(byte, bit % 8))
    }

    /// Durably changes one byte of a file. Returns false if the file or byte does not exist.
    pub fn corrupt(&self, path: &Path, offset: u64, mut change: impl FnMut(&mut [u8])) -> bool {
        let mut state = self.state.borrow_mut();
        let Some(inode) = state.visible.inode(path) else {
            return false;
        };
        let state = &mut *state;
        let mut is_corrupted = false;
        for contents in [&mut state.visible, &mut state.durable] {
            let Some(image) = contents.images.get_mut(&inode) else {
                continue;
            };
            let mut byte = [0];
            if image.read(offset, &mut byte) == 1 {
                change(&mut byte);
                image.write(offset, &byte);
                is_corrupted = true;
            }
        }
        is_corrupted
    }

    /// Durably sets a file's length. Returns false if the file does not exist.
    pub fn set_length(&self, path: &Path, length: u64) -> bool {
        let mut state = self.state.borrow_mut();
        let Some(inode) = state.visible.inode(path) else {
            return false;
        };
        let change = Change::Length { inode, length };
        state.visible.apply(&change);
        state.durable.apply(&change);
        true
    }

    /// Durably unlinks a file. Returns false if it does not exist.
    pub fn remove_file(&self, path: &Path) -> bool {
        let mut state = self.state.borrow_mut();
        let found = state.visible.inode(path).is_some();
        let change = Change::Name(NameChange::Remove {
            path: path.to_path_buf(),
        });
        state.visible.apply(&change);
        state.durable.apply(&change);
        found
    }

    /// The paths of all files, in order.
    #[must_use]
    pub fn files(&self) -> Vec<PathBuf> {
        let state = self.state.borrow();
        let files = state
            .visible
            .names
            .iter()
            .filter(|(_, node)| **node != Node::Directory);
        files.map(|(path, _)| path.clone()).collect()
    }
}

impl std::fmt::Debug for SimulatedDevice {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let state = self.state.borrow();
        f.debug_struct("SimulatedDevice")
            .field("now", &state.now)
            .field("operations", &state.operations)
            .field("at_risk", &state.unflushed.len())
            .finish_non_exhaustive()
    }
}

/// One process's access to a [`SimulatedDevice`].
pub struct SimulatedDisk {
    state: Rc<RefCell<State>>,
    process: usize,
}

impl SimulatedDisk {
    fn take_completions(&self, state: &mut State, into: &mut Vec<Completion>) -> bool {
        let process = &mut state.processes[self.process];
        process.outstanding -= process.finished.len();
        let any = !process.finished.is_empty();
        into.append(&mut process.finished);
        any
    }
}

impl Disk for SimulatedDisk {
    fn submit(&mut self, token: u64, operation: Operation) {
        let mut state = self.state.borrow_mut();
        assert!(
            state.processes[self.process].alive,
            "a process cannot submit after a power loss"
        );
        state.submit(self.process, token, operation);
    }

    fn reap(&mut self, into: &mut Vec<Completion>) {
        let mut state = self.state.borrow_mut();
        state.run_due();
        self.take_completions(&mut state, into);
    }

    /// Advances the clock until one of this process's operations completes.
    ///
    /// # Panics
    /// If only held operations are outstanding, because the wait would never end.
    fn wait(&mut self, into: &mut Vec<Completion>) {
        let mut state = self.state.borrow_mut();
        loop {
            state.run_due();
            if self.take_completions(&mut state, into)
                || state.processes[self.process].outstanding == 0
            {
                return;
            }
            let Some(due) = state.next_due() else {
                panic!("deadlock: waiting for an operation that the simulator holds")
            };
            state.now = due;
        }
    }

    fn outstanding(&self) -> usize {
        self.state.borrow().processes[self.process].outstanding
    }
}

impl Drop for SimulatedDisk {
    fn drop(&mut self) {
        self.state.borrow_mut().detach(self.process);
    }
}

impl std::fmt::Debug for SimulatedDisk {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SimulatedDisk")
            .field("process", &self.process)
            .finish_non_exhaustive()
    }
}
