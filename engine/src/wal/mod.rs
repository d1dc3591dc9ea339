//! The write-ahead log (WAL): stores Raft entries and hard state durably before they are acknowledged.
//!
//! # Usage
//!
//! ```text
//! Wal::peek(disk, directory)               the identity of the WAL in a directory
//! Wal::open(disk, directory, options)      -> Recovered { wal, created, notices }; blocks
//! Replay::new(from).next_batch(wal, disk)  the entries, in order and in bounded memory; blocks
//!
//! wal.append(record)   -> Position         buffers the record; no I/O
//! wal.pump(disk)                           writes the next group if none is in flight; background work
//! wal.owns(token), wal.on_completion(disk, completion) -> Option<Event>; then pump again
//! wal.durable_position(), durable_index(), durable_hard_state()
//!
//! wal.entries(from, to, max_bytes)         from memory
//! wal.read(disk, from, to, max_bytes)      from disk; completes with Event::Read
//! wal.truncate_before(index)               discards earlier entries
//! wal.seal()                               on clean shutdown, and when idle
//! ```
//!
//! Each record has the [`Position`] of its group, and is durable once [`Wal::durable_position`] reaches it. For example, a vote may
//! be sent once the position returned by `append(Record::HardState(..))` is durable.
//!
//! # Group commit
//!
//! Records are collected into a group, which is written and fsynced with one submission. The next group is written only after that
//! fsync returns, and holds everything appended in the meantime. Batching thus adapts to the disk's latency without a timer
//! (compare Helland et al., "Group Commit Timers and High Volume Transaction Systems", 1987). Only on a volume at its IOPS limit
//! does the caller delay commits.
//!
//! Groups are stored in segments: preallocated, recycled files of fixed length, so that a commit usually overwrites blocks and
//! changes no file metadata (see the module `zeros`).
//! Each group starts at a block boundary, and no block of a segment is written twice, except during recovery. This
//! wastes space until the segment is recycled (one 300-byte record takes 4 KiB), but a bad write can never corrupt an earlier,
//! acknowledged group. The module `format` describes the layout, and the module `sizing` chooses the length of new segments.
//!
//! # Recovery
//!
//! Recovery reads from the oldest segment up to the first group that is incomplete or invalid. If any later group has an intact
//! block, the bad group had been fsynced and is corrupt: opening fails ([`WalError::Damaged`]) and nothing is changed. Otherwise it
//! is the torn write of the in-flight group, which was never acknowledged. It is overwritten with zeros ([`Notice::TornTail`]), and
//! the rest is fsynced before recovery returns. A *seal* is a record that is written on clean shutdown and when the WAL is idle. It
//! counts as a later group, so nothing before it is ever truncated.
//!
//! The last group may have been read from a volatile cache, so it is rewritten. A durable copy protects it against a power loss
//! during that write; see the module `format`.
//!
//! An unreadable block is treated like a checksum mismatch, because a power loss during a write can leave a few such blocks. If
//! there are more than a few, or a block is readable on the second attempt, the disk is faulty and opening fails.

mod blocking;
mod error;
mod flush;
mod format;
mod gather;
mod group;
mod inspect;
mod job;
mod last_group;
mod log;
mod options;
mod prepare;
mod read;
mod record;
mod recovery;
mod repair;
mod replay;
mod scan;
mod segments;
mod sizing;
mod zeros;

use bytes::Bytes;

use self::flush::InFlight;
use self::gather::{AppendOutcome, GroupQueue, Watermark};
use self::log::Log;
use self::prepare::{FlushState, Preparation, PreparationEvent};
use self::read::{ReadContext, Reads};
use self::record::Head;
use self::segments::Segments;
use crate::disk::{BufferPool, Completion, Disk, FileHandle, Operation};

