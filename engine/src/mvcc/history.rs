//! Looks up the version of a key as of a revision.

use super::key_metadata;
use super::key_row::{KeyRow, decode_slot, without_slot};
use super::key_value::KeyValue;
use super::pieces;
use super::revision::Revision;
use super::revision_row::{ChangeKind, PackedLengths, RevisionRow};
use super::state::State;
use crate::btree::{BlobHandle, Record, TreeId, View};
use crate::pages::{Outcome, PageAccessError};
use crate::rows::{bad_record, bad_record_error};
use crate::value::PackedValue;
use std::borrow::Cow;

/// The newest and the oldest revision that a read may request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ReadPoint {
    /// The current revision as the reader sees it. A transaction sees its own changes.
    pub(crate) current: i64,
    /// The compacted revision.
    pub(crate) compacted: i64,
}

impl ReadPoint {
    pub(super) fn of(state: &State) -> Self {
        Self {
            current: state.revision,
            compacted: state.compacted,
        }
    }
}

/// One version of an existing key, decoded from either the key's row or a revision's row.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Version<'v> {
    pub(crate) modified: Revision,
    pub(crate) create: i64,
    pub(crate) version: i64,
    pub(crate) lease: i64,
    value: ValueLocation<'v>,
}

// A read at an old revision moves its versions several times. Above this size, each move is a call of `memcpy`.
const _: () = assert!(size_of::<Outcome<Option<Version<'static>>>>() <= 128);

/// Where the value of a version is stored.
#[derive(Clone, Copy, Debug)]
enum ValueLocation<'v> {
    Inline(&'v [u8]),
    InRevisions { length: u64 },
    InBlob(Blob<'v>),
}

/// A value in the blob of a change's row.
#[derive(Clone, Copy, Debug)]
struct Blob<'v> {
    handle: BlobHandle<'v>,
    /// Bytes of the user key before the value.
    key_length: usize,
    packed: Option<PackedLengths>,
    /// See [`RevisionRow::joined_length`].
    joined_length: Option<usize>,
}

impl<'v> Blob<'v> {
    #[inline]
    fn of(record: Record<'v>, change: &RevisionRow<'v>) -> Self {
        Blob {
            handle: record.blob_handle(),
            key_length: change.key.map_or(change.key_length, |_| 0),
            packed: change.packed,
            joined_length: change.joined_length(),
        }
    }

    fn read<V: View>(&self, view: &'v V, revision: Revision) -> Outcome<StoredBytes<'v>> {
        let first = self.handle.read(view)?.unwrap_or_default();
        let length = self.joined_length.unwrap_or(first.len());
        let bytes = match pieces::join(view, revision, first, length)? {
            _ if length < self.key_length => {
                return bad_record(TreeId::Revisions, &revision.key(), "its blob is truncated");
            }
            Cow::Borrowed(blob) => Cow::Borrowed(&blob[self.key_length..]),
            Cow::Owned(mut blob) => {
                blob.drain(..self.key_length);
                Cow::Owned(blob)
            }
        };
        let is_packed = self.packed.is_some();
        Ok(StoredBytes { bytes, is_packed })
    }
}

/// A value in its stored form, which may be packed.
#[derive(Clone, Debug)]
pub(crate) struct StoredBytes<'v> {
    pub(crate) bytes: Cow<'v, [u8]>,
    pub(crate) is_packed: bool,
}

impl<'v> StoredBytes<'v> {
    /// `None` if a packed value is corrupt.
    fn unpack(self) -> Option<Cow<'v, [u8]>> {
        match self.bytes {
            bytes if !self.is_packed => Some(bytes),
            Cow::Borrowed(bytes) => PackedValue::parse(bytes)?.unpack(),
            Cow::Owned(mut bytes) => match PackedValue::parse(&bytes)?.unpack()? {
                Cow::Owned(value) => Some(value.into()),
                // The value is not compressed. Removing its header in place avoids a second buffer of its size.
                Cow::Borrowed(value) => {
                    let header = bytes.len() - value.len();
                    bytes.drain(..header);
                    Some(bytes.into())
                }
            },
        }
    }
}

impl<'v> Version<'v> {
    /// The length of the value. This never requires loading a page.
    pub(crate) fn value_length(&self) -> u64 {
        match self.value {
            ValueLocation::Inline(value) => value.len() as u64,
            ValueLocation::InRevisions { length } => length,
            ValueLocation::InBlob(Blob {
                packed: Some(packed),
                ..
            }) => packed.value as u64,
            ValueLocation::InBlob(blob) => {
                let joined_length = blob.joined_length.map(|length| length as u64);
                let length = joined_length.or(blob.handle.length()).unwrap_or(0);
                length.saturating_sub(blob.key_length as u64)
            }
        }
    }

