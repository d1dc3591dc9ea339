//! Estimates the memory that the ranges of a write will need, from the sizes of their keys and values in the local store.

use super::pinned_read::PinnedRead;
use crate::protocols::grpc::RequestContext;
use crate::replica::pager::PagerLane;
use crate::replica::sequencer::SequencerHandle;
use crate::runtime::budget::budget;
use crate::runtime::reactor::yield_if_needed;
use reeve_engine::auth::Need;
use reeve_engine::command::{RangeRequest, SortOrder, SortTarget, check};
use reeve_engine::mvcc::{
    Budget, KeyValue, RangeEncoder, RangeTask, SORT_LIMIT_FACTOR, sort_bytes,
};

/// The number of records that are read per slice (one bounded step of a read).
const RECORDS_PER_SLICE: u32 = 512;

/// A sort with a limit holds fewer than twice that many keys, plus those of one slice: at most this many, and at most the limit.
const SORTED_PER_SLICE: usize = 512;

/// The memory that ranges need, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Estimate {
    /// The key-values that the ranges return. Counting stops soon after it exceeds the size limit of a write response.
    pub(super) response: usize,
    /// The sort keys of the largest sorted range. A request's ranges are sorted one after another.
    pub(super) sort: usize,
}

impl Estimate {
    /// The estimate for running both.
    pub(super) fn and(self, other: Self) -> Self {
        let response = self.response.saturating_add(other.response);
        Estimate {
            response,
            ..self.or(other)
        }
    }

    /// The estimate for running either.
    pub(super) fn or(self, other: Self) -> Self {
        Estimate {
            response: self.response.max(other.response),
            sort: self.sort.max(other.sort),
        }
    }
}

/// Whether a range must collect and sort its keys before it can return the first one.
pub(super) fn is_sorted(range: &RangeRequest<'_>) -> bool {
    range.sort_target != SortTarget::Key && !range.range_end.is_empty() && !range.count_only
}

/// Estimates the memory for each of `ranges`; `None` for one that is too large to sort. A range that is invalid or not permitted
/// counts as empty, because it is rejected when it is executed.
pub(super) async fn estimate(
    handle: &SequencerHandle,
    context: &RequestContext,
    ranges: &[RangeRequest<'_>],
) -> Vec<Option<Estimate>> {
    let read = PinnedRead::in_lane(handle, PagerLane::Write);
    let mut estimates = Vec::with_capacity(ranges.len());
    let mut response = 0;
    for range in ranges {
        let needs = [Need::Read(range.interval())];
        let estimate = if response as u64 > budget().write_response_limit() && !is_sorted(range) {
            // Assuming the worst bounds the work for a request with many ranges.
            Some(Estimate { response, sort: 0 })
        } else if check::range(range).is_err()
            || handle.published.auth().enabled && handle.require(context, &needs).await.is_err()
        {
            Some(Estimate::default())
        } else {
            let estimate = estimate_range(&read, range).await;
            estimate.inspect(|estimate| response += estimate.response)
        };
        estimates.push(estimate);
        yield_if_needed().await;
    }
    estimates
}

/// A histogram of sizes, with a bucket for each power of two.
#[derive(Default)]
struct Sizes(Vec<Bucket>);

#[derive(Clone, Default)]
struct Bucket {
    count: usize,
    total: usize,
    largest: usize,
}

impl Sizes {
    fn add(&mut self, bytes: usize) {
        let index = bytes.max(1).ilog2() as usize;
        if self.0.len() <= index {
            self.0.resize(index + 1, Bucket::default());
        }
        let bucket = &mut self.0[index];
        bucket.count += 1;
        bucket.total += bytes;
        bucket.largest = bucket.largest.max(bytes);
    }

    /// An upper bound on the total of any `count` of the sizes. It is less than twice the total of the largest ones.
    fn max_total_of(&self, mut count: usize) -> usize {
        let mut total = 0;
        for bucket in self.0.iter().rev() {
            total += bucket.total.min(count.saturating_mul(bucket.largest));
            count = count.saturating_sub(bucket.count);
        }
        total
    }
}

async fn estimate_range(read: &PinnedRead, range: &RangeRequest<'_>) -> Option<Estimate> {
    let mut walk = *range;
    if is_sorted(range) {
        (walk.sort_target, walk.sort_order) = (SortTarget::Key, SortOrder::None);
        // Any key may be among the results, except that without a sort order or a filter the limit applies before sorting.
        if range.sort_order != SortOrder::None || range.has_revision_filters() {
            walk.limit = 0;
        }
    }
    let limit = usize::try_from(range.limit).ok().filter(|limit| *limit > 0);
    let limit = limit.unwrap_or(usize::MAX);
    let held = limit
        .saturating_mul(2)
        .saturating_add(limit.min(SORTED_PER_SLICE));
    let response_limit = budget().write_response_limit();
    // A sort by value needs the values even if the response omits them.
    walk.keys_only = false;
    let mut pairs = Sizes::default();
    let mut entries = Sizes::default();
    let mut task = RangeTask::new(walk).measuring().without_total();
    loop {
        let mut add = |mut pair: KeyValue<'_>| {
            if is_sorted(range) {
                entries.add(sort_bytes(&pair, range.sort_target));
            }
            if range.keys_only {
                pair.value_length = 0;
            }
            pairs.add(RangeEncoder::encoded_length(&pair) as usize);
        };
        let step = read.view(|view| task.step(view, &mut Budget::new(RECORDS_PER_SLICE), &mut add));
        let response = pairs.max_total_of(limit);
        let sort = entries.max_total_of(held);
        if sort as u64 > response_limit * SORT_LIMIT_FACTOR {
            return None;
        }
        let has_more = matches!(read.finish_slice(step).await, Ok(None));
        if !has_more || !is_sorted(range) && response as u64 > response_limit {
            return Some(Estimate { response, sort });
        }
    }
}
