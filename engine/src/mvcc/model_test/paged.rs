//! A file-backed store, with helpers that load pages, allocate space and write checkpoints in small steps.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};

use bytes::Bytes;

use crate::btree::{OpenedStore, Store, StoreOptions};
use crate::disk::{Disk, FileHandle, Operation};
use crate::pages::{
    CheckpointJob, Generation, Outcome, PAGE_BYTES, PageAccessError, PageFault, PageSpace,
    Progress, WritePlan, create_page_file,
};
use crate::simulated_disk::{SimulatedDevice, SimulatedDisk, SimulatedSource};
use reeve_tier::Random;

/// The maximum size of the page file.
const MAX_FILE_BYTES: u64 = 1 << 30;

const JOB: u64 = 3;
const ALLOCATION: u64 = 4;

fn path() -> PathBuf {
    PathBuf::from("/data/pages")
}

/// Loads the pages that an operation is missing.
pub(super) fn load_pages(space: &PageSpace, faults: &[PageFault]) {
    for fault in faults {
        assert_ne!(
            fault.generation,
            Generation::NONE,
            "{fault:?} has no expected generation"
        );
    }
    space.load_pages(faults).unwrap();
}

/// Retries a read until the pages that it needs are loaded.
pub(super) fn blocking_read<T>(space: &PageSpace, mut read: impl FnMut() -> Outcome<T>) -> T {
    loop {
        match read() {
            Ok(found) => return found,
            Err(PageAccessError::NeedPages(faults)) => load_pages(space, &faults),
            Err(error) => panic!("{error}"),
        }
    }
}

/// A store's page file, and the log of commands since the older of the file's two checkpoints.
pub(super) struct File {
    device: SimulatedDevice,
    disk: SimulatedDisk,
    file: FileHandle,
    options: StoreOptions,
    job: Option<CheckpointJob>,
    log: VecDeque<(u64, Bytes)>,
    random: Random,
    /// One in this many commands is followed by a checkpoint.
    checkpoint_one_in: u64,
    /// Checkpoints completed.
    pub(super) checkpoints: u64,
}

impl File {
    /// A new file, and the store in it.
    pub(super) fn new(seed: u64, cache_pages: u64, checkpoint_one_in: u64) -> (Self, Store) {
        let device = SimulatedDevice::new();
        device.make_directory(Path::new("/data"));
        create_page_file(&mut device.attach(), &path(), [1, 2]).unwrap();
        let options = StoreOptions {
            reserve_bytes: 1 << 20,
            cache_bytes: cache_pages * PAGE_BYTES as u64,
        };
        let (disk, opened) = open(&device, &options, u64::MAX);
        let file = Self {
            device,
            disk,
            file: opened.file,
            options,
            job: None,
            log: VecDeque::new(),
            random: Random::new(seed),
            checkpoint_one_in,
            checkpoints: 0,
        };
        (file, opened.store)
    }

    /// Logs a command that is about to be applied.
    pub(super) fn log(&mut self, index: u64, command: &Bytes) {
        self.log.push_back((index, command.clone()));
    }

    /// Simulates a kill, and reopens the file at the newest checkpoint or the one before. Also returns the commands to replay.
    pub(super) fn reopen(&mut self, store: Store) -> (Store, Vec<(u64, Bytes)>) {
        // A checkpoint in progress may just have completed.
        let (older, newer) = match self.job.take() {
            Some(_) => (store.newest_checkpoint().applied_index, u64::MAX),
            None => {
                let newest = store.newest_checkpoint().applied_index;
                (store.oldest_checkpoint().applied_index, newest)
            }
        };
        drop(store);
        let limit = if self.random.chance(1, 4) {
            older
        } else {
            newer
        };
        let (disk, opened) = open(&self.device, &self.options, limit);
        (self.disk, self.file) = (disk, opened.file);
        let index = opened.checkpoint.applied_index;
        assert!(index >= older, "the file has lost checkpoint {older}");
        let after = self.log.iter().filter(|(logged, _)| *logged > index);
        (opened.store, after.cloned().collect())
    }

    /// Provides the pages or space that a step of a writing task has asked for.
    pub(super) fn resolve_page_error<T>(
        &mut self,
        store: &mut Store,
        outcome: Outcome<T>,
    ) -> Outcome<T> {
        match &outcome {
            Err(PageAccessError::NeedPages(faults)) if !faults.is_empty() => {
                store.unpin();
                load_pages(store.space(), faults);
            }
            Err(PageAccessError::NoSpace(_)) => {
                self.allocate(store);
                return Err(PageAccessError::NeedPages(Vec::new()));
            }
            _ => {}
        }
        if self.random.chance(1, 8 * self.checkpoint_one_in) && self.job.is_none() {
            let plan = self.plan();
            self.job = if self.random.chance(1, 2) {
                store.begin_spill(plan)
            } else {
                store.begin_write_back(plan)
            };
        }
        outcome
    }

    /// Continues or starts a checkpoint. `applied` is the applied index of the published state.
    pub(super) fn write_out(&mut self, store: &mut Store, applied: u64) {
        if self.job.is_none() && self.random.chance(1, self.checkpoint_one_in) {
            let plan = self.plan();
            self.job = store.begin_checkpoint((applied, 1), plan);
            assert!(self.job.is_some(), "the checkpoint should start");
        }
        let Some(mut job) = self.job.take() else {
            return;
        };
        let bytes = PAGE_BYTES as u64 * self.random.below(200);
        match job.step(&mut self.disk, bytes) {
            Progress::Finished => {
                let summary = store.finish_write_out(job).unwrap();
                self.checkpoints += u64::from(summary.checkpoint.is_some());
                let oldest = store.oldest_checkpoint().applied_index;
                while self
                    .log
                    .pop_front_if(|(index, _)| *index <= oldest)
                    .is_some()
                {}
                return;
            }
            Progress::Paced => {}
            Progress::Waiting => {
                let mut completions = Vec::new();
                self.disk.wait(&mut completions);
                completions
                    .drain(..)
                    .for_each(|completion| job.on_completion(completion));
            }
        }
        self.job = Some(job);
    }

    fn plan(&mut self) -> WritePlan {
        WritePlan {
            file: self.file,
            token: JOB,
            sync_bytes: PAGE_BYTES as u64 * (1 + self.random.below(100)),
        }
    }

    fn allocate(&mut self, store: &mut Store) {
        let request = store
            .space_wanted()
            .expect("the store should request space");
        let operation = Operation::Allocate {
            file: self.file,
            offset: request.offset,
            length: request.length,
        };
        self.disk.submit(ALLOCATION, operation);
        let mut is_done = false;
        while !is_done {
            let mut completions = Vec::new();
            self.disk.wait(&mut completions);
            for completion in completions {
                match &mut self.job {
                    _ if completion.token == ALLOCATION => is_done = completion.result.is_ok(),
                    Some(job) => job.on_completion(completion),
                    None => panic!("completion with an unknown token"),
                }
            }
        }
        store.space_granted(request);
    }
}

fn open(
    device: &SimulatedDevice,
    options: &StoreOptions,
    limit: u64,
) -> (SimulatedDisk, OpenedStore) {
    let mut disk = device.attach();
    let source = SimulatedSource::new(device, path(), MAX_FILE_BYTES).unwrap();
    let opened = Store::open(&mut disk, &path(), Box::new(source), options, |summary| {
        summary.applied_index <= limit
    });
    (disk, opened.unwrap())
}