    /// The value that the client sent.
    pub(crate) fn value<V: View>(&self, view: &'v V) -> Outcome<Cow<'v, [u8]>> {
        let stored = self.stored(view)?;
        if !stored.is_packed {
            return Ok(stored.bytes);
        }
        match stored.unpack() {
            Some(value) if value.len() as u64 == self.value_length() => Ok(value),
            _ => self.corrupt_value(),
        }
    }

    /// Appends the [value](Self::value). After an error, `into` may end with a part of it.
    pub(super) fn append_value<V: View>(&self, view: &'v V, into: &mut Vec<u8>) -> Outcome<()> {
        let (stored, start) = (self.stored(view)?, into.len());
        let unpacked = if stored.is_packed {
            PackedValue::parse(&stored.bytes).and_then(|packed| packed.unpack_into(into))
        } else {
            into.extend_from_slice(&stored.bytes);
            Some(())
        };
        match unpacked {
            Some(()) if (into.len() - start) as u64 == self.value_length() => Ok(()),
            _ => self.corrupt_value(),
        }
    }

    fn corrupt_value<T>(&self) -> Outcome<T> {
        let what = "its value does not decompress to its length and checksum";
        bad_record(TreeId::Revisions, &self.modified.key(), what)
    }

    /// The value, if reading it takes no further work.
    pub(super) fn inline_value(&self) -> Option<&'v [u8]> {
        match self.value {
            ValueLocation::Inline(value) => Some(value),
            ValueLocation::InRevisions { .. } | ValueLocation::InBlob(_) => None,
        }
    }

    /// The version of a key-value that an earlier slice found. Its value may have been left empty.
    pub(super) fn of_pair(modified: Revision, pair: &KeyValue<'v>) -> Self {
        let length = pair.value_length;
        Self {
            modified,
            create: pair.create_revision,
            version: pair.version,
            lease: pair.lease,
            value: if pair.value.len() as u64 == length {
                ValueLocation::Inline(pair.value)
            } else {
                ValueLocation::InRevisions { length }
            },
        }
    }

    /// The value as it is stored. It needs the same pages as [`Version::value`].
    pub(crate) fn stored<V: View>(&self, view: &'v V) -> Outcome<StoredBytes<'v>> {
        let blob = match self.value {
            ValueLocation::Inline(value) => {
                return Ok(StoredBytes {
                    bytes: Cow::Borrowed(value),
                    is_packed: false,
                });
            }
            ValueLocation::InRevisions { .. } => {
                let row = revision_row(view, self.modified)
                    .map_err(|error| pieces::with_missing_pieces(view, self.modified, error))?;
                let Some((record, change)) = row else {
                    return missing(self.modified);
                };
                Blob::of(record, &change)
            }
            ValueLocation::InBlob(blob) => blob,
        };
        blob.read(view, self.modified)
    }

    /// The key-value with `value_length` set but an empty `value`.
    pub(crate) fn key_value<'a>(&self, key: &'a [u8]) -> KeyValue<'a> {
        KeyValue {
            key,
            create_revision: self.create,
            mod_revision: self.modified.main,
            version: self.version,
            lease: self.lease,
            value: &[],
            value_length: self.value_length(),
        }
    }
}

/// Reads the row of a key. A tombstone before the compacted revision is treated as absent, because whether its row still exists
/// depends on the progress of physical compaction, which differs between members.
pub(crate) fn key_row<'v, V: View>(
    view: &'v V,
    key: &[u8],
    compacted: i64,
) -> Outcome<Option<KeyRow<'v>>> {
    let row = stored_key_row(view, key)?;
    Ok(row.filter(|row| is_visible(row, compacted)))
}

/// Whether a row is visible, given the compacted revision.
pub(crate) fn is_visible(row: &KeyRow<'_>, compacted: i64) -> bool {
    row.live || row.modified.main >= compacted
}

/// Reads the row of a key, even if it is a compacted tombstone.
pub(crate) fn stored_key_row<'v, V: View>(view: &'v V, key: &[u8]) -> Outcome<Option<KeyRow<'v>>> {
    match view.get(TreeId::Keys, key)? {
        None => Ok(None),
        Some(record) => decode_key_row(view, key, record).map(Some),
    }
}

