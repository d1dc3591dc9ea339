//! Ranges that are sorted by something other than the key.
//!
//! Key-values are collected with their sort field and merge-sorted in slices (bounded steps). Only a prefix of each value is kept,
//! and two values with the same prefix are read again to compare them. If the request has a limit, about twice the limit of entries
//! are held in memory. Ties are returned in key order, although etcd guarantees no order for them.

use std::cmp::{Ordering, Reverse};
use std::collections::VecDeque;

use super::history::{Version, found_version};
use super::key_value::KeyValue;
use super::revision::Revision;
use super::walk::{Flow, Walk, WalkCounts, WalkSpec, emit_key_value};
use crate::btree::View;
use crate::command::{RangeRequest, SortOrder, SortTarget};
use crate::pages::Outcome;
use crate::rows::{Budget, Step};

/// Bytes of a value that are kept for sorting.
const PREFIX_BYTES: usize = 128;

/// Candidates that may accumulate beyond twice the limit before the surplus is dropped.
const SURPLUS_CANDIDATES: usize = 1024;

/// The sort field of a key-value. All key-values of one range use the same variant.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum SortKey {
    Ascending(i64),
    Descending(Reverse<i64>),
    ValueAscending(Box<[u8]>),
    ValueDescending(Reverse<Box<[u8]>>),
}

