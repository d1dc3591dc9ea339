//! The [revision jump](reeve_engine::jump) of a forced cluster.
//!
//! The forced member needs no agreement, so it jumps before Raft starts. Later members get the result in a snapshot. Each step is
//! durable before the next one starts:
//!
//! 1. Append the *jump entry* to the WAL, together with the removals of the other members. It is a committed empty entry whose
//!    data are the member ID and the amount, or the member ID, 0 and the floor (8 bytes little-endian each).
//! 2. Apply all entries, and write a checkpoint at the jump entry. A store has jumped exactly if it has applied that entry.
//! 3. Discard the log, so that no member can replay it without the jump.
//!
//! Every start whose log ends with a jump entry continues with step 2, whatever its flags.

use super::log_io::consensus_entry;
use super::members;
use crate::membership::{MemberChange, validate};
use crate::{NodeError, NodeOptions};
use bytes::Bytes;
use reeve_engine::apply::{Applied, Applier, ApplyTask};
use reeve_engine::btree::Store;
use reeve_engine::disk::{Disk, DiskError, FileHandle, Operation};
use reeve_engine::jump::Jump;
use reeve_engine::members::MemberTable;
use reeve_engine::mvcc::{Budget, Events, ResponseMode, Step};
use reeve_engine::pages::{Outcome, PageAccessError, WritePlan, blocking};
use reeve_engine::wal::{Entry as LogEntry, HardState, Record, Replay, SnapshotPoint, Wal};
use reeve_raft::{ConfigurationChange, ConfigurationState, Entry, EntryKind, LogPoint, Recovered};

/// Records that are applied between two checks of the dirty-page limit.
const RECORDS_PER_STEP: u32 = 4096;

/// Appends the jump entry in `term`, and waits until the WAL is durable.
pub(super) fn record(
    jump: Jump,
    term: u64,
    wal: &mut Wal,
    disk: &mut impl Disk,
) -> Result<(), NodeError> {
    let (own_id, index) = (wal.identity().member_id, wal.last_index() + 1);
    let words = match jump {
        Jump::By(amount) => vec![own_id, amount],
        Jump::ToFloor(floor) => vec![own_id, 0, floor],
    };
    wal.append(Record::Entry(LogEntry {
        index,
        term,
        kind: EntryKind::Empty.to_byte(),
        data: words.into_iter().flat_map(u64::to_le_bytes).collect(),
    }))?;
    wal.append(Record::HardState(HardState {
        term,
        vote: own_id,
        commit: index,
    }))?;
    flush(wal, disk)
}

/// Blocks until all records are durable and the disk is idle.
pub(super) fn flush(wal: &mut Wal, disk: &mut impl Disk) -> Result<(), NodeError> {
    let mut completions = Vec::new();
    wal.pump(disk)?;
    while disk.outstanding() > 0 {
        disk.wait(&mut completions);
        for completion in completions.drain(..) {
            wal.on_completion(disk, completion)?;
        }
        wal.pump(disk)?;
    }
    if wal.is_pending() {
        return Err(NodeError::NoSpace);
    }
    Ok(())
}

/// A jump whose entry is still in the log.
#[derive(Debug)]
pub(super) struct ForcedJump {
    point: LogPoint,
    jump: Jump,
    /// The configuration at the store's applied index.
    configuration: ConfigurationState,
}

impl ForcedJump {
    /// The jump with which this member's log ends, if any.
    pub(super) fn pending(wal: &Wal, recovered: &Recovered) -> Option<Self> {
        let last = recovered.entries.last()?;
        let (member, jump) = match last.data.as_chunks::<8>() {
            ([member, amount], []) => (member, Jump::By(u64::from_le_bytes(*amount))),
            ([member, _, floor], []) => (member, Jump::ToFloor(u64::from_le_bytes(*floor))),
            _ => return None,
        };
        let is_own = u64::from_le_bytes(*member) == wal.identity().member_id;
        (last.kind == EntryKind::Empty && is_own).then(|| ForcedJump {
            point: last.point(),
            jump,
            configuration: recovered.configuration.clone(),
        })
    }

    /// Runs the steps that remain. Blocks.
    pub(super) fn complete(
        self,
        options: &NodeOptions,
        wal: &mut Wal,
        store: &mut Store,
        file: FileHandle,
        disk: &mut impl Disk,
    ) -> Result<(), NodeError> {
        store.use_reserve(true);
        let mut offline = OfflineStore {
            store,
            file,
            disk,
            options,
        };
        let point = self.point;
        self.apply_log(wal, &mut offline)?;

        // Both meta pages must have the jump, because the older one needs the log.
        for _ in 0..2 {
            offline.write_out(Some(point))?;
        }
        wal.reset_to(SnapshotPoint {
            index: point.index,
            term: point.term,
            data: Bytes::new(),
        })?;
        flush(wal, disk)
    }