/// Decodes a record of `keys`. If the record refers to a slot in the key metadata tree (`facts`), reads the metadata from there.
pub(crate) fn decode_key_row<'v, V: View>(
    view: &'v V,
    key: &[u8],
    record: Record<'v>,
) -> Outcome<KeyRow<'v>> {
    decode_inline_key_row(view, key, record.inline())
}

/// As [`decode_key_row`], given the record's inline part.
pub(super) fn decode_inline_key_row<'v, V: View>(
    view: &'v V,
    key: &[u8],
    inline: &'v [u8],
) -> Outcome<KeyRow<'v>> {
    match decode_slot(inline) {
        Some(slot) => row_in_slot(key, slot, key_metadata::get(view, slot)?),
        None => KeyRow::decode(inline).ok_or_else(|| malformed_key_row(key)),
    }
}

/// Decodes the row of a key from the `metadata` in its slot.
pub(super) fn row_in_slot<'v>(
    key: &[u8],
    slot: Revision,
    metadata: Option<&'v [u8]>,
) -> Outcome<KeyRow<'v>> {
    match KeyRow::decode(needed_metadata(key, metadata)?) {
        Some(mut row) if row.live => {
            row.slot = Some(slot);
            Ok(row)
        }
        _ => Err(malformed_key_row(key)),
    }
}

fn malformed_key_row(key: &[u8]) -> PageAccessError {
    bad_record_error(TreeId::Keys, key, "the row is malformed")
}

/// The metadata slot of an existing key, or `None` if the metadata is in its row.
pub(crate) fn slot_of(record: Record<'_>) -> Option<Revision> {
    decode_slot(record.inline())
}

fn needed_metadata<'v>(key: &[u8], metadata: Option<&'v [u8]>) -> Outcome<&'v [u8]> {
    metadata.ok_or_else(|| bad_record_error(TreeId::Keys, key, "its metadata is missing"))
}

/// The inline part of a record of `keys` in its canonical form, with the metadata in the row. That form is the same whether or not
/// this member stores key metadata separately.
pub(crate) fn common_key_row<'v, V: View>(
    view: &'v V,
    key: &[u8],
    record: Record<'v>,
) -> Outcome<Cow<'v, [u8]>> {
    match slot_of(record) {
        Some(slot) => needed_metadata(key, key_metadata::get(view, slot)?).map(Cow::Borrowed),
        None => Ok(without_slot(record.inline())),
    }
}

/// The key's current version, or `None` if it is deleted.
pub(crate) fn current_version<'v>(row: &KeyRow<'v>) -> Option<Version<'v>> {
    row.live.then_some(Version {
        modified: row.modified,
        create: row.create,
        version: row.version,
        lease: row.lease,
        value: match row.value {
            Some(value) => ValueLocation::Inline(value),
            None => ValueLocation::InRevisions {
                length: row.value_length,
            },
        },
    })
}

/// The key's version as of main revision `at`, or `None` if the key did not exist then. `at` must not be less than the compacted
/// revision.
pub(crate) fn version_at<'v, V: View>(
    view: &'v V,
    key: &[u8],
    row: &KeyRow<'v>,
    at: i64,
    compacted: i64,
) -> Outcome<Option<Version<'v>>> {
    assert!(at >= compacted, "revision {at} was compacted");
    let mut search = Search::start(key, row, at)?;
    loop {
        search = match search {
            Search::Done(version) => return Ok(version),
            Search::Needs(revision) => {
                let record = view.get(TreeId::Revisions, &revision.key())?;
                Search::resume(key, revision, record, at, compacted)?
            }
        };
    }
}

/// The state of a search for a key's version as of a main revision. The caller does the lookups, so that it can batch those of
/// several keys.
pub(super) enum Search<'v> {
    /// The search needs the record of this change.
    Needs(Revision),
    /// The version, or `None` if the key did not exist.
    Done(Option<Version<'v>>),
}

impl<'v> Search<'v> {
    #[inline]
    pub(super) fn start(key: &[u8], row: &KeyRow<'v>, at: i64) -> Outcome<Self> {
        if row.modified.main <= at {
            return Ok(Self::Done(current_version(row)));
        }
        latest_start(key, row, at).map(Self::Needs)
    }

    /// Continues a search that needed `revision`, given its record.
    #[inline(always)]
    pub(super) fn resume(
        key: &[u8],
        revision: Revision,
        record: Option<Record<'v>>,
        at: i64,
        compacted: i64,
    ) -> Outcome<Self> {
        if revision.main <= at {
            return version_in(revision, record, compacted).map(Self::Done);
        }
        let Some(record) = record else {
            return missing(revision);
        };
        let change = decode_revision_row(revision, record)?;
        if change.key.is_some_and(|own| own != key) {
            return bad_record(
                TreeId::Revisions,
                &revision.key(),
                "it belongs to another key",
            );
        }
        // The pointers are revisions, so they can be compared with `at` without reading their targets.
        let jump = change.jump.filter(|jump| jump.main > at);
        Ok(jump
            .or(change.previous)
            .map_or(Self::Done(None), Self::Needs))
    }
}

