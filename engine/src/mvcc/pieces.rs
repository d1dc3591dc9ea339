//! Stores a packed value (a large value, see [`crate::value`]) in pieces, so that its size is not rounded up to whole pages.
//!
//! The first piece is the blob of the change's row in `revisions`. Each further piece is the blob of a following row, whose key is
//! the revision's key plus one byte that counts from 1. Changes are only ever appended, so pieces can be sized to fill the last
//! leaf exactly. The whole pages of a long value go to overflow pages. If the user key is so long that it is stored in the blob,
//! the dense layout splits key and value together, whether or not the value is packed. Other layouts do not split such a blob.
//!
//! The piece boundaries depend on the member's page layout, so hashes and snapshots use only whole values. A change is removed
//! before its pieces, so a reader finds either a whole value or no change. Scans skip pieces.

use super::revision::Revision;
use super::revision_row::RevisionRow;
use crate::btree::{Cursor, Entry, RECORD_INLINE_LIMIT, Record, TreeEnd, TreeId, View};
use crate::pages::{Outcome, PageAccessError};
use crate::rows::{Writer, bad_record};
use std::borrow::Cow;

const PIECE_KEY_BYTES: usize = 17;

fn piece_key(revision: Revision, number: u8) -> [u8; PIECE_KEY_BYTES] {
    let mut key = [number; PIECE_KEY_BYTES];
    key[..PIECE_KEY_BYTES - 1].copy_from_slice(&revision.key());
    key
}

/// Whether this key of `revisions` belongs to a piece rather than a change.
pub(crate) fn is_piece(key: &[u8]) -> bool {
    key.len() == PIECE_KEY_BYTES
}

/// The change that a key of `revisions` belongs to, whether it is the key of that change or of a piece.
pub(super) fn change_of(key: &[u8]) -> Option<Revision> {
    Revision::from_key(&key[..key.len() - usize::from(is_piece(key))])
}

/// Moves the cursor to the first change at or after `revision`.
pub(super) fn seek_change<'v>(
    cursor: &mut Cursor<'v>,
    revision: Revision,
) -> Outcome<Option<Entry<'v>>> {
    match cursor.seek(&revision.key())? {
        Some(entry) if is_piece(&entry.key()?) => next_change(cursor),
        entry => Ok(entry),
    }
}

/// Moves the cursor to the next change.
pub(super) fn next_change<'v>(cursor: &mut Cursor<'v>) -> Outcome<Option<Entry<'v>>> {
    loop {
        match cursor.next()? {
            Some(entry) if is_piece(&entry.key()?) => {}
            entry => return Ok(entry),
        }
    }
}

/// Appends the row of a change. `blob` is its value, preceded by the user key if the key is long. The call can be retried after a
/// page fault or lack of space.
#[inline]
pub(super) fn append_change<W: Writer>(
    store: &mut W,
    revision: Revision,
    (row, is_counted): (&[u8], bool),
    blob: Option<&[u8]>,
) -> Outcome<()> {
    let (is_packed, has_long_key) = (
        RevisionRow::is_packed(row),
        RevisionRow::has_key_in_blob(row),
    );
    if is_packed {
        store.note_packed_value();
    }
    match blob {
        Some(blob) if has_long_key && store.has_dense_layout() => {
            let row = RevisionRow::as_split(row, blob.len());
            append_pieces(store, revision, (&row, is_counted), blob)
        }
        Some(blob) if is_packed && !has_long_key => {
            append_pieces(store, revision, (row, is_counted), blob)
        }
        _ => store.insert(TreeId::Revisions, &revision.key(), row, blob, is_counted),
    }
}

fn append_pieces<W: Writer>(
    store: &mut W,
    revision: Revision,
    (row, is_counted): (&[u8], bool),
    blob: &[u8],
) -> Outcome<()> {
    let key = revision.key();
    let (mut end, was_begun) = TreeEnd::of_revisions(store, &key)?;
    if was_begun {
        // The interrupted attempt may have split the value differently.
        remove_change(store, revision)?;
        (end, _) = TreeEnd::of_revisions(store, &key)?;
    }
    let (first, mut rest) = blob.split_at(end.take(key.len(), row.len(), blob.len()));
    store.insert(TreeId::Revisions, &key, row, Some(first), is_counted)?;
    let mut number = 0;
    while !rest.is_empty() {
        number += 1;
        let piece;
        (piece, rest) = rest.split_at(end.take(PIECE_KEY_BYTES, 0, rest.len()));
        let key = piece_key(revision, number);
        store.insert(TreeId::Revisions, &key, &[], Some(piece), false)?;
    }
    Ok(())
}

