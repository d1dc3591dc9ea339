//! Scans a WAL from its first group to its last, and distinguishes a torn tail from corruption. It modifies nothing.
//!
//! A *group* is the set of records that were written and fsynced together.

use std::path::PathBuf;

use super::blocking::{Block, BlockReader, Blocking};
use super::format::{BlockHeader, IdentityError, SegmentIdentity, is_blank, seed_of};
use super::group::{Assembler, Assembly, Group};
use super::last_group::LastGroup;
use super::log::Log;
use super::record::{Decoded, Head, Record, RecordError, Records};
use super::segments::{FIRST_GROUP, Segment, Segments};
use super::{Corruption, Identity, WalError, WalOptions};
use crate::disk::{AlignedBuffer, BLOCK_BYTES, FileHandle, OpenOptions, Operation, Outcome};

/// The maximum number of unreadable blocks after the last group that a power loss can explain, given that a flash page holds a few
/// blocks. A higher number indicates a disk fault that may have destroyed acknowledged groups.
const MAX_UNREADABLE_BLOCKS: usize = 16;

/// A segment file found during recovery.
#[derive(Debug, Clone)]
pub(super) struct SegmentFile {
    pub(super) id: u64,
    pub(super) path: PathBuf,
    pub(super) file: FileHandle,
    pub(super) bytes: u64,
    pub(super) buffered: bool,
}

/// Where reading stopped, and why.
#[derive(Debug, Clone)]
struct ScanEnd {
    /// Where the next group would begin.
    offset: u64,
    /// The offset of the invalid block.
    invalid_offset: u64,
    what: &'static str,
}

/// A range after the last group with unreadable or incomplete blocks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct TornRange {
    /// The segment's index among the files found.
    pub(super) at: usize,
    pub(super) from: u64,
    pub(super) to: u64,
}

/// The state recovered by scanning the WAL.
#[derive(Debug)]
pub(super) struct Scan {
    pub(super) seed: u64,
    cache_bytes: usize,
    /// Entries below this index are not cached.
    keep_from: u64,
    log: Option<Log>,
    pub(super) segments: Segments,
    /// The next group number, or 0 while it is unknown.
    pub(super) next_group: u64,
    /// The checksum of the last group, once known.
    previous_checksum: Option<u64>,
    /// The last group is a seal, which marks everything before it as acknowledged.
    pub(super) sealed: bool,
    /// The last group, in the last segment that has one.
    pub(super) last_group: Option<LastGroup>,
    /// Set if only a copy of the last group was found. Holds the index of the original's segment file. The scan must be repeated
    /// after the original is restored.
    pub(super) segment_to_restore: Option<usize>,
    /// Number of unreadable blocks after the last group.
    pub(super) unreadable: usize,
}

/// Opens a segment file and validates its identity block.
pub(super) fn open_segment(
    blocking: &mut Blocking<'_>,
    id: u64,
    path: PathBuf,
) -> Result<(SegmentFile, Identity), WalError> {
    let options = OpenOptions::read_write().direct();
    let opened = blocking.run(Operation::Open {
        path: path.clone(),
        options,
    })?;
    let Outcome::Opened {
        file,
        length,
        direct,
    } = opened
    else {
        unreachable!("Open must return a file handle")
    };
    let found = SegmentFile {
        id,
        path,
        file,
        bytes: length,
        buffered: !direct,
    };
    match check_identity(blocking, &found) {
        Ok(identity) => Ok((found, identity)),
        Err(error) => {
            blocking.close(file);
            Err(error)
        }
    }
}

