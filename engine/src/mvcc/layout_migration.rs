//! Migration to the large-store layout: assigns each existing key a slot in the key metadata tree (`facts`).
//!
//! The migration runs once, in key order, so that neighbouring keys get neighbouring slots. Keys created after it starts get a slot
//! immediately. The assigned slots have the revision at which the migration started as their main revision, and sub revisions that
//! count up from one. They cannot collide with other slots, because none existed at that revision.
//!
//! Progress is saved before the first slot is assigned and after each slice (bounded step). The saved progress may lag, for example
//! if the disk is full. That is safe: before a resumed migration reaches a key without a slot, it passes all keys that got a slot
//! after the last save, and continues after their slot numbers. This includes deleted keys, which keep their slots. The progress
//! row is:
//!
//! ```text
//! inline  start revision, next slot number or 0 when finished (8 bytes little-endian each)
//! blob    the last key processed
//! ```

use super::history::slot_of;
use super::key_metadata;
use super::key_row::{KeyRow, encode_slot};
use super::revision::Revision;
use super::state::State;
use crate::btree::{TreeId, View};
use crate::pages::Outcome;
use crate::rows::{Budget, RowReader, Step, Writer, bad_record};

const PROGRESS_KEY: &[u8] = b"facts";

/// Keys read per batch. Batches are needed because the tree cannot be modified while a cursor is open.
const BATCH_KEYS: usize = 64;

/// The progress of the migration.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Progress {
    start_revision: i64,
    /// The number of the next slot, or 0 once all keys have one.
    next: i64,
    /// The last key processed. Initially empty.
    last_key: Vec<u8>,
}

impl Progress {
    /// Returns `None` if the migration never started, or if all slots have since been removed.
    fn load(view: &impl View) -> Outcome<Option<Self>> {
        let Some(record) = view.get(TreeId::Meta, PROGRESS_KEY)? else {
            return Ok(None);
        };
        let mut reader = RowReader::new(record.inline());
        let (Some(start_revision), Some(next)) = (reader.word(), reader.word()) else {
            return bad_record(TreeId::Meta, PROGRESS_KEY, "it is truncated");
        };
        let last_key = record.blob()?.unwrap_or_default().to_vec();
        let progress = Progress {
            start_revision,
            next,
            last_key,
        };
        Ok(key_metadata::is_separate(view)?.then_some(progress))
    }

    fn save(&self, store: &mut impl Writer) -> Outcome<()> {
        let words = [self.start_revision, self.next].map(i64::to_le_bytes);
        let last_key = Some(&self.last_key[..]);
        store.insert(
            TreeId::Meta,
            PROGRESS_KEY,
            words.as_flattened(),
            last_key,
            true,
        )
    }
}

/// Migrates a store to the large-store layout, in slices. The task can be dropped at any time, and a new one resumes the work.
#[derive(Debug, Default)]
pub struct LayoutMigrationTask {
    progress: Option<Progress>,
    saved: Option<Progress>,
    /// The current batch of keys, in order.
    keys: Vec<Box<[u8]>>,
    done: usize,
    row: Vec<u8>,
    scratch: Vec<u8>,
}

impl LayoutMigrationTask {
    /// Creates a task. It loads its progress in the first step.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Whether a migration is unfinished, or should start because the store has at least `min_keys` keys.
    ///
    /// # Errors
    /// [`PageAccessError`](crate::pages::PageAccessError) if pages must be loaded first, or if data is corrupt.
    pub fn is_due(view: &impl View, min_keys: u64) -> Outcome<bool> {
        match Progress::load(view)? {
            Some(progress) => Ok(progress.next > 0),
            None => Ok(view.count_live(TreeId::Keys, &[], None)? >= min_keys),
        }
    }

    /// Whether this is the key of the progress row in `meta`, which is local to this member.
    pub(crate) fn is_progress(key: &[u8]) -> bool {
        key == PROGRESS_KEY
    }

