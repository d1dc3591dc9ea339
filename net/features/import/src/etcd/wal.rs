//! Reads and writes etcd's WAL.
//!
//! ```text
//! frame     length of the record (u64, little-endian; its highest byte is the padding to 8 bytes), record
//! record    protobuf: type = 1, CRC-32C over the data of all records so far = 2, data = 3
//! ```

use super::messages::{Entry, HardState, Metadata, Record, WalSnapshot};
use crc32c::crc32c_append;
use prost::Message;
use prost::encoding::decode_varint;
use reeve_datadir::failure::Failure;
use reeve_datadir::layout::etcd_segment_name;
use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};

pub(super) const METADATA: i64 = 1;
pub(super) const ENTRY: i64 = 2;
pub(super) const STATE: i64 = 3;
const CHECKSUM: i64 = 4;
pub(super) const SNAPSHOT: i64 = 5;

/// The maximum size of the entries held in memory.
pub(super) const MAX_KEPT_BYTES: usize = 1 << 30;

/// The maximum size of a segment file. etcd's segments are 64 MB plus the last batch of entries.
const MAX_FILE_BYTES: u64 = 1 << 30;

/// The size of one read from a segment.
const READ_BYTES: u64 = 1 << 20;

/// The unit that a disk writes atomically.
const SECTOR_BYTES: usize = 512;

const CORRUPT: &str = "etcd's WAL is corrupt: replace this member, or restore member/snap/db with --skip-hash-check, which may lose \
                       the last writes";

/// The part of a WAL to read.
pub(super) struct Selection<'a> {
    /// Segments that end before this index are skipped.
    pub(super) from: u64,
    /// Selects the entries to keep in memory.
    pub(super) is_wanted: &'a dyn Fn(&Entry) -> bool,
    /// The error message if the selected entries exceed [`MAX_KEPT_BYTES`].
    pub(super) too_large: &'static str,
}

/// The contents of a WAL.
#[derive(Debug, Default)]
pub(super) struct WalContents {
    pub(super) metadata: Metadata,
    pub(super) state: HardState,
    /// The newest snapshot whose index is committed. etcd ignores snapshots beyond the commit index.
    pub(super) snapshot: WalSnapshot,
    /// All snapshots whose index is committed.
    pub(super) snapshots: Vec<WalSnapshot>,
    /// The index at which the first segment that was read starts.
    pub(super) first_index: u64,
    /// Term and index of the last entry.
    pub(super) last: (u64, u64),
    /// The entries that the caller's filter selected, in order.
    pub(super) entries: Vec<Entry>,
}

impl WalContents {
    /// Whether the log holds only what `etcdutl snapshot restore` writes: one entry of term 1 per member, and a snapshot of those.
    /// `applied` is the index of the database.
    pub(super) fn is_unused_restore(&self, applied: u64) -> bool {
        self.last == (1, applied)
            && self.snapshot.index == applied
            && self.entries.len() as u64 == applied
    }
}

/// The state of a segment's tail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TailState {
    Intact,
    /// The last record is torn.
    Torn,
    Corrupt,
}

#[derive(Default)]
struct Reader {
    contents: WalContents,
    kept_bytes: usize,
    /// The running CRC, which continues from one segment to the next.
    running_crc: Option<u32>,
}

impl Reader {
    /// Adds a record to the contents. Returns `None` if the record is malformed.
    fn add_record(&mut self, record: &Record, is_wanted: &dyn Fn(&Entry) -> bool) -> Option<()> {
        let (contents, data) = (&mut self.contents, &record.data[..]);
        match record.kind {
            METADATA => contents.metadata = Metadata::decode(data).ok()?,
            STATE => contents.state = HardState::decode(data).ok()?,
            SNAPSHOT => contents.snapshots.push(WalSnapshot::decode(data).ok()?),
            CHECKSUM => {}
            ENTRY => {
                let entry = Entry::decode(data).ok()?;
                // An entry replaces all entries from its index on.
                while let Some(old) = contents.entries.pop_if(|old| old.index >= entry.index) {
                    self.kept_bytes -= old.data.len();
                }
                contents.last = (entry.term, entry.index);
                if is_wanted(&entry) {
                    self.kept_bytes += entry.data.len();
                    contents.entries.push(entry);
                }
            }
            _ => return None,
        }
        Some(())
    }
}