/// The oldest revision in the key's version index (its spine) that is later than `at`. The search for an older version starts
/// there.
fn latest_start(key: &[u8], row: &KeyRow<'_>, at: i64) -> Outcome<Revision> {
    let mut start = row.modified;
    let mut older = row.older_trees();
    while let Some(tree) = older.next().filter(|tree| tree.root.main > at) {
        start = tree.root;
    }
    if older.is_malformed() {
        return bad_record(TreeId::Keys, key, "its older versions are malformed");
    }
    Ok(start)
}

/// The version that a change created, or `None` if it deleted the key. A missing change is treated as a deletion if it may have
/// been compacted, and as corruption otherwise.
pub(crate) fn version_from<V: View>(
    view: &V,
    revision: Revision,
    compacted: i64,
) -> Outcome<Option<Version<'_>>> {
    let record = view.get(TreeId::Revisions, &revision.key())?;
    version_in(revision, record, compacted)
}

/// As [`version_from`], given the change's record.
#[inline(always)]
fn version_in(
    revision: Revision,
    record: Option<Record<'_>>,
    compacted: i64,
) -> Outcome<Option<Version<'_>>> {
    match record {
        Some(record) => {
            let change = decode_revision_row(revision, record)?;
            Ok(created_version(revision, record, &change))
        }
        None if revision.main <= compacted => Ok(None),
        None => missing(revision),
    }
}

/// The version that an earlier slice found at `revision`, given the change's record.
#[inline]
pub(super) fn found_in(revision: Revision, record: Option<Record<'_>>) -> Outcome<Version<'_>> {
    version_in(revision, record, i64::MAX)?.map_or_else(|| missing(revision), Ok)
}

pub(super) fn missing<T>(revision: Revision) -> Outcome<T> {
    bad_record(TreeId::Revisions, &revision.key(), "it is missing")
}

/// The version that the change in this record created, or `None` if it deleted the key.
#[inline]
pub(crate) fn created_version<'v>(
    revision: Revision,
    record: Record<'v>,
    change: &RevisionRow<'v>,
) -> Option<Version<'v>> {
    (change.kind != ChangeKind::Delete).then_some(Version {
        modified: revision,
        create: change.create,
        version: change.version,
        lease: change.lease,
        value: ValueLocation::InBlob(Blob::of(record, change)),
    })
}

/// Reads the row of a revision, if it exists.
pub(crate) fn revision_row<V: View>(
    view: &V,
    revision: Revision,
) -> Outcome<Option<(Record<'_>, RevisionRow<'_>)>> {
    let Some(record) = view.get(TreeId::Revisions, &revision.key())? else {
        return Ok(None);
    };
    Ok(Some((record, decode_revision_row(revision, record)?)))
}

pub(super) fn revision_of(key: &[u8]) -> Outcome<Revision> {
    match Revision::from_key(key) {
        Some(revision) => Ok(revision),
        None => bad_record(TreeId::Revisions, key, "the key is not a revision"),
    }
}

#[inline(always)]
pub(crate) fn decode_revision_row(
    revision: Revision,
    record: Record<'_>,
) -> Outcome<RevisionRow<'_>> {
    let row = RevisionRow::decode(revision, record.inline());
    row.ok_or_else(|| bad_record_error(TreeId::Revisions, &revision.key(), "the row is malformed"))
}

/// The user key of a change. Only a long key may require loading further pages.
#[inline]
pub(crate) fn changed_key<'v, V: View>(
    view: &'v V,
    revision: Revision,
    record: Record<'v>,
    change: &RevisionRow<'v>,
) -> Outcome<Cow<'v, [u8]>> {
    if let Some(key) = change.key {
        return Ok(key.into());
    }
    let first = record.blob()?.unwrap_or_default();
    if let Some(key) = first.get(..change.key_length) {
        return Ok(key.into());
    }
    match change.split_length {
        Some(length) if length >= change.key_length => {
            let mut blob = pieces::join(view, revision, first, length)?.into_owned();
            blob.truncate(change.key_length);
            Ok(blob.into())
        }
        _ => bad_record(TreeId::Revisions, &revision.key(), "its blob is truncated"),
    }
}
