//! Imports the history of another store, for example when restoring from etcd's files.

use super::digest::Mixer;
use super::etcd_records::EtcdRecord;
use super::events::Events;
use super::revision::Revision;
use super::state::{CompactionProgress, State};
use super::write::{Change, Scratch};
use super::{Digest, NEVER_COMPACTED};
use crate::btree::{INTERLEAVED_KEYS, Store, TreeId, View};
use crate::command::COMMAND_FORMAT;
use crate::pages::Outcome;
use crate::rows::Writer;
use crate::value::{MIN_PACKED_BYTES, Packer, StoredValue};

/// The key of the `meta` row that [`load_bump`] reads. Older releases ignore this row.
const BUMP_KEY: &[u8] = b"bump";

/// The revision of the empty record that the last bump of the revision added, if any. No key refers to that
/// record, but etcd never compacts it and includes it in `HashKV`.
///
/// # Errors
/// [`PageAccessError`](crate::pages::PageAccessError) if pages must be loaded first, or if data is corrupt.
pub fn load_bump(view: &impl View) -> Outcome<Option<Revision>> {
    let row = view.get(TreeId::Meta, BUMP_KEY)?;
    Ok(row.and_then(|row| Revision::from_key(row.inline())))
}

/// Saves the revision that [`load_bump`] returns.
///
/// # Errors
/// [`PageAccessError`](crate::pages::PageAccessError). The call can be retried.
pub fn save_bump(store: &mut impl Writer, revision: Revision) -> Outcome<()> {
    store.insert(TreeId::Meta, BUMP_KEY, &revision.key(), None, true)
}

/// The state of the source store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ImportedState {
    /// Its current revision.
    pub revision: i64,
    /// The oldest revision that stays readable. It is the revision of the source's last compaction, or a later one.
    pub compacted: i64,
    /// Index and term of the entry after which the new store's Raft log continues.
    pub applied: (u64, u64),
}

/// Packs values for [`HistoryImport::add_packed`], so that other threads can do that work.
#[derive(Debug, Default)]
pub struct ImportPacker(Packer);

impl ImportPacker {
    /// The packed form of `value`, unless it is stored as it is.
    pub fn pack(&mut self, value: &[u8]) -> Option<&[u8]> {
        let mut allowance = usize::MAX;
        (value.len() >= MIN_PACKED_BYTES).then(|| self.0.pack(value, &mut allowance))
    }
}

/// Imports changes, in revision order, into a store without history.
#[derive(Debug)]
pub struct HistoryImport {
    scratch: Scratch,
    packer: ImportPacker,
    compacted: i64,
}

impl HistoryImport {
    /// The number of keys to pass to [`prepare`](Self::prepare).
    pub const PREPARED_KEYS: usize = INTERLEAVED_KEYS;

    /// Starts an import. `compacted` is the revision up to which the source is physically compacted, or [`NEVER_COMPACTED`].
    #[must_use]
    pub fn new(compacted: i64) -> Self {
        Self {
            scratch: Scratch::default(),
            packer: ImportPacker::default(),
            compacted,
        }
    }

    /// Resumes an import that has reached `state`, from a source that is still being written to.
    #[must_use]
    pub fn from_state(state: &State) -> Self {
        let mut history = Self::new(state.compacted);
        history.scratch.changed = Mixer::new(state.digest.value);
        history
    }

    /// Whether the change is the next one of its key: it has the version and create revision that this store would give it.
    ///
    /// # Errors
    /// [`PageAccessError`](crate::pages::PageAccessError). The call can be retried.
    pub fn is_next_version(view: &impl View, record: &EtcdRecord<'_>) -> Outcome<bool> {
        let row = super::history::stored_key_row(view, record.pair.key)?;
        let live = row.filter(|row| row.live);
        if record.is_tombstone {
            return Ok(live.is_some());
        }
        let next = live.map_or((record.revision.main, 1), |row| {
            (row.create, row.version + 1)
        });
        Ok(next == (record.pair.create_revision, record.pair.version))
    }

    /// Searches for the keys of the next changes together, which is faster than one by one. It affects only speed.
    pub fn prepare(store: &Store, keys: &[&[u8]]) {
        store.prepare_keys(TreeId::Keys, keys);
    }

    /// Imports one change.
    ///
    /// # Errors
    /// [`PageAccessError`](crate::pages::PageAccessError), after which the call can be retried. A change that is out of order is
    /// reported as a bad record.
    pub fn add(&mut self, store: &mut impl Writer, record: &EtcdRecord<'_>) -> Outcome<()> {
        let mut packer = std::mem::take(&mut self.packer);
        let outcome = self.add_packed(store, record, packer.pack(record.pair.value));
        self.packer = packer;
        outcome
    }

    /// Like [`add`](Self::add). `packed` is the result of [`ImportPacker::pack`] for the record's value.
    ///
    /// # Errors
    /// As for [`add`](Self::add).
    pub fn add_packed(
        &mut self,
        store: &mut impl Writer,
        record: &EtcdRecord<'_>,
        packed: Option<&[u8]>,
    ) -> Outcome<()> {
        // The store is new, so no member needs to roll back to a release that cannot read it.
        store.allow_format(COMMAND_FORMAT);
        let mut events = Events::new();
        events.set_enabled(false);
        let mut change = Change {
            store,
            scratch: &mut self.scratch,
            events: &mut events,
            compacted: self.compacted,
        };
        let plain = StoredValue::Plain(record.pair.value);
        let packed = packed.and_then(StoredValue::from_packed);
        change.import(record, packed.unwrap_or(plain))
    }

    /// Records the source's new current revision and compacted revision. All changes up to that current revision must have been
    /// added. [`CompactTask`](super::CompactTask) reclaims the space.
    ///
    /// # Errors
    /// [`PageAccessError`](crate::pages::PageAccessError). The call can be retried.
    pub fn advance(
        &mut self,
        store: &mut impl Writer,
        revision: i64,
        compacted: i64,
    ) -> Outcome<()> {
        let before = State::load(store)?;
        let state = State {
            revision: revision.max(before.revision),
            compacted: compacted.max(before.compacted),
            digest: Digest {
                value: self.scratch.changed.value(),
                ..before.digest
            },
            ..before
        };
        state.save(store)?;
        self.compacted = state.compacted;
        Ok(())
    }

    /// Writes the final state. Members that imported different data end up with different digests.
    ///
    /// # Errors
    /// [`PageAccessError`](crate::pages::PageAccessError). The call can be retried.
    pub fn finish(&mut self, store: &mut impl Writer, other: &ImportedState) -> Outcome<()> {
        if self.compacted != NEVER_COMPACTED {
            CompactionProgress {
                finished: self.compacted,
                target: self.compacted,
                next: Revision::new(self.compacted, 0),
            }
            .save(store)?;
        }
        let (applied_index, applied_term) = other.applied;
        State {
            revision: other.revision,
            compacted: other.compacted,
            applied_index,
            applied_term,
            digest: Digest {
                since: applied_index,
                value: self.scratch.changed.value(),
            },
        }
        .save(store)
    }
}
