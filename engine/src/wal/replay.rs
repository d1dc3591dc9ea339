//! Replays the entries from an index on at startup, in order and in bounded memory.

use super::{Entry, Event, Lookup, ReadError, Wal, WalError};
use crate::disk::Disk;

/// Maximum entry bytes per batch.
const BATCH_BYTES: usize = 4 << 20;

/// A blocking iterator over batches of entries.
#[derive(Debug)]
pub struct Replay {
    next: u64,
}

impl Replay {
    /// Starts at index `from`.
    #[must_use]
    pub fn new(from: u64) -> Self {
        Self { next: from }
    }

    /// The next batch, which is empty at the end of the log. No other user of the disk may have operations outstanding.
    ///
    /// # Errors
    /// If an entry is unreadable or truncated, or the WAL is poisoned.
    pub fn next_batch(
        &mut self,
        wal: &mut Wal,
        disk: &mut dyn Disk,
    ) -> Result<Vec<Entry>, WalError> {
        let to = wal.last_index() + 1;
        let entries = match wal.entries(self.next, to, BATCH_BYTES) {
            Lookup::Ready(entries) => entries,
            Lookup::OnDisk | Lookup::Truncated => {
                wait_for(wal, disk, self.next, to).map_err(WalError::from)?
            }
        };
        self.next += entries.len() as u64;
        Ok(entries)
    }
}

/// Reads entries from disk, blocking until they arrive.
fn wait_for(
    wal: &mut Wal,
    disk: &mut dyn Disk,
    from: u64,
    to: u64,
) -> Result<Vec<Entry>, ReplayError> {
    let ticket = wal.read(disk, from, to, BATCH_BYTES)?;
    let mut completions = Vec::new();
    let mut result = None;
    while result.is_none() {
        disk.wait(&mut completions);
        for completion in completions.drain(..) {
            assert!(
                wal.owns(completion.token),
                "replay needs exclusive use of the disk"
            );
            if let Some(Event::Read {
                ticket: ended,
                entries,
            }) = wal.on_completion(disk, completion)?
                && ended == ticket
            {
                result = Some(entries);
            }
        }
    }
    Ok(result.unwrap_or_else(|| Ok(Vec::new()))?)
}

/// A read error or a WAL error.
enum ReplayError {
    Read(ReadError),
    Wal(WalError),
}

impl From<ReadError> for ReplayError {
    fn from(error: ReadError) -> Self {
        Self::Read(error)
    }
}

impl From<WalError> for ReplayError {
    fn from(error: WalError) -> Self {
        Self::Wal(error)
    }
}

impl From<ReplayError> for WalError {
    fn from(error: ReplayError) -> Self {
        match error {
            ReplayError::Wal(error) => error,
            ReplayError::Read(ReadError::Disk(error)) => Self::Disk(error),
            ReplayError::Read(ReadError::Damaged(corruption)) => Self::Damaged(corruption),
            ReplayError::Read(ReadError::Truncated { from, first }) => {
                Self::Truncated { from, first }
            }
        }
    }
}
