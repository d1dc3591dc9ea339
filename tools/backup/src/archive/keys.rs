//! Compares the keys that a history was encrypted to with those of the archiver.

use super::block::{BlockReader, Header};
use super::catalog::History;
use super::error::ArchiveError;
use super::storage::Storage;
use crate::{Recipients, print_stderr};
use std::cell::Cell;
use std::time::{Duration, Instant};

/// How many of the newest files of changes are checked. Release 0.2.0 recorded nothing about keys in the blocks of an idle cluster.
const CHANGES_FILES: usize = 8;

/// Another archiver counts as stopped once merges have met no new block of it for this long.
const QUIET_PERIOD: Duration = Duration::from_secs(30);

/// How the archiver's keys relate to those of a history's newest files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Keys {
    /// The files were written with the same keys.
    Same,
    /// The archiver's keys can restore nothing until it has taken a snapshot.
    Changed,
    /// The history is encrypted, but the archiver has no keys.
    Dropped,
}

pub(super) async fn compare(
    storage: &Storage,
    history: &History,
    recipients: &Recipients,
) -> Result<Keys, ArchiveError> {
    let last_index = history.snapshot_index();
    let changes = history.changes.iter().rev().take(CHANGES_FILES);
    let changes = changes.filter(|file| file.end.index > last_index);
    // A restore needs any one of the snapshots, and all changes after it.
    let (mut of_snapshot, mut of_changes) = (None, Keys::Same);
    for file in history.last_snapshots().chain(changes) {
        let mut blocks = BlockReader::new(storage, *file);
        loop {
            let header = match blocks.next().await {
                Ok(Some(block)) => block.header,
                // The periodic checks report corrupt files.
                Ok(None) | Err(ArchiveError::File { .. }) => break,
                Err(error) => return Err(error),
            };
            let keys =
                if recipients.is_empty() && (header.is_encrypted || header.recipients_hash != 0) {
                    return Ok(Keys::Dropped);
                } else if header.recipients_hash == recipients.hash() {
                    Keys::Same
                } else {
                    Keys::Changed
                };
            if header.start.is_none() {
                of_snapshot = Some(keys.min(of_snapshot.unwrap_or(keys)));
                break;
            }
            if header.end.index > last_index {
                of_changes = of_changes.max(keys);
            }
        }
    }
    Ok(of_changes.max(of_snapshot.unwrap_or(Keys::Same)))
}

/// Detects another archiver that writes the same history with other keys. A merge keeps only one archiver's copy of each change, so
/// the result needs the keys of both.
#[derive(Default)]
pub(super) struct OtherKeys {
    /// This archiver's first block in its history. Its end advances to that of the last block with other keys.
    own: Cell<Option<Header>>,
    seen_at: Cell<Option<Instant>>,
}

impl OtherKeys {
    pub(super) fn observe_written(&self, header: &Header) {
        let own = self
            .own
            .get()
            .filter(|own| own.history() == header.history());
        self.own.set(own.or(Some(*header)));
    }

    pub(super) fn observe_merged(&self, header: &Header, now: Instant) {
        let Some(mut own) = self.own.get() else {
            return;
        };
        // Release 0.2.0 did not record its keys.
        let is_unknown =
            header.recipients_hash == 0 && (header.is_encrypted || header.content_bytes == 0);
        let is_new = header.history() == own.history() && header.end.order() > own.end.order();
        if !is_new || is_unknown || header.recipients_hash == own.recipients_hash {
            return;
        }
        own.end = header.end;
        self.own.set(Some(own));
        if self.seen_at.replace(Some(now)).is_none() {
            print_stderr(
                "Warning: another archiver writes this history with other keys or without encryption, so a restore needs the keys \
                 of both: give all archivers the same --encrypt-to",
            );
        }
    }

    /// True once after such an archiver has stopped.
    pub(super) fn take_end(&self, now: Instant) -> bool {
        let has_ended = self
            .seen_at
            .get()
            .is_some_and(|seen_at| now >= seen_at + QUIET_PERIOD);
        self.seen_at
            .update(|seen_at| seen_at.filter(|_| !has_ended));
        has_ended
    }
}
