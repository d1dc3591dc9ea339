//! Merges small files of changes. Blocks are copied as they are, so merging needs no private key.

use super::block::{Block, BlockReader};
use super::catalog::History;
use super::change::Position;
use super::error::ArchiveError;
use super::name::{ArchiveFile, Kind};
use super::storage::Storage;

/// The files of a period are merged once it has passed. Each change is therefore rewritten at most three times.
const PERIODS_MS: [i64; 3] = [6 * 3_600_000, 600_000, 10_000];

/// Files are not merged beyond this size, which bounds the archiver's memory.
pub(super) const MAX_FILE_BYTES: u64 = 32 << 20;

/// The longest period that contains `time_ms` and has passed, as its length and number.
fn past_period(time_ms: i64, now_ms: i64) -> Option<(i64, i64)> {
    let length = PERIODS_MS
        .into_iter()
        .find(|length| time_ms / length < now_ms / length)?;
    Some((length, time_ms / length))
}

/// The groups of consecutive files that are due to be merged.
pub(super) fn groups(history: &History, now_ms: i64) -> Vec<Vec<ArchiveFile>> {
    let mut groups: Vec<Vec<ArchiveFile>> = Vec::new();
    let (mut group_period, mut group_bytes, mut group_index) = (None, 0_u64, 0_u64);
    for file in &history.changes {
        let Some(period) = past_period(file.end.time_ms, now_ms) else {
            continue;
        };
        let fits = group_bytes + file.bytes <= MAX_FILE_BYTES;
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

/// Replaces a group of files with one file.
pub(super) async fn merge(storage: &Storage, group: &[ArchiveFile]) -> Result<(), ArchiveError> {
    let Some(first) = group.first() else {
        return Ok(());
    };
    let (mut bytes, mut end) = (Vec::new(), None);
    // A block that advances only the time is needed only at the start or the end of the file.
    let mut last_idle: Option<Block> = None;
    for file in group {
        let mut blocks = BlockReader::new(storage, *file);
        while let Some(block) = blocks.next().await? {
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
    storage.write(merged.to_string(), bytes.into()).await?;
    for file in group {
        storage.remove(&file.to_string()).await?;
    }
    Ok(())
}
