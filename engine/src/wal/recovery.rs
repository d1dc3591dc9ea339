//! Opens and recovers a WAL. Everything is validated before anything is modified.
//!
//! A *group* is the set of records that were written and fsynced together. A *spare* is an unused segment file that is kept for
//! reuse.

use std::path::{Path, PathBuf};

use super::blocking::Blocking;
use super::format::{largest_entry, largest_state, seed_of, segment_payload_bytes};
use super::gather::{GroupQueue, Watermark};
use super::job::Spare;
use super::log::Log;
use super::prepare::{FlushState, Preparation, PreparedSegment};
use super::read::Reads;
use super::repair::{LogEnd, Repair};
use super::scan::{Scan, SegmentFile, TornRange, corrupt, open_segment};
use super::segments::{
    SEGMENT_SUFFIX, SPARE_NAME, SPARE_SUFFIX, Segment, Segments, segment_id, segment_path,
};
use super::sizing::{SHORT_SEGMENT_BYTES, Sizing};
use super::{
    Corruption, GROUP_BYTES, Identity, MAXIMUM_SEGMENT_BYTES, MINIMUM_SEGMENT_BYTES, Notice,
    POOL_BYTES, Position, Statistics, TOKEN_PREPARE, Wal, WalError, WalOptions, token_of,
};
use crate::disk::{BLOCK_BYTES, BufferPool, Disk, DiskError, OpenOptions, Operation, Outcome};

/// The result of opening a WAL.
#[derive(Debug)]
pub struct Recovered {
    /// The opened WAL.
    pub wal: Wal,
    /// The WAL is new: no group has ever been written to it.
    pub created: bool,
    /// Events to log for the operator.
    pub notices: Vec<Notice>,
}

/// The files in a WAL directory.
struct Directory {
    /// Segments in ID order.
    segments: Vec<(u64, PathBuf)>,
    /// Spare files and incomplete segments.
    spares: Vec<PathBuf>,
}

impl Wal {
    /// The identity of the WAL in `directory`, or `None` if there is no WAL. Blocks; the disk must be idle.
    ///
    /// # Errors
    /// If the oldest segment is corrupt or has an unsupported format.
    pub fn peek(disk: &mut dyn Disk, directory: &Path) -> Result<Option<Identity>, WalError> {
        let mut blocking = Blocking::new(disk, 0);
        let Some(files) = list(&mut blocking, directory)? else {
            return Ok(None);
        };
        let Some((id, path)) = files.segments.into_iter().next() else {
            return Ok(None);
        };
        let (found, identity) = open_segment(&mut blocking, id, path)?;
        blocking.close(found.file);
        Ok(Some(identity))
    }

    /// Opens the WAL in `directory`, creating both if needed; the parent directory must exist. Blocks; the disk must be idle. It
    /// reads every segment once, in bounded memory. All recovered records are durable when it returns.
    ///
    /// # Errors
    /// If acknowledged records are corrupt, the WAL belongs to another member or a newer release, or an I/O error occurs. Nothing
    /// has been changed, unless the disk failed during a repair.
    pub fn open(
        disk: &mut dyn Disk,
        directory: &Path,
        options: WalOptions,
    ) -> Result<Recovered, WalError> {
        let shortest = options
            .shortest_segment_bytes
            .unwrap_or(options.segment_bytes);
        check_segment_length(options.segment_bytes)?;
        check_segment_length(shortest)?;
        let sizing = Sizing::new(shortest.min(options.segment_bytes), options.segment_bytes);

        let mut blocking = Blocking::new(disk, 0);
        let files = match list(&mut blocking, directory)? {
            Some(files) => files,
            None => {
                make_directory(&mut blocking, directory)?;
                Directory {
                    segments: Vec::new(),
                    spares: Vec::new(),
                }
            }
        };

        let mut found = Vec::new();
        let opened = open_all(&mut blocking, &files, options.identity, &mut found);
        let result = opened.and_then(|()| {
            recover(
                &mut blocking,
                directory,
                &options,
                sizing,
                &files.spares,
                &mut found,
            )
        });
        if result.is_err() {
            found.iter().for_each(|found| blocking.close(found.file));
        }
        result
    }
}

