//! Page prefetching: predicts the rows that an operation will read, and finds the pages that are *missing*, that is, not in memory.
//! [`warm_cache`] does the same for the CPU's cache.

use super::history::{current_version, decode_revision_row, revision_of, slot_of, stored_key_row};
use super::key_metadata;
use super::pieces::{next_change, seek_change, touch_change};
use super::revision::Revision;
use super::revision_row::ChangeKind;
use crate::btree::{Cursor, Entry, INTERLEAVED_KEYS, Record, Rooted as _, Store, TreeId, View};
use crate::command::{
    Body, Command, CommandError, LeaseGrant, LeaseRevoke, Operation, Put, Txn, first_key,
};
use crate::lease;
use crate::pages::{Outcome, PageAccessError, PageFault, prefetch_lines};
use arrayvec::ArrayVec;

/// After a page fault, a scan checks this many of the following rows for further missing pages.
pub(crate) const PREFETCH_ROWS: u32 = 64;

/// The limit on the size of the blobs that a scan checks for missing pages. Checking a blob that is in memory may verify its
/// checksum.
pub(super) const PREFETCH_BLOB_BYTES: u64 = 2 << 20;

/// A scan for previous values passes at most this many changes, whether they are watched or not.
const PREFETCH_CHANGES: u32 = 1024;

/// Reports the rows that a command names, without reading the store. [`missing_pages`](super::missing_pages) also finds the rows
/// that depend on them, such as old values.
///
/// # Errors
/// As for [`Command::parse`].
pub fn prefetch_keys(
    command: &[u8],
    row: &mut dyn FnMut(TreeId, &[u8]),
) -> Result<(), CommandError> {
    match Command::parse(command)?.body {
        Body::Put(put) => prefetch_put(&put, row),
        Body::DeleteRange(delete) => row(TreeId::Keys, delete.key),
        Body::Txn(txn) => prefetch_txn(&txn, row),
        Body::Compact(_) => {}
        Body::LeaseGrant(LeaseGrant { id, .. }) => row(TreeId::Leases, &lease::lease_row_key(id)),
        Body::LeaseRevoke(LeaseRevoke { id, .. }) => {
            row(TreeId::Leases, &lease::lease_row_key(id));
            row(TreeId::LeaseKeys, &lease::lease_row_key(id));
        }
        Body::LeaseCheckpoints(body) => {
            for checkpoint in body.checkpoints {
                row(TreeId::Leases, &lease::lease_row_key(checkpoint.id));
            }
        }
        // These commands are rare, and their few rows are normally in memory.
        Body::MemberAttributes(_)
        | Body::Quota(_)
        | Body::ClusterVersion(_)
        | Body::Alarm(_)
        | Body::Auth(_)
        | Body::Settings(_)
        | Body::Downgrade(_) => {}
    }
    Ok(())
}

/// Searches for the keys of the first few `commands` together, which is faster than one by one, and loads their rows into the CPU's
/// cache. Returns the number of commands that it took. Call it again once those are applied. It affects only speed.
pub fn warm_cache<'c>(store: &Store, commands: impl Iterator<Item = &'c [u8]>) -> usize {
    type Group<T> = ArrayVec<T, INTERLEAVED_KEYS>;
    let group: Group<_> = commands.take(INTERLEAVED_KEYS).collect();
    group.iter().copied().for_each(prefetch_lines);
    let keys: Group<_> = group.iter().copied().filter_map(first_key).collect();
    if store.tree_root(TreeId::Facts).is_empty() {
        store.prepare_keys(TreeId::Keys, &keys);
        return group.len();
    }

    // In a large store, an update changes the key's slot in `facts` instead of its row in `keys`.
    let mut rows = Group::new();
    let mut note_slot = |record: Record<'_>| {
        let slot = slot_of(record);
        rows.extend(slot.map(key_metadata::row_key));
        slot.is_none()
    };
    store.prepare_records(TreeId::Keys, &keys, Some(&mut note_slot));
    let rows: Group<_> = rows.iter().map(AsRef::as_ref).collect();
    store.prepare_keys(TreeId::Facts, &rows);
    group.len()
}

/// Appends the missing page, if any, on the path to a key's row or metadata.
pub fn missing_pages_of_key(view: &impl View, key: &[u8], faults: &mut Vec<PageFault>) {
    match view.get(TreeId::Keys, key) {
        Ok(Some(record)) => key_metadata::collect_faults(view, record, faults),
        lookup => collect_faults_of(lookup, faults),
    }
}

/// If `error` is a page fault, adds the pages that will be needed next, so that all are loaded together.
pub(crate) fn add_prefetch_faults(
    error: PageAccessError,
    lookup: impl FnOnce(&mut Vec<PageFault>),
) -> PageAccessError {
    match error {
        PageAccessError::NeedPages(mut faults) => {
            lookup(&mut faults);
            PageAccessError::NeedPages(faults)
        }
        error => error,
    }
}

/// Appends the missing page, if any, on the path to a row.
pub(crate) fn collect_faults(
    view: &impl View,
    tree: TreeId,
    key: &[u8],
    faults: &mut Vec<PageFault>,
) {
    collect_faults_of(view.get(tree, key), faults);
}

/// Appends the pages that a lookup was missing. Corruption is ignored here and reported by the read that needs the page.
pub(crate) fn collect_faults_of<T>(lookup: Outcome<T>, faults: &mut Vec<PageFault>) {
    let Err(PageAccessError::NeedPages(missing)) = lookup else {
        return;
    };
    for fault in missing {
        if !faults.iter().any(|known| known.page == fault.page) {
            faults.push(fault);
        }
    }
}

