//! Finds the key-values of a range in response order, and counts its keys. It reads values only to sort by them.

use super::count::Count;
use super::history::{ReadPoint, Version};
use super::sorted::{RangeSorter, SortMemory};
use super::walk::{Flow, Walk, WalkCounts, WalkSpec, single_version};
use crate::btree::View;
use crate::command::{Interval, RangeRequest, SortOrder, SortTarget};
use crate::pages::Outcome;
use crate::rows::{Budget, Refusal, Step};

/// The fields of a range response other than its key-values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RangeSummary {
    /// The current revision when the range started, for the response header.
    pub revision: i64,
    /// The number of keys in the range, ignoring limit and filters. With
    /// [`RangeTask::without_total`](super::RangeTask::without_total), it is exact only if `more` is false.
    pub count: i64,
    /// Whether the limit excluded key-values.
    pub more: bool,
}

/// How far the search for the key-values has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Finding {
    #[default]
    Unfinished,
    /// All key-values are found, and the limit excluded none.
    Complete,
    /// The limit excluded key-values.
    Limited,
}

impl Finding {
    fn finished(has_more: bool) -> Finding {
        if has_more {
            Finding::Limited
        } else {
            Finding::Complete
        }
    }
}

/// The progress of a search, kept between slices (bounded steps).
#[derive(Debug, Default)]
pub(super) struct RangeSearch {
    /// Whether the keys beyond the limit are left uncounted.
    pub(super) skips_total: bool,
    pub(super) known_total: Option<i64>,
    /// The bytes of whole values that a sort by value may hold.
    pub(super) sort_value_bytes: usize,
    /// The revision that counts as the current one, if the caller fixed it before the first slice.
    pub(super) as_of: Option<i64>,
    pinned: Option<PinnedRevisions>,
    walk: Walk,
    counts: WalkCounts,
    sorter: Option<Box<RangeSorter>>,
    finding: Finding,
    count: Count,
}

/// The current revision and the revision to read at, both fixed by the first slice.
#[derive(Clone, Copy, Debug)]
pub(super) struct PinnedRevisions {
    current: i64,
    pub(super) at: i64,
}

impl RangeSearch {
    /// A search for the key-values that this one has yet to find. A sort must not have begun.
    pub(super) fn remainder(&self) -> Self {
        assert!(self.sorter.is_none(), "a sort cannot be resumed twice");
        Self {
            walk: self.walk.clone(),
            counts: self.counts,
            finding: self.finding,
            ..self.repetition()
        }
    }

    /// A search for all key-values of this one.
    pub(super) fn repetition(&self) -> Self {
        Self {
            skips_total: true,
            ..Self::default()
        }
    }

    pub(super) fn sort_memory(&self) -> SortMemory {
        self.sorter
            .as_ref()
            .map(|sorter| sorter.memory)
            .unwrap_or_default()
    }

    /// Frees the memory of a sort that has passed on no key yet. The next slice starts again, at the same revision.
    pub(super) fn restart_sort(&mut self) {
        (self.sorter, self.walk, self.counts) = Default::default();
    }

    /// The memory of a search that does not sort.
    pub(super) fn memory(&self) -> usize {
        size_of::<Self>() + self.walk.memory()
    }

    /// Fixes the revision in the first slice, and checks in every slice that it has not been compacted.
    pub(super) fn pin(
        &mut self,
        request: &RangeRequest<'_>,
        ReadPoint { current, compacted }: ReadPoint,
    ) -> Result<PinnedRevisions, Refusal> {
        let current = self.as_of.unwrap_or(current);
        let pinned = match (self.pinned, request.revision) {
            (Some(pinned), _) => pinned,
            (None, at) if at > current => return Err(Refusal::FutureRevision { current }),
            (None, at) => PinnedRevisions {
                current,
                at: if at <= 0 { current } else { at },
            },
        };
        if pinned.at < compacted {
            return Err(Refusal::Compacted { compacted });
        }
        self.pinned = Some(pinned);
        Ok(pinned)
    }

