//! Produces a snapshot stream from one state of the store.

use super::record::StreamRecord;
use super::{StreamHasher, StreamSummary};
use crate::btree::{TreeId, View};
use crate::mvcc::{
    DeadRowLookup, LayoutMigrationTask, common_key_row, is_piece, whole_blob, whole_row,
    with_blob_prefetch, with_row_prefetch,
};
use crate::pages::Outcome;

/// Scans all trees in steps of bounded size.
///
/// All steps must see the same state of the store, so the caller must pin that state.
#[derive(Debug, Default)]
pub struct SnapshotReader {
    /// The index of the current tree in [`TreeId::ALL`].
    tree: usize,
    /// The key at which the scan resumes.
    resume: Vec<u8>,
    dead: DeadRowLookup,
    stream_hasher: StreamHasher,
}

impl SnapshotReader {
    /// Creates a reader at the start of the stream.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Appends whole records to `into` until it holds at least `limit` bytes, overshooting by at most one record. Returns true when
    /// the stream is complete.
    ///
    /// # Errors
    /// [`PageAccessError`](crate::pages::PageAccessError). The records appended before the error remain part of the stream.
    pub fn step(&mut self, view: &impl View, limit: usize, into: &mut Vec<u8>) -> Outcome<bool> {
        self.scan(view, limit, into)
            .map_err(|error| error.in_full_scan(TreeId::ALL[self.tree]))
    }

    fn scan(&mut self, view: &impl View, limit: usize, into: &mut Vec<u8>) -> Outcome<bool> {
        while let Some(&tree) = TreeId::ALL[..TreeId::SNAPSHOT_COUNT].get(self.tree) {
            let mut cursor = view.cursor(tree).for_full_scan();
            let mut entry = cursor.seek(&self.resume)?;
            while let Some(current_entry) = entry {
                if into.len() >= limit {
                    return Ok(false);
                }
                let (key, record) = (&*current_entry.key()?, current_entry.record());
                let is_included = match tree {
                    // Omit dead rows (compacted but still stored). The `dead` tree, which lists them, is not sent, so the receiver
                    // would never remove them. Pieces of a value are sent as part of their change.
                    TreeId::Revisions => !is_piece(key) && !self.dead.contains(view, key)?,
                    TreeId::Meta => !LayoutMigrationTask::is_progress(key),
                    _ => true,
                };
                if is_included {
                    let start = into.len();
                    let inline = match tree {
                        TreeId::Keys => common_key_row(view, key, record).map_err(|error| {
                            with_row_prefetch(cursor.clone(), error, &|key, record| {
                                common_key_row(view, key, record).map(drop)
                            })
                        })?,
                        TreeId::Revisions => whole_row(key, record),
                        _ => record.inline().into(),
                    };
                    let blob = match tree {
                        TreeId::Revisions => whole_blob(view, key, record),
                        _ => record.blob().map(|blob| blob.map(Into::into)),
                    };
                    let blob = blob.map_err(|error| {
                        with_blob_prefetch(cursor.clone(), error, &mut |_| true)
                    })?;
                    let record = StreamRecord {
                        tree,
                        live: record.live(),
                        key,
                        inline: &inline,
                        blob: blob.as_deref(),
                    };
                    record.encode(into);
                    self.stream_hasher.add(tree, &into[start..]);
                }
                self.resume.clear();
                self.resume.extend_from_slice(key);
                self.resume.push(0);
                entry = cursor.next()?;
            }
            self.tree += 1;
            self.resume.clear();
        }
        Ok(true)
    }

    /// The summary of the stream so far. Send it once the stream is complete.
    #[must_use]
    pub fn summary(&self) -> StreamSummary {
        self.stream_hasher.summary()
    }
}