pub use error::{AppendError, Corruption, Notice, WalError};
pub use format::largest_entry;
pub use inspect::{Finding, Inspected, SegmentInspector};
pub use options::{
    DEFAULT_SEGMENT_BYTES, MAXIMUM_SEGMENT_BYTES, MINIMUM_SEGMENT_BYTES, WalOptions,
};
pub use read::ReadError;
pub use record::{Entry, HardState, Record, SnapshotPoint};
pub use recovery::Recovered;
pub use replay::Replay;
pub use sizing::SHORT_SEGMENT_BYTES;

/// Maximum size of a group with more than one record.
const GROUP_BYTES: usize = 1 << 20;

/// Free buffers kept for reuse.
const POOL_BYTES: usize = 8 << 20;

/// A group number. It increases by one per group over the life of the WAL.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Position(pub u64);

/// Identifies a read started by [`Wal::read`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// The owner of a WAL, stored in every segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Identity {
    /// The cluster ID.
    pub cluster_id: u64,
    /// The member ID.
    pub member_id: u64,
}

/// An event caused by a completion.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// A group is durable.
    Flushed {
        /// The last durable group.
        position: Position,
        /// The log is durable up to this entry.
        durable_index: u64,
    },
    /// A read has finished.
    Read {
        /// The ticket returned by [`Wal::read`].
        ticket: Ticket,
        /// Contiguous entries from the first one requested: at least one, but not necessarily all. Empty if they were superseded in
        /// the meantime.
        entries: Result<Vec<Entry>, ReadError>,
    },
    /// The next segment is ready, or the disk is full.
    Space(Space),
}

/// Whether the WAL can continue when the current segment is full.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Space {
    /// The next segment is ready.
    Ready,
    /// The next segment is being prepared.
    Preparing,
    /// There is no disk space for the next segment. Writes continue until the current segment is full, and then wait. Either free
    /// space and call [`Wal::retry_space`], or truncate the log, which recycles an old segment automatically. Where overwrites need
    /// new space (btrfs, ZFS, thin volumes), a group may have to wait earlier.
    Full,
}

/// Space in the current segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SegmentSpace {
    /// The segment's length in bytes.
    pub segment: u64,
    /// Free bytes, after subtracting the buffered records.
    pub left: u64,
}

/// The result of looking up entries in memory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Lookup {
    /// The entries were cached.
    Ready(Vec<Entry>),
    /// The entries are no longer cached. Use [`Wal::read`].
    OnDisk,
    /// The entries are below the log's first index.
    Truncated,
}

/// Statistics since the WAL was opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Statistics {
    /// Records appended.
    pub records: u64,
    /// Groups fsynced.
    pub flushes: u64,
    /// Blocks of 4096 bytes written in groups.
    pub blocks: u64,
    /// Padding bytes in those blocks.
    pub padding_bytes: u64,
    /// Segments created.
    pub made: u64,
    /// Segments recycled.
    pub recycled: u64,
    /// Segments removed.
    pub removed: u64,
    /// Segments currently in use.
    pub segments: u64,
    /// Bytes of cached entries.
    pub cached_bytes: u64,
    /// Bytes appended but not yet submitted.
    pub waiting_bytes: u64,
}

/// Operation kinds, stored in the second-highest byte of a token.
const TOKEN_FLUSH: u64 = 1;
const TOKEN_PREPARE: u64 = 2;
const TOKEN_READ: u64 = 3;

/// The write-ahead log. See the module documentation.
#[derive(Debug)]
pub struct Wal {
    identity: Identity,
    seed: u64,
    owner: u8,
    cache_bytes: usize,
    /// Maximum data size of an entry, and of a configuration or snapshot point.
    entry_limit: usize,
    state_limit: usize,
    log: Log,
    groups: GroupQueue,
    in_flight: Option<InFlight>,
    /// The state after the last submitted group, which becomes the head record if a new segment is started.
    written: Head,
    /// The checksum of that group.
    previous_checksum: u64,
    durable_position: Position,
    durable: Watermark,
    /// Segments that hold only entries below this index can be retired. Recovery needs neither those entries nor the records that
    /// superseded them.
    retire_below: u64,
    /// The last durable group is a seal.
    sealed: bool,
    /// See [`Wal::delay_commits`].
    is_delayed: bool,
    segments: Segments,
    preparation: Preparation,
    reads: Reads,
    pool: BufferPool,
    poisoned: Option<WalError>,
    statistics: Statistics,
}

