//! Group commit: one group of records is written and fsynced at a time. Records that are appended in the meantime form the next
//! group.

use super::format::blocks_for;
use super::gather::{ClosedGroup, Watermark};
use super::segments::{FIRST_GROUP, Segment};
use super::{Event, Position, Space, Wal, WalError};
use crate::disk::{
    AlignedBuffer, BLOCK_BYTES, Completion, Disk, DiskError, FileHandle, Operation, Outcome,
};

/// The group being written and fsynced.
#[derive(Debug)]
pub(super) struct InFlight {
    number: u64,
    pub(super) watermark: Watermark,
    is_seal: bool,
    /// Whether it is the first group of its segment.
    pub(super) is_first: bool,
    file: FileHandle,
    offset: u64,
    /// The group's bytes while it is waiting to be written: initially, and after a write failed because the disk was full.
    pending_bytes: Option<AlignedBuffer>,
    /// Retry the write: space may be available now.
    pub(super) needs_submit: bool,
}

impl InFlight {
    pub(super) fn is_seal(&self) -> bool {
        self.is_seal
    }

    pub(super) fn needs_space(&self) -> bool {
        self.pending_bytes.is_some()
    }
}

impl Wal {
    /// Starts writing the next group if none is in flight, and advances background work. Call it after appending and after each WAL
    /// completion.
    ///
    /// If the group needs a new segment and none is ready ([`Wal::space`] says why), it waits.
    ///
    /// # Errors
    /// If the WAL is poisoned.
    pub fn pump(&mut self, disk: &mut dyn Disk) -> Result<(), WalError> {
        self.check()?;
        self.start_flush(disk);
        self.maintain(disk);
        Ok(())
    }

    /// Size of the last group submitted to the disk, or 0 before the first.
    #[must_use]
    pub fn last_group_bytes(&self) -> u64 {
        self.preparation.zeros.last_group()
    }

    /// While `is_delayed` is set, [`Wal::pump`] starts only groups that are full or end with a seal.
    pub fn delay_commits(&mut self, is_delayed: bool) {
        self.is_delayed = is_delayed;
    }

    /// Whether a group is in flight.
    #[must_use]
    pub fn is_committing(&self) -> bool {
        self.in_flight.is_some()
    }

    fn start_flush(&mut self, disk: &mut dyn Disk) {
        if self.in_flight.is_some() {
            self.submit_pending_write(disk);
            return;
        }
        if self.is_delayed && !self.groups.has_closed_group() {
            return;
        }
        let Some(mut group) = self.groups.next(&self.log) else {
            return;
        };
        let (current, blocks) = (self.segments.current(), group.builder.blocks());
        let must_leave = !current.is_unused() && !current.fits(blocks);
        if must_leave || self.should_leave_segment() {
            // A segment begins with its identity block and a head record.
            let blocks = 1 + blocks_for(self.written.encode().len()) + blocks;
            let bytes = (blocks * BLOCK_BYTES) as u64;
            if let Some(next) = self.preparation.take_ready_for(bytes, disk) {
                assert!(
                    next.id == self.segments.current().id + 1,
                    "segment {} would leave a gap in the WAL",
                    next.id
                );
                let mut segment = Segment::new(next.id, next.path, next.file, next.bytes);
                segment.unfilled = next.unfilled;
                self.segments.push(segment);
            } else if must_leave {
                self.groups.put_back(group);
                return;
            }
        }
        let is_first = self.segments.current().is_unused();
        if is_first {
            // The head record summarizes the state after all earlier groups.
            let head = self.written.encode();
            group.builder = group.builder.with_prefix(&head, &mut self.pool);
        }
        self.write(group, is_first, disk);
    }

