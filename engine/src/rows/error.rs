//! Errors for records that are corrupt although their pages are valid.

use crate::btree::TreeId;
use crate::pages::{BadRecord, Outcome, PageAccessError};

/// Longer keys are truncated in errors.
const MAX_KEY_BYTES_IN_ERROR: usize = 64;

/// Returns an error that identifies the corrupt record.
pub(crate) fn bad_record<T>(tree: TreeId, key: &[u8], what: &'static str) -> Outcome<T> {
    Err(bad_record_error(tree, key, what))
}

#[cold]
pub(crate) fn bad_record_error(tree: TreeId, key: &[u8], what: &'static str) -> PageAccessError {
    let shown = key.get(..MAX_KEY_BYTES_IN_ERROR).unwrap_or(key);
    PageAccessError::from(BadRecord {
        tree,
        key: shown.to_vec(),
        what,
    })
}
