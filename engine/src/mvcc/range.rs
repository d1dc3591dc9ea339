//! Range requests: reading a key or a key range at the current or an older revision, in slices (bounded steps).

use super::count::Count;
use super::history::ReadPoint;
use super::key_value::KeyValue;
use super::prefetch::{PREFETCH_ROWS, add_prefetch_faults, collect_faults_of, has_enough_faults};
use super::sorted::RangeSorter;
use super::state::State;
use super::walk::{Flow, Walk, WalkCounts, WalkSpec, emit_key_value, single_version};
use crate::btree::View;
use crate::command::{Interval, RangeRequest, SortOrder, SortTarget};
use crate::pages::{Outcome, PageAccessError};
use crate::rows::{Budget, Refusal, Step};

/// The fields of a range response other than its key-values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RangeSummary {
    /// The current revision when the range started, for the response header.
    pub revision: i64,
    /// The number of keys in the range, ignoring limit and filters. With [`RangeTask::without_total`], it is exact only if `more`
    /// is false.
    pub count: i64,
    /// Whether the limit excluded key-values.
    pub more: bool,
}

/// Whether values are read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Values {
    /// Key-values include their values.
    #[default]
    Loaded,
    /// Key-values include only the lengths of their values, which are not read. Used to compute the size of a response before
    /// sending it.
    Measured,
}

/// One range request, read in slices.
///
/// The first slice fixes the revision. Later slices may use newer views and still return the same result. If that revision is
/// compacted in the meantime, the range is refused. A caller can prevent that by using views of one pinned state.
#[derive(Debug)]
pub struct RangeTask<'r> {
    request: RangeRequest<'r>,
    progress: RangeProgress,
}

impl<'r> RangeTask<'r> {
    /// Creates a task that returns values and the total count.
    #[must_use]
    pub fn new(request: RangeRequest<'r>) -> Self {
        Self {
            request,
            progress: RangeProgress::new(Values::Loaded, true),
        }
    }

    /// Reports only the lengths of the values, without reading them.
    #[must_use]
    pub fn measuring(mut self) -> Self {
        self.measure_values_above(0);
        self
    }

    /// From the next slice on, reports only the length of any value that is longer than `bytes`, without reading it.
    pub fn measure_values_above(&mut self, bytes: usize) {
        self.progress.max_value_bytes = bytes as u64;
    }

    /// Stops counting at the limit. Used for the chunks of a streamed range.
    #[must_use]
    pub fn without_total(mut self) -> Self {
        self.progress.total = false;
        self
    }

    /// Uses `total`, if it is `Some`, as the number of keys in the range. The task then does not count the keys beyond the limit.
    #[must_use]
    pub fn with_total(mut self, total: Option<i64>) -> Self {
        self.progress.known_total = total;
        self
    }