    fn write(&mut self, group: ClosedGroup, is_first: bool, disk: &mut dyn Disk) {
        self.assert_may_write(&group);
        let ClosedGroup {
            builder,
            number,
            min_index,
            max_index,
            watermark,
            head_after,
            is_seal,
        } = group;
        let current = self.segments.current();
        let (segment, file, offset) = (current.id, current.file, current.end);
        self.statistics.padding_bytes += builder.padding() as u64;
        let (buffer, checksum) = builder.finish(segment, number, self.previous_checksum, self.seed);
        self.previous_checksum = checksum;
        self.written = head_after;
        self.segments
            .record_group(number, min_index, max_index, buffer.len() as u64);
        self.statistics.blocks += (buffer.len() / BLOCK_BYTES) as u64;
        self.preparation.zeros.record_group(buffer.len() as u64);
        self.in_flight = Some(InFlight {
            number,
            watermark,
            is_seal,
            is_first,
            file,
            offset,
            pending_bytes: Some(buffer),
            needs_submit: true,
        });
        self.submit_pending_write(disk);
    }

    /// Recovery takes an invalid last group for a torn tail, so a misplaced write could silently lose acknowledged entries.
    fn assert_may_write(&self, group: &ClosedGroup) {
        let number = group.number;
        let segment = self.segments.current();
        assert!(
            self.poisoned.is_none(),
            "group {number} would follow a failed write"
        );
        assert!(
            self.in_flight.is_none() && number == self.durable_position.0 + 1,
            "group {number} would be written before its predecessor is durable"
        );
        assert!(
            segment.end >= FIRST_GROUP && segment.end.is_multiple_of(BLOCK_BYTES as u64),
            "group {number} would overwrite a block of an earlier write"
        );
        assert!(
            segment.fits(group.builder.blocks()),
            "group {number} would extend past the end of its segment"
        );
    }

    /// Submits the in-flight group if it is waiting to be written or retried.
    fn submit_pending_write(&mut self, disk: &mut dyn Disk) {
        let token = self.flush_token();
        let Some(write) = self.in_flight.as_mut().filter(|write| write.needs_submit) else {
            return;
        };
        write.needs_submit = false;
        let (file, offset) = (write.file, write.offset);
        if let Some(buffer) = write.pending_bytes.take() {
            let operation = Operation::WriteDurable {
                file,
                offset,
                buffer,
            };
            disk.submit(token, operation);
        }
    }

    /// Handles the completion of a group's durable write.
    pub(super) fn complete_flush(
        &mut self,
        completion: Completion,
    ) -> Result<Option<Event>, WalError> {
        let Some(mut write) = self.in_flight.take() else {
            return Ok(None);
        };
        match (completion.result, &completion.buffer) {
            (Ok(Outcome::Durable), _) => {}
            (Ok(other), _) => unreachable!("unexpected WriteDurable result: {other:?}"),
            // On a copy-on-write file system an overwrite can hit a full disk, and the group must wait for space. A repeated fsync
            // could succeed without writing the data, so the whole group is written again.
            (Err(error), Some(_)) if error.is_no_space() => {
                write.pending_bytes = completion.buffer;
                self.in_flight = Some(write);
                return Ok(Some(Event::Space(Space::Full)));
            }
            (Err(error), _) => return Err(self.poison(error)),
        }
        if let Some(buffer) = completion.buffer {
            self.pool.release(buffer);
        }
        assert!(
            write.number == self.durable_position.0 + 1,
            "group {} became durable out of order, after group {}",
            write.number,
            self.durable_position.0
        );
        assert!(
            write.watermark.last_index <= self.log.last_index(),
            "superseded entry {} would count as durable",
            write.watermark.last_index
        );
        self.durable_position = Position(write.number);
        self.durable = write.watermark;
        self.retire_below = self.retire_below.max(write.watermark.first_index);
        self.sealed = write.is_seal;
        self.statistics.flushes += 1;
        self.log.evict(self.cache_bytes, self.durable.last_index);
        Ok(Some(Event::Flushed {
            position: self.durable_position,
            durable_index: self.durable.last_index,
        }))
    }

    /// Stops the WAL permanently.
    pub(super) fn poison(&mut self, error: DiskError) -> WalError {
        let error = WalError::Disk(error);
        self.poisoned = Some(error.clone());
        error
    }
}