/// The index at which the oldest segment starts. etcd has purged the earlier entries.
pub(super) fn first_index(directory: &Path) -> Result<u64, Failure> {
    Ok(segments(directory)?.first().map_or(0, |(index, _)| *index))
}

/// Reads the selected segments and verifies their checksums.
pub(super) fn read(directory: &Path, selection: &Selection<'_>) -> Result<WalContents, Failure> {
    let mut files = segments(directory)?;
    let first = files
        .iter()
        .rposition(|(index, _)| *index <= selection.from);
    files.drain(..first.unwrap_or(0));
    let (mut reader, mut bytes) = (Reader::default(), Vec::new());
    for (index, (_, path)) in files.iter().enumerate() {
        read_bytes(path, &mut bytes)?;
        let end = read_file(&bytes, &mut reader, selection.is_wanted);
        // Only the last record of the WAL can be torn.
        if end == TailState::Corrupt || (end == TailState::Torn && index + 1 < files.len()) {
            return Err(Failure::at(path, CORRUPT));
        }
        if reader.kept_bytes > MAX_KEPT_BYTES {
            return Err(Failure::at(directory, selection.too_large));
        }
    }
    let mut contents = reader.contents;
    contents.first_index = files.first().map_or(0, |(index, _)| *index);
    if contents.metadata.member == 0 {
        return Err(Failure::at(directory, CORRUPT));
    }
    let (snapshots, commit) = (&mut contents.snapshots, contents.state.commit);
    snapshots.retain(|snapshot| snapshot.index <= commit);
    let newest = snapshots.iter().max_by_key(|snapshot| snapshot.index);
    contents.snapshot = newest.cloned().unwrap_or_default();
    Ok(contents)
}

/// The first index and the path of each segment, in order. Fails if a segment is missing.
fn segments(directory: &Path) -> Result<Vec<(u64, PathBuf)>, Failure> {
    let missing = "no etcd WAL here. If etcd ran with --wal-dir, pass that directory (to the server: --wal-dir; to reeveutl migrate: \
                   --from-wal-dir)";
    let with_path = |error: std::io::Error| match error.kind() {
        std::io::ErrorKind::NotFound => Failure::at(directory, missing),
        _ => Failure::at(directory, error),
    };
    let mut files = Vec::new();
    for entry in std::fs::read_dir(directory).map_err(with_path)? {
        let entry = entry.map_err(with_path)?;
        if let Some((sequence, index)) = etcd_segment_name(&entry.file_name().to_string_lossy()) {
            files.push((sequence, (index, entry.path())));
        }
    }
    files.sort();
    if files.is_empty() {
        return Err(Failure::at(directory, missing));
    }
    if let Some(pair) = files.windows(2).find(|pair| pair[1].0 - pair[0].0 != 1) {
        let what = format!("the segment before this one is missing, so {CORRUPT}");
        return Err(Failure::at(&pair[1].1.1, what));
    }
    Ok(files.into_iter().map(|(_, segment)| segment).collect())
}

/// Encodes a WAL of one segment, which starts at `snapshot` and has no entries.
pub(crate) fn segment_after(metadata: &Metadata, snapshot: &WalSnapshot) -> Vec<u8> {
    let state = HardState {
        term: snapshot.term,
        commit: snapshot.index,
    };
    encode([
        (CHECKSUM, Vec::new()),
        (METADATA, metadata.encode_to_vec()),
        (SNAPSHOT, WalSnapshot::default().encode_to_vec()),
        (SNAPSHOT, snapshot.encode_to_vec()),
        (STATE, state.encode_to_vec()),
    ])
}

pub(super) fn encode(records: impl IntoIterator<Item = (i64, Vec<u8>)>) -> Vec<u8> {
    let (mut file, mut checksum) = (Vec::new(), 0);
    for (kind, data) in records {
        checksum = crc32c_append(checksum, &data);
        let record = Record {
            kind,
            checksum,
            data,
        };
        let record = record.encode_to_vec();
        let padding = record.len().next_multiple_of(8) - record.len();
        let mut length = record.len() as u64;
        if padding > 0 {
            length |= (0x80 | padding as u64) << 56;
        }
        file.extend(length.to_le_bytes());
        file.extend(record);
        file.resize(file.len() + padding, 0);
    }
    file
}