    /// Runs one slice: as much of the work as `budget` allows. The task is done when every key has a slot. Readers see its changes
    /// after the store's next publication.
    ///
    /// # Errors
    /// [`PageAccessError`](crate::pages::PageAccessError) if pages must be loaded, the file must grow or data is corrupt.
    pub fn step<W: Writer>(&mut self, store: &mut W, budget: &mut Budget) -> Outcome<Step<()>> {
        let mut progress = match self.progress.take() {
            Some(progress) => progress,
            None => {
                self.saved = Progress::load(store)?;
                match &self.saved {
                    Some(progress) => progress.clone(),
                    None => self.begin(store)?,
                }
            }
        };
        let outcome = self.work(store, &mut progress, budget);
        let progress = self.progress.insert(progress);
        // If this fails, the saved progress lags. The module comment explains why that is safe.
        if self.saved.as_ref() != Some(progress) {
            progress.save(store)?;
            self.saved = Some(progress.clone());
        }
        outcome
    }

    /// Records the start and puts a placeholder in the first slot. That makes `facts` non-empty, so every new key now gets a slot.
    fn begin<W: Writer>(&mut self, store: &mut W) -> Outcome<Progress> {
        let progress = Progress {
            start_revision: State::load(store)?.revision,
            next: 1,
            last_key: Vec::new(),
        };
        progress.save(store)?;
        let first = Revision::new(progress.start_revision, progress.next);
        key_metadata::put(store, first, &[], &mut self.scratch)?;
        self.saved = Some(progress.clone());
        Ok(progress)
    }

    fn work<W: Writer>(
        &mut self,
        store: &mut W,
        progress: &mut Progress,
        budget: &mut Budget,
    ) -> Outcome<Step<()>> {
        while progress.next > 0 {
            while let Some(key) = self.keys.get(self.done) {
                if !budget.take() {
                    return Ok(Step::Yield);
                }
                let slot = Revision::new(progress.start_revision, progress.next);
                let taken = assign_slot(store, key, slot, (&mut self.row, &mut self.scratch))?;
                if let Some(taken) = taken.filter(|taken| taken.main == slot.main) {
                    progress.next = progress.next.max(taken.sub + 1);
                }
                // Without their metadata and with prefix compression, the keys of several leaves fit into one.
                store.pack(TreeId::Keys, key)?;
                progress.last_key.clear();
                progress.last_key.extend_from_slice(key);
                self.done += 1;
            }
            if !self.gather(store, &progress.last_key)? {
                // Clear the next slot, which may be occupied although no key owns it. That happens if it still holds the
                // placeholder, or if a key was deleted after its metadata was written but before its row was.
                key_metadata::remove(store, Revision::new(progress.start_revision, progress.next))?;
                (progress.next, progress.last_key) = (0, Vec::new());
            }
        }
        Ok(Step::Done(()))
    }

    /// Reads the next batch of keys, including deleted ones. Returns false if none are left.
    fn gather(&mut self, view: &impl View, last_key: &[u8]) -> Outcome<bool> {
        self.keys.clear();
        self.done = 0;
        let mut cursor = view.cursor(TreeId::Keys).for_full_scan();
        let mut next = || -> Outcome<bool> {
            let mut entry = cursor.seek(last_key)?;
            while let Some(current_entry) = entry
                && self.keys.len() < BATCH_KEYS
            {
                let key = current_entry.key()?;
                if *key > *last_key {
                    self.keys.push(key.into());
                }
                entry = cursor.next()?;
            }
            Ok(!self.keys.is_empty())
        };
        match next() {
            // If the scan stopped at a page that is not in memory, continue with the keys read so far.
            Err(_) if !self.keys.is_empty() => Ok(true),
            gathered => gathered,
        }
    }
}

/// Moves a key's metadata to `slot`, unless the key already has a slot or has been deleted. Returns the key's slot, if any.
fn assign_slot(
    store: &mut impl Writer,
    key: &[u8],
    slot: Revision,
    (row, scratch): (&mut Vec<u8>, &mut Vec<u8>),
) -> Outcome<Option<Revision>> {
    let Some(record) = store.get(TreeId::Keys, key)? else {
        return Ok(None);
    };
    if !record.live() {
        return Ok(KeyRow::decode(record.inline()).and_then(|row| row.slot));
    }
    let taken = slot_of(record);
    if taken.is_some() {
        return Ok(taken);
    }
    row.clear();
    row.extend_from_slice(record.inline());
    key_metadata::put(store, slot, row, scratch)?;
    row.clear();
    encode_slot(slot, row);
    store.insert(TreeId::Keys, key, row, None, true)?;
    Ok(Some(slot))
}
