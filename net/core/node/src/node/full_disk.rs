//! Keeps a member with a full disk able to recover by itself.
//!
//! A leader can reject client writes, but a follower receives whatever the others commit. Entries that do not fit in the follower's
//! WAL would queue in memory and block the checkpoint records behind them, and only those records free segments. So a follower
//! drops entries that would use the last space in its segment, and the leader resends them. The member also stops retaining entries
//! for lagging peers, which get a snapshot instead.

use super::storage::Storage;
use reeve_engine::wal::Space;
use reeve_raft::{Body, Entry, EntryKind};

/// Bytes of a WAL segment that are reserved for records other than entries.
const RESERVED_LOG_BYTES: u64 = 1 << 20;
/// The reserve is at most the segment size divided by this.
const RESERVE_DIVISOR: u64 = 8;
/// A batch no larger than the reserve divided by this may use half of the reserve. A slightly lagging member can then continue, and
/// apply the entries that free space.
const SMALL_BATCH_DIVISOR: u64 = 4;
/// Upper bound on the bytes that an entry needs in the WAL besides its data.
pub(super) const ENTRY_OVERHEAD: u64 = 64;

/// The reserve of a segment of this size.
pub(super) fn reserved_log_bytes(segment: u64) -> u64 {
    RESERVED_LOG_BYTES.min(segment / RESERVE_DIVISOR)
}

/// The free bytes that a segment of this size must have to accept these entries.
fn space_needed(entries: &[Entry], segment: u64) -> u64 {
    let bytes: u64 = entries
        .iter()
        .map(|entry| entry.data.len() as u64 + ENTRY_OVERHEAD)
        .sum();
    let reserved = reserved_log_bytes(segment);
    let has_commands = entries.iter().any(|entry| entry.kind == EntryKind::Command);
    let must_stay_free = match has_commands {
        // A new leader's empty entry and membership changes are rare, small and essential for progress.
        false => reserved / 4,
        true if bytes <= reserved / SMALL_BATCH_DIVISOR => reserved / 2,
        true => reserved,
    };
    bytes + must_stay_free
}

/// Whether the WAL has space for the entries in a message.
pub(super) fn has_space_for(storage: &Storage, body: &Body) -> bool {
    let Body::Append { entries, .. } = body else {
        return true;
    };
    // If a spare segment is ready, only the page file is out of space, and the entries that free pages must be accepted.
    let has_segment = storage.wal.space() == Space::Ready;
    if entries.is_empty() || !storage.is_disk_full() || has_segment {
        return true;
    }
    let wal_segment = storage.wal.segment_space();
    wal_segment.left >= space_needed(entries, wal_segment.segment)
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    fn entry(kind: EntryKind, bytes: usize) -> Entry {
        Entry {
            term: 1,
            index: 1,
            kind,
            data: Bytes::from(vec![0; bytes]),
        }
    }

    #[test]
    fn small_batches_and_empty_entries_may_use_the_reserve() {
        let segment = 64 << 20;
        let wanted = |kind, bytes| {
            let entries = [entry(kind, bytes)];
            space_needed(&entries, segment) - bytes as u64 - ENTRY_OVERHEAD
        };
        let small = (RESERVED_LOG_BYTES / SMALL_BATCH_DIVISOR - ENTRY_OVERHEAD) as usize;
        assert_eq!(wanted(EntryKind::Command, small + 1), RESERVED_LOG_BYTES);
        assert_eq!(wanted(EntryKind::Command, small), RESERVED_LOG_BYTES / 2);
        assert_eq!(wanted(EntryKind::Empty, 0), RESERVED_LOG_BYTES / 4);
        // An empty entry that follows a command counts as part of the same batch.
        let both = [entry(EntryKind::Command, small), entry(EntryKind::Empty, 0)];
        assert!(space_needed(&both, segment) > RESERVED_LOG_BYTES);
        // A small segment has a smaller reserve.
        let only = [entry(EntryKind::Empty, 0)];
        assert_eq!(space_needed(&only, 3200), ENTRY_OVERHEAD + 100);
    }
}