/// Appends a record of `revisions` whose blob came from [`whole_blob`] on another member. The call can be retried after a page
/// fault or lack of space.
pub(crate) fn append_whole<W: Writer>(
    store: &mut W,
    key: &[u8],
    (row, is_counted): (&[u8], bool),
    blob: Option<&[u8]>,
) -> Outcome<()> {
    match Revision::from_key(key) {
        // Marking the row as split makes it longer, and a corrupt row may have no space for that.
        Some(revision) if row.len() <= RECORD_INLINE_LIMIT - size_of::<u32>() => {
            append_change(store, revision, (row, is_counted), blob)
        }
        _ => store.insert(TreeId::Revisions, key, row, blob, is_counted),
    }
}

/// Removes a change and any of its pieces that remain. The call can be retried after a page fault or lack of space.
pub(super) fn remove_change<W: Writer>(store: &mut W, revision: Revision) -> Outcome<()> {
    let key = revision.key();
    store.remove(TreeId::Revisions, &key)?;
    while store.has_packed_values() || store.has_dense_layout() {
        let Some(next) = store.cursor(TreeId::Revisions).seek(&key)? else {
            break;
        };
        match <[u8; PIECE_KEY_BYTES]>::try_from(&*next.key()?) {
            Ok(piece) if piece.starts_with(&key) => store.remove(TreeId::Revisions, &piece)?,
            _ => break,
        };
    }
    Ok(())
}

/// Adds the leaves with the pieces of a change to a page fault, if they are missing. The inner pages show which leaves those are,
/// and they are mostly neighbours in the file, so the whole value takes one disk request.
#[cold]
pub(super) fn with_missing_pieces(
    view: &impl View,
    revision: Revision,
    error: PageAccessError,
) -> PageAccessError {
    let PageAccessError::NeedPages(mut faults) = error else {
        return error;
    };
    for number in [1, u8::MAX] {
        let piece = view.get(TreeId::Revisions, &piece_key(revision, number));
        if let Err(PageAccessError::NeedPages(missing)) = piece {
            faults.extend(missing);
        }
    }
    faults.dedup_by_key(|fault| fault.page);
    PageAccessError::NeedPages(faults)
}

/// Fails if a page of a change or of its value is missing. Unlike reading the value, this copies nothing.
pub(super) fn touch_change(view: &impl View, revision: Revision) -> Outcome<()> {
    let touch = || -> Outcome<()> {
        let Some(record) = view.get(TreeId::Revisions, &revision.key())? else {
            return Ok(());
        };
        record.blob()?;
        if RevisionRow::may_have_pieces(record.inline()) {
            view.get(TreeId::Revisions, &piece_key(revision, 1))?;
            view.get(TreeId::Revisions, &piece_key(revision, u8::MAX))?;
        }
        Ok(())
    };
    touch().map_err(|error| with_missing_pieces(view, revision, error))
}

/// Joins `first` and the pieces that follow it, which total `length` bytes.
pub(super) fn join<'v, V: View>(
    view: &'v V,
    revision: Revision,
    first: &'v [u8],
    length: usize,
) -> Outcome<Cow<'v, [u8]>> {
    if first.len() == length {
        return Ok(Cow::Borrowed(first));
    }
    // The remaining pieces hold less than a page. The cap prevents a large allocation if the length is corrupt.
    let mut whole = Vec::with_capacity(length.min(first.len() + crate::pages::PAGE_BYTES));
    whole.extend_from_slice(first);
    for number in 1..=u8::MAX {
        let Some(piece) = view.get(TreeId::Revisions, &piece_key(revision, number))? else {
            break;
        };
        whole.extend_from_slice(piece.blob()?.unwrap_or_default());
        if whole.len() == length {
            return Ok(Cow::Owned(whole));
        }
    }
    let what = "the pieces of its value do not add up to its length";
    bad_record(TreeId::Revisions, &revision.key(), what)
}

/// The inline part of a record of `revisions`, as it belongs to the [`whole_blob`].
pub(crate) fn whole_row<'v>(key: &[u8], record: Record<'v>) -> Cow<'v, [u8]> {
    let row = record.inline();
    if RevisionRow::has_key_in_blob(row)
        && let Some(revision) = Revision::from_key(key)
        && RevisionRow::decode(revision, row).is_some()
    {
        return RevisionRow::as_whole(row);
    }
    row.into()
}

/// The blob of a record of `revisions`, joined with its pieces.
pub(crate) fn whole_blob<'v, V: View>(
    view: &'v V,
    key: &[u8],
    record: Record<'v>,
) -> Outcome<Option<Cow<'v, [u8]>>> {
    let Some(blob) = record.blob()? else {
        return Ok(None);
    };
    if RevisionRow::may_have_pieces(record.inline())
        && let Some(revision) = Revision::from_key(key)
        && let Some(change) = RevisionRow::decode(revision, record.inline())
        && let Some(length) = change.joined_length()
    {
        return join(view, revision, blob, length).map(Some);
    }
    Ok(Some(Cow::Borrowed(blob)))
}
