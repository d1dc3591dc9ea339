//! A random workload for a file-backed store: changes, checkpoints and spills (writes of all dirty pages without a checkpoint). The
//! script tracks what the file must contain at each moment.

use super::contents::{try_blocking_read, walk_keys};
use super::rig::Rig;
use super::{Model, Random, Shape, key, value};
use reeve_engine::btree::TreeId;
use reeve_engine::disk::{Disk, Operation};
use reeve_engine::pages::{
    CheckpointJob, Corruption, OpenError, Outcome, PageAccessError, Progress, WriteOutSummary,
    WritePlan,
};
use reeve_simulated_disk::SimulatedDevice;
use std::collections::BTreeMap;

/// A small cache, so that pages are loaded and evicted.
pub const CACHE_BYTES: u64 = 256 << 10;

const JOB: u64 = 99;
const ALLOCATION: u64 = 7;

/// Why a script cannot continue.
#[derive(Debug)]
pub enum End {
    /// A write-out (a job that writes dirty pages to the file) has failed.
    WriteOut,
    /// The disk is full.
    DiskFull,
    /// A page of the file is corrupt.
    Damage(Corruption),
}

/// A store, its model, and the expected contents of its checkpoints.
pub struct Script {
    pub rig: Rig,
    pub random: Random,
    shape: Shape,
    /// Whether prefix compression is still to be enabled.
    wants_prefix_compression: bool,
    pub model: Model,
    published: Model,
    /// Contents of all checkpoints begun so far, by applied index.
    pub states: BTreeMap<u64, Model>,
    /// The applied index of the newest complete checkpoint.
    pub newest: u64,
    /// The write-out in progress, with its applied index if it is a checkpoint.
    pub job: Option<(CheckpointJob, Option<u64>)>,
    /// The applied index of a failed checkpoint whose meta page may or may not have reached the disk.
    maybe_durable: Option<u64>,
    applied: u64,
}

impl Script {
    /// Creates a script for a store that was just opened at one of the checkpoints in `states`.
    pub fn new(rig: Rig, states: BTreeMap<u64, Model>, seed: u64, shape: Shape) -> Script {
        let newest = rig.opened_at;
        let model = states[&newest].clone();
        // Continue after the highest index used so far, so that the index of an abandoned checkpoint is not reused.
        let applied = states.keys().next_back().copied().unwrap_or(0);
        Script {
            rig,
            random: Random::new(seed),
            shape,
            wants_prefix_compression: seed % 2 == 1,
            published: model.clone(),
            states,
            model,
            newest,
            job: None,
            maybe_durable: None,
            applied,
        }
    }

    /// The applied index of the checkpoint whose meta page is being written.
    pub fn in_flight(&self) -> Option<u64> {
        let writing_meta = self
            .job
            .as_ref()
            .and_then(|(job, index)| index.filter(|_| job.written_bytes() == job.total_bytes()));
        writing_meta.or(self.maybe_durable)
    }

    /// Makes some changes and advances the write-out. Calls `inspect` at each point where a crash could occur.
    pub fn step(&mut self, inspect: &mut dyn FnMut(&Script)) -> Result<(), End> {
        for _ in 0..self.random.below(6) {
            self.change()?;
        }
        if self.random.below(3) == 0 {
            self.rig.store.publish();
            self.published.clone_from(&self.model);
        }
        self.begin();
        for _ in 0..self.random.below(4) {
            self.advance(inspect)?;
        }
        Ok(())
    }

    fn change(&mut self) -> Result<(), End> {
        if std::mem::take(&mut self.wants_prefix_compression) {
            self.retry(|rig| super::enable_prefix_compression(&mut rig.store))?;
        }
        let key = key(&mut self.random, self.shape);
        if self.random.below(10) < 4 {
            let removed = self.retry(|rig| rig.store.remove(TreeId::Keys, &key))?;
            assert_eq!(removed, self.model.remove(&key[..]).is_some());
            return Ok(());
        }
        let value = value(&mut self.random, self.shape);
        self.retry(|rig| {
            let (inline, blob) = (&value.inline, value.blob.as_deref());
            rig.store
                .insert(TreeId::Keys, &key, inline, blob, value.live)
        })?;
        self.model.insert(key.into(), value.into());
        Ok(())
    }

    /// Retries an operation until it has the pages and space that it needs.
    fn retry<T>(&mut self, mut operation: impl FnMut(&mut Rig) -> Outcome<T>) -> Result<T, End> {
        loop {
            match operation(&mut self.rig) {
                Ok(done) => return Ok(done),
                Err(PageAccessError::NeedPages(faults)) => {
                    self.rig.store.unpin();
                    self.rig.space.load_pages(&faults).map_err(End::Damage)?;
                }
                Err(PageAccessError::NoSpace(_)) => self.allocate()?,
                Err(PageAccessError::Damage(corruption)) => return Err(End::Damage(*corruption)),
                Err(error) => panic!("{error}"),
            }
        }
    }