    /// Does as much of the work as `budget` allows (one slice), and passes the key-values to `sink` in response order, each exactly
    /// once.
    ///
    /// # Errors
    /// [`PageAccessError`](crate::pages::PageAccessError) if pages must be loaded first, or if data is corrupt.
    pub fn step<V: View>(
        &mut self,
        view: &V,
        budget: &mut Budget,
        sink: &mut dyn FnMut(KeyValue<'_>),
    ) -> Outcome<Step<RangeSummary>> {
        self.step_with_state(view, &State::load(view)?, budget, sink)
    }

    /// Like [`step`](Self::step), for a caller that has already loaded the `state` of this view.
    ///
    /// # Errors
    /// As for [`step`](Self::step).
    pub fn step_with_state<V: View>(
        &mut self,
        view: &V,
        state: &State,
        budget: &mut Budget,
        sink: &mut dyn FnMut(KeyValue<'_>),
    ) -> Outcome<Step<RangeSummary>> {
        let point = ReadPoint {
            current: state.revision,
            compacted: state.compacted,
        };
        self.progress.step(view, &self.request, point, budget, sink)
    }
}

/// The progress of a range, kept between slices.
#[derive(Debug)]
pub(crate) struct RangeProgress {
    /// Longer values are only measured.
    max_value_bytes: u64,
    total: bool,
    known_total: Option<i64>,
    pinned: Option<PinnedRevisions>,
    stage: Stage,
}

/// The current revision and the revision to read at, both fixed by the first slice.
#[derive(Clone, Copy, Debug)]
struct PinnedRevisions {
    current: i64,
    at: i64,
}

#[derive(Debug)]
enum Stage {
    /// Emitting key-values in key order.
    Walk { walk: Walk, counts: WalkCounts },
    /// Collecting and sorting key-values, then emitting them.
    Sort {
        walk: Walk,
        counts: WalkCounts,
        sorted: Box<RangeSorter>,
        collected: bool,
    },
    /// Counting the keys beyond the limit.
    Count { count: Count, more: bool },
}

impl RangeProgress {
    pub(crate) fn new(values: Values, total: bool) -> Self {
        Self {
            max_value_bytes: match values {
                Values::Loaded => u64::MAX,
                Values::Measured => 0,
            },
            total,
            known_total: None,
            pinned: None,
            stage: Stage::Walk {
                walk: Walk::default(),
                counts: WalkCounts::default(),
            },
        }
    }

    /// Like [`RangeTask::step`], but reads at `point`.
    pub(crate) fn step<V: View>(
        &mut self,
        view: &V,
        request: &RangeRequest<'_>,
        point: ReadPoint,
        budget: &mut Budget,
        sink: &mut dyn FnMut(KeyValue<'_>),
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
        let step = match (request.count_only, spec.interval) {
            (true, _) => self.count(view, &spec, false, budget),
            (false, Interval::Key(key)) => self.read_single_key(view, request, &spec, key, sink),
            (false, _) => self.read_key_range(view, request, &spec, budget, sink),
        }?;
        Ok(match step {
            Step::Done(summary) => Step::Done(RangeSummary {
                revision: pinned.current,
                ..summary
            }),
            other => other,
        })
    }

    /// Fixes the revision in the first slice, and checks in every slice that it has not been compacted.
    fn pin(
        &mut self,
        request: &RangeRequest<'_>,
        point: ReadPoint,
    ) -> Result<PinnedRevisions, Refusal> {
        let pinned = match self.pinned {
            Some(pinned) => pinned,
            None => {
                let current = point.current;
                if request.revision > current {
                    return Err(Refusal::FutureRevision { current });
                }
                let at = if request.revision <= 0 {
                    current
                } else {
                    request.revision
                };
                PinnedRevisions { current, at }
            }
        };
        if pinned.at < point.compacted {
            return Err(Refusal::Compacted {
                compacted: point.compacted,
            });
        }
        self.pinned = Some(pinned);
        Ok(pinned)
    }

    fn read_single_key<V: View>(
        &self,
        view: &V,
        request: &RangeRequest<'_>,
        spec: &WalkSpec<'_>,
        key: &[u8],
        sink: &mut dyn FnMut(KeyValue<'_>),
    ) -> Outcome<Step<RangeSummary>> {
        let version = single_version(view, key, spec.at, spec.point)?;
        if let Some(version) = &version
            && request.passes_filters(version.create, version.modified.main)
        {
            emit_key_value(view, request, self.max_value_bytes, key, version, sink)?;
        }
        Ok(Step::Done(RangeSummary {
            count: i64::from(version.is_some()),
            ..RangeSummary::default()
        }))
    }

    fn read_key_range<V: View>(
        &mut self,
        view: &V,
        request: &RangeRequest<'_>,
        spec: &WalkSpec<'_>,
        budget: &mut Budget,
        sink: &mut dyn FnMut(KeyValue<'_>),
    ) -> Outcome<Step<RangeSummary>> {
        if request.sort_target != SortTarget::Key
            && let Stage::Walk { walk, counts } = &mut self.stage
        {
            self.stage = Stage::Sort {
                walk: std::mem::take(walk),
                counts: *counts,
                sorted: Box::new(RangeSorter::new(request)),
                collected: false,
            };
        }
        let (counts, more) = match &mut self.stage {
            Stage::Walk { walk, counts } => {
                let step = emit(
                    view,
                    request,
                    spec,
                    self.max_value_bytes,
                    walk,
                    counts,
                    budget,
                    sink,
                )?;
                if step == Step::Yield {
                    return Ok(Step::Yield);
                }
                (*counts, counts.stopped_early)
            }
            Stage::Sort {
                walk,
                counts,
                sorted,
                collected,
            } => {
                if !*collected {
                    if sorted.collect(view, request, spec, walk, counts, budget)? == Step::Yield {
                        return Ok(Step::Yield);
                    }
                    *collected = true;
                }
                let compacted = spec.point.compacted;
                if sorted.emit(view, request, self.max_value_bytes, compacted, budget, sink)?
                    == Step::Yield
                {
                    return Ok(Step::Yield);
                }
                (*counts, sorted.more())
            }
            Stage::Count { more, .. } => {
                let more = *more;
                return self.count(view, spec, more, budget);
            }
        };
        if counts.stopped_early && self.total && self.known_total.is_none() {
            return self.count(view, spec, more, budget);
        }
        Ok(Step::Done(RangeSummary {
            revision: 0,
            count: self.known_total.unwrap_or(counts.visited),
            more,
        }))
    }

    fn count<V: View>(
        &mut self,
        view: &V,
        spec: &WalkSpec<'_>,
        more: bool,
        budget: &mut Budget,
    ) -> Outcome<Step<RangeSummary>> {
        if !matches!(self.stage, Stage::Count { .. }) {
            self.stage = Stage::Count {
                count: Count::default(),
                more,
            };
        }
        let Stage::Count { count, more } = &mut self.stage else {
            unreachable!("the stage must be Count");
        };
        let more = *more;
        Ok(match count.step(view, spec, budget)? {
            Step::Done(count) => Step::Done(RangeSummary {
                revision: 0,
                count,
                more,
            }),
            Step::Refused(refusal) => Step::Refused(refusal),
            Step::Yield => Step::Yield,
        })
    }
}

/// Emits key-values in the order of the walk, up to the limit.
#[allow(clippy::too_many_arguments)]
fn emit<V: View>(
    view: &V,
    request: &RangeRequest<'_>,
    spec: &WalkSpec<'_>,
    max_value_bytes: u64,
    walk: &mut Walk,
    counts: &mut WalkCounts,
    budget: &mut Budget,
    sink: &mut dyn FnMut(KeyValue<'_>),
) -> Outcome<Step<Flow>> {
    walk.reads_values = !request.keys_only && max_value_bytes > 0;
    let step = walk.step(view, spec, budget, &mut |view, key, version| {
        if request.passes_filters(version.create, version.modified.main) {
            if request.limit > 0 && counts.matched == request.limit {
                counts.stopped_early = true;
                return Ok(Flow::Stop);
            }
            emit_key_value(view, request, max_value_bytes, key, &version, sink)?;
            counts.matched += 1;
        }
        counts.visited += 1;
        Ok(Flow::Continue)
    });
    if !walk.reads_values {
        return step;
    }
    step.map_err(|error| {
        let left = match request.limit {
            0 => PREFETCH_ROWS,
            limit => u32::try_from(limit - counts.matched)
                .map_or(PREFETCH_ROWS, |left| left.min(PREFETCH_ROWS)),
        };
        with_value_prefetch(view, spec, walk, left, error)
    })
}

/// Adds the missing pages of the next values to `error`, so that all are loaded together.
fn with_value_prefetch<V: View>(
    view: &V,
    spec: &WalkSpec<'_>,
    walk: &Walk,
    values: u32,
    error: PageAccessError,
) -> PageAccessError {
    add_prefetch_faults(error, |faults| {
        let (mut prefetch_walk, mut budget) = (walk.clone(), Budget::new(values));
        prefetch_walk.reads_values = false;
        // The lookahead ends if the walk itself hits a missing page.
        let _ = prefetch_walk.step(view, spec, &mut budget, &mut |view, _, version| {
            collect_faults_of(version.stored(view), faults);
            Ok(if has_enough_faults(faults) {
                Flow::Stop
            } else {
                Flow::Continue
            })
        });
    })
}
