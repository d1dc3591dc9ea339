//! Collects appended records into groups, which wait in a queue to be written. Each group is written and fsynced as a unit.

use std::collections::VecDeque;

use super::format::MAX_NUMBER;
use super::group::GroupBuilder;
use super::log::Log;
use super::record::{HardState, Head, Record, SEAL_BYTES, encode_seal};
use super::{AppendError, Position};
use crate::disk::{BLOCK_BYTES, BufferPool};

/// The state that becomes durable with a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Watermark {
    /// The last durable entry. It is lowered when entries are superseded.
    pub(super) last_index: u64,
    pub(super) hard_state: HardState,
    /// The first index of the log.
    pub(super) first_index: u64,
}

impl Watermark {
    pub(super) fn of(log: &Log) -> Self {
        Self {
            last_index: log.last_index(),
            hard_state: log.hard_state,
            first_index: log.first_index(),
        }
    }
}

/// The result of an append.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct AppendOutcome {
    pub(super) position: Position,
    /// Entries above this index were superseded, so their earlier writes no longer count as durable.
    pub(super) last_kept_index: Option<u64>,
}

/// A group that accepts no more records.
#[derive(Debug)]
pub(super) struct ClosedGroup {
    pub(super) builder: GroupBuilder,
    pub(super) number: u64,
    /// The group's lowest and highest entry index, or zeros if it has no entries.
    pub(super) min_index: u64,
    pub(super) max_index: u64,
    pub(super) watermark: Watermark,
    /// The head record (the summary of earlier state) for a segment that starts after this group.
    pub(super) head_after: Head,
    pub(super) is_seal: bool,
}

/// The open group, and the closed groups waiting to be written.
#[derive(Debug)]
pub(super) struct GroupQueue {
    /// Number of the open group.
    number: u64,
    builder: Option<GroupBuilder>,
    min_index: u64,
    max_index: u64,
    queue: VecDeque<ClosedGroup>,
    /// Maximum payload bytes of a group with more than one record.
    limit: usize,
    waiting_bytes: usize,
    /// The blocks to reserve for the next group. It decays slowly, because small and large groups alternate under load, and a
    /// group that outgrows its buffer is copied.
    expected_blocks: usize,
}

impl GroupQueue {
    pub(super) fn new(number: u64, limit: usize) -> Self {
        Self {
            number,
            builder: None,
            min_index: 0,
            max_index: 0,
            queue: VecDeque::new(),
            limit,
            waiting_bytes: 0,
            expected_blocks: 0,
        }
    }

    /// Bytes appended but not yet submitted.
    pub(super) fn bytes(&self) -> usize {
        self.waiting_bytes + self.builder.as_ref().map_or(0, GroupBuilder::length)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.builder.is_none() && self.queue.is_empty()
    }

    /// Appends a record to the in-memory log and to the open group. With `resets`, a snapshot point discards all entries even if
    /// it is in the log.
    pub(super) fn append(
        &mut self,
        record: Record,
        mut resets: bool,
        log: &mut Log,
        pool: &mut BufferPool,
    ) -> Result<AppendOutcome, AppendError> {
        match &record {
            Record::Entry(entry) => log.check_entry(entry.index, entry.term)?,
            Record::SnapshotPoint(point) if point.index > MAX_NUMBER => {
                let (first, last) = (log.first_index(), log.last_index());
                return Err(AppendError::Disconnected {
                    index: point.index,
                    first,
                    last,
                });
            }
            Record::SnapshotPoint(point) => resets |= log.is_reset_by(point),
            Record::HardState(_) | Record::Configuration(_) => {}
        }
        let bytes = record.encoded_bytes();
        if self
            .builder
            .as_ref()
            .is_some_and(|group| group.length() + bytes > self.limit)
        {
            self.close(log, false);
        }
        let builder = self
            .builder
            .get_or_insert_with(|| GroupBuilder::with_blocks(self.expected_blocks, pool));
        builder.reserve(bytes, pool);
        let end = builder.length() + bytes;
        record.encode(resets, builder);
        assert!(
            builder.length() == end,
            "a record's length must match its encoding"
        );
        let last_kept_index = match &record {
            Record::Entry(entry) => {
                let index = entry.index;
                if self.min_index == 0 || index < self.min_index {
                    self.min_index = index;
                }
                self.max_index = self.max_index.max(index);
                (index <= log.last_index()).then(|| index - 1)
            }
            Record::SnapshotPoint(point) if resets => Some(point.index),
            _ => None,
        };
        if let Some(last_kept_index) = last_kept_index {
            self.lower_watermarks(last_kept_index);
        }
        log.apply(record, resets);
        Ok(AppendOutcome {
            position: Position(self.number),
            last_kept_index,
        })
    }

    /// Caps the queued groups' watermarks at `index`, because the entries above it were superseded.
    fn lower_watermarks(&mut self, index: u64) {
        for group in &mut self.queue {
            group.watermark.last_index = group.watermark.last_index.min(index);
        }
    }

    /// Closes the open group, if there is one.
    pub(super) fn close(&mut self, log: &Log, is_seal: bool) {
        let Some(builder) = self.builder.take() else {
            return;
        };
        self.waiting_bytes += builder.length();
        let blocks = builder.blocks().min(self.limit / BLOCK_BYTES);
        self.expected_blocks = blocks.max(self.expected_blocks * 7 / 8);
        self.queue.push_back(ClosedGroup {
            builder,
            number: self.number,
            min_index: self.min_index,
            max_index: self.max_index,
            watermark: Watermark::of(log),
            head_after: log.head(),
            is_seal,
        });
        self.number += 1;
        self.min_index = 0;
        self.max_index = 0;
    }

    /// Queues a seal, the record that marks everything before it as acknowledged, as a group of its own.
    pub(super) fn seal(&mut self, log: &Log, pool: &mut BufferPool) {
        self.close(log, false);
        let mut builder = GroupBuilder::new(pool);
        builder.reserve(SEAL_BYTES, pool);
        encode_seal(self.number - 1, &mut builder);
        self.builder = Some(builder);
        self.close(log, true);
    }

    /// Whether the last pending record is a seal.
    pub(super) fn ends_with_seal(&self) -> bool {
        self.builder.is_none() && self.queue.back().is_some_and(|group| group.is_seal)
    }

    /// The next group to be written.
    pub(super) fn next(&mut self, log: &Log) -> Option<ClosedGroup> {
        if self.queue.is_empty() {
            self.close(log, false);
        }
        let group = self.queue.pop_front()?;
        self.waiting_bytes -= group.builder.length();
        Some(group)
    }

    pub(super) fn has_closed_group(&self) -> bool {
        !self.queue.is_empty()
    }

    /// Whether there is an open group.
    pub(super) fn is_open(&self) -> bool {
        self.builder.is_some()
    }

    /// The watermark of the last queued group.
    pub(super) fn last_watermark(&mut self) -> Option<&mut Watermark> {
        self.queue.back_mut().map(|group| &mut group.watermark)
    }

    /// Puts a group back that cannot be written yet.
    pub(super) fn put_back(&mut self, group: ClosedGroup) {
        self.waiting_bytes += group.builder.length();
        self.queue.push_front(group);
    }
}
