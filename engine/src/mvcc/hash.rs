//! Hashes of the store's contents, for the `HashKV` and `Hash` requests.
//!
//! [`HashKvTask`] returns the same hash as etcd for the same history: CRC-32C over the bucket name `key`, followed by the key and
//! value of each included record of that bucket. A record's key is the main revision (8 bytes big-endian), `_`, the sub revision,
//! and `t` for a tombstone. Its value is the `mvccpb.KeyValue` message. [`HashTask`] only has to agree between Reeve members.
//!
//! Neither hash depends on the progress of physical compaction.

use crc32c::{crc32c, crc32c_append};

use super::VALUE_INLINE_LIMIT;
use super::compact::DeadRowLookup;
use super::count::Count;
use super::history::{
    ReadPoint, changed_key, common_key_row, created_version, current_version, decode_key_row,
    decode_revision_row, revision_of,
};
use super::import::load_bump;
use super::key_row::with_value;
use super::key_value::KeyValue;
use super::pieces::{is_piece, next_change, seek_change, whole_blob, whole_row};
use super::prefetch::{with_blob_prefetch, with_row_prefetch};
use super::revision::Revision;
use super::revision_row::{ChangeKind, RevisionRow};
use super::state::{CompactionProgress, State};
use super::superseded_set::{SupersededSet, survives_compaction};
use super::walk::WalkSpec;
use crate::btree::{Record, TreeId, View};
use crate::command::Interval;
use crate::pages::Outcome;
use crate::rows::{Budget, Refusal, Step};
use std::borrow::Cow;

/// The range of all keys.
const ALL_KEYS: Interval<'static> = Interval::From(&[0]);

/// Records are hashed together once they take this many bytes. On a long input, CRC-32C runs three streams in parallel.
const HASHED_TOGETHER_BYTES: usize = 12 << 10;

/// A hash over the history up to a revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KvHash {
    /// CRC-32C.
    pub hash: u32,
    /// The compacted revision when the hash was computed, or -1 if there is none.
    pub compact_revision: i64,
    /// The last revision that the hash covers.
    pub hash_revision: i64,
    /// The current revision, for the header.
    pub revision: i64,
}

/// Computes `HashKV`.
///
/// The task runs in slices (bounded steps), which must all see the same state of the store. Pin that state if the first slice does
/// not finish.
#[derive(Debug)]
pub struct HashKvTask {
    requested: i64,
    crc: u32,
    live: LiveKeyCheck,
    superseded: SupersededSet,
    next: Revision,
    dead: DeadRowLookup,
    /// The encoded records that `crc` does not cover yet.
    records: Vec<u8>,
}

/// Whether any key existed at the hashed revision. If none did, etcd's hash includes all stored records, even superseded ones.
#[derive(Debug)]
enum LiveKeyCheck {
    Counting(Count),
    Known { any: bool },
}

impl HashKvTask {
    /// Creates a task that hashes up to `revision`, or up to the current revision if it is 0.
    #[must_use]
    pub fn new(revision: i64) -> Self {
        Self {
            requested: revision,
            crc: crc32c(b"key"),
            live: LiveKeyCheck::Counting(Count::default()),
            superseded: SupersededSet::default(),
            next: Revision::default(),
            dead: DeadRowLookup::default(),
            records: Vec::new(),
        }
    }

    /// Runs one slice: as much of the work as `budget` allows.
    ///
    /// # Errors
    /// [`PageAccessError`](crate::pages::PageAccessError) if pages must be loaded first, or if data is corrupt.
    pub fn step<V: View>(&mut self, view: &V, budget: &mut Budget) -> Outcome<Step<KvHash>> {
        self.scan(view, budget)
            .map_err(|error| error.in_full_scan(TreeId::Revisions))
    }

    fn scan<V: View>(&mut self, view: &V, budget: &mut Budget) -> Outcome<Step<KvHash>> {
        let state = State::load(view)?;
        let at = match self.requested {
            0 => state.revision,
            requested => requested,
        };
        if at > 0 && at < state.compacted {
            let compacted = state.compacted;
            return Ok(Step::Refused(Refusal::Compacted { compacted }));
        }
        if at > state.revision {
            let current = state.revision;
            return Ok(Step::Refused(Refusal::FutureRevision { current }));
        }
        let hashed = at < 0 || self.hash_up_to(view, &state, at, budget)?;
        if !hashed {
            return Ok(Step::Yield);
        }
        self.hash_records();
        Ok(Step::Done(KvHash {
            hash: self.crc,
            compact_revision: state.compacted,
            hash_revision: at,
            revision: state.revision,
        }))
    }

