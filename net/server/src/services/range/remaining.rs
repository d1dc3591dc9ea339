//! Caches how many keys a paginated list has left, so that only its first page has to count them.
//!
//! Every page reports the number of keys from its start to the end of the range. At an old revision, counting takes time in
//! proportion to the creates and deletes since then. The count at a given revision never changes, so each page caches the count for
//! the next page: its own count minus the keys that it returned.

use crate::runtime::planted::{Bug, is_planted};
use reeve_engine::command::{RangeRequest, SortTarget};
use reeve_engine::mvcc::RangeSummary;
use std::cell::RefCell;
use std::collections::VecDeque;

/// The number of lists that a reactor caches. The next page of an evicted list counts its keys again.
const MAX_LISTS: usize = 64;

/// Lists with longer keys are not cached.
pub(super) const MAX_KEY_BYTES: usize = 4 << 10;

/// The page that a client is expected to request next.
#[derive(Debug)]
struct NextPage {
    revision: i64,
    key: Vec<u8>,
    range_end: Vec<u8>,
    count: i64,
}

/// The lists in progress on one reactor, oldest first.
#[derive(Debug, Default)]
pub(super) struct RemainingKeys(RefCell<VecDeque<NextPage>>);

/// Whether a request returns a prefix of its range in key order, with no key filtered out.
fn is_page(request: &RangeRequest<'_>) -> bool {
    request.limit > 0
        && !request.range_end.is_empty()
        && !request.count_only
        && request.sort_target == SortTarget::Key
        && request.is_default_order()
        && !request.has_revision_filters()
}

impl RemainingKeys {
    /// The cached `count` for a request, if it asks for the next page of a cached list.
    pub(super) fn count_of(&self, request: &RangeRequest<'_>) -> Option<i64> {
        if !is_page(request) {
            return None;
        }
        let pages = self.0.borrow();
        let page = pages.iter().find(|page| page.is_requested_by(request))?;
        Some(page.count)
    }

    /// Records that `request` has returned a page that ends with `last_key`.
    pub(super) fn record(
        &self,
        request: &RangeRequest<'_>,
        summary: &RangeSummary,
        last_key: Option<&[u8]>,
    ) {
        if !is_page(request) {
            return;
        }
        let mut pages = self.0.borrow_mut();
        pages.retain(|page| !page.is_requested_by(request));
        let is_cached = summary.more && request.range_end.len() <= MAX_KEY_BYTES;
        let Some(last_key) = last_key.filter(|_| is_cached) else {
            return;
        };
        if pages.len() == MAX_LISTS {
            pages.pop_front();
        }
        pages.push_back(NextPage {
            revision: if request.revision > 0 {
                request.revision
            } else {
                summary.revision
            },
            key: [last_key, &[0]].concat(),
            range_end: request.range_end.to_vec(),
            count: summary.count - request.limit * i64::from(!is_planted(Bug::ListCountRepeated)),
        });
    }
}

impl NextPage {
    fn is_requested_by(&self, request: &RangeRequest<'_>) -> bool {
        self.revision == request.revision
            && self.key == request.key
            && self.range_end == request.range_end
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use reeve_engine::command::SortOrder;

    fn page(key: &[u8], revision: i64) -> RangeRequest<'_> {
        RangeRequest {
            key,
            range_end: b"z",
            limit: 10,
            revision,
            ..RangeRequest::default()
        }
    }

    const FIRST_OF_25: RangeSummary = RangeSummary {
        revision: 7,
        count: 25,
        more: true,
    };

    #[test]
    fn only_the_next_page_at_the_same_revision_has_a_known_count() {
        let remaining = RemainingKeys::default();
        remaining.record(&page(b"a", 0), &FIRST_OF_25, Some(b"j"));
        let next = page(b"j\0", 7);
        assert_eq!(remaining.count_of(&next), Some(15));
        let others = [
            page(b"j", 7),
            page(b"j\0", 0),
            page(b"j\0", 6),
            RangeRequest {
                range_end: b"y",
                ..next
            },
            RangeRequest {
                min_mod_revision: 3,
                ..next
            },
            RangeRequest {
                sort_order: SortOrder::Descend,
                ..next
            },
            RangeRequest {
                sort_target: SortTarget::Value,
                ..next
            },
        ];
        for other in others {
            assert_eq!(remaining.count_of(&other), None, "{other:?}");
        }
    }

    #[test]
    fn the_count_of_a_filtered_page_is_not_cached() {
        let remaining = RemainingKeys::default();
        let filtered = RangeRequest {
            min_mod_revision: 3,
            ..page(b"a", 7)
        };
        remaining.record(&filtered, &FIRST_OF_25, Some(b"j"));
        assert_eq!(remaining.count_of(&page(b"j\0", 7)), None);
    }

    #[test]
    fn abandoned_lists_are_evicted() {
        let remaining = RemainingKeys::default();
        for revision in 1..=1000 {
            remaining.record(&page(b"a", revision), &FIRST_OF_25, Some(b"j"));
        }
        assert_eq!(remaining.0.borrow().len(), MAX_LISTS);
        assert_eq!(remaining.count_of(&page(b"j\0", 1000)), Some(15));
    }
}