/// Replaces `bytes` with the start of a segment. Stops reading at the preallocated space, which can be most of the file.
fn read_bytes(path: &Path, bytes: &mut Vec<u8>) -> Result<(), Failure> {
    let with_path = |error: std::io::Error| Failure::at(path, error);
    let file = File::open(path).map_err(with_path)?;
    let length = file.metadata().map_err(with_path)?.len();
    if length > MAX_FILE_BYTES {
        let what = format!("it has {length} bytes, more than an etcd WAL segment can have");
        return Err(Failure::at(path, what));
    }
    bytes.clear();
    let mut next_frame = 0;
    while (&file)
        .take(READ_BYTES)
        .read_to_end(bytes)
        .map_err(with_path)?
        > 0
    {
        while let Some(frame) = bytes.get(next_frame..).and_then(<[u8]>::first_chunk) {
            let (length, padding) = decode_frame(*frame);
            if length == 0 {
                return Ok(());
            }
            next_frame = (next_frame + frame.len() + padding).saturating_add(length);
        }
    }
    Ok(())
}

/// The lengths of a frame's record and of its padding.
fn decode_frame(frame: [u8; 8]) -> (usize, usize) {
    let frame = u64::from_le_bytes(frame);
    let length = usize::try_from(frame & 0x00ff_ffff_ffff_ffff).unwrap_or(usize::MAX);
    // If the top bit of the highest byte is set, that byte's low three bits are the padding length.
    let padding = (frame >> 56) as usize;
    (length, if padding & 0x80 != 0 { padding & 7 } else { 0 })
}

/// Passes the records of a segment to the reader.
fn read_file(bytes: &[u8], reader: &mut Reader, is_wanted: &dyn Fn(&Entry) -> bool) -> TailState {
    let mut rest = bytes;
    while let Some((frame, after_frame)) = rest.split_first_chunk::<8>() {
        let (length, padding) = decode_frame(*frame);
        if length == 0 {
            // Preallocated space.
            return TailState::Intact;
        }
        let Some(padded) = after_frame.get(..length + padding) else {
            // The last write of a segment can extend the file, and a crash can interrupt it.
            return if starts_record(after_frame, length) || !contains_record(after_frame) {
                TailState::Torn
            } else {
                TailState::Corrupt
            };
        };
        let data = &padded[..length];
        let torn_or_corrupt = || {
            if is_torn(data, bytes.len() - after_frame.len()) {
                TailState::Torn
            } else {
                TailState::Corrupt
            }
        };
        let Ok(record) = Record::decode(data) else {
            return torn_or_corrupt();
        };
        let running_crc = match reader.running_crc {
            // Earlier segments were purged.
            None if record.kind == CHECKSUM => record.checksum,
            running_crc => crc32c_append(running_crc.unwrap_or(0), &record.data),
        };
        if running_crc != record.checksum {
            return torn_or_corrupt();
        }
        reader.running_crc = Some(running_crc);
        if reader.add_record(&record, is_wanted).is_none() {
            return TailState::Corrupt;
        }
        rest = &after_frame[padded.len()..];
    }
    if rest.is_empty() {
        TailState::Intact
    } else {
        TailState::Torn
    }
}

/// Whether `bytes` start with the header of a record of `length` bytes. Its data may then contain anything.
fn starts_record(bytes: &[u8], length: usize) -> bool {
    record_length(bytes) == Some(length as u64)
}

/// Whether a whole record starts anywhere in `bytes`. It may have been acknowledged, so the frame before it is corrupt.
fn contains_record(bytes: &[u8]) -> bool {
    let mut suffixes = (0..bytes.len()).step_by(8).map(|start| &bytes[start..]);
    suffixes.any(|rest| record_length(rest).is_some_and(|length| length <= rest.len() as u64))
}

/// The length of the record whose header starts `bytes`.
fn record_length(bytes: &[u8]) -> Option<u64> {
    // The header consists of the tag and value of the type and of the checksum, and the tag and length of the data.
    let (mut rest, mut header) = (bytes, [0; 6]);
    for field in &mut header {
        *field = decode_varint(&mut rest).ok()?;
    }
    let [0x08, 1..=5, 0x10, _, 0x1a, data_length] = header else {
        return None;
    };
    data_length.checked_add((bytes.len() - rest.len()) as u64)
}