/// Looks ahead of the cursor and adds missing pages to `error`: leaves, and the overflow pages of records that pass `is_wanted`. A
/// scan often first needs a leaf for the last piece of a value, and that lookup has no read-ahead of its own.
pub(crate) fn with_blob_prefetch<'v>(
    mut cursor: Cursor<'v>,
    error: PageAccessError,
    is_wanted: &mut dyn FnMut(&Entry<'v>) -> bool,
) -> PageAccessError {
    add_prefetch_faults(error, |faults| {
        let mut bytes = 0;
        for _ in 0..PREFETCH_ROWS {
            let next = cursor.next();
            let Ok(Some(entry)) = next else {
                return collect_faults_of(next, faults);
            };
            if is_wanted(&entry) {
                collect_faults_of(entry.record().blob(), faults);
                bytes += entry.record().blob_length().unwrap_or(0);
            }
            if has_enough_faults(faults) || bytes >= PREFETCH_BLOB_BYTES {
                return;
            }
        }
    })
}

/// Looks ahead of the cursor, and adds to `error` the pages that `read` misses for each key and its record.
pub(crate) fn with_row_prefetch<'v>(
    mut cursor: Cursor<'v>,
    error: PageAccessError,
    read: &dyn Fn(&[u8], Record<'v>) -> Outcome<()>,
) -> PageAccessError {
    add_prefetch_faults(error, |faults| {
        for _ in 0..PREFETCH_ROWS {
            let next = cursor.next();
            let Ok(Some(entry)) = next else {
                return collect_faults_of(next, faults);
            };
            collect_faults_of(
                entry.key().and_then(|key| read(&key, entry.record())),
                faults,
            );
        }
    })
}

/// Adds to `error` the missing pages that deleting `keys` needs: their rows, their attachments to leases, and perhaps their values.
pub(crate) fn with_delete_prefetch<'k>(
    view: &impl View,
    keys: impl Iterator<Item = &'k [u8]>,
    reads_values: bool,
    error: PageAccessError,
) -> PageAccessError {
    add_prefetch_faults(error, |faults| {
        let mut attachment = Vec::new();
        let mut bytes = 0;
        for key in keys {
            let row = stored_key_row(view, key);
            let Ok(Some(row)) = row else {
                collect_faults_of(row, faults);
                continue;
            };

            if row.lease != 0 {
                lease::lease_key(row.lease, key, &mut attachment);
                collect_faults(view, TreeId::LeaseKeys, &attachment, faults);
            }
            if reads_values && let Some(version) = current_version(&row) {
                collect_faults_of(version.stored(view), faults);
                bytes += version.value_length();
            }
            if has_enough_faults(faults) || bytes >= PREFETCH_BLOB_BYTES {
                return;
            }
        }
    })
}

/// Adds to `error` the missing pages of the previous values of the changes from `first` on, for the keys that pass `is_wanted`.
/// Previous values are scattered over the file, so a watcher that loaded them one at a time could not keep up with the writes.
pub fn with_previous_prefetch(
    view: &impl View,
    first: Revision,
    is_wanted: &dyn Fn(&[u8]) -> bool,
    error: PageAccessError,
) -> PageAccessError {
    add_prefetch_faults(error, |faults| {
        let scanned = collect_previous_faults(view, first, is_wanted, faults);
        collect_faults_of(scanned, faults);
    })
}

fn collect_previous_faults(
    view: &impl View,
    first: Revision,
    is_wanted: &dyn Fn(&[u8]) -> bool,
    faults: &mut Vec<PageFault>,
) -> Outcome<()> {
    let mut cursor = view.cursor(TreeId::Revisions);
    let mut next = seek_change(&mut cursor, first)?;
    let mut values = 0;
    for _ in 0..PREFETCH_CHANGES {
        let Some(entry) = next else { break };
        let change = decode_revision_row(revision_of(&entry.key()?)?, entry.record())?;

        // A long key is in the blob, which may not be in memory.
        if let Some(previous) = change.previous
            && change.kind != ChangeKind::Create
            && change.key.is_none_or(is_wanted)
        {
            collect_faults_of(touch_change(view, previous), faults);
            values += 1;
            if values == PREFETCH_ROWS || has_enough_faults(faults) {
                break;
            }
        }
        next = next_change(&mut cursor)?;
    }
    Ok(())
}

/// Whether enough missing pages have been collected to start loading them.
pub(crate) fn has_enough_faults(faults: &[PageFault]) -> bool {
    const PAGES: u32 = 256;
    faults.iter().map(|fault| fault.count).sum::<u32>() >= PAGES
}

fn prefetch_put(put: &Put<'_>, row: &mut dyn FnMut(TreeId, &[u8])) {
    row(TreeId::Keys, put.key);
    if put.lease != 0 {
        let mut attachment = Vec::new();
        lease::lease_key(put.lease, put.key, &mut attachment);
        row(TreeId::Leases, &lease::lease_row_key(put.lease));
        row(TreeId::LeaseKeys, &attachment);
    }
}

fn prefetch_txn(txn: &Txn<'_>, row: &mut dyn FnMut(TreeId, &[u8])) {
    for compare in &txn.compares {
        row(TreeId::Keys, compare.key);
    }
    for operation in txn.success.iter().chain(&txn.failure) {
        match operation {
            Operation::Range(range) => row(TreeId::Keys, range.key),
            Operation::Put(put) => prefetch_put(put, row),
            Operation::DeleteRange(delete) => row(TreeId::Keys, delete.key),
            Operation::Txn(nested) => prefetch_txn(nested, row),
            Operation::Unset => {}
        }
    }
}