fn check_identity(blocking: &mut Blocking<'_>, found: &SegmentFile) -> Result<Identity, WalError> {
    let corrupt = |offset, what: String| {
        Err(WalError::Damaged(Corruption {
            path: found.path.clone(),
            offset,
            what,
        }))
    };
    if found.bytes < BLOCK_BYTES as u64 {
        return corrupt(
            found.bytes,
            "the file ends within the segment's identity".into(),
        );
    }
    let mut reader = BlockReader::new(blocking, found.file, 0, BLOCK_BYTES as u64);
    let block = match reader.next()? {
        Some(Block::Readable(block)) => Some(AlignedBuffer::copy_of(block)),
        Some(Block::Unreadable) | None => None,
    };
    drop(reader);
    let decoded = match block {
        Some(block) => SegmentIdentity::decode(&block),
        None => return corrupt(0, "the segment's identity cannot be read".into()),
    };
    let identity = match decoded {
        Ok(identity) => identity,
        Err(IdentityError::Corrupt(what)) => return corrupt(0, what.into()),
        Err(IdentityError::Newer(what)) => {
            return Err(WalError::Newer {
                path: found.path.clone(),
                what,
            });
        }
    };
    if identity.segment != found.id {
        let what = format!("the file holds segment {:016x}", identity.segment);
        return corrupt(0, what);
    }
    if identity.segment_bytes != found.bytes {
        let (actual_bytes, expected_bytes) = (found.bytes, identity.segment_bytes);
        return corrupt(
            actual_bytes.min(expected_bytes),
            format!("the file has {actual_bytes} bytes instead of {expected_bytes}"),
        );
    }
    Ok(identity.identity)
}

impl Scan {
    /// A scan that begins with the segment `first`.
    pub(super) fn new(options: &WalOptions, first: u64) -> Self {
        let is_first_segment = first == 1;
        Self {
            seed: seed_of(options.identity),
            cache_bytes: options.cache_bytes.max(options.recovered_bytes),
            keep_from: options.recovered_from,
            log: is_first_segment.then(|| Log::from_head(&Head::default())),
            segments: Segments::default(),
            next_group: u64::from(is_first_segment),
            previous_checksum: is_first_segment.then_some(0),
            sealed: false,
            last_group: None,
            segment_to_restore: None,
            unreadable: 0,
        }
    }

    /// Returns the log, its segments and the last group's checksum.
    pub(super) fn into_log(self) -> (Log, Segments, u64) {
        let log = self.log.unwrap_or_else(|| Log::from_head(&Head::default()));
        (log, self.segments, self.previous_checksum.unwrap_or(0))
    }

    pub(super) fn last_index(&self) -> u64 {
        self.log.as_ref().map_or(0, Log::last_index)
    }

    /// Reads all groups, and returns the torn ranges after the last one. Files beyond those in `self.segments` hold no group.
    pub(super) fn run(
        &mut self,
        blocking: &mut Blocking<'_>,
        found: &[SegmentFile],
    ) -> Result<Vec<TornRange>, WalError> {
        let mut stop: Option<(usize, ScanEnd)> = None;
        let mut empty_segment: Option<(usize, ScanEnd)> = None;
        for (at, file) in found.iter().enumerate() {
            let groups_before = self.next_group;
            let scan_end = self.segment(blocking, file)?;
            if self.next_group == groups_before && at > 0 {
                if empty_segment.is_some() {
                    break;
                }
                // This segment has no valid group. Its only group may have been the WAL's last one, so look for a copy in the next
                // segment.
                empty_segment = Some((at, scan_end));
                continue;
            }
            let has_gap = groups_before == 0 || empty_segment.is_some();
            let last = stop.replace((at, scan_end));
            let before = empty_segment.take().or(last);
            self.segment_to_restore = before
                .as_ref()
                .filter(|(_, stop)| self.ends_with_copy_of(stop.offset))
                .map(|(at, _)| *at);
            if let Some((at, stop)) =
                before.filter(|_| has_gap && self.segment_to_restore.is_none())
            {
                return Err(missing_first_group(&found[at], &stop));
            }
        }
        let Some((at, stop)) = stop else {
            return Ok(Vec::new());
        };
        if self.next_group == 0 {
            return Err(missing_first_group(&found[at], &stop));
        }
        if self.segment_to_restore.is_some() {
            return Ok(Vec::new());
        }
        self.tail(blocking, found, (at, stop), empty_segment)
    }

    /// Whether the last group read is a copy of the one at `offset` in the previous segment.
    fn ends_with_copy_of(&self, offset: u64) -> bool {
        self.last_group
            .as_ref()
            .is_some_and(|last| last.is_copy_of(offset))
    }