    /// Returns false if the budget ran out first.
    fn hash_up_to<V: View>(
        &mut self,
        view: &V,
        state: &State,
        at: i64,
        budget: &mut Budget,
    ) -> Outcome<bool> {
        let point = ReadPoint {
            current: state.revision,
            compacted: state.compacted,
        };
        let any_live = match &mut self.live {
            LiveKeyCheck::Known { any } => *any,
            LiveKeyCheck::Counting(count) => {
                let spec = WalkSpec {
                    interval: ALL_KEYS,
                    backward: false,
                    at,
                    point,
                };
                let Step::Done(live) = count.step(view, &spec, budget)? else {
                    return Ok(false);
                };
                self.live = LiveKeyCheck::Known { any: live > 0 };
                live > 0
            }
        };
        // etcd treats the bump record (the empty record that `snapshot restore --bump-revision` adds) as an existing key.
        let bump = load_bump(view)?.filter(|bump| bump.main <= at);
        let any_live = any_live || bump.is_some();
        let newest_up_to = if any_live { at } else { state.compacted };
        let superseded = &mut self.superseded;
        if !superseded.gather(view, state, newest_up_to, budget)? {
            return Ok(false);
        }
        let mut cursor = view.cursor(TreeId::Revisions).for_full_scan();
        let mut entry = seek_change(&mut cursor, self.next)?;
        while let Some(current_entry) = entry {
            let key = &*current_entry.key()?;
            let revision = revision_of(key)?;
            if revision.main > at {
                break;
            }
            if !budget.take() {
                return Ok(false);
            }
            self.write_bump(bump.filter(|bump| *bump < revision));
            let change = decode_revision_row(revision, current_entry.record())?;
            // A change at or before the compacted revision is included only if it is its key's latest change as of `at`. If no key
            // existed at `at`, the compacted revision is used instead of `at`, so everything that survived compaction is included.
            // Tombstones in this range are never included: compaction removes the earlier ones, and etcd skips those at the
            // compacted revision.
            let is_included = revision.main > state.compacted
                || (change.kind != ChangeKind::Delete
                    && !self.superseded.contains(revision)
                    && !self.dead.contains(view, key)?);
            if is_included {
                let start = self.records.len();
                let written = self.write(view, revision, current_entry.record(), &change);
                written
                    .map_err(|error| with_blob_prefetch(cursor.clone(), error, &mut |_| true))?;
                budget.take_bytes((self.records.len() - start) as u64);
            }
            if self.records.len() >= HASHED_TOGETHER_BYTES {
                self.hash_records();
            }
            self.next = Revision::new(revision.main, revision.sub + 1);
            entry = next_change(&mut cursor)?;
        }
        self.write_bump(bump);
        Ok(true)
    }

    /// Appends the bump record, which has no value, unless the scan is already past it.
    fn write_bump(&mut self, bump: Option<Revision>) {
        if let Some(bump) = bump.filter(|bump| self.next <= *bump) {
            self.append_revision(bump);
            self.next = Revision::new(bump.main, bump.sub + 1);
        }
    }

    /// Appends one record, and decompresses its value in place. Appends nothing if a page is missing.
    fn write<'v, V: View>(
        &mut self,
        view: &'v V,
        revision: Revision,
        record: Record<'v>,
        change: &RevisionRow<'v>,
    ) -> Outcome<()> {
        let key = &*changed_key(view, revision, record, change)?;
        let version = created_version(revision, record, change);
        let start = self.records.len();
        self.append_revision(revision);

        let records = &mut self.records;
        let Some(version) = version else {
            records.push(b't');
            let pair = KeyValue {
                key,
                ..KeyValue::default()
            };
            pair.encode(records);
            return Ok(());
        };

        let pair = version.key_value(key);
        pair.encode_before_value(records);
        let appended = version.append_value(view, records);
        appended.inspect_err(|_| records.truncate(start))?;
        pair.encode_after_value(records);
        Ok(())
    }

    fn append_revision(&mut self, revision: Revision) {
        self.records.extend_from_slice(&revision.main.to_be_bytes());
        self.records.push(b'_');
        self.records.extend_from_slice(&revision.sub.to_be_bytes());
    }

    fn hash_records(&mut self) {
        self.crc = crc32c_append(self.crc, &self.records);
        self.records.clear();
    }
}

