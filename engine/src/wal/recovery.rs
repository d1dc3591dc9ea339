//! Opening a log: everything is checked before anything is changed.

use std::path::{Path, PathBuf};

use super::blocking::Blocking;
use super::format::{largest_entry, largest_state, seed_of, segment_payload_bytes};
use super::gather::{Gathering, Mark};
use super::log::Log;
use super::prepare::{Pace, Preparation, Prepared, Spare};
use super::read::Reads;
use super::repair::{End, Repair};
use super::scan::{Dirt, Found, Scan, damaged, open_segment};
use super::segments::{
    SEGMENT_SUFFIX, SPARE_NAME, SPARE_SUFFIX, Segment, Segments, segment_id, segment_path,
};
use super::{
    Damage, GROUP_BYTES, Identity, MAXIMUM_SEGMENT_BYTES, MINIMUM_SEGMENT_BYTES, Notice,
    POOL_BYTES, Position, Statistics, TOKEN_PREPARE, Wal, WalError, WalOptions, token_of,
};
use crate::disk::{BLOCK_BYTES, BufferPool, Disk, DiskError, OpenOptions, Operation, Outcome};

/// A log that has been opened.
#[derive(Debug)]
pub struct Recovered {
    /// The log; what it holds is read from it.
    pub wal: Wal,
    /// No group has ever been written to it.
    pub created: bool,
    /// What an operator should be told.
    pub notices: Vec<Notice>,
}

/// The files of a log's directory.
struct Directory {
    /// Segments in the order of their ids.
    segments: Vec<(u64, PathBuf)>,
    /// Half-made segments.
    spares: Vec<PathBuf>,
}

impl Wal {
    /// Whose log lies in a directory; `None` if there is none. Blocks; the disk must have nothing
    /// outstanding.
    ///
    /// # Errors
    /// If the oldest segment is damaged or not one of this release's.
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

