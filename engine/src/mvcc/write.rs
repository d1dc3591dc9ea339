//! Puts and deletes of a single key.
//!
//! A change touches up to five rows: the revision's row, the key's row or its metadata slot (rarely both), and the attachments to
//! the old and the new lease. The row with the key's state is written last, and all earlier writes are idempotent. If any write
//! needs a page that is not in memory, the whole change is retried from the start. The retry has the same result, because the key's
//! state has not changed. A batched delete only queues its rows, and [`Tombstones::write`] resumes from that queue.

mod import;
mod tombstones;

pub(crate) use tombstones::{BatchedDelete, Tombstones};

use super::digest::Mixer;
use super::events::Events;
use super::history::{current_version, decode_inline_key_row, is_visible, key_row, row_in_slot};
use super::key_metadata::{self, Gap};
use super::key_row::{KeyRow, LiveFields, NewKeyRow, decode_slot, encode_slot};
use super::key_value::KeyValue;
use super::key_values::KeyValues;
use super::ledger::{Replaced, Tallying};
use super::pieces::append_change;
use super::revision::Revision;
use super::revision_row::{ChangeKind, NewRevisionRow};
use super::spine::{self, PushResult};
use super::{DENSE_VALUE_INLINE_LIMIT, VALUE_INLINE_LIMIT};
use crate::btree::{TreeId, View};
use crate::command::Put;
use crate::lease::{lease_key, load_lease};
use crate::pages::Outcome;
use crate::rows::{Refusal, Writer, bad_record};
use crate::value::{PackedValue, StoredValue};

/// Reusable buffers for building rows, so that a put does not allocate.
#[derive(Debug, Default)]
pub(crate) struct Scratch {
    row: Vec<u8>,
    spine: Vec<u8>,
    blob: Vec<u8>,
    /// The value that a put with `ignore_value` keeps, and its packed form if it has one.
    value: Vec<u8>,
    packed: Vec<u8>,
    lease_key: Vec<u8>,
    /// A row of the key metadata tree (`facts`).
    metadata: Vec<u8>,
    /// The length of the value that the last change replaced, or `None` if its key did not exist.
    pub(crate) old_length: Option<u64>,
    /// A hash of the current command's changes, for the state digest.
    pub(crate) changed: Mixer,
    /// A hash of the current command's key changes that does not depend on compression, so that a backup can be checked against
    /// it. `tools/backup/FORMAT.md` defines it.
    pub(crate) key_changes: Mixer,
    pub(crate) tally: Tallying,
}

impl Scratch {
    /// Length of the value that the last put kept because of `ignore_value`.
    pub(crate) fn kept_value_bytes(&self) -> u64 {
        self.value.len() as u64
    }
}

/// The context in which keys are changed.
#[derive(Debug)]
pub(crate) struct Change<'a, W> {
    pub(crate) store: &'a mut W,
    pub(crate) scratch: &'a mut Scratch,
    pub(crate) events: &'a mut Events,
    pub(crate) compacted: i64,
}

/// A validated put.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NewValue<'a> {
    pub(crate) key: &'a [u8],
    /// `None` keeps the current value.
    pub(crate) value: Option<StoredValue<'a>>,
    /// `None` keeps the current lease.
    pub(crate) lease: Option<i64>,
    /// The mod revision that the key must have, which is 0 if it must not exist.
    pub(crate) expected: Option<i64>,
}

/// The change for which a key is read.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Purpose {
    Put,
    /// The new version gets the same value, as for `ignore_value`.
    PutOldValue,
    Delete,
}

/// The key's state before a change.
#[derive(Clone, Copy, Debug)]
struct PreviousKeyState {
    live: bool,
    modified: Revision,
    create: i64,
    version: i64,
    lease: i64,
    value_length: u64,
}

impl PreviousKeyState {
    fn new(row: &KeyRow<'_>) -> Self {
        Self {
            live: row.live,
            modified: row.modified,
            create: row.create,
            version: row.version,
            lease: row.lease,
            value_length: row.value_length,
        }
    }

    fn replaced(self) -> Replaced {
        Replaced {
            revision: self.modified,
            value_length: self.value_length,
        }
    }
}

/// Everything that a change reads before it writes.
#[derive(Clone, Copy, Debug)]
struct KeyLookup {
    /// The key's previous state, unless it has no row or only a compacted tombstone.
    before: Option<PreviousKeyState>,
    pushed: PushResult,
    /// The key's slot in the key metadata tree (`facts`), if it has one.
    slot: Option<Revision>,
    /// Set if `scratch.metadata` holds the rest of that slot's row.
    gap: Option<Gap>,
}

impl KeyLookup {
    fn live(&self) -> Option<PreviousKeyState> {
        self.before.filter(|before| before.live)
    }
}