/// Computes a hash of the replicated state: the replicated trees, the current revision and the compacted revision.
///
/// The task runs in slices (bounded steps), which must all see the same state of the store. Pin that state if the first slice does
/// not finish.
#[derive(Debug)]
pub struct HashTask {
    crc: u32,
    tree: usize,
    resume: Option<Vec<u8>>,
    dead: DeadRowLookup,
    superseded: SupersededSet,
}

/// The trees that are hashed row by row. From `meta`, only the two revisions are hashed.
const HASHED_TREES: [TreeId; 6] = [
    TreeId::Keys,
    TreeId::Revisions,
    TreeId::Leases,
    TreeId::LeaseKeys,
    TreeId::Auth,
    TreeId::Members,
];

impl Default for HashTask {
    fn default() -> Self {
        Self::new()
    }
}

impl HashTask {
    /// Creates a task.
    #[must_use]
    pub fn new() -> Self {
        Self {
            crc: 0,
            tree: 0,
            resume: None,
            dead: DeadRowLookup::default(),
            superseded: SupersededSet::default(),
        }
    }

    /// Runs one slice: as much of the work as `budget` allows. When done, returns the hash and the current revision.
    ///
    /// # Errors
    /// [`PageAccessError`](crate::pages::PageAccessError) if pages must be loaded first, or if data is corrupt.
    pub fn step<V: View>(&mut self, view: &V, budget: &mut Budget) -> Outcome<Step<(u32, i64)>> {
        self.scan(view, budget)
            .map_err(|error| error.in_full_scan(self.scanned_tree()))
    }

    fn scan<V: View>(&mut self, view: &V, budget: &mut Budget) -> Outcome<Step<(u32, i64)>> {
        let state = State::load(view)?;
        let is_fully_compacted = CompactionProgress::load(view)?.finished >= state.compacted;
        let superseded = &mut self.superseded;
        if !superseded.gather(view, &state, state.compacted, budget)? {
            return Ok(Step::Yield);
        }
        while let Some(&tree) = HASHED_TREES.get(self.tree) {
            if self.resume.is_none() {
                self.crc = crc32c_append(self.crc, &[tree as u8]);
                self.resume = Some(Vec::new());
            }
            if !self.hash_tree(view, tree, &state, is_fully_compacted, budget)? {
                return Ok(Step::Yield);
            }
            self.tree += 1;
            self.resume = None;
        }
        let mut crc = self.crc;
        crc = crc32c_append(crc, &state.revision.to_be_bytes());
        crc = crc32c_append(crc, &state.compacted.to_be_bytes());
        Ok(Step::Done((crc, state.revision)))
    }

    /// Before the first tree is hashed, the task scans the history for superseded changes.
    fn scanned_tree(&self) -> TreeId {
        match self.resume {
            Some(_) => HASHED_TREES[self.tree],
            None => TreeId::Revisions,
        }
    }

    /// Returns false if the budget ran out first.
    fn hash_tree<V: View>(
        &mut self,
        view: &V,
        tree: TreeId,
        state: &State,
        is_fully_compacted: bool,
        budget: &mut Budget,
    ) -> Outcome<bool> {
        let Some(resume) = &mut self.resume else {
            unreachable!("hash_tree was called before step initialized the scan");
        };
        let mut cursor = view.cursor(tree).for_full_scan();
        let mut entry = cursor.seek(resume)?;
        while let Some(current_entry) = entry {
            let key = &*current_entry.key()?;
            if !budget.take() {
                return Ok(false);
            }
            let record = current_entry.record();
            let is_skipped =
                tree == TreeId::Revisions && (is_piece(key) || self.dead.contains(view, key)?);
            let with_prefetch = |error| match tree {
                TreeId::Keys => with_row_prefetch(cursor.clone(), error, &|key, record| {
                    hashed_key_row(view, key, record).map(drop)
                }),
                _ => with_blob_prefetch(cursor.clone(), error, &mut |_| true),
            };
            if !is_skipped
                && (is_fully_compacted
                    || row_survives_compaction(view, tree, key, record, state, &self.superseded)
                        .map_err(with_prefetch)?)
            {
                let [inline, blob] = hashed_form(view, tree, key, record).map_err(with_prefetch)?;
                budget.take_bytes(blob.len() as u64);
                for part in [key, &inline, &blob] {
                    self.crc = crc32c_append(self.crc, &(part.len() as u64).to_le_bytes());
                    self.crc = crc32c_append(self.crc, part);
                }
            }
            resume.clear();
            resume.extend_from_slice(key);
            resume.push(0);
            entry = cursor.next()?;
        }
        Ok(true)
    }
}