/// Whether a record was only partly written before a crash. As in etcd, that is the case if one of its sectors is all zeros.
///
/// A torn record was never acknowledged, but any other unreadable record may have been.
fn is_torn(data: &[u8], offset: usize) -> bool {
    let first = (SECTOR_BYTES - offset % SECTOR_BYTES).min(data.len());
    let (first, others) = data.split_at(first);
    let mut sectors = [first].into_iter().chain(others.chunks(SECTOR_BYTES));
    sectors.any(|sector| sector.iter().all(|byte| *byte == 0))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Entries 3 and 4 are written twice.
    fn records() -> Vec<(i64, Vec<u8>)> {
        let metadata = Metadata {
            member: 1,
            cluster: 2,
        };
        let entry = |index: u64| {
            let data = vec![b'x'; 400 * index as usize];
            let (kind, term) = (0, 1);
            (
                ENTRY,
                Entry {
                    kind,
                    term,
                    index,
                    data,
                }
                .encode_to_vec(),
            )
        };
        let head = [(CHECKSUM, Vec::new()), (METADATA, metadata.encode_to_vec())];
        head.into_iter()
            .chain([1, 2, 3, 4, 3, 4, 5, 6].map(entry))
            .collect()
    }

    fn read_files(files: &[(&str, &[u8])]) -> Result<WalContents, Failure> {
        let directory = tempfile::tempdir().unwrap();
        for (name, bytes) in files {
            std::fs::write(directory.path().join(name), bytes).unwrap();
        }
        let selection = Selection {
            from: 0,
            is_wanted: &|entry| entry.index > 2,
            too_large: "",
        };
        read(directory.path(), &selection)
    }

    #[test]
    fn a_torn_tail_is_dropped_and_corruption_is_refused() {
        let mut file = encode(records());
        let whole = file.len();
        file.resize(whole + 100, 0);
        let indexes = |file: &[u8]| {
            let entries = read_files(&[("0-0.wal", file)]).unwrap().entries;
            entries.iter().map(|entry| entry.index).collect::<Vec<_>>()
        };
        assert_eq!(indexes(&file), [3, 4, 5, 6]);
        let mut torn = file.clone();
        torn[whole - 1024..].fill(0);
        assert_eq!(indexes(&torn), [3, 4, 5]);
        let mut flipped = file.clone();
        flipped[whole - 50] ^= 1;
        let last_start = encode(records().into_iter().take(9)).len();
        for end in (last_start..last_start + 40).chain(whole - 10..whole) {
            assert_eq!(indexes(&file[..end]), [3, 4, 5], "the file ends at {end}");
        }
        // The segment that a rollback writes is not preallocated, and a crash can leave any bytes in its last page.
        for filler in [0, 1, b'x', 0xff] {
            let partial = [&file[..whole], &4096_u64.to_le_bytes(), &[filler; 700]].concat();
            assert_eq!(indexes(&partial), [3, 4, 5, 6], "{filler}");
        }
        let mut last_too_long = file.clone();
        last_too_long[last_start + 3] ^= 1;
        let mut too_long = file.clone();
        too_long[encode(records().into_iter().take(8)).len() + 3] ^= 1;
        for files in [
            &[("0-0.wal", &too_long[..])][..],
            &[("0-0.wal", &file[..whole - 50]), ("1-7.wal", b"")],
            &[("0-0.wal", &flipped)],
            &[("0-0.wal", &last_too_long)],
            &[("0-0.wal", &torn), ("1-7.wal", b"")],
            &[("0-0.wal", &file), ("2-7.wal", b"")],
            // The second segment does not continue the CRC of the first.
            &[("0-0.wal", &file), ("1-7.wal", &file)],
        ] {
            let refused = read_files(files).unwrap_err().to_string();
            assert!(refused.contains("WAL is corrupt"), "{refused}");
        }
    }

    #[test]
    fn snapshots_beyond_the_commit_index_are_ignored() {
        let snapshot = |index| {
            WalSnapshot {
                index,
                ..WalSnapshot::default()
            }
            .encode_to_vec()
        };
        let state = HardState { term: 1, commit: 5 }.encode_to_vec();
        let mut records = records();
        records.extend([
            (SNAPSHOT, snapshot(3)),
            (STATE, state),
            (SNAPSHOT, snapshot(9)),
        ]);
        let contents = read_files(&[("0-0.wal", &encode(records))]).unwrap();
        assert_eq!((contents.snapshot.index, contents.last), (3, (1, 6)));
    }
}
