//! Ranges that are sorted by something other than the key.
//!
//! Key-values are collected with their metadata and merge-sorted in slices (bounded steps). A sort by value keeps whole values as far
//! as the caller allows. If the request has a limit, at most three times that many key-values stay in memory between slices. Ties are
//! returned in key order, although etcd guarantees no order for them.

use std::collections::VecDeque;

use super::history::Version;
use super::sort_candidate::{Candidate, sort_bytes};
use super::walk::{Flow, Walk, WalkCounts, WalkSpec};
use crate::btree::View;
use crate::command::{RangeRequest, SortOrder, SortTarget};
use crate::pages::Outcome;
use crate::rows::{Budget, Step};

/// The memory that a sort holds.
#[derive(Clone, Copy, Debug, Default)]
pub struct SortMemory {
    /// The bytes that the sort cannot do without.
    pub required: usize,
    /// The bytes of values that are kept only to avoid reading them again.
    pub optional: usize,
    candidates: usize,
}

impl SortMemory {
    fn add(&mut self, candidate: &Candidate, target: SortTarget) {
        self.required += sort_bytes(&candidate.pair(), target);
        self.optional += candidate.optional_bytes();
        self.candidates += 1;
    }

    fn remove(&mut self, candidate: &Candidate, target: SortTarget) {
        self.required -= sort_bytes(&candidate.pair(), target);
        self.optional -= candidate.optional_bytes();
        self.candidates -= 1;
    }
}

/// A sorted run of the merge sort.
type Run = VecDeque<Candidate>;

/// The state of sorting one range.
#[derive(Debug)]
pub(crate) struct RangeSorter {
    /// The sorted runs. The first two are merged into `merged`, which is then appended as a new run.
    runs: VecDeque<Run>,
    merged: Run,
    /// The memory of `runs` and `merged`.
    pub(super) memory: SortMemory,
    is_merging: bool,
    is_walk_done: bool,
    /// The maximum number of key-values to return.
    limit: usize,
    /// Whether only the first keys in key order are sorted. etcd applies the limit before sorting if the request has a sort target
    /// but neither a sort order nor a filter.
    first_only: bool,
    matched: usize,
    /// The limit on [`SortMemory::optional`].
    value_allowance: usize,
}

impl RangeSorter {
    pub(crate) fn new(request: &RangeRequest<'_>, value_allowance: usize) -> Self {
        let limit = match request.limit {
            limit if limit > 0 => usize::try_from(limit).unwrap_or(usize::MAX),
            _ => usize::MAX,
        };
        Self {
            runs: VecDeque::new(),
            merged: Run::new(),
            memory: SortMemory::default(),
            is_merging: false,
            is_walk_done: false,
            limit,
            first_only: request.sort_order == SortOrder::None && !request.has_revision_filters(),
            matched: 0,
            value_allowance,
        }
    }

    /// Whether the limit excluded key-values.
    pub(crate) fn more(&self) -> bool {
        self.matched > self.limit
    }

    /// Walks the key range and keeps the entries that will be returned. Returns false if the budget ran out first.
    pub(crate) fn collect<V: View>(
        &mut self,
        view: &V,
        request: &RangeRequest<'_>,
        spec: &WalkSpec<'_>,
        walk: &mut Walk,
        counts: &mut WalkCounts,
        budget: &mut Budget,
    ) -> Outcome<bool> {
        loop {
            self.is_merging |= self.is_walk_done || self.memory.candidates / 2 >= self.limit;
            if self.is_merging && !self.merge(view, request, budget)? {
                return Ok(false);
            }
            if self.is_walk_done {
                return Ok(true);
            }
            let step = self.walk_slice(view, request, spec, walk, counts, budget)?;
            self.is_walk_done = matches!(step, Step::Done(_));
            if !self.is_walk_done {
                return Ok(false);
            }
        }
    }

    /// Turns the next keys of the range into a sorted run.
    fn walk_slice<V: View>(
        &mut self,
        view: &V,
        request: &RangeRequest<'_>,
        spec: &WalkSpec<'_>,
        walk: &mut Walk,
        counts: &mut WalkCounts,
        budget: &mut Budget,
    ) -> Outcome<Step<Flow>> {
        let mut run: Vec<Candidate> = Vec::new();
        walk.reads_values = request.sort_target == SortTarget::Value;
        let step = walk.step(view, spec, budget, &mut |view, key, version| {
            if self.first_only && self.matched > self.limit {
                counts.stopped_early = true;
                return Ok(Flow::Stop);
            }
            if request.passes_filters(version.create, version.modified.main) {
                run.push(Candidate::new(view, request, key, &version)?);
                self.matched += 1;
            }
            counts.visited += 1;
            Ok(Flow::Continue)
        });
        // Keep the collected candidates even after a page fault, because the walk does not revisit their keys.
        if !run.is_empty() {
            Candidate::sort(&mut run, request);
            run.truncate(self.limit);
            run.shrink_to_fit();
            for candidate in &mut run {
                if self.memory.optional + candidate.optional_bytes() > self.value_allowance {
                    candidate.keep_only_window();
                }
                self.memory.add(candidate, request.sort_target);
            }
            self.runs.push_back(run.into());
        }
        step
    }

    /// Merges the runs until one is left. Returns false if the budget ran out first.
    fn merge(
        &mut self,
        view: &impl View,
        request: &RangeRequest<'_>,
        budget: &mut Budget,
    ) -> Outcome<bool> {
        while self.runs.len() > 1 {
            if self.merged.is_empty() {
                let length = self.runs[0].len() + self.runs[1].len();
                self.merged.reserve_exact(length.min(self.limit));
            }
            let mut heads = self.runs.iter_mut().map(Run::front_mut);
            let source = match (heads.next().flatten(), heads.next().flatten()) {
                _ if self.merged.len() == self.limit => None,
                (None, None) => None,
                _ if !budget.take() => return Ok(false),
                (Some(_), None) => Some(0),
                (None, Some(_)) => Some(1),
                (Some(first), Some(second)) => {
                    Some(usize::from(!first.precedes(second, view, request, budget)?))
                }
            };
            if let Some(source) = source {
                self.merged.extend(self.runs[source].pop_front());
            } else {
                for surplus in self.runs.drain(..2).flatten() {
                    self.memory.remove(&surplus, request.sort_target);
                }
                self.runs.push_back(std::mem::take(&mut self.merged));
            }
        }
        self.is_merging = false;
        Ok(true)
    }

    /// Passes the collected keys and their versions to `sink` in sorted order. Returns false if the budget ran out first.
    pub(crate) fn emit(
        &mut self,
        target: SortTarget,
        budget: &mut Budget,
        sink: &mut dyn FnMut(&[u8], &Version<'_>) -> Outcome<()>,
    ) -> Outcome<bool> {
        let Some(run) = self.runs.front_mut() else {
            return Ok(true);
        };
        while let Some(candidate) = run.front() {
            if !budget.take() {
                return Ok(false);
            }
            let pair = candidate.pair();
            sink(pair.key, &candidate.version())?;
            budget.take_bytes((pair.key.len() + pair.value.len()) as u64);
            self.memory.remove(candidate, target);
            run.pop_front();
        }
        Ok(true)
    }
}