impl Wal {
    /// The cluster and member that own this WAL.
    #[must_use]
    pub fn identity(&self) -> Identity {
        self.identity
    }

    /// Adds a record to the open group. Nothing is written until [`Wal::pump`]. The record is durable once
    /// [`Wal::durable_position`] reaches the returned position.
    ///
    /// # Errors
    /// If the record is too large or inconsistent with the log, or the WAL is poisoned. The WAL is unchanged in that case.
    pub fn append(&mut self, record: Record) -> Result<Position, AppendError> {
        self.append_record(record, false)
    }

    /// Appends a snapshot point that discards all entries. Unlike after [`Wal::truncate_before`], reopening does not restore them.
    ///
    /// # Errors
    /// As for [`Wal::append`].
    pub fn reset_to(&mut self, point: SnapshotPoint) -> Result<Position, AppendError> {
        self.append_record(Record::SnapshotPoint(point), true)
    }

    #[inline]
    fn append_record(&mut self, record: Record, resets: bool) -> Result<Position, AppendError> {
        if let Some(error) = &self.poisoned {
            return Err(AppendError::Poisoned(Box::new(error.clone())));
        }
        let limit = match record {
            Record::Entry(_) => self.entry_limit,
            _ => self.state_limit,
        };
        let size = record.data_bytes();
        if size > limit {
            return Err(AppendError::TooLarge { size, limit });
        }
        let AppendOutcome {
            position,
            last_kept_index,
        } = self
            .groups
            .append(record, resets, &mut self.log, &mut self.pool)?;
        if let Some(last_kept_index) = last_kept_index {
            let in_flight = self.in_flight.as_mut().map(|write| &mut write.watermark);
            for watermark in [Some(&mut self.durable), in_flight].into_iter().flatten() {
                watermark.last_index = watermark.last_index.min(last_kept_index);
            }
        }
        self.statistics.records += 1;
        Ok(position)
    }

    /// Handles a completion that belongs to the WAL ([`Wal::owns`]). Call [`Wal::pump`] afterwards.
    ///
    /// # Errors
    /// If a write or fsync failed, which poisons the WAL. A failed read does not; its event carries the error.
    pub fn on_completion(
        &mut self,
        disk: &mut dyn Disk,
        completion: Completion,
    ) -> Result<Option<Event>, WalError> {
        let kind = completion.token >> 48 & 0xff;
        if kind == TOKEN_READ {
            return Ok(self.complete_read(disk, completion));
        }
        self.check()?;
        if kind == TOKEN_FLUSH {
            return self.complete_flush(completion);
        }
        let flush_state = self.flush_state();
        let event = match self
            .preparation
            .on_completion(completion, flush_state, disk)
        {
            Ok(event) => event,
            Err(error) => return Err(self.poison(error)),
        };
        if let Some(write) = self.in_flight.as_mut()
            && self.preparation.is_idle()
        {
            // A file may have been removed, freeing space.
            write.needs_submit = write.needs_space();
        }
        Ok(event.map(|event| match event {
            PreparationEvent::Ready => Event::Space(Space::Ready),
            PreparationEvent::Full => Event::Space(Space::Full),
        }))
    }

    /// Whether a completion with this token belongs to the WAL.
    #[must_use]
    pub fn owns(&self, token: u64) -> bool {
        token >> 56 == u64::from(self.owner)
    }

    /// The last durable group. Records up to this position survive a crash.
    #[must_use]
    pub fn durable_position(&self) -> Position {
        self.durable_position
    }

    /// The last durable entry. It decreases when entries are superseded.
    #[must_use]
    pub fn durable_index(&self) -> u64 {
        self.durable.last_index
    }

