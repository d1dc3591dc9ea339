//! A limit on one client, which all reactors share.

use super::bucket::Rates;
use super::selector::Selector;
use super::shares::{Demand, Flow, Shares};
use crate::runtime::reactor;
use crate::runtime::thread_reply::ThreadReply;
use reeve_api::clientspb as pb;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// While requests wait, the tokens that have accrued are handed out at this interval.
const PACE_INTERVAL: Duration = Duration::from_millis(5);

/// Receives what a request has paid for its response, once it is admitted.
type Waiter = Arc<ThreadReply<u64>>;

/// The rates that an operator has set for a client. Until it ends, a temporary rate replaces the permanent one of its kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Terms {
    pub(crate) temporary: Option<(Rates, Instant)>,
    pub(crate) permanent: Option<Rates>,
}

impl Terms {
    fn rates(self) -> Rates {
        let temporary = self.temporary.map(|(rates, _)| rates).unwrap_or_default();
        let permanent = self.permanent.unwrap_or_default();
        Rates {
            requests: temporary.requests.or(permanent.requests),
            bytes: temporary.bytes.or(permanent.bytes),
        }
    }
}

impl From<&pb::Limit> for Rates {
    fn from(limit: &pb::Limit) -> Self {
        Rates {
            requests: limit.requests.map(|rate| rate.per_second),
            bytes: limit.bytes.map(|rate| rate.per_second),
        }
    }
}

pub(crate) struct Limit {
    pub(crate) id: u64,
    pub(crate) client: Selector,
    state: Mutex<State>,
}

struct State {
    terms: Terms,
    shares: Shares<Waiter>,
    /// A task is running that admits the waiting requests.
    has_pacer: bool,
    refused: u64,
}

/// The admission of one request. Dropping it settles the charge for the response.
#[derive(Debug)]
pub(crate) struct Pass {
    limit: Arc<Limit>,
    flow: Flow,
    paid: u64,
    response_bytes: Option<u64>,
}

/// A place in the queue. Dropping it withdraws the request.
pub(crate) struct Place {
    limit: Arc<Limit>,
    flow: Flow,
    ticket: u64,
    waiter: Waiter,
}

impl std::fmt::Debug for Limit {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        to.debug_tuple("Limit").field(&self.client).finish()
    }
}

impl Limit {
    /// A limit that admits everything until it gets its terms.
    pub(super) fn new(id: u64, client: Selector) -> Arc<Self> {
        let state = Mutex::new(State {
            terms: Terms::default(),
            shares: Shares::new(Rates::default(), Instant::now()),
            has_pacer: false,
            refused: 0,
        });
        Arc::new(Limit { id, client, state })
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the state, and admits the requests that can be paid for, before and after.
    fn update<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let (mut state, now, mut admitted) = (self.lock(), Instant::now(), Vec::new());
        state.shares.advance(now, &mut admitted);
        let outcome = change(&mut state);
        state.shares.advance(now, &mut admitted);

        // Waking a task may drop its place, which takes the lock.
        drop(state);
        for (waiter, paid) in admitted {
            waiter.send(paid);
        }
        outcome
    }

    pub(crate) fn terms(&self) -> Terms {
        self.lock().terms
    }

    /// The requests that wait keep their places.
    pub(super) fn set_terms(&self, terms: Terms) {
        self.update(|state| {
            state.terms = terms;
            if terms.rates() != state.shares.rates() {
                state.shares.set_rates(terms.rates(), Instant::now());
            }
        });
    }

    fn pass(self: &Arc<Self>, flow: Flow, paid: u64) -> Pass {
        Pass {
            limit: Arc::clone(self),
            flow,
            paid,
            response_bytes: None,
        }
    }

    /// Admits a request, unless it would have to wait.
    pub(crate) fn try_pass(self: &Arc<Self>, demand: Demand) -> Option<Pass> {
        let paid = self.update(|state| state.shares.try_admit(demand))?;
        Some(self.pass(demand.flow, paid))
    }

    /// Queues a request, unless its connection has used up its share of the queue.
    pub(crate) fn enqueue(self: &Arc<Self>, demand: Demand) -> Option<Place> {
        let waiter = Waiter::default();
        let (ticket, had_pacer) = self.update(|state| {
            let ticket = state.shares.enqueue(demand, Arc::clone(&waiter))?;
            Some((ticket, std::mem::replace(&mut state.has_pacer, true)))
        })?;
        if !had_pacer {
            reactor::spawn(Arc::clone(self).pace()).detach();
        }

        Some(Place {
            limit: Arc::clone(self),
            flow: demand.flow,
            ticket,
            waiter,
        })
    }

    /// Admits the waiting requests, and returns when none is left.
    async fn pace(self: Arc<Self>) {
        let continues = |state: &mut State| {
            state.has_pacer = state.shares.waiting() > 0;
            state.has_pacer
        };
        while self.update(continues) {
            reactor::sleep(PACE_INTERVAL).await;
        }
    }

    /// Charges a message of a stream.
    pub(crate) fn charge(&self, flow: Flow, bytes: u64) {
        self.update(|state| state.shares.charge(flow, bytes));
    }

    /// Whether the streams of a flow must wait before they send more.
    pub(crate) fn holds(&self, flow: Flow) -> bool {
        let may_hold = self.lock().shares.holds(flow);
        may_hold && self.update(|state| state.shares.holds(flow))
    }

    pub(crate) fn count_refusal(&self) {
        self.lock().refused += 1;
    }

    fn describe(&self, rates: Rates) -> pb::Limit {
        let rate = |rate: Option<u64>| rate.map(|per_second| pb::Rate { per_second });
        pb::Limit {
            client: Some(self.client.to_message()),
            requests: rate(rates.requests),
            bytes: rate(rates.bytes),
            id: self.id,
            ..pb::Limit::default()
        }
    }

    /// The limit that is in force.
    pub(crate) fn to_message(&self) -> pb::Limit {
        let state = self.lock();
        // 0 would mean that the limit is permanent.
        let seconds = state.terms.temporary.map(|(_, until)| {
            let remaining = until.saturating_duration_since(Instant::now());
            (remaining.as_secs_f64().ceil() as u32).max(1)
        });
        pb::Limit {
            seconds: seconds.unwrap_or(0),
            waiting: state.shares.waiting() as u64,
            refused: state.refused,
            ..self.describe(state.shares.rates())
        }
    }

    /// The limit that is in force, and then the permanent one that it replaces, if any.
    pub(crate) fn to_messages(&self) -> impl Iterator<Item = pb::Limit> {
        let terms = self.terms();
        let replaced = terms.permanent.filter(|_| terms.temporary.is_some());
        std::iter::once(self.to_message()).chain(replaced.map(|rates| self.describe(rates)))
    }
}

impl Place {
    pub(crate) async fn wait(self) -> Pass {
        let paid = self.waiter.wait().await;
        self.limit.pass(self.flow, paid)
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        (self.limit).update(|state| state.shares.cancel(self.flow, self.ticket));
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
        let (flow, paid, response_bytes) = (self.flow, self.paid, self.response_bytes);
        (self.limit).update(|state| state.shares.settle(flow, paid, response_bytes));
    }
}
