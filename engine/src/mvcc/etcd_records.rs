//! Exports the history as the records of etcd's `key` bucket, for snapshots that etcd's tools can read.

use super::compact::DeadRowLookup;
use super::history::{changed_key, created_version, decode_revision_row, revision_of};
use super::key_value::KeyValue;
use super::pieces::{next_change, seek_change};
use super::prefetch::with_blob_prefetch;
use super::revision::Revision;
use super::state::State;
use super::superseded_set::{SupersededSet, survives_compaction};
use crate::btree::{TreeId, View};
use crate::pages::Outcome;
use crate::rows::{Budget, Step};

/// One change of a key.
#[derive(Clone, Copy, Debug)]
pub struct EtcdRecord<'a> {
    /// The revision of the change.
    pub revision: Revision,
    /// Whether the change deletes the key. In that case only `pair.key` is set.
    pub is_tombstone: bool,
    /// The resulting key-value. Its value is empty if only lengths were requested.
    pub pair: KeyValue<'a>,
}

/// Iterates over the changes that survive compaction, regardless of how much space has been reclaimed.
///
/// The task runs in slices (bounded steps), which must all see the same state of the store. Pin that state if the first slice does
/// not finish.
#[derive(Debug)]
pub struct EtcdRecordsTask {
    reads_values: bool,
    superseded: SupersededSet,
    next: Revision,
    dead: DeadRowLookup,
}

impl EtcdRecordsTask {
    /// Creates a task. Unless `reads_values` is set, it reports only the lengths of values and does not read their overflow pages.
    #[must_use]
    pub fn new(reads_values: bool) -> Self {
        Self {
            reads_values,
            superseded: SupersededSet::default(),
            next: Revision::default(),
            dead: DeadRowLookup::default(),
        }
    }

    /// Does as much of the work as `budget` allows (one slice), and passes each change to `sink`, which returns false to end the
    /// slice.
    ///
    /// # Errors
    /// [`PageAccessError`](crate::pages::PageAccessError) if pages must be loaded first, or if data is corrupt.
    pub fn step<V: View>(
        &mut self,
        view: &V,
        budget: &mut Budget,
        sink: &mut dyn FnMut(EtcdRecord<'_>) -> bool,
    ) -> Outcome<Step<()>> {
        self.scan(view, budget, sink)
            .map_err(|error| error.in_full_scan(TreeId::Revisions))
    }

    fn scan<V: View>(
        &mut self,
        view: &V,
        budget: &mut Budget,
        sink: &mut dyn FnMut(EtcdRecord<'_>) -> bool,
    ) -> Outcome<Step<()>> {
        let state = State::load(view)?;
        let superseded = &mut self.superseded;
        if !superseded.gather(view, &state, state.compacted, budget)? {
            return Ok(Step::Yield);
        }
        let mut cursor = view.cursor(TreeId::Revisions).for_full_scan();
        let mut entry = seek_change(&mut cursor, self.next)?;
        while let Some(current_entry) = entry {
            if !budget.take() {
                return Ok(Step::Yield);
            }
            let (key, record) = (&*current_entry.key()?, current_entry.record());
            let revision = revision_of(key)?;
            let change = decode_revision_row(revision, record)?;
            let is_included = survives_compaction(revision, &change, &state, &self.superseded)
                && (revision.main > state.compacted || !self.dead.contains(view, key)?);
            let mut continues = true;
            if is_included {
                let key = &*changed_key(view, revision, record, &change)?;
                let version = created_version(revision, record, &change);
                let value;
                let mut pair = KeyValue {
                    key,
                    ..KeyValue::default()
                };
                if let Some(version) = &version {
                    pair = version.key_value(key);
                    if self.reads_values {
                        value = version.value(view).map_err(|error| {
                            with_blob_prefetch(cursor.clone(), error, &mut |_| true)
                        })?;
                        pair.value = &value;
                    }
                }
                continues = sink(EtcdRecord {
                    revision,
                    is_tombstone: version.is_none(),
                    pair,
                });
            }
            self.next = Revision::new(revision.main, revision.sub + 1);
            if !continues {
                return Ok(Step::Yield);
            }
            entry = next_change(&mut cursor)?;
        }
        Ok(Step::Done(()))
    }
}
