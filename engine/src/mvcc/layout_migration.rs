//! Giving the keys of a store that has become large their places in `facts`.
//!
//! It happens once, in the order of keys, so that the facts of neighbours lie together. From its beginning on, keys that are
//! created get theirs at once. The places are named by the revision at which it began, and numbers from 1 on as sub revisions: no
//! key was given a place at that revision before, since there were none.
//!
//! How far it has come is noted in the store before the first place is given, and after each slice. The note may lag behind, as
//! where a disk is full: whoever goes on from there meets all keys that were given a place since, and none without one before the
//! last of them. Deleted ones count too, as they keep their places. The note:
//!
//! ```text
//! revision at which it began, the next number, 0 when all is done (8 bytes little-endian each); the key behind which it goes on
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

/// Keys gathered at once; nothing can be changed while a cursor stands in the tree.
const BATCH: usize = 64;

/// How far it has come.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Progress {
    began: i64,
    /// The number of the next place; 0 when all keys have one.
    next: i64,
    /// The last key that was dealt with; empty at first.
    last_key: Vec<u8>,
}

impl Progress {
    /// `None` if it has never begun, or all that it did is gone again.
    fn load(view: &impl View) -> Outcome<Option<Self>> {
        let Some(record) = view.get(TreeId::Meta, PROGRESS_KEY)? else {
            return Ok(None);
        };
        let mut reader = RowReader::new(record.inline());
        let (Some(began), Some(next)) = (reader.word(), reader.word()) else {
            return bad_record(TreeId::Meta, PROGRESS_KEY, "it is cut short");
        };
        let last_key = record.blob()?.unwrap_or_default().to_vec();
        let progress = Progress {
            began,
            next,
            last_key,
        };
        Ok(key_metadata::is_separate(view)?.then_some(progress))
    }

    fn save(&self, store: &mut impl Writer) -> Outcome<()> {
        let words = [self.began, self.next].map(i64::to_le_bytes);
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

/// It may be dropped at any time and a new one made.
#[derive(Debug, Default)]
pub struct LayoutMigrationTask {
    progress: Option<Progress>,
    saved: Option<Progress>,
    /// Keys to be dealt with, in order.
    keys: Vec<Box<[u8]>>,
    done: usize,
    row: Vec<u8>,
    scratch: Vec<u8>,
}

impl LayoutMigrationTask {
    /// A task that knows nothing yet.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Whether there are keys that were never looked at, in a store that has so many or once had.
    ///
    /// # Errors
    /// [`Stop`](crate::pages::Stop).
    pub fn is_due(view: &impl View, least: u64) -> Outcome<bool> {
        match Progress::load(view)? {
            Some(progress) => Ok(progress.next > 0),
            None => Ok(view.count_live(TreeId::Keys, &[], None)? >= least),
        }
    }

    /// Whether this row of `meta` tells how far it has come, which is of no use to others.
    pub(crate) fn is_progress(key: &[u8]) -> bool {
        key == PROGRESS_KEY
    }

    /// Goes on; done when each key has its place. What it did is part of the next published root.
    ///
    /// # Errors
    /// [`Stop`](crate::pages::Stop).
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
        // If this fails it lags behind, which does no harm: see the module.
        if self.saved.as_ref() != Some(progress) {
            progress.save(store)?;
            self.saved = Some(progress.clone());
        }
        outcome
    }

    /// Notes the beginning, and fills the first place for whoever will get it: from now on each new key has a place.
    fn begin<W: Writer>(&mut self, store: &mut W) -> Outcome<Progress> {
        let progress = Progress {
            began: State::load(store)?.revision,
            next: 1,
            last_key: Vec::new(),
        };
        progress.save(store)?;
        let first = Revision::new(progress.began, progress.next);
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
                let slot = Revision::new(progress.began, progress.next);
                let taken = assign_slot(store, key, slot, (&mut self.row, &mut self.scratch))?;
                if let Some(taken) = taken.filter(|taken| taken.main == slot.main) {
                    progress.next = progress.next.max(taken.sub + 1);
                }
                // Without their facts, and with a stem, the keys of several leaves fit into one.
                store.pack(TreeId::Keys, key)?;
                progress.last_key.clear();
                progress.last_key.extend_from_slice(key);
                self.done += 1;
            }
            if !self.gather(store, &progress.last_key)? {
                // Nobody has got the place that was filled first, or a key was deleted between the writing of its facts and that
                // of its row.
                key_metadata::remove(store, Revision::new(progress.began, progress.next))?;
                (progress.next, progress.last_key) = (0, Vec::new());
            }
        }
        Ok(Step::Done(()))
    }

    /// Gathers the next keys, deleted ones too; false if there are none.
    fn gather(&mut self, view: &impl View, last_key: &[u8]) -> Outcome<bool> {
        self.keys.clear();
        self.done = 0;
        let mut cursor = view.cursor(TreeId::Keys);
        let mut next = || -> Outcome<bool> {
            let mut entry = cursor.seek(last_key)?;
            while let Some(here) = entry
                && self.keys.len() < BATCH
            {
                let key = here.key()?;
                if *key > *last_key {
                    self.keys.push(key.into());
                }
                entry = cursor.next()?;
            }
            Ok(!self.keys.is_empty())
        };
        match next() {
            // What was gathered before a page was missing is a batch too.
            Err(_) if !self.keys.is_empty() => Ok(true),
            gathered => gathered,
        }
    }
}

/// Moves the facts of a key to `slot`, unless they stand apart already or it does not exist any more. Gives its place.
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
