//! Fills a page file offline, with exclusive access.

use crate::member_files::{sizes, source};
use bytes::Bytes;
use reeve_datadir::failure::Failure;
use reeve_engine::apply::{Applier, ApplyTask};
use reeve_engine::btree::{OpenedStore, Store, TreeId, View as _};
use reeve_engine::disk::{FileDisk, FileHandle, Operation};
use reeve_engine::mvcc::{
    Budget, CompactTask, Events, HashKvTask, KvHash, Refusal, ResponseMode, Step, SweepMode,
};
use reeve_engine::origin::ContentsTask;
use reeve_engine::pages::{Outcome, PageAccessError, WritePlan, blocking, create_page_file};
use reeve_engine::wal::Identity;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Dirty pages are written out when they reach this size.
const DIRTY_BYTES: u64 = 128 << 20;

/// The bytes written between two fsyncs.
const SYNC_BYTES: u64 = 64 << 20;

/// The number of rows that a compaction scans between two checks of the dirty-page limit.
const COMPACTION_BATCH: u32 = 100_000;

/// The applied index and term recorded in the checkpoints of an unfinished import. A server never starts from such a checkpoint,
/// because its WAL does not reach back to index 0.
const INCOMPLETE_POSITION: (u64, u64) = (0, 0);

/// What to do when the dirty pages reach their limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OnDirtyLimit {
    /// Write a checkpoint. If the import is interrupted, the next one starts over.
    Checkpoint,
    /// Write the dirty pages to disk without a checkpoint. The last checkpoint stays current until the caller makes a new one.
    Spill,
}

/// A store whose page file no other process uses.
#[derive(Debug)]
pub struct NewStore<'a> {
    disk: &'a mut FileDisk,
    path: PathBuf,
    store: Store,
    file: FileHandle,
    on_dirty_limit: OnDirtyLimit,
}

impl<'a> NewStore<'a> {
    /// Creates an empty page file.
    pub fn create(
        disk: &'a mut FileDisk,
        path: &Path,
        identity: Identity,
    ) -> Result<Self, Failure> {
        let with_path = |error: &dyn std::fmt::Display| Failure::at(path, error);
        let identity = [identity.cluster_id, identity.member_id];
        create_page_file(disk, path, identity).map_err(|error| with_path(&error))?;
        NewStore::open(disk, path)
    }

    /// Opens a file at its newest checkpoint.
    pub fn open(disk: &'a mut FileDisk, path: &Path) -> Result<Self, Failure> {
        let opened = Store::open(disk, path, source(path)?, &sizes(path), |_| true);
        let opened = opened.map_err(|error| Failure::at(path, error))?;
        Ok(NewStore::of(disk, path, opened))
    }

    /// Wraps a page file that is already open.
    pub fn of(disk: &'a mut FileDisk, path: &Path, mut opened: OpenedStore) -> Self {
        opened.store.use_reserve(true);
        NewStore {
            disk,
            path: path.to_path_buf(),
            store: opened.store,
            file: opened.file,
            on_dirty_limit: OnDirtyLimit::Checkpoint,
        }
    }

    /// Disables automatic checkpoints, so that only the caller makes them.
    pub fn keep_checkpoints(&mut self) {
        self.on_dirty_limit = OnDirtyLimit::Spill;
    }

    /// Runs a read, loading missing pages and retrying until it completes.
    pub fn read<T>(&mut self, mut read: impl FnMut(&Store) -> Outcome<T>) -> Result<T, Failure> {
        loop {
            match read(&self.store) {
                Ok(found) => return Ok(found),
                Err(error) => self.resolve(error)?,
            }
        }
    }

    /// Runs a change, loading pages or growing the file and retrying until it completes.
    pub fn change<T>(
        &mut self,
        mut change: impl FnMut(&mut Store) -> Outcome<T>,
    ) -> Result<T, Failure> {
        let done = loop {
            match change(&mut self.store) {
                Ok(done) => break done,
                Err(error) => self.resolve(error)?,
            }
        };
        if self.store.dirty_bytes() >= DIRTY_BYTES {
            match self.on_dirty_limit {
                OnDirtyLimit::Checkpoint => self.write_out(Some(INCOMPLETE_POSITION))?,
                OnDirtyLimit::Spill => self.write_out(None)?,
            }
        }
        Ok(done)
    }

    /// Applies an encoded command as the Raft entry with this index and term. Returns the reason if the command was rejected.
    pub fn apply(
        &mut self,
        applier: &mut Applier,
        (index, term): (u64, u64),
        command: &Bytes,
    ) -> Result<Option<Refusal>, Failure> {
        let task = ApplyTask::new(index, term, command, ResponseMode::Unwanted);
        let mut task = task.map_err(|error| self.failed(&error))?;
        let mut events = Events::new();
        loop {
            let budget = &mut Budget::unlimited();
            match self.change(|store| task.step(applier, store, budget, &mut events))? {
                Step::Yield => {}
                Step::Done(_) => return Ok(None),
                Step::Refused(refusal) => return Ok(Some(refusal)),
            }
        }
    }