impl<W: Writer> Change<'_, W> {
    /// Puts a key at `revision`. Appends the previous key-value to `previous`, if that is given. Returns false and changes
    /// nothing if the key does not have the expected mod revision.
    pub(crate) fn put(
        &mut self,
        revision: Revision,
        new: NewValue<'_>,
        previous: Option<&mut KeyValues>,
    ) -> Outcome<bool> {
        match previous {
            None => self.try_put(revision, new, None),
            Some(previous) => {
                let mark = previous.mark();
                let outcome = self.try_put(revision, new, Some(&mut *previous));
                if outcome.is_err() {
                    previous.roll_back(mark);
                }
                outcome
            }
        }
    }

    /// Deletes a key at `revision`, and appends its key-value to `previous`, if that is given. Returns false and does nothing if
    /// the key does not exist. If the delete is `batched`, the caller must finish it with [`Tombstones::write`].
    pub(crate) fn delete(
        &mut self,
        revision: Revision,
        key: &[u8],
        batched: Option<BatchedDelete<'_>>,
        previous: Option<&mut KeyValues>,
    ) -> Outcome<bool> {
        match previous {
            None => self.try_delete(revision, key, batched, None),
            Some(previous) => {
                let mark = previous.mark();
                let outcome = self.try_delete(revision, key, batched, Some(&mut *previous));
                if outcome.is_err() {
                    previous.roll_back(mark);
                }
                outcome
            }
        }
    }

    fn try_put(
        &mut self,
        revision: Revision,
        new: NewValue<'_>,
        previous: Option<&mut KeyValues>,
    ) -> Outcome<bool> {
        let purpose = new.value.map_or(Purpose::PutOldValue, |_| Purpose::Put);
        let lookup = self.read(revision, new.key, None, purpose, previous)?;
        let live = lookup.live();
        let modified = live.map_or(0, |live| live.modified.main);
        if new.expected.is_some_and(|expected| expected != modified) {
            return Ok(false);
        }

        // The value may borrow from these buffers while the writes borrow `self`, so they are taken out until the end.
        let kept = std::mem::take(&mut self.scratch.value);
        let kept_packed = std::mem::take(&mut self.scratch.packed);
        let (value, digest_input) = match new.value {
            // Hash a compressed value as it is. Every member gets the same compressed bytes from the command, so the digests match
            // without decompression.
            Some(value) => (value, value.uncompressed().unwrap_or(value.bytes())),
            None => {
                let packed = PackedValue::parse(&kept_packed).map(StoredValue::Packed);
                (packed.unwrap_or(StoredValue::Plain(&kept)), &kept[..])
            }
        };

        let old_lease = live.map_or(0, |live| live.lease);
        let change = NewRevisionRow {
            revision,
            kind: if live.is_some() {
                ChangeKind::Put
            } else {
                ChangeKind::Create
            },
            key: new.key,
            create: live.map_or(revision.main, |live| live.create),
            version: live.map_or(1, |live| live.version + 1),
            lease: new.lease.unwrap_or(old_lease),
            previous: lookup.before.map(|before| before.modified),
            jump: lookup.pushed.jump,
        };

        // A put that fails is retried from the start, so only the attempt that succeeds is hashed.
        let outcome = self.write_put(&change, value, &lookup, old_lease);
        if outcome.is_ok() {
            self.add_to_digest(&change, digest_input);
            self.add_to_key_changes(&change, value);
            let replaced = live.map(PreviousKeyState::replaced);
            (self.scratch.tally).put(self.store, new.key, value, replaced);
        }

        self.scratch.value = kept;
        self.scratch.packed = kept_packed;
        outcome.map(|()| true)
    }

    /// Writes the rows of a put and records the event.
    fn write_put(
        &mut self,
        change: &NewRevisionRow<'_>,
        value: StoredValue<'_>,
        lookup: &KeyLookup,
        old_lease: i64,
    ) -> Outcome<()> {
        self.write_revision(change, value)?;
        if old_lease != change.lease {
            self.detach(old_lease, change.key)?;
            self.attach(change.lease, change.key)?;
        }

        // The key's state is the last write. Until then, a retry reads the same state and repeats the same writes.
        let live_fields = LiveFields {
            create: change.create,
            version: change.version,
            lease: change.lease,
            value,
            inline_limit: if self.store.has_dense_layout() {
                DENSE_VALUE_INLINE_LIMIT
            } else {
                VALUE_INLINE_LIMIT
            },
        };
        self.write_key(change.revision, change.key, lookup, Some(live_fields))?;

        // Nothing can fail any more, so a retry cannot record the event twice.
        let pair = KeyValue {
            key: change.key,
            create_revision: change.create,
            mod_revision: change.revision.main,
            version: change.version,
            lease: change.lease,
            ..KeyValue::default()
        };
        self.events.put(
            change.revision,
            change.kind,
            (&pair, value),
            change.previous,
        );
        Ok(())
    }

    fn try_delete(
        &mut self,
        revision: Revision,
        key: &[u8],
        batched: Option<BatchedDelete<'_>>,
        previous: Option<&mut KeyValues>,
    ) -> Outcome<bool> {
        let known_row = batched.as_ref().and_then(|batched| batched.row);
        let lookup = self.read(revision, key, known_row, Purpose::Delete, previous)?;
        let Some(before) = lookup.live() else {
            return Ok(false);
        };
        let change = NewRevisionRow {
            revision,
            kind: ChangeKind::Delete,
            key,
            create: 0,
            version: 0,
            lease: 0,
            previous: Some(before.modified),
            jump: lookup.pushed.jump,
        };
        // The change of a long key may be split into pieces, which a batch cannot do.
        if let Some(BatchedDelete { tombstones, .. }) = batched.filter(|_| !change.key_in_blob()) {
            self.detach(before.lease, key)?;
            tombstones.push(&change, &lookup, &self.scratch.spine);
        } else {
            self.write_revision(&change, StoredValue::Plain(&[]))?;
            self.detach(before.lease, key)?;
            self.write_key(revision, key, &lookup, None)?;
        }
        self.events.delete(revision, key, change.previous);
        self.add_to_digest(&change, &[]);
        self.add_to_key_changes(&change, StoredValue::Plain(&[]));
        (self.scratch.tally).delete(self.store, key, before.replaced());
        Ok(true)
    }

    /// Adds a finished change to the command's hash. A deletion is hashed with version 0.
    fn add_to_digest(&mut self, change: &NewRevisionRow<'_>, value: &[u8]) {
        let changed = &mut self.scratch.changed;
        changed.numbers([
            change.revision.main,
            change.revision.sub,
            change.create,
            change.version,
            change.lease,
        ]);
        changed.bytes(change.key);
        changed.bytes(value);
    }

    fn add_to_key_changes(&mut self, change: &NewRevisionRow<'_>, value: StoredValue<'_>) {
        let hash = &mut self.scratch.key_changes;
        hash.numbers([
            change.revision.main,
            change.create,
            change.version,
            change.lease,
            value.length() as i64,
            value.checksum().into(),
        ]);
        hash.bytes(change.key);
    }

    /// Reads the key's current state, and adds the new version to the key's version index (see [`spine`](super::spine)). The
    /// encoded roots of the older version trees go to `scratch.spine`. With [`Purpose::PutOldValue`], copies the old value to
    /// `scratch.value`. `known_row` avoids the lookup of the key's row.
    fn read(
        &mut self,
        revision: Revision,
        key: &[u8],
        known_row: Option<&[u8]>,
        purpose: Purpose,
        previous: Option<&mut KeyValues>,
    ) -> Outcome<KeyLookup> {
        self.scratch.spine.clear();
        self.scratch.value.clear();
        self.scratch.packed.clear();

        let store = &*self.store;
        let (row, gap) = find_row(store, key, known_row, purpose, &mut self.scratch.metadata)?;

        // A compacted tombstone counts as no row, but the key keeps its slot until that row is removed.
        let slot = row.and_then(|row| row.slot);
        self.scratch.old_length = row.filter(|row| row.live).map(|row| row.value_length);
        let Some(row) = row.filter(|row| is_visible(row, self.compacted)) else {
            let first = PushResult {
                rank: 1,
                jump: None,
            };
            return Ok(KeyLookup {
                before: None,
                pushed: first,
                slot,
                gap,
            });
        };
        if row.modified >= revision {
            return bad_record(TreeId::Keys, key, "its revision is in the future");
        }

        // Reading the old value may need further pages and decompression, so it is read only on request.
        let keep_value = purpose == Purpose::PutOldValue;
        if let Some(version) = current_version(&row)
            && (keep_value || previous.is_some())
        {
            let value = version.value(store)?;
            if keep_value {
                self.scratch.value.extend_from_slice(&value);
                let stored = version.stored(store)?;
                if stored.is_packed {
                    self.scratch.packed.extend_from_slice(&stored.bytes);
                }
            }
            if let Some(previous) = previous {
                let pair = version.key_value(key);
                previous.push(&KeyValue {
                    value: &value,
                    ..pair
                });
            }
        }

        let mut older = row.older_trees();
        let spine = &mut self.scratch.spine;
        let pushed = spine::push(
            revision,
            row.newest_tree(),
            &mut older,
            self.compacted,
            spine,
        );
        if older.is_malformed() {
            return bad_record(TreeId::Keys, key, "its older versions are malformed");
        }
        Ok(KeyLookup {
            before: Some(PreviousKeyState::new(&row)),
            pushed,
            slot,
            gap,
        })
    }

    fn write_revision(
        &mut self,
        change: &NewRevisionRow<'_>,
        value: StoredValue<'_>,
    ) -> Outcome<()> {
        let row = &mut self.scratch.row;
        row.clear();
        change.encode(value, row);
        let blob = if change.key_in_blob() {
            let blob = &mut self.scratch.blob;
            blob.clear();
            blob.extend_from_slice(change.key);
            blob.extend_from_slice(value.bytes());
            &blob[..]
        } else {
            value.bytes()
        };
        // An update is left out of the tree's subtree counts, so that counting the keys at an old revision can skip it.
        let is_counted = change.kind != ChangeKind::Put;
        let blob = (!blob.is_empty()).then_some(blob);
        append_change(self.store, change.revision, (row, is_counted), blob)
    }

    /// Writes the key's new state, to its row or to its slot. `pair` is `None` for a tombstone.
    fn write_key(
        &mut self,
        modified: Revision,
        key: &[u8],
        lookup: &KeyLookup,
        pair: Option<LiveFields<'_>>,
    ) -> Outcome<()> {
        let is_live = pair.is_some();
        let was_live = lookup.live().is_some();
        let slot = match lookup.slot {
            // In a large store, a newly created key gets a slot immediately. An existing key without one waits for the layout
            // migration.
            None if is_live && !was_live && key_metadata::is_separate(self.store)? => {
                Some(modified)
            }
            slot => slot,
        };

        let row = &mut self.scratch.row;
        row.clear();
        let new = NewKeyRow {
            modified,
            rank: lookup.pushed.rank,
            older: &self.scratch.spine,
            pair,
            slot: slot.filter(|_| !is_live),
        };
        new.encode(row);

        // The slot is written before the row that refers to it, because that row determines whether the slot is current.
        if let Some(slot) = slot.filter(|_| is_live) {
            match lookup.gap {
                Some(gap) => key_metadata::fill(self.store, gap, row, &mut self.scratch.metadata)?,
                None => key_metadata::put(self.store, slot, row, &mut self.scratch.metadata)?,
            }
            if was_live {
                // The key's row already refers to the slot, so an update dirties no page of `keys`.
                return Ok(());
            }
            row.clear();
            encode_slot(slot, row);
        }
        self.store.insert(TreeId::Keys, key, row, None, is_live)
    }

    fn attach(&mut self, lease: i64, key: &[u8]) -> Outcome<()> {
        if lease == 0 {
            return Ok(());
        }
        lease_key(lease, key, &mut self.scratch.lease_key);
        let row = &self.scratch.lease_key;
        self.store.insert(TreeId::LeaseKeys, row, &[], None, true)
    }

    fn detach(&mut self, lease: i64, key: &[u8]) -> Outcome<()> {
        if lease == 0 {
            return Ok(());
        }
        lease_key(lease, key, &mut self.scratch.lease_key);
        let row = &self.scratch.lease_key;
        self.store.remove(TreeId::LeaseKeys, row)?;
        Ok(())
    }
}

