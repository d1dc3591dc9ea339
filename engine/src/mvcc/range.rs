//! Range requests: reading a key or a key range at the current or an older revision, in slices (bounded steps).

use super::found::{Found, FoundQueue};
use super::history::{ReadPoint, Version};
use super::key_value::KeyValue;
use super::range_search::{RangeSearch, RangeSummary};
use super::state::State;
use crate::btree::View;
use crate::command::{Interval, RangeRequest};
use crate::pages::Outcome;
use crate::rows::{Budget, Step};

/// The most units of the budget that are spent on finding keys before their values are read.
const FOUND_AT_ONCE: u32 = 512;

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
            progress: RangeProgress::default(),
        }
    }

    /// Reports only the lengths of the values, without reading them.
    #[must_use]
    pub fn measuring(mut self) -> Self {
        self.measure_values_above(0);
        self
    }

    /// From the next slice on, reports only the length of any value that is longer than `bytes`, without reading it.
    pub(crate) fn measure_values_above(&mut self, bytes: usize) {
        self.progress.max_value_bytes = bytes as u64;
    }

    /// Stops counting at the limit. Used for the chunks of a streamed range.
    #[must_use]
    pub fn without_total(mut self) -> Self {
        self.progress.search.skips_total = true;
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
        let point = ReadPoint::of(&State::load(view)?);
        self.progress.step(view, &self.request, point, budget, sink)
    }
}

/// The progress of a range, kept between slices.
#[derive(Debug)]
pub(crate) struct RangeProgress {
    /// Longer values are only measured.
    max_value_bytes: u64,
    pub(super) search: RangeSearch,
    found: FoundQueue,
    /// The result of the search, once it is done.
    summary: Option<RangeSummary>,
}

impl Default for RangeProgress {
    fn default() -> Self {
        Self {
            max_value_bytes: u64::MAX,
            search: RangeSearch::default(),
            found: FoundQueue::default(),
            summary: None,
        }
    }
}

impl RangeProgress {
    /// Like [`RangeTask::step`], but reads at `point`.
    pub(crate) fn step<V: View>(
        &mut self,
        view: &V,
        request: &RangeRequest<'_>,
        point: ReadPoint,
        budget: &mut Budget,
        sink: &mut dyn FnMut(KeyValue<'_>),
    ) -> Outcome<Step<RangeSummary>> {
        let max_value_bytes = self.max_value_bytes;
        let mut emit = |pair: &KeyValue<'_>, version: Option<&Version<'_>>| {
            let read = version.map(|version| version.value(view)).transpose()?;
            let value = read.as_deref().unwrap_or(pair.value);
            let is_wanted = pair.value_length <= max_value_bytes;
            let value = if is_wanted { value } else { &[] };
            sink(KeyValue { value, ..*pair });
            Ok(())
        };
        if let Interval::Key(_) = request.interval() {
            let mut emit = |key: &[u8], version: &Version<'_>| {
                let found = Found::new(key, version, request.keys_only);
                let lacks_value = found.lacks_value(max_value_bytes);
                emit(&found.pair, lacks_value.then_some(version))
            };
            return self.search.step(view, request, point, budget, &mut emit);
        }
        if let Err(refusal) = self.search.pin(request, point) {
            return Ok(Step::Refused(refusal));
        }
        while budget.left() > 0 {
            let max_bytes = u64::from(budget.left()) * Budget::BYTES_PER_UNIT as u64;
            if self.found.is_empty() {
                match self.find(view, request, point, budget)? {
                    Step::Done(summary) => self.summary = Some(summary),
                    Step::Refused(refusal) => return Ok(Step::Refused(refusal)),
                    Step::Yield => {}
                }
            }
            let size = |found: &Found<'_>| {
                found.pair.value_length * u64::from(found.lacks_value(max_value_bytes))
            };
            let (count, bytes) = self.found.fitting((usize::MAX, max_bytes), size);
            self.found.take(view, count, max_value_bytes, &mut emit)?;
            budget.take_bytes(bytes);
            match self.summary {
                _ if !self.found.is_empty() => break,
                Some(summary) => return Ok(Step::Done(summary)),
                None => {}
            }
        }
        Ok(Step::Yield)
    }

    /// Refills the queue.
    fn find<V: View>(
        &mut self,
        view: &V,
        request: &RangeRequest<'_>,
        point: ReadPoint,
        budget: &mut Budget,
    ) -> Outcome<Step<RangeSummary>> {
        let units = budget.left().min(FOUND_AT_ONCE);
        let mut slice = Budget::new(units);
        let mut keep = |key: &[u8], version: &Version<'_>| {
            self.found.push(Found::new(key, version, request.keys_only));
            Ok(())
        };
        let step = self
            .search
            .step(view, request, point, &mut slice, &mut keep);
        budget.take_up_to(units - slice.left());
        step
    }
}
