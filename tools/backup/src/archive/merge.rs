//! Merges small files of changes. Blocks are copied as they are, so merging needs no private key.

use super::block::{Block, BlockReader, Header};
use super::change::Position;
use super::error::{ArchiveError, FileProblem};
use super::name::{ArchiveFile, Kind};
use super::storage::Storage;
use crate::storage::PARALLEL_FILES;
use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

/// The files of a period are merged once it has passed. Each change is therefore rewritten three times, unless there is a backlog.
const PERIODS_MS: [i64; 3] = [6 * 3_600_000, 600_000, 10_000];

/// Files are not merged beyond this size, which bounds the archiver's memory.
pub(super) const MAX_FILE_BYTES: u64 = 32 << 20;

/// At most this many files are merged at once, which bounds the duration of a merge.
const MAX_GROUP_FILES: usize = 256;

/// With more files than this due to be merged, merging has fallen behind.
pub(super) const MAX_BACKLOG_FILES: usize = 1000;

/// The longest period that contains `time_ms` and has passed, as its length and number.
fn past_period(time_ms: i64, now_ms: i64) -> Option<(i64, i64)> {
    let length = PERIODS_MS
        .into_iter()
        .find(|length| time_ms / length < now_ms / length)?;
    Some((length, time_ms / length))
}

/// The groups of consecutive files that are due to be merged.
pub(super) fn groups<'a>(
    files: impl IntoIterator<Item = &'a ArchiveFile>,
    now_ms: i64,
) -> Vec<Vec<ArchiveFile>> {
    let mut groups: Vec<Vec<ArchiveFile>> = Vec::new();
    let (mut group_period, mut group_bytes, mut group_index) = (None, 0_u64, 0_u64);
    for file in files.into_iter().filter(|file| file.clock_change.is_none()) {
        let Some(period) = past_period(file.end.time_ms, now_ms) else {
            continue;
        };
        let fits = group_bytes + file.bytes <= MAX_FILE_BYTES
            && groups
                .last()
                .is_some_and(|group| group.len() < MAX_GROUP_FILES);
        if group_period != Some(period) || !fits || file.after_index > group_index {
            groups.push(Vec::new());
            (group_period, group_bytes, group_index) = (Some(period), 0, 0);
        }
        group_bytes += file.bytes;
        group_index = group_index.max(file.end.index);
        if let Some(group) = groups.last_mut() {
            group.push(*file);
        }
    }
    groups.retain(|group| group.len() > 1);
    groups
}

async fn read_blocks(storage: &Storage, file: ArchiveFile) -> Result<Vec<Block>, ArchiveError> {
    let (mut reader, mut blocks) = (BlockReader::new(storage, file), Vec::new());
    while let Some(block) = reader.next().await? {
        blocks.push(block);
    }
    Ok(blocks)
}

/// Stores one file with the contents of a group, and reads it back. The caller may then delete the group. `observe` gets the
/// header of every block, including those that are left out.
pub(super) async fn merge(
    storage: &Storage,
    group: &[ArchiveFile],
    observe: impl Fn(&Header),
) -> Result<(), ArchiveError> {
    let Some(first) = group.first() else {
        return Ok(());
    };
    let (mut bytes, mut end) = (Vec::new(), None);
    // A block that advances only the time is needed only at the start or the end of the file.
    let mut last_idle: Option<Block> = None;
    let reads = stream::iter(group).map(|file| read_blocks(storage, *file));
    let mut files = std::pin::pin!(reads.buffered(PARALLEL_FILES));
    while let Some(blocks) = files.try_next().await? {
        for block in blocks {
            observe(&block.header);
            let (index, time_ms) =
                end.map_or((first.after_index, i64::MIN), |end: Position| end.order());
            if block.header.end.order() <= (index, time_ms) {
                continue;
            }
            end = Some(block.header.end);
            if block.header.end.index > index || bytes.is_empty() {
                bytes.extend_from_slice(&block.bytes);
                last_idle = None;
            } else {
                last_idle = Some(block);
            }
        }
    }
    if let Some(block) = last_idle {
        bytes.extend_from_slice(&block.bytes);
    }
    let merged = ArchiveFile::new(
        first.history,
        Kind::Changes,
        first.after_index,
        end.unwrap_or(first.end),
    );
    let (name, bytes) = (merged.to_string(), Bytes::from(bytes));
    let length = bytes.len() as u64;
    storage.write(name.clone(), bytes.clone()).await?;
    let problem = match storage.read_back(&name, &bytes[..], length).await? {
        Some(true) => return Ok(()),
        Some(false) => FileProblem::corrupt("it differs from what was stored"),
        None => FileProblem::Vanished,
    };
    // A restore would prefer this file to the intact ones.
    let removed = storage.remove(&name).await;
    removed.map_err(ArchiveError::Undeletable)?;
    Err(storage.file_error(&name, problem))
}
