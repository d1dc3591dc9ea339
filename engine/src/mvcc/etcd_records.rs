//! History as etcd's bucket `key` holds it, for snapshots that etcd's tools can read.

use super::compact::DeadRowLookup;
use super::hash::{revision_of, stays};
use super::history::{changed_key, decode_revision_row, made_version};
use super::key_value::KeyValue;
use super::pieces::{next_change, seek_change};
use super::prefetch::with_blobs_ahead;
use super::revision::Revision;
use super::state::State;
use super::superseded_set::SupersededSet;
use crate::btree::{TreeId, View};
use crate::pages::Outcome;
use crate::rows::{Budget, Step};

/// One change.
#[derive(Clone, Copy, Debug)]
pub struct EtcdRecord<'a> {
    /// Its name.
    pub revision: Revision,
    /// Whether it deletes the key; there is nothing but the key then.
    pub is_tombstone: bool,
    /// The pair that it made. The value is left out if only lengths are asked for.
    pub pair: KeyValue<'a>,
}

/// Walks over the changes that a compaction leaves, whether or not their space was given back.
///
/// All slices must be given views of one root: pin it if the first slice does not finish.
#[derive(Debug)]
pub struct EtcdRecordsTask {
    reads_values: bool,
    superseded: SupersededSet,
    next: Revision,
    dead: DeadRowLookup,
}

impl EtcdRecordsTask {
    /// A walk that has not begun. Without values it needs no pages but those of the rows.
    #[must_use]
    pub fn new(reads_values: bool) -> Self {
        Self {
            reads_values,
            superseded: SupersededSet::default(),
            next: Revision::default(),
            dead: DeadRowLookup::default(),
        }
    }

    /// Goes on, and hands each change to `sink`, which says whether there may be another one before the next step.
    ///
    /// # Errors
    /// [`Stop`](crate::pages::Stop).
    pub fn step<V: View>(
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
        let mut cursor = view.cursor(TreeId::Revisions).for_long_walks();
        let mut entry = seek_change(&mut cursor, self.next)?;
        while let Some(here) = entry {
            if !budget.take() {
                return Ok(Step::Yield);
            }
            let (key, record) = (&*here.key()?, here.record());
            let revision = revision_of(key)?;
            let change = decode_revision_row(revision, record)?;
            let counts = stays(revision, &change, &state, &self.superseded)
                && (revision.main > state.compacted || !self.dead.contains(view, key)?);
            let mut goes_on = true;
            if counts {
                let key = changed_key(revision, record, &change)?;
                let version = made_version(revision, record, &change);
                let value;
                let mut pair = KeyValue {
                    key,
                    ..KeyValue::default()
                };
                if let Some(version) = &version {
                    pair = version.pair(key);
                    if self.reads_values {
                        value = version.value(view).map_err(|stop| {
                            with_blobs_ahead(cursor.clone(), stop, &mut |_| true)
                        })?;
                        pair.value = &value;
                    }
                }
                goes_on = sink(EtcdRecord {
                    revision,
                    is_tombstone: version.is_none(),
                    pair,
                });
            }
            self.next = Revision::new(revision.main, revision.sub + 1);
            if !goes_on {
                return Ok(Step::Yield);
            }
            entry = next_change(&mut cursor)?;
        }
        Ok(Step::Done(()))
    }
}