fn check_segment_length(bytes: u64) -> Result<(), WalError> {
    let allowed = MINIMUM_SEGMENT_BYTES..=MAXIMUM_SEGMENT_BYTES;
    if !allowed.contains(&bytes) || !bytes.is_multiple_of(BLOCK_BYTES as u64) {
        return Err(WalError::BadOption(format!(
            "a segment length of {bytes} is not a multiple of {BLOCK_BYTES} from \
             {MINIMUM_SEGMENT_BYTES} to {MAXIMUM_SEGMENT_BYTES}"
        )));
    }
    Ok(())
}

/// Lists the WAL's files. Returns `None` if the directory does not exist.
fn list(blocking: &mut Blocking<'_>, directory: &Path) -> Result<Option<Directory>, WalError> {
    let names = match blocking.run(Operation::List {
        path: directory.to_path_buf(),
    }) {
        Ok(Outcome::Listed(names)) => names,
        Ok(other) => unreachable!("unexpected List result: {other:?}"),
        Err(DiskError::NotFound { .. }) => return Ok(None),
        Err(error) => return Err(error.into()),
    };
    let mut files = Directory {
        segments: Vec::new(),
        spares: Vec::new(),
    };
    for entry in names {
        let path = directory.join(&entry.name);
        if let Some(id) = segment_id(&entry.name).filter(|_| !entry.is_directory) {
            files.segments.push((id, path));
        } else if entry.name.ends_with(SPARE_SUFFIX) {
            files.spares.push(path);
        } else if entry.name.ends_with(SEGMENT_SUFFIX) {
            return Err(WalError::Foreign { path });
        }
    }
    files.segments.sort();
    Ok(Some(files))
}

fn make_directory(blocking: &mut Blocking<'_>, directory: &Path) -> Result<(), WalError> {
    blocking.run(Operation::CreateDirectory {
        path: directory.to_path_buf(),
    })?;
    let parent = directory
        .parent()
        .filter(|parent| !parent.as_os_str().is_empty());
    let path = parent.unwrap_or(Path::new(".")).to_path_buf();
    blocking.run(Operation::SyncDirectory { path })?;
    Ok(())
}

/// Opens all segments. Even on error, `found` holds those that were opened.
fn open_all(
    blocking: &mut Blocking<'_>,
    files: &Directory,
    expected: Identity,
    found: &mut Vec<SegmentFile>,
) -> Result<(), WalError> {
    for (id, path) in &files.segments {
        if let Some(before) = found
            .last()
            .filter(|before: &&SegmentFile| before.id + 1 != *id)
        {
            let missing = segment_path(path.parent().unwrap_or(Path::new("")), before.id + 1);
            let what = format!(
                "the segment is missing, although the later segment {} exists",
                path.display()
            );
            return Err(WalError::Damaged(Corruption {
                path: missing,
                offset: 0,
                what,
            }));
        }
        let (segment, identity) = open_segment(blocking, *id, path.clone())?;
        found.push(segment);
        if identity != expected {
            return Err(WalError::WrongIdentity {
                path: path.clone(),
                found: identity,
                expected,
            });
        }
    }
    Ok(())
}

/// Scans all segments. Unreadable blocks count as a torn tail only if a second scan finds the same ones, so that intermittent read
/// errors cannot cause data loss.
fn scan_all(
    blocking: &mut Blocking<'_>,
    options: &WalOptions,
    found: &[SegmentFile],
) -> Result<(Scan, Vec<TornRange>), WalError> {
    let first = found.first().map_or(1, |found| found.id);
    let begin = || Scan::new(options, first);
    let mut scan = begin();
    let mut torn = scan.run(blocking, found)?;
    if let Some(at) = scan.segment_to_restore {
        restore_last_group(blocking, &scan, &found[at])?;
        scan = begin();
        torn = scan.run(blocking, found)?;
        if scan.segment_to_restore.is_some() {
            let what = "its last group cannot be written back: check the disk";
            return Err(corrupt(&found[at], 0, what.into()));
        }
    }
    if scan.unreadable > 0 {
        let mut rescan = begin();
        let same = rescan.run(blocking, found)? == torn && rescan.next_group == scan.next_group;
        if let Some(first) = torn.first().filter(|_| !same) {
            return Err(WalError::Damaged(Corruption {
                path: found[first.at].path.clone(),
                offset: first.from,
                what: "two reads returned different data: check the disk".into(),
            }));
        }
    }
    Ok((scan, torn))
}

