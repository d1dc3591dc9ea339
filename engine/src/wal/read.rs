//! Reads entries that are no longer cached from the segments.

use std::collections::BTreeMap;
use std::path::PathBuf;

use super::group::{Assembler, Assembly};
use super::log::Log;
use super::record::{Decoded, Entry, Record, RecordError, Records};
use super::segments::{FIRST_GROUP, Segments};
use super::{Corruption, Ticket};
use crate::disk::{BLOCK_BYTES, BufferPool, Completion, Disk, DiskError, Operation, Outcome};

/// Bytes per read. A task has one read in flight, so the maximum limits how fast a follower catches up.
const MIN_CHUNK_BYTES: usize = 128 << 10;
const MAX_CHUNK_BYTES: usize = 1 << 20;

/// Why entries cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// The entries have been truncated.
    #[error("the entries from {from} have been truncated; the log begins at {first}")]
    Truncated {
        /// The first index requested.
        from: u64,
        /// The first index in the log.
        first: u64,
    },
    /// An I/O error.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The segment is corrupt.
    #[error("{0}")]
    Damaged(Corruption),
}

/// A read in progress.
#[derive(Debug)]
struct Task {
    from: u64,
    /// The next index wanted. `to` is the end of the range.
    next: u64,
    to: u64,
    max_bytes: usize,
    bytes: usize,
    entries: Vec<Entry>,
    segment: u64,
    /// The segment offset of the next block to process.
    offset: u64,
    assembler: Assembler,
}

/// All reads in progress.
#[derive(Debug, Default)]
pub(super) struct Reads {
    tasks: BTreeMap<u64, Task>,
    next_ticket: u64,
}

/// The parts of the WAL that a read uses.
pub(super) struct ReadContext<'a> {
    pub(super) log: &'a Log,
    pub(super) segments: &'a Segments,
    pub(super) seed: u64,
    pub(super) pool: &'a mut BufferPool,
    pub(super) disk: &'a mut dyn Disk,
}

/// A task's next action.
enum NextAction {
    Read,
    Done,
}

impl Reads {
    /// The lowest segment that a read may still need.
    pub(super) fn lowest_segment(&self) -> Option<u64> {
        self.tasks.values().map(|task| task.segment).min()
    }

    /// Starts reading `range`, which must be entirely on disk. `token` converts a ticket into a disk token.
    pub(super) fn start(
        &mut self,
        range: std::ops::Range<u64>,
        max_bytes: usize,
        token: impl Fn(u64) -> u64,
        context: &mut ReadContext<'_>,
    ) -> Ticket {
        let Some((segment, location)) = context.segments.locate(range.start) else {
            unreachable!("the WAL must have at least one segment")
        };
        let ticket = self.next_ticket;
        self.next_ticket += 1;
        let task = Task {
            from: range.start,
            next: range.start,
            to: range.end,
            max_bytes,
            bytes: 0,
            entries: Vec::new(),
            segment,
            offset: location.offset,
            assembler: Assembler::new(context.seed, segment, location.group),
        };
        task.submit(token(ticket), context);
        self.tasks.insert(ticket, task);
        Ticket(ticket)
    }

    /// Handles a disk read's completion. Returns the entries once the task is finished.
    pub(super) fn on_completion(
        &mut self,
        ticket: u64,
        completion: Completion,
        context: &mut ReadContext<'_>,
    ) -> Option<Result<Vec<Entry>, ReadError>> {
        let mut task = self.tasks.remove(&ticket)?;
        let token = completion.token;
        let next = task.handle_completion(&completion, context);
        if let Some(buffer) = completion.buffer {
            context.pool.release(buffer);
        }
        match next {
            Ok(NextAction::Read) => {
                task.submit(token, context);
                self.tasks.insert(ticket, task);
                None
            }
            Ok(NextAction::Done) => Some(task.finish(context.log)),
            Err(error) => Some(Err(error)),
        }
    }
}

impl Task {
    fn submit(&self, token: u64, context: &mut ReadContext<'_>) {
        let Some(segment) = context.segments.get(self.segment) else {
            unreachable!("a segment was retired during a read")
        };
        let wanted = self.max_bytes.saturating_sub(self.bytes);
        let chunk = wanted
            .clamp(MIN_CHUNK_BYTES, MAX_CHUNK_BYTES)
            .next_power_of_two();
        let length = (segment.end - self.offset).min(chunk as u64) as usize;
        let mut buffer = context.pool.take(length);
        buffer.set_length(length);
        let operation = Operation::Read {
            file: segment.file,
            offset: self.offset,
            buffer,
        };
        context.disk.submit(token, operation);
    }