impl SortKey {
    /// Whether this may be only a prefix of the value.
    fn is_truncated(&self) -> bool {
        match self {
            SortKey::Ascending(_) | SortKey::Descending(_) => false,
            SortKey::ValueAscending(prefix) | SortKey::ValueDescending(Reverse(prefix)) => {
                prefix.len() == PREFIX_BYTES
            }
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    sort_key: SortKey,
    key: Box<[u8]>,
    modified: Revision,
}

/// A sorted run of the merge sort.
type Run = VecDeque<Candidate>;

/// The state of sorting one range.
#[derive(Debug)]
pub(crate) struct RangeSorter {
    /// The sorted runs. The first two are merged into `merged`, which is then appended as a new run.
    runs: VecDeque<Run>,
    merged: Run,
    /// Candidates in `runs` and `merged`.
    candidate_count: usize,
    is_merging: bool,
    is_walk_done: bool,
    /// The maximum number of key-values to return.
    limit: usize,
    /// Whether only the first keys in key order are sorted. etcd applies the limit before sorting if the request has a sort target
    /// but neither a sort order nor a filter.
    first_only: bool,
    matched: usize,
}

impl RangeSorter {
    pub(crate) fn new(request: &RangeRequest<'_>) -> Self {
        let limit = match request.limit {
            limit if limit > 0 => usize::try_from(limit).unwrap_or(usize::MAX),
            _ => usize::MAX,
        };
        Self {
            runs: VecDeque::new(),
            merged: Run::new(),
            candidate_count: 0,
            is_merging: false,
            is_walk_done: false,
            limit,
            first_only: request.sort_order == SortOrder::None && !request.has_revision_filters(),
            matched: 0,
        }
    }

    /// Whether the limit excluded key-values.
    pub(crate) fn more(&self) -> bool {
        self.matched > self.limit
    }

    /// Walks the key range and keeps the entries that will be returned.
    pub(crate) fn collect<V: View>(
        &mut self,
        view: &V,
        request: &RangeRequest<'_>,
        spec: &WalkSpec<'_>,
        walk: &mut Walk,
        counts: &mut WalkCounts,
        budget: &mut Budget,
    ) -> Outcome<Step<Flow>> {
        loop {
            if self.is_merging && !self.merge(view, spec.point.compacted, budget)? {
                return Ok(Step::Yield);
            }
            if self.is_walk_done {
                return Ok(Step::Done(Flow::Continue));
            }
            let step = self.walk_slice(view, request, spec, walk, counts, budget)?;
            self.is_walk_done = matches!(step, Step::Done(_));
            self.is_merging = self.is_walk_done
                || self.candidate_count.saturating_sub(SURPLUS_CANDIDATES) / 2 > self.limit;
            if !self.is_walk_done {
                return Ok(step);
            }
        }
    }

    /// Turns the next keys of the range into sorted runs.
    fn walk_slice<V: View>(
        &mut self,
        view: &V,
        request: &RangeRequest<'_>,
        spec: &WalkSpec<'_>,
        walk: &mut Walk,
        counts: &mut WalkCounts,
        budget: &mut Budget,
    ) -> Outcome<Step<Flow>> {
        let mut run = Vec::new();
        walk.reads_values = request.sort_target == SortTarget::Value;
        let step = walk.step(view, spec, budget, &mut |view, key, version| {
            if self.first_only && self.matched > self.limit {
                counts.stopped_early = true;
                return Ok(Flow::Stop);
            }
            if request.passes_filters(version.create, version.modified.main) {
                let candidate = Candidate {
                    sort_key: sort_key(view, request, &version)?,
                    key: key.into(),
                    modified: version.modified,
                };
                if candidate.sort_key.is_truncated() {
                    self.runs.push_back([candidate].into());
                    self.candidate_count += 1;
                } else {
                    run.push(candidate);
                }
                self.matched += 1;
            }
            counts.visited += 1;
            Ok(Flow::Continue)
        });
        // Keep the collected candidates even after a page fault, because the walk does not revisit their keys.
        if !run.is_empty() {
            run.sort_unstable();
            run.truncate(self.limit);
            self.candidate_count += run.len();
            self.runs.push_back(run.into());
        }
        step
    }

    /// Merges the runs until one is left. Returns false if the budget ran out first.
    fn merge<V: View>(&mut self, view: &V, compacted: i64, budget: &mut Budget) -> Outcome<bool> {
        while self.runs.len() > 1 {
            let source = match (self.runs[0].front(), self.runs[1].front()) {
                _ if self.merged.len() == self.limit => None,
                (None, None) => None,
                _ if !budget.take() => return Ok(false),
                (Some(_), None) => Some(0),
                (None, Some(_)) => Some(1),
                (Some(first), Some(second)) => {
                    let order = compare(view, first, second, compacted, budget)?;
                    Some(usize::from(order.is_gt()))
                }
            };
            if let Some(source) = source {
                self.merged.extend(self.runs[source].pop_front());
            } else {
                self.candidate_count -= self.runs.drain(..2).map(|run| run.len()).sum::<usize>();
                self.runs.push_back(std::mem::take(&mut self.merged));
            }
        }
        self.is_merging = false;
        Ok(true)
    }

    /// Emits the collected key-values in sorted order.
    pub(crate) fn emit<V: View>(
        &mut self,
        view: &V,
        request: &RangeRequest<'_>,
        max_value_bytes: u64,
        compacted: i64,
        budget: &mut Budget,
        sink: &mut dyn FnMut(KeyValue<'_>),
    ) -> Outcome<Step<Flow>> {
        let Some(run) = self.runs.front_mut() else {
            return Ok(Step::Done(Flow::Continue));
        };
        while let Some(candidate) = run.front() {
            if !budget.take() {
                return Ok(Step::Yield);
            }
            let version = found_version(view, candidate.modified, compacted)?;
            emit_key_value(
                view,
                request,
                max_value_bytes,
                &candidate.key,
                &version,
                &mut |pair| {
                    let value_bytes = if max_value_bytes > 0 {
                        pair.value_length
                    } else {
                        0
                    };
                    budget.take_bytes(pair.key.len() as u64 + value_bytes);
                    sink(pair);
                },
            )?;
            run.pop_front();
        }
        Ok(Step::Done(Flow::Continue))
    }
}

/// The order of two candidates in the response. Reads their values if the prefixes do not decide it.
fn compare<V: View>(
    view: &V,
    first: &Candidate,
    second: &Candidate,
    compacted: i64,
    budget: &mut Budget,
) -> Outcome<Ordering> {
    if !first.sort_key.is_truncated() || first.sort_key != second.sort_key {
        return Ok(first.cmp(second));
    }
    let first_value = found_version(view, first.modified, compacted)?.value(view)?;
    let second_value = found_version(view, second.modified, compacted)?.value(view)?;
    budget.take_bytes((first_value.len() + second_value.len()) as u64);
    let order = match first.sort_key {
        SortKey::ValueDescending(_) => second_value.cmp(&first_value),
        _ => first_value.cmp(&second_value),
    };
    Ok(order.then_with(|| first.key.cmp(&second.key)))
}

fn sort_key<'v, V: View>(
    view: &'v V,
    request: &RangeRequest<'_>,
    version: &Version<'v>,
) -> Outcome<SortKey> {
    let number = match request.sort_target {
        SortTarget::Version => version.version,
        SortTarget::Create => version.create,
        SortTarget::Mod => version.modified.main,
        SortTarget::Value => {
            let value = version.value(view)?;
            let value = value.get(..PREFIX_BYTES).unwrap_or(&value).into();
            return Ok(match request.sort_order {
                SortOrder::Descend => SortKey::ValueDescending(Reverse(value)),
                _ => SortKey::ValueAscending(value),
            });
        }
        SortTarget::Key | SortTarget::Unknown => 0,
    };
    Ok(match request.sort_order {
        SortOrder::Descend => SortKey::Descending(Reverse(number)),
        _ => SortKey::Ascending(number),
    })
}