/// Restores the last group from its copy, after a power loss interrupted an earlier recovery's rewrite. The copy is kept until the
/// original has been read back.
fn restore_last_group(
    blocking: &mut Blocking<'_>,
    scan: &Scan,
    segment: &SegmentFile,
) -> Result<(), WalError> {
    let Some((last, offset)) = scan
        .last_group
        .as_ref()
        .and_then(|last| Some((last, last.copy_of?)))
    else {
        return Ok(());
    };
    let buffer = last.original(segment.id, scan.seed);
    if offset + buffer.len() as u64 > segment.bytes {
        return Err(corrupt(
            segment,
            offset,
            "the last group does not fit at its original offset".into(),
        ));
    }
    blocking.run(Operation::WriteDurable {
        file: segment.file,
        offset,
        buffer,
    })?;
    Ok(())
}

/// Validates the segments, repairs the tail and builds the [`Wal`].
#[allow(clippy::too_many_lines, reason = "the recovery steps, in order")]
fn recover(
    blocking: &mut Blocking<'_>,
    directory: &Path,
    options: &WalOptions,
    sizing: Sizing,
    spares: &[PathBuf],
    found: &mut Vec<SegmentFile>,
) -> Result<Recovered, WalError> {
    let (mut scan, torn) = scan_all(blocking, options, found)?;
    let state_limit = largest_state(options.segment_bytes);
    let (next_group, sealed, last_index) = (scan.next_group, scan.sealed, scan.last_index());
    let last_group = scan.last_group.take();
    let (log, segments, previous_checksum) = scan.into_log();
    if log.configuration.len().max(log.snapshot.data.len()) > state_limit {
        return Err(WalError::BadOption(format!(
            "segments of {} bytes are too short for this log's configuration or snapshot point",
            options.segment_bytes
        )));
    }

    // The steps below modify the disk.
    let mut notices = Vec::new();
    let token = token_of(options.owner, TOKEN_PREPARE, 0);
    let mut preparation = Preparation::new(directory, options, sizing, token);
    for path in spares {
        if !adopt_spare(blocking, path, &mut preparation)? {
            blocking.run(Operation::Remove { path: path.clone() })?;
            notices.push(Notice::RemovedSpare { path: path.clone() });
        }
    }
    let created = next_group == 1;
    let end = LogEnd {
        used_segments: segments.len(),
        next_group,
        last_index,
        last_group,
        identity: options.identity,
    };
    let torn_segments_end = torn.last().map_or(0, |torn| torn.at + 1);
    let mut repair = Repair {
        blocking,
        directory,
        preparation: &mut preparation,
        found,
        needed_segments: end.used_segments.max(torn_segments_end),
    };
    notices.extend(repair.repair_tail(&torn, &end)?);
    if !created && !sealed {
        notices.push(Notice::NotSealed {
            group: next_group - 1,
        });
    }
    let segments = ready_segments(blocking, directory, found, segments, &mut preparation)?;
    // Assume the load of the previous run until it has been measured.
    let bytes = segments.current().bytes;
    let bytes = bytes.max(preparation.ready_bytes().unwrap_or(0));
    preparation.sizing.preferred = preparation.sizing.round(bytes);
    if let Some(current) = found.iter().find(|found| found.id == segments.current().id)
        && current.buffered
    {
        notices.push(Notice::Buffered {
            path: current.path.clone(),
        });
    }
    let parts = RecoveredState {
        log,
        segments,
        preparation,
        next_group,
        previous_checksum,
        sealed,
    };
    Ok(Recovered {
        wal: Wal::assemble(options, parts),
        created,
        notices,
    })
}

/// Keeps a spare file for recycling. Returns false if it is unusable or not needed.
fn adopt_spare(
    blocking: &mut Blocking<'_>,
    path: &Path,
    preparation: &mut Preparation,
) -> Result<bool, WalError> {
    if path.ends_with(SPARE_NAME) {
        return Ok(false); // incomplete
    }
    let options = OpenOptions::read_write().direct();
    let opened = blocking.run(Operation::Open {
        path: path.to_path_buf(),
        options,
    })?;
    let Outcome::Opened { file, length, .. } = opened else {
        unreachable!("Open must return a file handle")
    };
    let spare = Spare {
        path: path.to_path_buf(),
        file,
        bytes: length,
        unfilled: 0,
    };
    let rest = if preparation.sizing.is_usable(length) {
        preparation.adopt_spare(spare)
    } else {
        Some(spare)
    };
    if rest.is_some() {
        blocking.close(file);
    }
    Ok(rest.is_none())
}