/// The inline part and the blob of a record, independent of how this member stores them.
fn hashed_form<'v, V: View>(
    view: &'v V,
    tree: TreeId,
    key: &[u8],
    record: Record<'v>,
) -> Outcome<[Cow<'v, [u8]>; 2]> {
    if tree == TreeId::Revisions && RevisionRow::is_packed(record.inline()) {
        let revision = revision_of(key)?;
        let change = decode_revision_row(revision, record)?;
        let version = created_version(revision, record, &change);
        if let Some((version, packed)) = version.zip(change.packed) {
            let mut blob = version.value(view)?;
            if change.key.is_none() {
                blob = [changed_key(view, revision, record, &change)?, blob]
                    .concat()
                    .into();
            }
            return Ok([
                RevisionRow::as_plain(&whole_row(key, record), packed).into(),
                blob,
            ]);
        }
    }
    let inline = match tree {
        TreeId::Keys => hashed_key_row(view, key, record)?,
        TreeId::Revisions => {
            let blob = whole_blob(view, key, record)?;
            return Ok([whole_row(key, record), blob.unwrap_or_default()]);
        }
        _ => record.inline().into(),
    };
    Ok([inline, record.blob()?.unwrap_or_default().into()])
}

/// A key's row with a copy of its value if that is at most [`VALUE_INLINE_LIMIT`] bytes long. The dense layout stores fewer copies.
fn hashed_key_row<'v, V: View>(
    view: &'v V,
    key: &[u8],
    record: Record<'v>,
) -> Outcome<Cow<'v, [u8]>> {
    let common = common_key_row(view, key, record)?;
    let row = decode_key_row(view, key, record)?;
    let lacks_copy = row.value.is_none() && row.value_length <= VALUE_INLINE_LIMIT as u64;
    match current_version(&row).filter(|_| lacks_copy) {
        Some(version) => Ok(with_value(&common, &version.value(view)?).into()),
        None => Ok(common),
    }
}

/// Whether a row will still exist after physical compaction has finished.
fn row_survives_compaction<V: View>(
    view: &V,
    tree: TreeId,
    key: &[u8],
    record: Record<'_>,
    state: &State,
    superseded: &SupersededSet,
) -> Outcome<bool> {
    match tree {
        TreeId::Keys => {
            let row = decode_key_row(view, key, record)?;
            Ok(row.live || row.modified.main >= state.compacted)
        }
        TreeId::Revisions => {
            let revision = revision_of(key)?;
            let change = decode_revision_row(revision, record)?;
            Ok(survives_compaction(revision, &change, state, superseded))
        }
        _ => Ok(true),
    }
}

#[cfg(test)]
mod tests {
    use super::{crc32c, crc32c_append};

    #[test]
    fn crc32c_matches_known_answers() {
        // RFC 3720, appendix B.4, and the standard check value.
        assert_eq!(crc32c(b""), 0);
        assert_eq!(crc32c(b"123456789"), 0xe306_9283);
        assert_eq!(crc32c_append(crc32c(b"1234"), b"56789"), 0xe306_9283);
        assert_eq!(crc32c(&[0; 32]), 0x8a91_36aa);
        assert_eq!(crc32c(&[0xff; 32]), 0x62a8_ab43);
        let ascending: Vec<u8> = (0..32).collect();
        assert_eq!(crc32c(&ascending), 0x46dd_794e);
    }
}
