//! A limit on one client: a token bucket and a FIFO queue, which all reactors share.

use super::bucket::{Bucket, Rates};
use super::selector::Selector;
use crate::runtime::reactor;
use reeve_api::clientspb as pb;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};
use std::time::{Duration, Instant};

/// The bounds of the queue.
const MAX_WAITING: usize = 4096;
const MAX_WAITING_BYTES: u64 = 16 << 20;

/// The first request in the queue checks the bucket at least this often, because the limit may change.
const MAX_SLEEP: Duration = Duration::from_millis(100);
const MIN_SLEEP: Duration = Duration::from_millis(1);

#[derive(Debug)]
pub(crate) struct Limit {
    pub(crate) id: u64,
    pub(crate) client: Selector,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    bucket: Bucket,
    until: Instant,
    /// The waiting requests, by ticket.
    queue: BTreeMap<u64, Option<Waker>>,
    queued_bytes: u64,
    last_ticket: u64,
    refused: u64,
}

/// The admission of one request. Dropping it settles the charge for the response.
pub(crate) struct Pass {
    limit: Arc<Limit>,
    estimate: u64,
    response_bytes: Option<u64>,
}

/// A place in the queue. Dropping it lets the next request advance.
pub(crate) struct Place {
    limit: Arc<Limit>,
    ticket: u64,
    request_bytes: u64,
}

impl Limit {
    pub(super) fn new(id: u64, client: Selector, rates: Rates, until: Instant) -> Arc<Self> {
        let state = Mutex::new(State {
            bucket: Bucket::new(rates, Instant::now()),
            until,
            queue: BTreeMap::new(),
            queued_bytes: 0,
            last_ticket: 0,
            refused: 0,
        });
        Arc::new(Limit { id, client, state })
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the rates. The requests that wait keep their places.
    pub(super) fn replace(&self, rates: Rates, until: Instant) {
        let mut state = self.lock();
        (state.bucket, state.until) = (Bucket::new(rates, Instant::now()), until);
    }

    /// Admits all requests, including those that wait.
    pub(super) fn lift(&self) {
        let (requests, bytes) = (None, None);
        self.replace(Rates { requests, bytes }, Instant::now());
    }

    pub(crate) fn has_expired(&self, now: Instant) -> bool {
        self.lock().until <= now
    }

    fn pass(self: &Arc<Self>, estimate: u64) -> Pass {
        Pass {
            limit: Arc::clone(self),
            estimate,
            response_bytes: None,
        }
    }

    /// Admits a request, unless it would have to wait.
    pub(crate) fn try_pass(self: &Arc<Self>, request_bytes: u64) -> Option<Pass> {
        let mut state = self.lock();
        if !state.queue.is_empty() {
            return None;
        }
        let estimate = state.bucket.take(request_bytes, Instant::now()).ok()?;
        Some(self.pass(estimate))
    }

    /// Queues a request, unless the queue is full.
    pub(crate) fn enqueue(self: &Arc<Self>, request_bytes: u64) -> Option<Place> {
        let mut state = self.lock();
        if state.queue.len() >= MAX_WAITING || state.queued_bytes >= MAX_WAITING_BYTES {
            return None;
        }

        state.last_ticket += 1;
        state.queued_bytes += request_bytes;
        let ticket = state.last_ticket;
        state.queue.insert(ticket, None);
        Some(Place {
            limit: Arc::clone(self),
            ticket,
            request_bytes,
        })
    }

    /// Charges a message of a stream.
    pub(crate) fn charge(&self, bytes: u64) {
        self.lock().bucket.settle(0, Some(bytes), Instant::now());
    }

    /// Whether streams must wait before they send more.
    pub(crate) fn lacks_bytes(&self) -> bool {
        !self.lock().bucket.delay_of_bytes(Instant::now()).is_zero()
    }

    pub(crate) fn count_refusal(&self) {
        self.lock().refused += 1;
    }

    pub(crate) fn to_message(&self) -> pb::Limit {
        let state = self.lock();
        let rate = |rate: Option<u64>| rate.map(|per_second| pb::Rate { per_second });
        let remaining = state.until.saturating_duration_since(Instant::now());
        pb::Limit {
            client: Some(self.client.to_message()),
            requests: rate(state.bucket.rates.requests),
            bytes: rate(state.bucket.rates.bytes),
            seconds: remaining.as_secs_f64().ceil() as u32,
            id: self.id,
            waiting: state.queue.len() as u64,
            refused: state.refused,
        }
    }
}

impl Place {
    /// Waits until the request is the first in the queue, and then for its tokens.
    pub(crate) async fn wait(self) -> Pass {
        poll_fn(|cx| {
            let queue = &mut self.limit.lock().queue;
            if queue.keys().next() == Some(&self.ticket) {
                return Poll::Ready(());
            }
            queue.insert(self.ticket, Some(cx.waker().clone()));
            Poll::Pending
        })
        .await;

        loop {
            let taken = (self.limit.lock().bucket).take(self.request_bytes, Instant::now());
            match taken {
                Ok(estimate) => return self.limit.pass(estimate),
                Err(delay) => reactor::sleep(delay.clamp(MIN_SLEEP, MAX_SLEEP)).await,
            }
        }
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut state = self.limit.lock();
        let own_waker = state.queue.remove(&self.ticket);
        state.queued_bytes -= self.request_bytes;
        let next = state.queue.values_mut().next().and_then(Option::take);

        // Waking a task, or dropping its last waker, may drop its place, which takes the lock.
        drop(state);
        drop(own_waker);
        if let Some(next) = next {
            next.wake();
        }
    }
}

impl Pass {
    /// Charges the response, if there was one.
    pub(crate) fn settle(mut self, response_bytes: Option<u64>) {
        self.response_bytes = response_bytes;
        drop(self);
    }
}

impl Drop for Pass {
    fn drop(&mut self) {
        let bucket = &mut self.limit.lock().bucket;
        bucket.settle(self.estimate, self.response_bytes, Instant::now());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_lite::future::poll_once;
    use std::pin::pin;

    fn closed_limit() -> Arc<Limit> {
        let (requests, bytes) = (Some(0), None);
        let client = Selector::User("a".to_owned());
        Limit::new(1, client, Rates { requests, bytes }, Instant::now())
    }

    #[test]
    fn the_queue_is_bounded_in_requests_and_in_bytes() {
        for (request_bytes, places) in [(10, MAX_WAITING), (1 << 20, 16)] {
            let limit = closed_limit();
            let queued = Vec::from_iter(std::iter::from_fn(|| limit.enqueue(request_bytes)));
            assert_eq!(queued.len(), places);
            drop(queued);
            assert!(limit.enqueue(request_bytes).is_some());
        }
    }

    #[test]
    fn requests_pass_in_the_order_of_their_arrival() {
        reactor::run_here(async {
            let limit = closed_limit();
            let [first, second] = [(); 2].map(|()| limit.enqueue(0).unwrap());
            let mut second = pin!(second.wait());
            limit.lift();
            assert!(limit.try_pass(0).is_none());
            assert!(poll_once(&mut second).await.is_none());

            first.wait().await;
            second.await;
            assert!(limit.try_pass(0).is_some());
        });
    }
}