    /// The last durable hard state.
    #[must_use]
    pub fn durable_hard_state(&self) -> HardState {
        self.durable.hard_state
    }

    /// The first index, or `last_index() + 1` if the log is empty.
    #[must_use]
    pub fn first_index(&self) -> u64 {
        self.log.first_index()
    }

    /// The last entry appended, durable or not.
    #[must_use]
    pub fn last_index(&self) -> u64 {
        self.log.last_index()
    }

    /// The term at `index`. It is available for all entries in the log, the snapshot point and, if known, the entry before the
    /// first.
    #[must_use]
    pub fn term_of(&self, index: u64) -> Option<u64> {
        self.log.term_of(index)
    }

    /// Whether replaying this WAL continues a state whose last applied entry has this index and term. The WAL must hold all later
    /// entries. Another term at that index reveals another Raft log, such as that of a restored cluster with the same ID.
    #[must_use]
    pub fn continues_from(&self, index: u64, term: u64) -> bool {
        (self.first_index() - 1..=self.last_index()).contains(&index)
            && self.term_of(index).is_none_or(|known| known == term)
    }

    /// The first index and term of each run of entries with the same term.
    pub fn term_runs(&self) -> impl Iterator<Item = (u64, u64)> + '_ {
        self.log.term_runs()
    }

    /// The last hard state appended, durable or not.
    #[must_use]
    pub fn hard_state(&self) -> HardState {
        self.log.hard_state
    }

    /// The last configuration appended, durable or not; empty if there was none.
    #[must_use]
    pub fn configuration(&self) -> Bytes {
        self.log.configuration.clone()
    }

    /// The last snapshot point appended, durable or not; index 0 if there was none.
    #[must_use]
    pub fn snapshot_point(&self) -> SnapshotPoint {
        self.log.snapshot.clone()
    }

    /// Cached entries in `from..to`, limited to `max_bytes` of data but at least one if the range is not empty.
    #[must_use]
    pub fn entries(&self, from: u64, to: u64, max_bytes: usize) -> Lookup {
        if from < self.log.first_index() {
            Lookup::Truncated
        } else if from < self.log.cached_from() && from < to {
            Lookup::OnDisk
        } else {
            Lookup::Ready(self.log.cached(from, to, max_bytes))
        }
    }

    /// Starts reading uncached entries from disk, with the same limits as [`Wal::entries`]. They arrive in an [`Event::Read`].
    /// Segments are not retired while they are being read.
    ///
    /// # Errors
    /// If `from` is below the first index.
    ///
    /// # Panics
    /// If `from` is cached or past the end of the log. Check with [`Wal::entries`] first.
    pub fn read(
        &mut self,
        disk: &mut dyn Disk,
        from: u64,
        to: u64,
        max_bytes: usize,
    ) -> Result<Ticket, ReadError> {
        let first = self.log.first_index();
        if from < first {
            return Err(ReadError::Truncated { from, first });
        }
        let range = from..to.min(self.log.cached_from());
        assert!(
            !range.is_empty(),
            "entries {from} to {to} are cached or past the end of the log"
        );

        let owner = self.owner;
        let token = |ticket| token_of(owner, TOKEN_READ, ticket);
        let (log, segments, pool) = (&self.log, &self.segments, &mut self.pool);
        let mut context = ReadContext {
            log,
            segments,
            seed: self.seed,
            pool,
            disk,
        };
        Ok(self.reads.start(range, max_bytes, token, &mut context))
    }

    fn complete_read(&mut self, disk: &mut dyn Disk, completion: Completion) -> Option<Event> {
        let ticket = completion.token & 0xffff_ffff_ffff;
        let (log, segments, pool) = (&self.log, &self.segments, &mut self.pool);
        let mut context = ReadContext {
            log,
            segments,
            seed: self.seed,
            pool,
            disk,
        };
        let entries = self.reads.on_completion(ticket, completion, &mut context)?;
        Some(Event::Read {
            ticket: Ticket(ticket),
            entries,
        })
    }

    /// Discards the entries below `index`, which neither the state machine nor followers need. Segments that hold only such entries
    /// are recycled or removed in the background. Until a segment is gone, reopening the WAL restores its entries.
    ///
    /// The caller must have made the effects of the discarded entries durable elsewhere, and recorded that with a
    /// [`Record::SnapshotPoint`].
    pub fn truncate_before(&mut self, index: u64) {
        // Never discard entries that are not durable yet.
        self.log
            .truncate_before(index.min(self.durable.last_index + 1));
        // Retire segments only once everything appended so far is durable. The snapshot point that replaces their entries may still
        // be in flight.
        let first = self.log.first_index();
        let in_flight = self.in_flight.as_mut().map(|write| &mut write.watermark);
        if self.groups.is_open() {
            return; // the open group records the new first index when it is closed
        }
        match self.groups.last_watermark().or(in_flight) {
            Some(watermark) => watermark.first_index = first,
            None => self.retire_below = first,
        }
    }

    /// Continues without a file that another process has unlinked, if recovery does not need it. That holds for the files without
    /// records, which are made again, and for the segments up to the snapshot point, whose entries are discarded. Returns false
    /// for any other file.
    pub fn give_up(&mut self, file: FileHandle) -> bool {
        match self.segments.max_index_through(file) {
            // Recovery refuses a gap, so the earlier segments must go too.
            Some(index) if index <= self.log.snapshot.index => {
                self.truncate_before(index + 1);
                true
            }
            Some(_) => false,
            None => self.preparation.give_up(file),
        }
    }

    /// Whether a segment before the current one cannot be retired while the entries after `index` are kept.
    #[must_use]
    pub fn has_old_segment_after(&self, index: u64) -> bool {
        self.segments.max_old_index() > Some(index)
    }

    /// Closes the files at shutdown, after [`Wal::seal`]. It blocks and needs exclusive use of the disk. Records that were appended
    /// but not pumped are lost.
    pub fn close(self, disk: &mut dyn Disk) {
        let mut completions = Vec::new();
        while disk.outstanding() > 0 {
            disk.wait(&mut completions);
        }
        let segments = self.segments.iter().map(|segment| segment.file);
        for file in segments.chain(self.preparation.files()) {
            disk.submit(token_of(self.owner, 0, 0), Operation::Close { file });
        }
        while disk.outstanding() > 0 {
            disk.wait(&mut completions);
        }
    }

    /// Appends a seal, unless the WAL already ends with one. Everything before a seal counts as acknowledged, so corruption there
    /// is never mistaken for a torn tail. Call it on clean shutdown and when idle. [`Wal::pump`] writes it like any record.
    pub fn seal(&mut self) {
        let pending = !self.groups.is_empty();
        let is_seal_in_flight = self.in_flight.as_ref().is_some_and(InFlight::is_seal);
        let ends_sealed = match (pending, self.in_flight.is_some()) {
            (true, _) => self.groups.ends_with_seal(),
            (false, true) => is_seal_in_flight,
            (false, false) => self.sealed || self.durable_position == Position(0),
        };
        if !ends_sealed && self.poisoned.is_none() {
            self.groups.seal(&self.log, &mut self.pool);
        }
    }

    /// Whether all appended records are durable and sealed.
    #[must_use]
    pub fn is_sealed(&self) -> bool {
        self.sealed && self.in_flight.is_none() && self.groups.is_empty()
    }

    /// Whether any appended record is not durable yet.
    #[must_use]
    pub fn is_pending(&self) -> bool {
        self.in_flight.is_some() || !self.groups.is_empty()
    }

    /// Whether the WAL can continue when the current segment is full.
    #[must_use]
    pub fn space(&self) -> Space {
        if self.needs_space() {
            Space::Full
        } else if self.preparation.is_ready() {
            Space::Ready
        } else if self.preparation.is_full() {
            Space::Full
        } else {
            Space::Preparing
        }
    }

    /// Space left before the next segment is needed. It is approximate, because groups are padded to whole blocks.
    #[must_use]
    pub fn segment_space(&self) -> SegmentSpace {
        let current = self.segments.current();
        let queued_bytes = self
            .groups
            .bytes()
            .next_multiple_of(crate::disk::BLOCK_BYTES) as u64;
        SegmentSpace {
            segment: current.bytes,
            left: current.bytes_left().saturating_sub(queued_bytes),
        }
    }

    /// Makes the next [`Wal::pump`] retry the operations that failed on a full disk. Call it after freeing space.
    pub fn retry_space(&mut self) {
        self.preparation.retry();
        if let Some(write) = &mut self.in_flight {
            write.needs_submit = write.needs_space();
        }
    }

    /// Whether the in-flight group is waiting for disk space.
    fn needs_space(&self) -> bool {
        self.in_flight.as_ref().is_some_and(InFlight::needs_space)
    }

    /// Total size of the segments in use.
    #[must_use]
    pub fn file_bytes(&self) -> u64 {
        self.segments.iter().map(|segment| segment.bytes).sum()
    }

    /// Statistics since the WAL was opened.
    #[must_use]
    pub fn statistics(&self) -> Statistics {
        Statistics {
            made: self.preparation.made,
            recycled: self.preparation.recycled,
            removed: self.preparation.removed,
            segments: self.segments.len() as u64,
            cached_bytes: self.log.cached_bytes() as u64,
            waiting_bytes: self.groups.bytes() as u64,
            ..self.statistics
        }
    }

    fn check(&self) -> Result<(), WalError> {
        match &self.poisoned {
            Some(error) => Err(WalError::Poisoned(Box::new(error.clone()))),
            None => Ok(()),
        }
    }

    fn flush_token(&self) -> u64 {
        token_of(self.owner, TOKEN_FLUSH, 0)
    }

    fn flush_state(&self) -> FlushState {
        FlushState {
            flushing: self.in_flight.is_some() || self.is_delayed,
            needs_space: self.needs_space(),
            filled: self.segments.current().end,
            segment_bytes: self.segments.current().bytes,
        }
    }

    /// Background work: prepares the next segment and retires old ones.
    fn maintain(&mut self, disk: &mut dyn Disk) {
        if self.needs_space() {
            self.preparation.cancel_preallocation(disk);
        }
        self.preparation.resume(self.flush_state(), disk);
        self.preparation.forget_lost(disk);
        if !self.preparation.is_idle() {
            return;
        }
        let next_id = self.segments.current().id + 1;
        let is_head_in_flight = self.in_flight.as_ref().is_some_and(|write| write.is_first);
        let head_durable = !is_head_in_flight && !self.segments.current().is_unused();
        let lowest_read = self.reads.lowest_segment();
        let retired = self
            .segments
            .retirable_count(self.retire_below, head_durable, lowest_read);
        if retired > 0
            && let Some(segment) = self.segments.take_front()
        {
            let successor = self.segments.get(segment.id + 1);
            assert!(
                successor.is_some_and(|successor| !successor.is_unused()),
                "segment {} would be retired before a head record replaces it",
                segment.id
            );
            self.preparation.retire(segment, disk);
        } else if self.needs_space() {
            // The group is waiting for space, as overwrites need new space on this file system. Delete a spare file to free some.
            self.preparation.remove_spare(disk);
        } else {
            self.preparation.prepare_next(next_id, disk);
            self.preparation.remove_surplus_spare(disk);
            if !self.is_pending() {
                // Nothing is pending, so no record depends on the next segment.
                let left = self.segments.current().bytes_left();
                self.preparation.retire_unfilled(left, disk);
                self.preparation
                    .preallocate_spare(self.segments.len(), disk);
            }
        }
    }
}

fn token_of(owner: u8, kind: u64, number: u64) -> u64 {
    u64::from(owner) << 56 | kind << 48 | number & 0xffff_ffff_ffff
}
