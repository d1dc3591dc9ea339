//! Counting the keys in a range at a given revision.

use super::history::{changed_key, decode_revision_row};
use super::revision::Revision;
use super::revision_row::{ChangeKind, RevisionRow};
use super::walk::{Flow, Walk, WalkSpec, single_version};
use crate::btree::{Record, TreeId, View};
use crate::command::Interval;
use crate::pages::Outcome;
use crate::rows::{Budget, Step, bad_record};

/// Looking up an older version costs about as much as reading this many consecutive changes.
const CHANGES_PER_LOOKUP: u64 = 8;

/// Counts keys, in slices (bounded steps).
///
/// At the current revision, the tree's subtree counts give the result. For an older revision there are two strategies. The first
/// walks the keys and looks up each one at that revision. The second takes the current count and undoes the creations and deletions
/// since then, skipping updates. The subtree counts are used to pick the cheaper strategy. They exclude tombstones, so a walk can
/// turn out to be more expensive than estimated. It is then abandoned for the second strategy.
#[derive(Debug, Default)]
pub(crate) struct Count {
    strategy: Strategy,
}

#[derive(Debug, Default)]
enum Strategy {
    #[default]
    Undecided,
    Walk {
        walk: Walk,
        found: i64,
        rows_limit: u64,
    },
    Changes {
        next: Revision,
        last: i64,
        count: i64,
    },
}

impl Count {
    pub(crate) fn step<V: View>(
        &mut self,
        view: &V,
        spec: &WalkSpec<'_>,
        budget: &mut Budget,
    ) -> Outcome<Step<i64>> {
        if let Interval::Key(key) = spec.interval {
            let version = single_version(view, key, spec.at, spec.point)?;
            return Ok(Step::Done(i64::from(version.is_some())));
        }
        if matches!(self.strategy, Strategy::Undecided) {
            let now = count_now(view, &spec.interval)?;
            if spec.reads_current() {
                return Ok(Step::Done(now));
            }
            self.decide(view, spec, now)?;
        }
        if let Strategy::Walk { rows_limit, .. } = self.strategy
            && let Some(step) = self.walk(view, spec, rows_limit, budget)?
        {
            return Ok(step);
        }
        self.undo_changes(view, spec, budget)
    }

    fn decide<V: View>(&mut self, view: &V, spec: &WalkSpec<'_>, now: i64) -> Outcome<()> {
        let since = Revision::new(spec.at + 1, 0).key();
        let changes = view.count_live(TreeId::Revisions, &since, None)?;
        let lookups = now.unsigned_abs().saturating_mul(CHANGES_PER_LOOKUP);
        self.strategy = if lookups < changes {
            Strategy::Walk {
                walk: Walk::default(),
                found: 0,
                rows_limit: changes,
            }
        } else {
            self.changes_since(spec, now)
        };
        Ok(())
    }

    fn changes_since(&self, spec: &WalkSpec<'_>, now: i64) -> Strategy {
        Strategy::Changes {
            next: Revision::new(spec.at + 1, 0),
            last: spec.point.current,
            count: now,
        }
    }

    /// Returns `None` if the walk was abandoned.
    fn walk<V: View>(
        &mut self,
        view: &V,
        spec: &WalkSpec<'_>,
        rows_limit: u64,
        budget: &mut Budget,
    ) -> Outcome<Option<Step<i64>>> {
        let Strategy::Walk { walk, found, .. } = &mut self.strategy else {
            return Ok(None);
        };
        while walk.rows <= rows_limit {
            // Use small slices, so that `rows_limit` is checked regularly.
            let mut slice = Budget::new(budget.left().min(1024));
            let step = walk.step(view, spec, &mut slice, &mut |_, _, _| {
                *found += 1;
                Ok(Flow::Continue)
            })?;
            if let Step::Done(_) = step {
                return Ok(Some(Step::Done(*found)));
            }
            if !budget.take_up_to(1024) {
                return Ok(Some(Step::Yield));
            }
        }
        let now = count_now(view, &spec.interval)?;
        self.strategy = self.changes_since(spec, now);
        Ok(None)
    }

    fn undo_changes<V: View>(
        &mut self,
        view: &V,
        spec: &WalkSpec<'_>,
        budget: &mut Budget,
    ) -> Outcome<Step<i64>> {
        let Strategy::Changes { next, last, count } = &mut self.strategy else {
            unreachable!("the strategy must be Strategy::Changes");
        };
        let mut cursor = view.cursor(TreeId::Revisions);
        let mut entry = cursor.seek_live(&next.key())?;
        while let Some(current_entry) = entry {
            let key = &*current_entry.key()?;
            let Some(revision) = Revision::from_key(key) else {
                return bad_record(TreeId::Revisions, key, "the key is not a revision");
            };
            if revision.main > *last {
                break;
            }
            if !budget.take() {
                return Ok(Step::Yield);
            }
            if !RevisionRow::is_update(current_entry.record().inline()) {
                *count += effect(view, spec, revision, current_entry.record())?;
            }
            *next = Revision::new(revision.main, revision.sub + 1);
            entry = cursor.next_live()?;
        }
        Ok(Step::Done(*count))
    }
}

/// The amount to add to a count to undo this change.
fn effect<'v>(
    view: &'v impl View,
    spec: &WalkSpec<'_>,
    revision: Revision,
    record: Record<'v>,
) -> Outcome<i64> {
    let change = decode_revision_row(revision, record)?;
    if !spec
        .interval
        .contains(&changed_key(view, revision, record, &change)?)
    {
        return Ok(0);
    }
    Ok(match change.kind {
        ChangeKind::Create => -1,
        ChangeKind::Put => 0,
        ChangeKind::Delete => 1,
    })
}

/// The number of keys in the range at the current revision.
fn count_now<V: View>(view: &V, interval: &Interval<'_>) -> Outcome<i64> {
    let (from, to) = match *interval {
        Interval::Range(from, to) if from >= to => return Ok(0),
        Interval::Range(from, to) => (from, Some(to)),
        Interval::From(from) => (from, None),
        Interval::Key(_) => unreachable!("expected a key range, got a single key"),
    };
    let count = view.count_live(TreeId::Keys, from, to)?;
    Ok(i64::try_from(count).unwrap_or(i64::MAX))
}