    /// Runs one slice, and passes each key and its version to `sink`. If `sink` fails, the next slice repeats that key.
    pub(super) fn step<V: View>(
        &mut self,
        view: &V,
        request: &RangeRequest<'_>,
        point: ReadPoint,
        budget: &mut Budget,
        sink: &mut dyn FnMut(&[u8], &Version<'_>) -> Outcome<()>,
    ) -> Outcome<Step<RangeSummary>> {
        let pinned = match self.pin(request, point) {
            Ok(pinned) => pinned,
            Err(refusal) => return Ok(Step::Refused(refusal)),
        };
        let spec = WalkSpec {
            interval: request.interval(),
            backward: request.sort_target == SortTarget::Key
                && request.sort_order == SortOrder::Descend,
            at: pinned.at,
            point,
        };

        // The count may take further slices, which must not pass the key-values to `sink` again.
        if !request.count_only && self.finding == Finding::Unfinished {
            self.finding = self.find(view, request, &spec, budget, sink)?;
            if self.finding == Finding::Unfinished {
                return Ok(Step::Yield);
            }
        }

        // A walk that has reached the end of the range has already counted its keys.
        let has_unvisited_keys =
            self.counts.stopped_early && !self.skips_total && self.known_total.is_none();
        let count = if request.count_only || has_unvisited_keys {
            match self.count.step(view, &spec, budget)? {
                Step::Done(count) => count,
                Step::Refused(refusal) => return Ok(Step::Refused(refusal)),
                Step::Yield => return Ok(Step::Yield),
            }
        } else {
            let is_range = !matches!(spec.interval, Interval::Key(_));
            let known_total = self.known_total.filter(|_| is_range);
            known_total.unwrap_or(self.counts.visited)
        };

        // Their positions are copies of keys, which a response that is never read would keep.
        self.walk = Walk::default();
        self.count = Count::default();
        Ok(Step::Done(RangeSummary {
            revision: pinned.current,
            count,
            more: self.finding == Finding::Limited,
        }))
    }

    /// Passes key-values to `sink` until all are found or the budget runs out.
    fn find<V: View>(
        &mut self,
        view: &V,
        request: &RangeRequest<'_>,
        spec: &WalkSpec<'_>,
        budget: &mut Budget,
        sink: &mut dyn FnMut(&[u8], &Version<'_>) -> Outcome<()>,
    ) -> Outcome<Finding> {
        let walk = &mut self.walk;
        let counts = &mut self.counts;

        // The tree is in key order. Any other order is known only after the whole range has been walked.
        if request.sort_target != SortTarget::Key && !matches!(spec.interval, Interval::Key(_)) {
            let new = || Box::new(RangeSorter::new(request, self.sort_value_bytes));
            let sorter = self.sorter.get_or_insert_with(new);
            if !sorter.collect(view, request, spec, walk, counts, budget)?
                || !sorter.emit(request.sort_target, budget, sink)?
            {
                return Ok(Finding::Unfinished);
            }
            let finding = Finding::finished(sorter.more());
            self.sorter = None;
            return Ok(finding);
        }

        let mut visit = |key: &[u8], version: &Version<'_>| {
            if request.passes_filters(version.create, version.modified.main) {
                // The walk stops at the first match beyond the limit, which proves that there are more.
                if request.limit > 0 && counts.matched == request.limit {
                    counts.stopped_early = true;
                    return Ok(Flow::Stop);
                }
                // The counters change afterwards, because the key is repeated if `sink` fails.
                sink(key, version)?;
                counts.matched += 1;
            }
            counts.visited += 1;
            Ok(Flow::Continue)
        };

        if let Interval::Key(key) = spec.interval {
            if let Some(version) = single_version(view, key, spec.at, spec.point)? {
                visit(key, &version)?;
            }
            return Ok(Finding::Complete);
        }

        let step = walk.step(view, spec, budget, &mut |_, key, version| {
            visit(key, &version)
        })?;
        if step == Step::Yield {
            return Ok(Finding::Unfinished);
        }
        Ok(Finding::finished(counts.stopped_early))
    }
}