    fn allocate(&mut self) -> Result<(), End> {
        let request = self
            .rig
            .store
            .space_wanted()
            .expect("the store should request space");
        let (file, offset, length) = (self.rig.file, request.offset, request.length);
        let operation = Operation::Allocate {
            file,
            offset,
            length,
        };
        self.rig.disk.submit(ALLOCATION, operation);
        loop {
            let mut completions = Vec::new();
            self.rig.disk.wait(&mut completions);
            for completion in completions {
                match (completion.token, &mut self.job) {
                    (ALLOCATION, _) if completion.result.is_err() => return Err(End::DiskFull),
                    (ALLOCATION, _) => {
                        self.rig.store.space_granted(request);
                        return Ok(());
                    }
                    (_, Some((job, _))) => job.on_completion(completion),
                    (token, None) => panic!("completion with an unknown token: {token}"),
                }
            }
        }
    }

    /// Starts a write-out, unless one is in progress.
    fn begin(&mut self) {
        if self.job.is_some() || self.random.below(3) > 0 {
            return;
        }
        let plan = WritePlan {
            sync_bytes: 8192 * (1 + self.random.below(12)),
            token: JOB,
            ..self.rig.plan()
        };
        if self.random.below(3) == 0 {
            self.job = self.rig.store.begin_spill(plan).map(|job| (job, None));
        } else if let Some(job) = self.rig.store.begin_checkpoint((self.applied + 1, 1), plan) {
            self.applied += 1;
            self.states.insert(self.applied, self.published.clone());
            self.job = Some((job, Some(self.applied)));
        }
    }

    /// Advances the write-out by one completion.
    fn advance(&mut self, inspect: &mut dyn FnMut(&Script)) -> Result<(), End> {
        let bytes = 8192 * self.random.below(20);
        let Some((job, _)) = &mut self.job else {
            return Ok(());
        };
        let progress = job.step(&mut self.rig.disk, bytes);
        inspect(self);
        if progress == Progress::Finished {
            return self.finish();
        }
        if let Some(due) = self.rig.device.next_due() {
            self.rig.device.advance_to(due);
            inspect(self);
        }
        let mut completions = Vec::new();
        self.rig.disk.reap(&mut completions);
        for completion in completions {
            let Some((job, _)) = &mut self.job else {
                unreachable!("got a completion without a job")
            };
            job.on_completion(completion);
        }
        Ok(())
    }

    fn finish(&mut self) -> Result<(), End> {
        let in_flight = self.in_flight();
        let Some((job, index)) = self.job.take() else {
            unreachable!("finish was called without a job")
        };
        let Ok(WriteOutSummary { checkpoint, .. }) = self.rig.store.finish_write_out(job) else {
            self.maybe_durable = in_flight;
            return Err(End::WriteOut);
        };
        assert_eq!(checkpoint.map(|summary| summary.applied_index), index);
        if let Some(index) = index {
            self.newest = index;
        }
        Ok(())
    }

    /// Checks the store, including its unpublished changes, against the model.
    pub fn check_working_state(&self) -> Result<(), Corruption> {
        compare(&self.rig, &self.model)
    }

    /// Opens the file on `device` and returns the applied index of its checkpoint. That checkpoint must be the script's newest
    /// complete one or the one in flight, and must have the expected contents. The previous checkpoint must also be usable.
    pub fn check_image(&self, device: &SimulatedDevice) -> u64 {
        let in_flight = self.in_flight();
        let (index, copy) = (self.open_and_check(device, u64::MAX), device.copy());
        let index = index.expect("the newest checkpoint should open");
        assert!(
            index == self.newest || Some(index) == in_flight,
            "newest complete checkpoint {}, in flight {in_flight:?}, but found {index}",
            self.newest
        );
        let Some(limit) = index.checked_sub(1) else {
            return index;
        };
        let oldest = self.rig.store.oldest_checkpoint().applied_index;
        match self.open_and_check(&copy, limit) {
            Some(before) if index == self.newest => assert_eq!(before, oldest),
            Some(before) => assert_eq!(before, self.newest),
            // The previous checkpoint is being overwritten, or there was none.
            None => assert!(index == self.newest && (oldest == index || in_flight.is_some())),
        }
        index
    }

    /// Opens the file at the newest checkpoint with an applied index of at most `limit`, if there is one, and checks its contents.
    pub fn open_and_check(&self, device: &SimulatedDevice, limit: u64) -> Option<u64> {
        let rig = match Rig::open(device, u64::MAX, |applied| applied <= limit) {
            Ok(rig) => rig,
            Err(OpenError::NotContinued { .. }) => return None,
            Err(error) => panic!("{error}"),
        };
        compare(&rig, &self.states[&rig.opened_at]).unwrap();
        rig.store.verify().unwrap();
        Some(rig.opened_at)
    }
}

/// Compares everything in a store with the model.
pub fn compare(rig: &Rig, model: &Model) -> Result<(), Corruption> {
    let mut expected = model.iter();
    walk_keys(&rig.store, &rig.space, |key, found| {
        let (expected_key, value) = expected.next().expect("unexpected extra record");
        assert_eq!(key, &expected_key[..]);
        assert_eq!(found, **value);
    })?;
    assert_eq!(expected.next(), None, "a record is missing");
    let counted = try_blocking_read(&rig.space, || {
        reeve_engine::btree::View::count_live(&rig.store, TreeId::Keys, b"", None)
    })?;
    try_blocking_read(&rig.space, || {
        reeve_engine::btree::View::get(&rig.store, TreeId::Facts, b"any").map(drop)
    })?;
    let live = model.values().filter(|value| value.live).count();
    assert_eq!(counted, live as u64);
    Ok(())
}