    /// Removes all rows of a tree.
    pub fn clear(&mut self, tree: TreeId) -> Result<(), Failure> {
        loop {
            let first = self.read(|store| match store.cursor(tree).first()? {
                Some(entry) => Ok(Some(entry.key()?.to_vec())),
                None => Ok(None),
            });
            let Some(key) = first? else {
                return Ok(());
            };
            self.change(|store| store.remove(tree, &key))?;
        }
    }

    /// Frees the space of compacted revisions. May skip work that would free little space.
    pub fn compact(&mut self, compacted: i64) -> Result<(), Failure> {
        let mut task = CompactTask::new();
        loop {
            let step = self.change(|store| {
                let budget = &mut Budget::new(COMPACTION_BATCH);
                task.step(store, compacted, SweepMode::Worthwhile, budget)
            });
            match step? {
                Step::Yield => self.store.publish(),
                Step::Done(_) => return Ok(()),
                Step::Refused(refusal) => return Err(self.failed(&refusal)),
            }
        }
    }

    /// The `HashKV` result, which equals etcd's for the same history.
    pub fn hash(&mut self, revision: i64) -> Result<KvHash, Failure> {
        let mut task = HashKvTask::new(revision);
        match self.read(|store| task.step(store, &mut Budget::unlimited()))? {
            Step::Done(hash) => Ok(hash),
            Step::Refused(refusal) => Err(self.failed(&refusal)),
            Step::Yield => Err(self.failed(&"the hash computation yielded before it was complete")),
        }
    }

    /// Records the current contents as the origin of the new log, which members compare before they replicate.
    pub(crate) fn record_origin(&mut self) -> Result<(), Failure> {
        let mut task = ContentsTask::default();
        self.change(|store| task.run(store))
    }

    /// Makes the changes so far the store's current version, which frees the pages that were replaced since the last call.
    pub fn publish(&mut self) {
        self.store.publish();
    }

    /// Makes the current state durable.
    pub fn checkpoint(&mut self) -> Result<(), Failure> {
        self.write_out(Some(INCOMPLETE_POSITION))
    }

    fn resolve(&mut self, error: PageAccessError) -> Result<(), Failure> {
        self.store.unpin();
        match error {
            PageAccessError::NeedPages(faults) => {
                let space = Arc::clone(self.store.space());
                let loaded = space.load_pages(&faults);
                loaded.map_err(|corruption| self.failed(&corruption))
            }
            PageAccessError::NoSpace(_) if self.store.space_wanted().is_some() => self.grow_file(),
            error => Err(self.failed(&error)),
        }
    }

    fn grow_file(&mut self) -> Result<(), Failure> {
        while let Some(request) = self.store.space_wanted() {
            let operation = Operation::Allocate {
                file: self.file,
                offset: request.offset,
                length: request.length,
            };
            let result = blocking::perform(self.disk, operation);
            result.map_err(|error| self.failed(&error))?;
            self.store.space_granted(request);
        }
        Ok(())
    }

    /// Writes all dirty pages to disk. With `applied`, this is a checkpoint at that index and term; without, it only frees memory.
    fn write_out(&mut self, applied: Option<(u64, u64)>) -> Result<(), Failure> {
        self.grow_file()?;
        self.store.publish();
        let plan = WritePlan {
            file: self.file,
            token: 0,
            sync_bytes: SYNC_BYTES,
        };
        let job = match applied {
            Some(applied) => self.store.begin_checkpoint(applied, plan),
            None => self.store.begin_spill(plan),
        };
        let Some(mut job) = job else {
            return Err(self.failed(&"the page file cannot accept more writes"));
        };
        blocking::run_job(self.disk, &mut job);
        let finished = self.store.finish_write_out(job);
        finished.map_err(|error| self.failed(&error))?;
        Ok(())
    }

    /// Makes the store durable and closes it. Two checkpoints are written, so that both meta pages refer to the complete state.
    pub fn finish(mut self, applied: (u64, u64)) -> Result<(), Failure> {
        for _ in 0..2 {
            self.write_out(Some(applied))?;
        }
        self.close()
    }

    /// Closes the file. Changes since the last checkpoint are discarded.
    pub fn close(self) -> Result<(), Failure> {
        let (path, file) = (self.path, self.file);
        drop(self.store);
        let closed = blocking::perform(self.disk, Operation::Close { file });
        closed.map_err(|error| Failure::at(&path, error))?;
        Ok(())
    }

    /// An error about this page file.
    pub fn failed(&self, error: &dyn std::fmt::Display) -> Failure {
        Failure::at(&self.path, error)
    }
}