/// Reads the row of a key, even if it is a compacted tombstone. A put is about to replace the contents of the key's slot, so for a
/// put this also copies the rest of that slot's row to `metadata`.
fn find_row<'v>(
    view: &'v impl View,
    key: &[u8],
    known_row: Option<&'v [u8]>,
    purpose: Purpose,
    metadata: &mut Vec<u8>,
) -> Outcome<(Option<KeyRow<'v>>, Option<Gap>)> {
    let inline = match known_row {
        None => view.get(TreeId::Keys, key)?.map(|record| record.inline()),
        known => known,
    };
    Ok(match (inline, inline.and_then(decode_slot)) {
        (None, _) => (None, None),
        (_, Some(slot)) if purpose != Purpose::Delete => {
            let (contents, gap) = key_metadata::open(view, slot, metadata)?;
            (Some(row_in_slot(key, slot, contents)?), Some(gap))
        }
        (Some(inline), _) => (Some(decode_inline_key_row(view, key, inline)?), None),
    })
}

/// Validates a put against the view, and returns the reason to refuse it, if any.
pub(crate) fn validate_put(
    view: &impl View,
    put: &Put<'_>,
    compacted: i64,
) -> Outcome<Option<Refusal>> {
    if put.key.is_empty() {
        return Ok(Some(Refusal::KeyNotProvided));
    }
    if put.lease != 0 && load_lease(view, put.lease)?.is_none() {
        return Ok(Some(Refusal::LeaseNotFound));
    }
    if put.ignore_value || put.ignore_lease {
        let row = key_row(view, put.key, compacted)?;
        if !row.is_some_and(|row| row.live) {
            return Ok(Some(Refusal::KeyNotFound));
        }
    }
    Ok(None)
}