/// Ensures that there is a current segment, followed by at most one unused segment of sufficient length.
fn ready_segments(
    blocking: &mut Blocking<'_>,
    directory: &Path,
    found: &mut Vec<SegmentFile>,
    mut segments: Segments,
    preparation: &mut Preparation,
) -> Result<Segments, WalError> {
    let used_segments = segments.len();
    // Keep the next segment even if it is longer than configured, as those of earlier releases are, or as short as those of an
    // elastic WAL. The disk may have no space for a new one. Only the first segment cannot be replaced if a group does not fit.
    let shortest = match used_segments {
        0 => preparation.sizing.shortest,
        _ => preparation.sizing.shortest.min(SHORT_SEGMENT_BYTES),
    };
    let fits = |found: &SegmentFile| found.bytes >= shortest;
    let keep = if found.get(used_segments).is_some_and(fits) {
        used_segments + 1
    } else {
        used_segments
    };
    while found.len() > keep {
        let Some(segment) = found.pop() else { break };
        blocking.close(segment.file);
        blocking.run(Operation::Remove { path: segment.path })?;
        blocking.run(Operation::SyncDirectory {
            path: directory.to_path_buf(),
        })?;
    }
    blocking.run(Operation::SyncDirectory {
        path: directory.to_path_buf(),
    })?;
    if let Some(unused) = found.get(used_segments) {
        let SegmentFile {
            id,
            path,
            file,
            bytes,
            buffered,
        } = unused.clone();
        preparation.adopt(PreparedSegment {
            id,
            path,
            file,
            bytes,
            unfilled: 0,
            buffered,
        });
    }
    if used_segments == 0 {
        let PreparedSegment {
            id,
            path,
            file,
            bytes,
            buffered,
            ..
        } = first_segment(blocking, preparation)?;
        segments.push(Segment::new(id, path.clone(), file, bytes));
        if found.is_empty() {
            found.push(SegmentFile {
                id,
                path,
                file,
                bytes,
                buffered,
            });
        }
    }
    Ok(segments)
}

/// Creates the first segment of a new WAL.
fn first_segment(
    blocking: &mut Blocking<'_>,
    preparation: &mut Preparation,
) -> Result<PreparedSegment, WalError> {
    if !preparation.is_ready() {
        preparation.prepare_next(1, blocking.disk);
    }
    let mut completions = Vec::new();
    let mut no_space_error = None;
    while preparation.is_busy() {
        blocking.disk.wait(&mut completions);
        for completion in completions.drain(..) {
            if let Err(error) = &completion.result
                && error.is_no_space()
            {
                no_space_error.get_or_insert_with(|| error.clone());
            }
            let flush_state = FlushState {
                flushing: false,
                needs_space: false,
                filled: 0,
                segment_bytes: 0,
            };
            preparation.on_completion(completion, flush_state, blocking.disk)?;
        }
    }
    match (preparation.take_ready(), no_space_error) {
        (Some(prepared), _) => Ok(prepared),
        (None, Some(error)) => Err(error.into()),
        (None, None) => unreachable!("segment creation produced neither a segment nor an error"),
    }
}

/// The recovered state from which a [`Wal`] is built.
struct RecoveredState {
    log: Log,
    segments: Segments,
    preparation: Preparation,
    next_group: u64,
    previous_checksum: u64,
    sealed: bool,
}

impl Wal {
    /// Maximum data size of an entry in this WAL.
    #[must_use]
    pub fn largest_entry(&self) -> usize {
        self.entry_limit
    }

    fn assemble(options: &WalOptions, parts: RecoveredState) -> Self {
        let RecoveredState {
            log,
            segments,
            preparation,
            next_group,
            previous_checksum,
            sealed,
        } = parts;
        let payload = segment_payload_bytes(options.segment_bytes);
        let durable = Watermark::of(&log);
        Self {
            identity: options.identity,
            seed: seed_of(options.identity),
            owner: options.owner,
            cache_bytes: options.cache_bytes,
            entry_limit: largest_entry(options.segment_bytes),
            state_limit: largest_state(options.segment_bytes),
            written: log.head(),
            log,
            groups: GroupQueue::new(next_group, GROUP_BYTES.min(payload / 4)),
            in_flight: None,
            previous_checksum,
            durable_position: Position(next_group - 1),
            durable,
            retire_below: durable.first_index,
            sealed,
            segments,
            preparation,
            reads: Reads::default(),
            pool: BufferPool::new(POOL_BYTES),
            is_delayed: false,
            poisoned: None,
            statistics: Statistics::default(),
        }
    }
}
