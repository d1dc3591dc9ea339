//! Finishes a large range delete in the background, while later commands are applied.
//!
//! Once a command has only the rest of a range left to delete, its effect on the keys is known. A [`RangeTombstone`] makes that
//! effect visible at once, and the entry counts as applied. A later command may *overtake* the remaining work if neither can
//! observe the other. Responses, rows and digests are the same as if the commands had run one after another, so each member decides
//! for itself whether to do this.

use super::{Applied, Applier, ApplyTask, Work};
use crate::btree::{RangeTombstone, Store, TreeId, View};
use crate::command::{Body, Command, Interval, Operation, Txn};
use crate::lease;
use crate::mvcc::{Digest, Events, Mixer, State};
use crate::pages::Outcome;
use crate::rows::{Budget, Step};
use std::mem::swap;

/// The most entries that may overtake one delete. Each holds 40 bytes of memory until the delete ends.
const MAX_OVERTAKING_ENTRIES: usize = 100_000;

/// A delete or lease revocation of more keys than this does not overtake, because it would have to run in the foreground.
const MAX_OVERTAKING_KEYS: u64 = 1000;

/// The remaining work of a delete that has already taken effect.
#[derive(Debug)]
pub struct BackgroundDelete {
    task: ApplyTask,
    /// The applier's state and hash of changes as this command sees them, without the later commands.
    state: State,
    changed: Mixer,
    tombstone: RangeTombstone,
}

impl BackgroundDelete {
    /// Takes the task if it has deleted part of a range, has no further operations, and no other delete is in the background.
    /// The store may then be published.
    pub fn begin(
        task: &mut Option<ApplyTask>,
        applier: &mut Applier,
        store: &mut Store,
    ) -> Option<Self> {
        if store.range_tombstone().is_some() {
            return None;
        }
        let state = applier.state;
        let tombstone = range_tombstone(task.as_ref()?, state.revision + 1)?;
        let task = task.take()?;
        applier.state = State {
            revision: tombstone.revision,
            applied_index: task.index,
            applied_term: task.term,
            ..state
        };
        applier.postponed_digests = Some(Vec::new());
        store.set_range_tombstone(Some(tombstone.clone()));
        let changed = std::mem::take(&mut applier.scratch.changed);
        Some(Self {
            task,
            state,
            changed,
            tombstone,
        })
    }

    /// The task of the command.
    #[must_use]
    pub fn task(&self) -> &ApplyTask {
        &self.task
    }

    /// The index of the command's entry.
    #[must_use]
    pub fn index(&self) -> u64 {
        self.task.index
    }