    /// Applies and publishes the entries that the store lacks.
    fn apply_log<D: Disk>(
        mut self,
        wal: &mut Wal,
        offline: &mut OfflineStore<'_, D>,
    ) -> Result<(), NodeError> {
        let mut applier = offline.run(|store| Applier::open(store))?;
        let mut replay = Replay::new(applier.state().applied_index + 1);
        offline.adopt_format()?;

        while applier.state().applied_index < self.point.index {
            for entry in replay.next_batch(wal, offline.disk)? {
                let entry = consensus_entry(entry)?;
                match entry.kind {
                    EntryKind::Command => {
                        offline.apply_command(&mut applier, &entry)?;
                        continue;
                    }
                    EntryKind::Configuration => {
                        offline.change_members(&mut self.configuration, &entry)?;
                    }
                    EntryKind::Empty if entry.index == self.point.index => {
                        let identity = offline.options.request_nonce.max(1);
                        offline.run(|store| applier.jump(store, self.jump, identity))?;
                    }
                    EntryKind::Empty => {}
                }
                applier.skip(entry.index, entry.term);
            }
        }

        offline.run(|store| applier.save(store))?;
        offline.store.publish();
        Ok(())
    }
}

/// A store that is changed with blocking I/O, while nothing else uses it or its disk.
struct OfflineStore<'a, D> {
    store: &'a mut Store,
    file: FileHandle,
    disk: &'a mut D,
    options: &'a NodeOptions,
}

impl<D: Disk> OfflineStore<'_, D> {
    fn apply_command(&mut self, applier: &mut Applier, entry: &Entry) -> Result<(), NodeError> {
        let index = entry.index;
        let task = ApplyTask::new(index, entry.term, &entry.data, ResponseMode::Unwanted);
        let mut task = task.map_err(|source| NodeError::Entry { index, source })?;
        let mut events = Events::new();
        events.set_enabled(false);

        loop {
            let budget = &mut Budget::new(RECORDS_PER_STEP);
            let step = self.run(|store| task.step(applier, store, budget, &mut events))?;
            if self.store.dirty_bytes() >= self.options.checkpoints.dirty_limit {
                self.write_out(None)?;
            }
            match step {
                Step::Yield => {}
                Step::Done(Applied::ClusterVersion(_)) => return self.adopt_format(),
                Step::Done(_) | Step::Refused(_) => return Ok(()),
            }
        }
    }

    /// Lets the store use the cluster's format. Fails if this release cannot read it.
    fn adopt_format(&mut self) -> Result<(), NodeError> {
        let version = self.run(|store| MemberTable::load(store))?.version;
        let agreed = version.map_or(0, |version| version.format);
        let own = self.options.format;
        if agreed > own {
            return Err(NodeError::TooOld { agreed, own });
        }
        self.store.allow_format(agreed);
        Ok(())
    }

    fn change_members(
        &mut self,
        configuration: &mut ConfigurationState,
        entry: &Entry,
    ) -> Result<(), NodeError> {
        let index = entry.index;
        let unreadable = |source| NodeError::UnreadableChange { index, source };
        let change = ConfigurationChange::from_bytes(&entry.data).map_err(unreadable)?;
        let requested = MemberChange::from_configuration_change(&change).map_err(unreadable)?;

        let table = self.run(|store| MemberTable::load(store))?;
        if let Ok(validated) = validate(&table, configuration, &change, &requested) {
            self.run(|store| members::write(store, requested.member, &validated))?;
            *configuration = validated.configuration;
        }
        Ok(())
    }

    /// Repeats `operation` until it has the pages and the space that it needs.
    fn run<T>(
        &mut self,
        mut operation: impl FnMut(&mut Store) -> Outcome<T>,
    ) -> Result<T, NodeError> {
        loop {
            let error = match operation(self.store) {
                Ok(value) => return Ok(value),
                Err(error) => error,
            };
            self.store.unpin();
            match error {
                PageAccessError::NeedPages(faults) => {
                    let loaded = self.store.space().load_pages(&faults);
                    loaded.map_err(NodeError::Damage)?;
                }
                PageAccessError::NoSpace(_) if self.grow_file()? => {}
                error => return Err(NodeError::from_page_error(error)),
            }
        }
    }

    /// Allocates the space that the store wants. Returns whether it got any.
    fn grow_file(&mut self) -> Result<bool, NodeError> {
        while let Some(request) = self.store.space_wanted() {
            let operation = Operation::Allocate {
                file: self.file,
                offset: request.offset,
                length: request.length,
            };
            match blocking::perform(self.disk, operation) {
                Ok(_) => {
                    self.store.space_granted(request);
                    return Ok(true);
                }
                // After the first refusal, the store asks for less.
                Err(DiskError::NoSpace { .. }) if !self.store.space_refused() => {}
                Err(DiskError::NoSpace { .. }) => break,
                Err(error) => return Err(error.into()),
            }
        }
        Ok(false)
    }

    /// Writes all dirty pages. With `applied`, this is a checkpoint; without, it only frees memory.
    fn write_out(&mut self, applied: Option<LogPoint>) -> Result<(), NodeError> {
        self.grow_file()?;
        let plan = WritePlan {
            file: self.file,
            token: 0,
            sync_bytes: self.options.checkpoints.sync_bytes,
        };
        let job = match applied {
            Some(point) => self.store.begin_checkpoint((point.index, point.term), plan),
            None => self.store.begin_spill(plan),
        };
        let mut job = job.ok_or(NodeError::NoSpace)?;
        blocking::run_job(self.disk, &mut job);
        self.store.finish_write_out(job)?;
        Ok(())
    }
}
