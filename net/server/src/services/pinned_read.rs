//! Long reads that pin one root (an immutable version of the store), so that a concurrent compaction does not affect them.

use super::prefetch_window::PrefetchWindow;
use crate::protocols::grpc::Status;
use crate::replica::pager::PagerLane;
use crate::replica::sequencer::SequencerHandle;
use crate::replica::store_reader::StoreReader;
use crate::runtime::planted::{Bug, is_planted};
use crate::runtime::reactor::{self, yield_to_requests};
use futures_lite::future;
use reeve_engine::btree::{Pinned, ReadView};
use reeve_engine::mvcc::{State, Step};
use reeve_engine::pages::{Outcome, PageAccessError};
use std::cell::RefCell;
use std::rc::Rc;
use std::time::{Duration, Instant};

/// A slow client's pin is released after this long even if it holds few pages, because they can keep the file from shrinking.
const PIN_TIMEOUT: Duration = Duration::from_secs(600);

/// The root that was current when a read began.
///
/// The store revokes the oldest pins if reads hold too many pages. That can happen before any slice, and the read then continues on
/// newer roots. It must therefore specify its revision, which gives the same result on any root unless it has been compacted.
pub(super) struct PinnedRead {
    store: Rc<StoreReader>,
    lane: PagerLane,
    pin: RefCell<Option<Pinned>>,
    started_at: Instant,
    prefetch: RefCell<PrefetchWindow>,
}

impl PinnedRead {
    /// Begins a client's read.
    pub(super) fn new(handle: &SequencerHandle) -> Self {
        Self::in_lane(handle, PagerLane::Read)
    }

    pub(super) fn in_lane(handle: &SequencerHandle, lane: PagerLane) -> Self {
        let store = handle.store();
        PinnedRead {
            pin: RefCell::new(Some(store.reader().pin_revocably())),
            store,
            lane,
            started_at: Instant::now(),
            prefetch: RefCell::default(),
        }
    }

    pub(super) fn store(&self) -> &Rc<StoreReader> {
        &self.store
    }

    /// Runs one slice (bounded step) of the read.
    pub(super) fn view<T>(&self, slice: impl FnOnce(&ReadView<'_>) -> T) -> T {
        if is_planted(Bug::RangeNotPinned) {
            return slice(&self.store.view());
        }
        let pin = self.pin.borrow();
        let pinned = pin.as_ref().and_then(|pin| self.store.view_pinned(pin));
        slice(&pinned.unwrap_or_else(|| self.store.view()))
    }

    /// Like [`view`](Self::view), for a slice that needs the store's state.
    pub(super) fn view_with_state<T>(
        &self,
        slice: impl FnOnce((&ReadView<'_>, &State)) -> Outcome<T>,
    ) -> Outcome<T> {
        self.view(|view| slice((view, &self.store.state(view)?)))
    }

    /// The result of a slice; `None` if the read is not finished. Waits for missing pages, and yields to other requests.
    pub(super) async fn finish_slice<T>(
        &self,
        step: Outcome<Step<T>>,
    ) -> Result<Option<T>, Status> {
        match step {
            Ok(Step::Done(done)) => return Ok(Some(done)),
            Ok(Step::Refused(refusal)) => return Err(refusal.into()),
            Ok(Step::Yield) => {}
            Err(mut error) => {
                if let PageAccessError::NeedPages(faults) = &mut error {
                    self.prefetch.borrow_mut().limit(faults);
                }
                self.store.resolve_in(self.lane, error).await?;
            }
        }
        yield_to_requests().await;
        Ok(None)
    }

    /// Awaits a future that depends on the client, and releases the pin if that takes too long.
    pub(super) async fn wait_for_client<T>(&self, client: impl Future<Output = T>) -> T {
        let unpin = async {
            let left = PIN_TIMEOUT.saturating_sub(self.started_at.elapsed());
            reactor::sleep(left).await;
            drop(self.pin.take());
            std::future::pending().await
        };
        future::or(client, unpin).await
    }
}