    /// Reads the groups of one segment.
    fn segment(
        &mut self,
        blocking: &mut Blocking<'_>,
        found: &SegmentFile,
    ) -> Result<ScanEnd, WalError> {
        let mut reader = BlockReader::new(blocking, found.file, FIRST_GROUP, found.bytes);
        let mut offset = FIRST_GROUP;
        loop {
            let mut assembler = Assembler::new(self.seed, found.id, self.next_group);
            let group = loop {
                let invalid_offset =
                    offset + u64::from(assembler.blocks_added()) * BLOCK_BYTES as u64;
                let stop = |what| {
                    Ok(ScanEnd {
                        offset,
                        invalid_offset,
                        what,
                    })
                };
                let block = match reader.next()? {
                    Some(Block::Readable(block)) => block,
                    Some(Block::Unreadable) => return stop("a block cannot be read"),
                    None => return stop("the segment ends within a group"),
                };
                match assembler.push(block) {
                    Assembly::More => {}
                    Assembly::Complete(group) => break group,
                    Assembly::Broken(what) => return stop(what),
                }
            };
            let bytes = u64::from(group.blocks) * BLOCK_BYTES as u64;
            self.accept(found, offset, group)?;
            offset += bytes;
        }
    }

    /// Applies a group with valid checksums. Any error in it cannot come from a torn write.
    #[allow(
        clippy::too_many_lines,
        reason = "one check for each way in which a group can be invalid"
    )]
    fn accept(&mut self, found: &SegmentFile, offset: u64, group: Group) -> Result<(), WalError> {
        let invalid_group = |what: &str| {
            Err(corrupt(
                found,
                offset,
                format!("group {}: {what}", group.number),
            ))
        };
        if self
            .previous_checksum
            .is_some_and(|previous_checksum| previous_checksum != group.previous_checksum)
        {
            return invalid_group("it is not contiguous with the previous group");
        }
        let starts_segment = offset == FIRST_GROUP;
        if starts_segment {
            let (path, file) = (found.path.clone(), found.file);
            self.segments
                .push(Segment::new(found.id, path, file, found.bytes));
        }
        let segment_head = self.log.as_ref().filter(|_| !starts_segment).map(Log::head);
        let (mut min, mut max) = (0, 0);
        let mut copy_of = None;
        self.sealed = false;
        for (position, record) in Records::new(group.records.clone()).enumerate() {
            let decoded = match record {
                Ok(decoded) => decoded,
                Err(RecordError::Malformed { at, what }) => {
                    return invalid_group(&format!("{what}, {at} bytes into its records"));
                }
                Err(RecordError::Unknown { kind }) => {
                    let what = format!("group {} has a record of kind {kind}", group.number);
                    return Err(WalError::Newer {
                        path: found.path.clone(),
                        what,
                    });
                }
            };
            copy_of = None;
            match (decoded, &mut self.log) {
                (Decoded::Head(head), log) if starts_segment && position == 0 => match log {
                    Some(log) if log.head() != head => {
                        return invalid_group(
                            "its head record does not match the previous segments",
                        );
                    }
                    Some(_) => {}
                    None => *log = Some(Log::from_head(&head)),
                },
                (Decoded::Record { record, resets }, Some(log))
                    if position > 0 || !starts_segment =>
                {
                    if let Record::Entry(entry) = &record {
                        min = if min == 0 {
                            entry.index
                        } else {
                            entry.index.min(min)
                        };
                        max = entry.index.max(max);
                    }
                    if !log.replay(record, resets) {
                        return invalid_group("an entry is not contiguous with the log");
                    }
                }
                (Decoded::Seal { last_group }, Some(_)) if last_group + 1 == group.number => {
                    self.sealed = true;
                }
                (Decoded::Copy { offset }, _) => copy_of = Some(offset),
                _ => return invalid_group("a head or seal record is misplaced"),
            }
        }
        if starts_segment && self.log.is_none() {
            return invalid_group("a segment begins without a head record");
        }
        let bytes = u64::from(group.blocks) * BLOCK_BYTES as u64;
        self.segments.record_group(group.number, min, max, bytes);
        self.next_group = group.number + 1;
        self.previous_checksum = Some(group.checksum);
        self.last_group = Some(LastGroup {
            number: group.number,
            offset,
            bytes,
            previous_checksum: group.previous_checksum,
            segment_head,
            records: group.records,
            copy_of,
        });
        if let Some(log) = &mut self.log {
            log.evict(self.cache_bytes, log.last_index());
            log.evict(0, self.keep_from.saturating_sub(1));
        }
        Ok(())
    }

    /// Examines everything after the last valid group. Call the group that should follow it N. An intact block of a group after N
    /// proves that N was fsynced, so N is corrupt and not a torn write.
    fn tail(
        &mut self,
        blocking: &mut Blocking<'_>,
        found: &[SegmentFile],
        (last, stop): (usize, ScanEnd),
        empty_segment: Option<(usize, ScanEnd)>,
    ) -> Result<Vec<TornRange>, WalError> {
        let mut torn: Vec<TornRange> = Vec::new();
        for (at, file) in found.iter().enumerate().skip(last) {
            let start = if at == last { stop.offset } else { FIRST_GROUP };
            let mut reader = BlockReader::new(blocking, file.file, start, file.bytes);
            let mut offset = start;
            while let Some(block) = reader.next()? {
                let kind = match block {
                    Block::Readable(block) => self.classify(block, file.id),
                    Block::Unreadable if self.unreadable == MAX_UNREADABLE_BLOCKS => {
                        let what = format!(
                            "more than {MAX_UNREADABLE_BLOCKS} blocks after group {} cannot be read: check the disk",
                            self.next_group.saturating_sub(1)
                        );
                        return Err(corrupt(file, offset, what));
                    }
                    Block::Unreadable => {
                        self.unreadable += 1;
                        TailBlock::Torn
                    }
                };
                match kind {
                    TailBlock::None => {}
                    TailBlock::Later(group) => {
                        // Locate the corrupt group. If the rest of the last valid group's segment is unwritten, the corrupt group
                        // is at the start of the next segment.
                        let clean = !torn.iter().any(|torn| torn.at == last);
                        let started_segment = empty_segment.filter(|_| at > last && clean);
                        let (corrupt_segment, fault) = started_segment.unwrap_or((last, stop));
                        let what = format!(
                            "group {}: {}; but a block of the later group {group} is intact at byte \
                             {offset} of {}",
                            self.next_group,
                            fault.what,
                            file.path.display()
                        );
                        return Err(corrupt(&found[corrupt_segment], fault.invalid_offset, what));
                    }
                    TailBlock::Torn => {
                        let to = offset + BLOCK_BYTES as u64;
                        match torn.last_mut().filter(|torn| torn.at == at) {
                            Some(torn) => torn.to = to,
                            None => torn.push(TornRange {
                                at,
                                from: offset,
                                to,
                            }),
                        }
                    }
                }
                offset += BLOCK_BYTES as u64;
            }
        }
        Ok(torn)
    }

    fn classify(&self, block: &[u8], segment: u64) -> TailBlock {
        if is_blank(block) {
            return TailBlock::None;
        }
        match BlockHeader::decode(block, self.seed) {
            Some(header) if header.group > self.next_group => TailBlock::Later(header.group),
            // A stale block from before the file was recycled.
            Some(header) if header.segment < segment => TailBlock::None,
            Some(_) | None => TailBlock::Torn,
        }
    }
}

/// The classification of a block after the last valid group.
enum TailBlock {
    /// Not written in this segment.
    None,
    /// Part of the next group, or invalid.
    Torn,
    /// A block of a later group.
    Later(u64),
}

/// The error for a segment that lacks a required first group. The oldest segment must have a group, because its predecessors are
/// retired only once that group is durable. A segment must also have a group if any later segment has one.
fn missing_first_group(found: &SegmentFile, stop: &ScanEnd) -> WalError {
    let what = format!("{}; the segment's first group is missing", stop.what);
    corrupt(found, stop.invalid_offset, what)
}

pub(super) fn corrupt(found: &SegmentFile, offset: u64, what: String) -> WalError {
    WalError::Damaged(Corruption {
        path: found.path.clone(),
        offset,
        what,
    })
}