    /// Opens the log in a directory, and makes both if they do not exist (the directory's parent
    /// must). Blocks; the disk must have nothing outstanding. Reads every segment once, in bounded
    /// memory. What is reported as recovered is durable.
    ///
    /// # Errors
    /// If acknowledged records are damaged, if the log is another member's or another release's, or if
    /// the disk refuses. Unless the disk failed in the middle of a repair, nothing has been changed.
    pub fn open(
        disk: &mut dyn Disk,
        directory: &Path,
        options: WalOptions,
    ) -> Result<Recovered, WalError> {
        check_options(&options)?;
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

fn check_options(options: &WalOptions) -> Result<(), WalError> {
    let bytes = options.segment_bytes;
    let allowed = MINIMUM_SEGMENT_BYTES..=MAXIMUM_SEGMENT_BYTES;
    if !allowed.contains(&bytes) || !bytes.is_multiple_of(BLOCK_BYTES as u64) {
        return Err(WalError::BadOption(format!(
            "a segment length of {bytes} is not a multiple of {BLOCK_BYTES} from \
             {MINIMUM_SEGMENT_BYTES} to {MAXIMUM_SEGMENT_BYTES}"
        )));
    }
    Ok(())
}

/// The files of a log; `None` if the directory does not exist.
fn list(blocking: &mut Blocking<'_>, directory: &Path) -> Result<Option<Directory>, WalError> {
    let names = match blocking.run(Operation::List {
        path: directory.to_path_buf(),
    }) {
        Ok(Outcome::Listed(names)) => names,
        Ok(other) => unreachable!("a listing ends with {other:?}"),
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

/// Opens all segments. Those opened are in `found`, whatever the result.
fn open_all(
    blocking: &mut Blocking<'_>,
    files: &Directory,
    expected: Identity,
    found: &mut Vec<Found>,
) -> Result<(), WalError> {
    for (id, path) in &files.segments {
        if let Some(before) = found.last().filter(|before: &&Found| before.id + 1 != *id) {
            let missing = segment_path(path.parent().unwrap_or(Path::new("")), before.id + 1);
            let what = format!("the segment is missing, while {} exists", path.display());
            return Err(WalError::Damaged(Damage {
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

/// Reads all segments. What cannot be read is taken for the end of the log only if it cannot be read twice: a disk that fails
/// now and then must not cost what it holds.
fn scan_all(
    blocking: &mut Blocking<'_>,
    options: &WalOptions,
    found: &[Found],
) -> Result<(Scan, Vec<Dirt>), WalError> {
    let first = found.first().map_or(1, |found| found.id);
    let begin = || Scan::new(options, first);
    let mut scan = begin();
    let mut dirt = scan.run(blocking, found)?;
    if let Some(at) = scan.displaced {
        put_back(blocking, &scan, &found[at])?;
        scan = begin();
        dirt = scan.run(blocking, found)?;
        if scan.displaced.is_some() {
            let what = "its last group cannot be written back: check the disk";
            return Err(damaged(&found[at], 0, what.into()));
        }
    }
    if scan.unreadable > 0 {
        let mut again = begin();
        let same = again.run(blocking, found)? == dirt && again.expected == scan.expected;
        if let Some(first) = dirt.first().filter(|_| !same) {
            return Err(WalError::Damaged(Damage {
                path: found[first.at].path.clone(),
                offset: first.from,
                what: "it is read differently the second time: check the disk".into(),
            }));
        }
    }
    Ok((scan, dirt))
}

/// Writes the last group to where it belongs: a loss of power has interrupted a start that wrote it there, and has left only
/// the copy. That one stays until the place has been read.
fn put_back(blocking: &mut Blocking<'_>, scan: &Scan, place: &Found) -> Result<(), WalError> {
    let Some((last, offset)) = scan
        .last_group
        .as_ref()
        .and_then(|last| Some((last, last.copy_of?)))
    else {
        return Ok(());
    };
    let buffer = last.original(place.id, scan.seed);
    if offset + buffer.len() as u64 > place.bytes {
        return Err(damaged(
            place,
            offset,
            "the group that belongs here does not fit".into(),
        ));
    }
    blocking.run(Operation::WriteDurable {
        file: place.file,
        offset,
        buffer,
    })?;
    Ok(())
}

/// Checks the segments found, repairs their end, and makes the log.
#[allow(clippy::too_many_lines, reason = "the steps in their order")]
fn recover(
    blocking: &mut Blocking<'_>,
    directory: &Path,
    options: &WalOptions,
    spares: &[PathBuf],
    found: &mut Vec<Found>,
) -> Result<Recovered, WalError> {
    let (mut scan, dirt) = scan_all(blocking, options, found)?;
    let state_limit = largest_state(options.segment_bytes);
    let (expected, sealed, last_index) = (scan.expected, scan.sealed, scan.last_index());
    let last_group = scan.last_group.take();
    let (log, segments, previous) = scan.into_log();
    if log.configuration.len().max(log.snapshot.data.len()) > state_limit {
        return Err(WalError::BadOption(format!(
            "segments of {} bytes are too short for this log's configuration or snapshot point",
            options.segment_bytes
        )));
    }

    // From here on the disk is changed.
    let mut notices = Vec::new();
    let token = token_of(options.owner, TOKEN_PREPARE, 0);
    let mut preparation = Preparation::new(directory, options, token);
    for path in spares {
        if !adopt_spare(blocking, path, options.segment_bytes, &mut preparation)? {
            blocking.run(Operation::Remove { path: path.clone() })?;
            notices.push(Notice::RemovedSpare { path: path.clone() });
        }
    }
    let created = expected == 1;
    let end = End {
        used: segments.len(),
        expected,
        last_index,
        last_group,
        identity: options.identity,
    };
    let dirty = dirt.last().map_or(0, |dirt| dirt.at + 1);
    let mut repair = Repair {
        blocking,
        directory,
        preparation: &mut preparation,
        found,
        needed: end.used.max(dirty),
    };
    notices.extend(repair.mend(&dirt, &end)?);
    if !created && !sealed {
        notices.push(Notice::NotSealed {
            group: expected - 1,
        });
    }
    let segments = ready_segments(
        blocking,
        directory,
        found,
        segments,
        &mut preparation,
        options,
    )?;
    if let Some(current) = found.iter().find(|found| found.id == segments.current().id)
        && current.buffered
    {
        notices.push(Notice::Buffered {
            path: current.path.clone(),
        });
    }
    let parts = Parts {
        log,
        segments,
        preparation,
        expected,
        previous,
        sealed,
    };
    Ok(Recovered {
        wal: Wal::assemble(options, parts),
        created,
        notices,
    })
}

/// Keeps a spare file to be recycled; false if it is of no use.
fn adopt_spare(
    blocking: &mut Blocking<'_>,
    path: &Path,
    segment_bytes: u64,
    preparation: &mut Preparation,
) -> Result<bool, WalError> {
    if path.ends_with(SPARE_NAME) {
        return Ok(false); // half-made
    }
    let options = OpenOptions::read_write().direct();
    let opened = blocking.run(Operation::Open {
        path: path.to_path_buf(),
        options,
    })?;
    let Outcome::Opened { file, length, .. } = opened else {
        unreachable!("an open ends with a file")
    };
    let spare = Spare {
        path: path.to_path_buf(),
        file,
    };
    let rest = if length == segment_bytes {
        preparation.adopt_spare(spare)
    } else {
        Some(spare)
    };
    if rest.is_some() {
        blocking.close(file);
    }
    Ok(rest.is_none())
}

/// Makes sure that there is a segment to write to, and that at most
/// one unused segment that is long enough is behind it.
fn ready_segments(
    blocking: &mut Blocking<'_>,
    directory: &Path,
    found: &mut Vec<Found>,
    mut segments: Segments,
    preparation: &mut Preparation,
    options: &WalOptions,
) -> Result<Segments, WalError> {
    let used = segments.len();
    // A longer one is of an earlier release; the disk may have no room for another.
    let fits = |found: &Found| found.bytes >= options.segment_bytes;
    let keep = if found.get(used).is_some_and(fits) {
        used + 1
    } else {
        used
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
    if let Some(unused) = found.get(used) {
        let Found {
            id,
            path,
            file,
            bytes,
            buffered,
        } = unused.clone();
        preparation.adopt(Prepared {
            id,
            path,
            file,
            bytes,
            buffered,
        });
    }
    if used == 0 {
        let Prepared {
            id,
            path,
            file,
            bytes,
            buffered,
        } = first_segment(blocking, preparation)?;
        segments.push(Segment::new(id, path.clone(), file, bytes));
        if found.is_empty() {
            found.push(Found {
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

/// The first segment of a new log.
fn first_segment(
    blocking: &mut Blocking<'_>,
    preparation: &mut Preparation,
) -> Result<Prepared, WalError> {
    if !preparation.is_ready() {
        preparation.provide(1, blocking.disk);
    }
    let mut completions = Vec::new();
    let mut refused = None;
    while preparation.is_busy() {
        blocking.disk.wait(&mut completions);
        for completion in completions.drain(..) {
            if let Err(error) = &completion.result
                && error.is_no_space()
            {
                refused.get_or_insert_with(|| error.clone());
            }
            let pace = Pace {
                flushing: false,
                refused: false,
                filled: 0,
            };
            preparation.on_completion(completion, pace, blocking.disk)?;
        }
    }
    match (preparation.take_ready(), refused) {
        (Some(prepared), _) => Ok(prepared),
        (None, Some(error)) => Err(error.into()),
        (None, None) => unreachable!("making a segment ends with it or with an error"),
    }
}

/// What recovery has found, to be put together.
struct Parts {
    log: Log,
    segments: Segments,
    preparation: Preparation,
    expected: u64,
    previous: u64,
    sealed: bool,
}

impl Wal {
    /// Bytes of data that an entry of this log may have at most.
    #[must_use]
    pub fn largest_entry(&self) -> usize {
        self.entry_limit
    }

    fn assemble(options: &WalOptions, parts: Parts) -> Self {
        let Parts {
            log,
            segments,
            preparation,
            expected,
            previous,
            sealed,
        } = parts;
        let payload = segment_payload_bytes(options.segment_bytes);
        let durable = Mark::of(&log);
        Self {
            identity: options.identity,
            seed: seed_of(options.identity),
            owner: options.owner,
            cache_bytes: options.cache_bytes,
            entry_limit: largest_entry(options.segment_bytes),
            state_limit: largest_state(options.segment_bytes),
            written: log.head(),
            log,
            gathering: Gathering::new(expected, GROUP_BYTES.min(payload / 4)),
            in_flight: None,
            previous,
            durable_position: Position(expected - 1),
            durable,
            retire_below: durable.first_index,
            sealed,
            segments,
            preparation,
            reads: Reads::default(),
            pool: BufferPool::new(POOL_BYTES),
            poisoned: None,
            statistics: Statistics::default(),
        }
    }
}