    /// The main revision of the command.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.tombstone.revision
    }

    /// Whether `command` may be applied now. Otherwise it must wait until the delete is done, and so must all commands after it.
    ///
    /// # Errors
    /// [`PageAccessError`](crate::pages::PageAccessError) if pages must be loaded first, or if data is corrupt.
    pub fn admits(&self, applier: &Applier, view: &impl View, command: &[u8]) -> Outcome<bool> {
        if applier.postponed_digests.as_ref().map_or(0, Vec::len) >= MAX_OVERTAKING_ENTRIES {
            return Ok(false);
        }
        match Command::parse(command).map(|command| command.body) {
            Ok(Body::Put(put)) => Ok(!self.tombstone.contains(put.key)),
            Ok(Body::DeleteRange(delete)) => self.admits_delete(view, delete.interval()),
            Ok(Body::Txn(txn)) => self.admits_txn(view, &txn),
            // The delete has already been authorized.
            Ok(Body::LeaseGrant(_) | Body::Auth(_)) => Ok(true),
            Ok(Body::LeaseRevoke(revoke)) => self.admits_revoke(view, revoke.id),
            // The delete depends on the compacted revision and the alarms. The other commands are rare.
            _ => Ok(false),
        }
    }

    /// Runs one slice, and returns the command's result once it is done. A later command may be partly applied at the time.
    ///
    /// The last slice calls `on_digest` with the index and digest of this entry, and then of each entry that overtook it.
    ///
    /// # Errors
    /// As for [`ApplyTask::step`], except that missing pages or space do not prevent publishing the store.
    pub fn step(
        &mut self,
        applier: &mut Applier,
        store: &mut Store,
        budget: &mut Budget,
        events: &mut Events,
        mut on_digest: impl FnMut(u64, Digest),
    ) -> Outcome<Option<Applied>> {
        let postponed = applier.postponed_digests.take();
        self.swap_state(applier);
        let step = self.task.step(applier, store, budget, events);
        self.swap_state(applier);
        applier.postponed_digests = postponed;
        let applied = match step? {
            Step::Done(applied) => applied,
            Step::Yield => return Ok(None),
            Step::Refused(refusal) => {
                unreachable!("a partly applied delete was refused: {refusal}")
            }
        };
        applier.state.digest = self.state.digest;
        on_digest(self.task.index, applier.state.digest);
        for input in applier.postponed_digests.take().into_iter().flatten() {
            input.add_to(&mut applier.state.digest);
            on_digest(input.index, applier.state.digest);
        }
        store.set_range_tombstone(None);
        Ok(Some(applied))
    }

    fn swap_state(&mut self, applier: &mut Applier) {
        swap(&mut self.state, &mut applier.state);
        swap(&mut self.changed, &mut applier.scratch.changed);
    }

    fn is_disjoint(&self, interval: Interval<'_>) -> bool {
        match interval {
            Interval::Key(key) => !self.tombstone.contains(key),
            Interval::Range(from, to) => self.tombstone.intersect(from, Some(to)).is_none(),
            Interval::From(from) => self.tombstone.intersect(from, None).is_none(),
        }
    }

    /// Whether the lease has few keys, and none in the range.
    fn admits_revoke(&self, view: &impl View, id: i64) -> Outcome<bool> {
        let prefix = lease::lease_row_key(id);
        let next_lease = id.cast_unsigned().checked_add(1).map(u64::to_be_bytes);
        let end = next_lease.as_ref().map(|key| &key[..]);
        if view.count_live(TreeId::LeaseKeys, &prefix, end)? > MAX_OVERTAKING_KEYS {
            return Ok(false);
        }
        let start = [&prefix[..], &self.tombstone.start].concat();
        let Some(entry) = view.cursor(TreeId::LeaseKeys).seek(&start)? else {
            return Ok(true);
        };
        let attachment = entry.key()?;
        let key = attachment.strip_prefix(&prefix[..]);
        Ok(!key.is_some_and(|key| self.tombstone.contains(key)))
    }

    fn admits_delete(&self, view: &impl View, interval: Interval<'_>) -> Outcome<bool> {
        let keys = match interval {
            _ if interval.is_empty() => 0,
            Interval::Key(_) => 1,
            Interval::Range(from, to) => view.count_live(TreeId::Keys, from, Some(to))?,
            Interval::From(from) => view.count_live(TreeId::Keys, from, None)?,
        };
        Ok(keys <= MAX_OVERTAKING_KEYS && self.is_disjoint(interval))
    }

    fn admits_txn(&self, view: &impl View, txn: &Txn<'_>) -> Outcome<bool> {
        for operation in txn.success.iter().chain(&txn.failure) {
            let is_admitted = match operation {
                Operation::Range(range) => self.is_disjoint(range.interval()),
                Operation::Put(put) => !self.tombstone.contains(put.key),
                Operation::DeleteRange(delete) => self.admits_delete(view, delete.interval())?,
                Operation::Txn(nested) => self.admits_txn(view, nested)?,
                Operation::Unset => true,
            };
            if !is_admitted {
                return Ok(false);
            }
        }
        let mut compared = txn.compares.iter().map(|compare| compare.interval());
        Ok(compared.all(|interval| self.is_disjoint(interval)))
    }
}

/// The range tombstone that stands for all remaining work of the task, if one can.
fn range_tombstone(task: &ApplyTask, revision: i64) -> Option<RangeTombstone> {
    let covering = |interval: Interval<'_>| {
        let end = match interval {
            Interval::Key(_) => return None,
            Interval::Range(_, end) => Some(end.to_vec()),
            Interval::From(_) => None,
        };
        Some(RangeTombstone {
            start: interval.start().to_vec(),
            end,
            revision,
        })
    };
    match &task.work {
        Work::DeleteRange(delete) if delete.deletes.deleted() > 0 => {
            covering(Interval::new(&delete.key, &delete.range_end))
        }
        Work::Txn(txn) => txn.with_final_delete(&task.command, covering)?,
        _ => None,
    }
}