    fn handle_completion(
        &mut self,
        completion: &Completion,
        context: &ReadContext<'_>,
    ) -> Result<NextAction, ReadError> {
        let ReadContext {
            log,
            segments,
            seed,
            ..
        } = *context;
        if self.from < log.first_index() {
            let first = log.first_index();
            return Err(ReadError::Truncated {
                from: self.from,
                first,
            });
        }
        // Entries may have been superseded in the meantime. Their replacements are still cached and may not be on disk yet, so stop
        // at the first cached index.
        self.to = self.to.min(log.cached_from());
        let length = match &completion.result {
            Ok(Outcome::Read { length }) => *length,
            Ok(other) => unreachable!("unexpected Read result: {other:?}"),
            Err(error) => return Err(ReadError::Disk(error.clone())),
        };
        let buffer = completion.buffer.as_deref().unwrap_or_default();
        let whole = buffer
            .get(..length - length % BLOCK_BYTES)
            .unwrap_or_default();
        if whole.is_empty() {
            return Err(self.corruption(segments, "the segment ends too early"));
        }
        for block in whole.chunks_exact(BLOCK_BYTES) {
            if self.next >= self.to || self.bytes > self.max_bytes {
                return Ok(NextAction::Done);
            }
            match self.assembler.push(block) {
                Assembly::More => {}
                Assembly::Broken(what) => return Err(self.corruption(segments, what)),
                Assembly::Complete(group) => {
                    self.assembler = Assembler::new(seed, self.segment, group.number + 1);
                    self.collect_entries(Records::new(group.records), log)
                        .map_err(|what| self.corruption(segments, what))?;
                }
            }
            self.offset += BLOCK_BYTES as u64;
        }
        self.advance(segments, seed)
    }

    /// Collects the wanted entries from a group (the records of one fsync). Superseded versions of an entry are recognized by their
    /// term.
    fn collect_entries(&mut self, records: Records, log: &Log) -> Result<(), &'static str> {
        for record in records {
            let entry = match record {
                Ok(Decoded::Record {
                    record: Record::Entry(entry),
                    ..
                }) => entry,
                Ok(_) => continue,
                Err(RecordError::Malformed { what, .. }) => return Err(what),
                Err(RecordError::Unknown { .. }) => return Err("a record is of an unknown kind"),
            };
            let wanted = entry.index == self.next && self.next < self.to;
            if wanted && log.term_of(entry.index) == Some(entry.term) {
                self.bytes += entry.data.len();
                if self.bytes > self.max_bytes && !self.entries.is_empty() {
                    return Ok(());
                }
                self.next += 1;
                self.entries.push(entry);
            }
        }
        Ok(())
    }

    /// Decides whether to read on, moving to the next segment at the end of this one.
    fn advance(&mut self, segments: &Segments, seed: u64) -> Result<NextAction, ReadError> {
        if self.next >= self.to || self.bytes > self.max_bytes {
            return Ok(NextAction::Done);
        }
        let end = segments.get(self.segment).map_or(0, |segment| segment.end);
        if self.offset < end {
            return Ok(NextAction::Read);
        }
        if segments.get(self.segment + 1).is_none() {
            return Err(self.corruption(segments, "an entry is missing"));
        }
        self.segment += 1;
        self.offset = FIRST_GROUP;
        self.assembler = Assembler::new(seed, self.segment, 0);
        Ok(NextAction::Read)
    }

    fn corruption(&self, segments: &Segments, what: &str) -> ReadError {
        let path = segments
            .get(self.segment)
            .map_or(PathBuf::new(), |segment| segment.path.clone());
        let what = format!("{what} (looking for entry {})", self.next);
        ReadError::Damaged(Corruption {
            path,
            offset: self.offset,
            what,
        })
    }

    /// Returns the entries read, up to the first that has since been superseded.
    fn finish(mut self, log: &Log) -> Result<Vec<Entry>, ReadError> {
        let current = |entry: &Entry| log.term_of(entry.index) == Some(entry.term);
        let valid = self
            .entries
            .iter()
            .take_while(|entry| current(entry))
            .count();
        self.entries.truncate(valid);
        Ok(self.entries)
    }
}
