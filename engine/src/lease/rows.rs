//! How leases are stored.
//!
//! ```text
//! tree        key                                         inline part
//! leases      lease ID (8 bytes big-endian)               granted TTL, remaining TTL
//!                                                         (seconds, 8 bytes little-endian each)
//! lease_keys  lease ID (8 bytes big-endian), user key     empty
//! ```
//!
//! All rows are marked as live, so the tree's subtree counts include them.

use crate::btree::{TreeId, View};
use crate::pages::Outcome;
use crate::rows::{Budget, RowReader, Step, Writer, bad_record};

/// A lease as it is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseRow {
    /// The granted TTL in seconds.
    pub ttl: i64,
    /// If negative, the negated seconds of the lease's checkpoint. A positive value is etcd's last checkpoint before an import,
    /// which does not affect expiry, because earlier releases did not reset it at a renewal.
    pub remaining: i64,
}

impl LeaseRow {
    /// The seconds that the lease had left at its checkpoint, or 0 if it has none.
    pub(crate) fn checkpoint(self) -> i64 {
        self.remaining.saturating_neg().max(0)
    }

    pub(crate) fn with_checkpoint(self, seconds: i64) -> Self {
        let remaining = -seconds;
        LeaseRow { remaining, ..self }
    }
}

/// The key of a lease's row, which is also the prefix of its rows in `lease_keys`.
#[must_use]
pub fn lease_row_key(id: i64) -> [u8; 8] {
    id.to_be_bytes()
}

/// Makes the key of the row that attaches `key` to a lease.
pub(crate) fn lease_key(id: i64, key: &[u8], into: &mut Vec<u8>) {
    into.clear();
    into.extend_from_slice(&lease_row_key(id));
    into.extend_from_slice(key);
}

/// Reads a lease, if it exists.
///
/// # Errors
/// [`PageAccessError`](crate::pages::PageAccessError) if pages must be loaded first, or if data is corrupt.
pub fn load_lease(view: &impl View, id: i64) -> Outcome<Option<LeaseRow>> {
    let key = lease_row_key(id);
    match view.get(TreeId::Leases, &key)? {
        None => Ok(None),
        Some(record) => decode(&key, record.inline()).map(Some),
    }
}

/// Writes a lease.
///
/// # Errors
/// [`PageAccessError`](crate::pages::PageAccessError) if pages must be loaded, the file must grow or data is corrupt. The store is
/// unchanged.
pub fn save_lease(store: &mut impl Writer, id: i64, lease: LeaseRow) -> Outcome<()> {
    let mut row = [0; 16];
    let (ttl, remaining) = row.split_at_mut(8);
    ttl.copy_from_slice(&lease.ttl.to_le_bytes());
    remaining.copy_from_slice(&lease.remaining.to_le_bytes());
    store.insert(TreeId::Leases, &lease_row_key(id), &row, None, true)
}

pub(super) fn decode(key: &[u8], row: &[u8]) -> Outcome<LeaseRow> {
    let mut reader = RowReader::new(row);
    match (reader.word(), reader.word(), reader.is_empty()) {
        (Some(ttl), Some(remaining), true) => Ok(LeaseRow { ttl, remaining }),
        _ => bad_record(TreeId::Leases, key, "the lease is malformed"),
    }
}

/// Lists the keys attached to a lease in bytewise order, in slices (bounded steps).
#[derive(Debug)]
pub struct LeaseKeysTask {
    prefix: [u8; 8],
    resume: Vec<u8>,
}

impl LeaseKeysTask {
    /// Creates a task that lists the keys of this lease.
    #[must_use]
    pub fn new(id: i64) -> Self {
        let prefix = lease_row_key(id);
        Self {
            prefix,
            resume: prefix.to_vec(),
        }
    }

    /// Does as much of the work as `budget` allows (one slice), and passes each key to `sink` once. Later slices may use newer
    /// views, but the list is then not a consistent snapshot.
    ///
    /// # Errors
    /// [`PageAccessError`](crate::pages::PageAccessError) if pages must be loaded first, or if data is corrupt.
    pub fn step<V: View>(
        &mut self,
        view: &V,
        budget: &mut Budget,
        sink: &mut dyn FnMut(&[u8]),
    ) -> Outcome<Step<()>> {
        let mut cursor = view.cursor(TreeId::LeaseKeys);
        let mut entry = cursor.seek(&self.resume)?;
        while let Some(current_entry) = entry {
            let row = &*current_entry.key()?;
            let Some(key) = row.strip_prefix(&self.prefix[..]) else {
                break;
            };
            if !budget.take() {
                return Ok(Step::Yield);
            }
            sink(key);
            self.resume.clear();
            self.resume.extend_from_slice(row);
            self.resume.push(0);
            entry = cursor.next()?;
        }
        Ok(Step::Done(()))
    }
}
