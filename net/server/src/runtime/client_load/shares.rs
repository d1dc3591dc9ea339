//! Divides the allowance of a limit among its client's connections, by fair queuing. It reads no clock.
//!
//! Each [`Flow`] that needs tokens has a *turn* for its next payment: the virtual time at which it began to wait, plus the time in
//! which the tokens for that payment accrue. The earliest turn is served as soon as the bucket can pay for it. A large payment thus
//! waits while the bucket fills, and the small payments of other flows pass it until they have used as much.
//!
//! A request pays in advance, with an estimate of its response. What it turns out to owe is a *debt* of its flow, as is each message of
//! a stream. A flow pays its debt in installments, before its next request. Other flows do not wait for that.
//!
//! A debt outlives its connection, and keeps its share. A client that opens a connection for each large request therefore waits longer
//! and longer for its turn, until it gets no more than the limit.

use super::bucket::{Bucket, Cost, Rates};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

/// Once this many requests wait, or this many bytes of them, a flow may queue only its share of that.
pub(super) const MAX_WAITING: usize = 16_384;
const MAX_WAITING_BYTES: u64 = 16 << 20;

/// The served turns that are kept beyond those of the waiting flows.
const SPARE_TURNS: usize = 1024;

/// What gets an equal share: the watch streams of a connection, or all its other calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Flow {
    pub(crate) connection: u32,
    pub(crate) is_watch: bool,
}

/// A request that needs admission.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Demand {
    pub(crate) flow: Flow,
    pub(crate) request_bytes: u64,
    /// The part of the request that takes memory while it waits.
    pub(crate) held_bytes: u64,
    /// The expected size of the response; `None` if it may have any size.
    pub(crate) estimate: Option<u64>,
}

/// A flow that has a debt or waiting requests.
#[derive(Debug)]
struct Account<T> {
    debt: u64,
    /// The requests by ticket.
    waiting: BTreeMap<u64, (Demand, T)>,
    held_bytes: u64,
    last_response: Option<u64>,
    /// The virtual times at which it began to wait for its next payment, and of its turn.
    start: u64,
    turn: u64,
}

/// `T` identifies a waiting request to the caller.
#[derive(Debug)]
pub(super) struct Shares<T> {
    bucket: Bucket,
    /// The tokens that a flow would have received if it had always waited, as nanoseconds of the rates.
    virtual_time: u64,
    accounts: BTreeMap<Flow, Account<T>>,
    /// The turn of each account.
    turns: BTreeSet<(u64, Flow)>,
    /// The last served turn of each flow. It counts while it is ahead of the virtual time.
    served: BTreeMap<Flow, u64>,
    last_ticket: u64,
    waiting: usize,
    held_bytes: u64,
}

impl<T> Shares<T> {
    pub(super) fn new(rates: Rates, now: Instant) -> Self {
        Shares {
            bucket: Bucket::new(rates, now),
            virtual_time: 0,
            accounts: BTreeMap::new(),
            turns: BTreeSet::new(),
            served: BTreeMap::new(),
            last_ticket: 0,
            waiting: 0,
            held_bytes: 0,
        }
    }

    pub(super) fn rates(&self) -> Rates {
        self.bucket.rates
    }

    /// The number of waiting requests.
    pub(super) fn waiting(&self) -> usize {
        self.waiting
    }

    /// Changes the rates, and forgives all debts. The waiting requests stay.
    pub(super) fn set_rates(&mut self, rates: Rates, now: Instant) {
        self.bucket = Bucket::new(rates, now);
        for flow in Vec::from_iter(self.accounts.keys().copied()) {
            self.change(flow, |account| account.debt = 0);
        }
    }

    /// Changes the account of a flow, and moves its turn accordingly. An account exists only while it needs a turn.
    fn change<R>(&mut self, flow: Flow, change: impl FnOnce(&mut Account<T>) -> R) -> R {
        let mut account = self.accounts.remove(&flow).unwrap_or(Account {
            debt: 0,
            waiting: BTreeMap::new(),
            held_bytes: 0,
            last_response: None,
            start: self.start_of(flow),
            turn: 0,
        });
        self.turns.remove(&(account.turn, flow));
        self.waiting -= account.waiting.len();
        self.held_bytes -= account.held_bytes;

        let outcome = change(&mut account);

        self.waiting += account.waiting.len();
        self.held_bytes += account.held_bytes;
        if let Some(cost) = self.next_cost(&account) {
            account.turn = account.start.saturating_add(self.rates().time_for(cost));
            self.turns.insert((account.turn, flow));
            self.accounts.insert(flow, account);
        }
        outcome
    }

    fn next_cost(&self, account: &Account<T>) -> Option<Cost> {
        if account.debt > 0 {
            let (is_request, bytes) = (false, account.debt.min(self.rates().installment()));
            return Some(Cost { is_request, bytes });
        }

        let (demand, _) = account.waiting.values().next()?;
        let estimate = account.last_response.or(demand.estimate);
        Some(self.cost_of(Demand {
            estimate,
            ..*demand
        }))
    }

    fn cost_of(&self, demand: Demand) -> Cost {
        let estimate = demand.estimate.unwrap_or(u64::MAX);
        let bytes = demand.request_bytes.saturating_add(estimate);
        Cost {
            is_request: true,
            bytes: bytes.min(self.rates().installment()),
        }
    }

    /// Pays for a flow without an account, if its turn would be the next.
    fn pay_at_once(&mut self, flow: Flow, cost: Cost) -> bool {
        let turn = self
            .start_of(flow)
            .saturating_add(self.rates().time_for(cost));
        let is_paid = !self.accounts.contains_key(&flow)
            && self.turns.first().is_none_or(|(next, _)| turn < *next)
            && self.bucket.take(cost);
        if is_paid {
            self.count_payment(flow, turn, cost);
        }
        is_paid
    }

    /// The virtual time from which the next payment of a flow counts.
    fn start_of(&self, flow: Flow) -> u64 {
        let served = self.served.get(&flow).copied();
        self.virtual_time.max(served.unwrap_or(0))
    }

    /// Records that a turn was served, and advances the virtual time by each flow's part of the payment.
    fn count_payment(&mut self, flow: Flow, turn: u64, cost: Cost) {
        let others = self.accounts.len() - usize::from(self.accounts.contains_key(&flow));
        self.virtual_time += self.rates().time_for(cost).div_ceil(others as u64 + 1);
        self.served.insert(flow, turn);

        // Connections come and go, so their turns must not pile up. A forgotten flow gains at most one round.
        if self.served.len() > 2 * self.accounts.len() + SPARE_TURNS {
            let accounts = &self.accounts;
            self.served.retain(|flow, _| accounts.contains_key(flow));
        }
    }

    /// Books a request that has paid `cost`. Returns what is left of that for its response.
    fn book(&mut self, demand: Demand, cost: Cost) -> u64 {
        self.charge(demand.flow, demand.request_bytes.saturating_sub(cost.bytes));
        cost.bytes.saturating_sub(demand.request_bytes)
    }

    /// Admits a request, unless it would have to wait. Returns what it has paid for its response.
    pub(super) fn try_admit(&mut self, demand: Demand) -> Option<u64> {
        let cost = self.cost_of(demand);
        self.pay_at_once(demand.flow, cost)
            .then(|| self.book(demand, cost))
    }

    /// Queues a request and returns its ticket, unless the queue is full and the flow has its share of it.
    pub(super) fn enqueue(&mut self, demand: Demand, waiter: T) -> Option<u64> {
        if let Some(account) = self.accounts.get(&demand.flow) {
            let flows = self.accounts.len();
            let requests = self.waiting.min(account.waiting.len() * flows);
            let bytes = self.held_bytes.min(account.held_bytes * flows as u64);
            if requests >= MAX_WAITING || (bytes >= MAX_WAITING_BYTES && demand.held_bytes > 0) {
                return None;
            }
        }

        self.last_ticket += 1;
        let ticket = self.last_ticket;
        self.change(demand.flow, |account| {
            account.held_bytes += demand.held_bytes;
            account.waiting.insert(ticket, (demand, waiter));
        });
        Some(ticket)
    }

    /// Removes a request from the queue, if it is still there. Its flow keeps the time that it has waited.
    pub(super) fn cancel(&mut self, flow: Flow, ticket: u64) -> Option<T> {
        self.change(flow, |account| {
            let (demand, waiter) = account.waiting.remove(&ticket)?;
            account.held_bytes -= demand.held_bytes;
            Some(waiter)
        })
    }

    /// Serves the turns that the tokens up to `now` pay for. Appends the admitted requests, with what each has paid for its response.
    pub(super) fn advance(&mut self, now: Instant, admitted: &mut Vec<(T, u64)>) {
        self.bucket.refill(now);
        while let Some(&(turn, flow)) = self.turns.first()
            && let Some(cost) = self.next_cost(&self.accounts[&flow])
        {
            // Nothing calls this while a client with a debt is idle, so a debt may use all the tokens since the last call.
            if cost.is_request {
                self.bucket.spill();
            }
            if !self.bucket.take(cost) {
                break;
            }

            // The virtual time must not fall behind, or new flows would keep passing the others.
            self.count_payment(flow, turn, cost);
            self.virtual_time = self.virtual_time.max(self.accounts[&flow].start);
            let start = self.start_of(flow);
            let request = self.change(flow, |account| {
                account.start = start;
                if !cost.is_request {
                    account.debt -= cost.bytes;
                    return None;
                }
                let (_, (demand, waiter)) = account.waiting.pop_first()?;
                account.held_bytes -= demand.held_bytes;
                Some((demand, waiter))
            });
            admitted.extend(request.map(|(demand, waiter)| (waiter, self.book(demand, cost))));
        }
        self.bucket.spill();
    }

    /// Replaces the bytes that a request has paid for its response by the size of the response, if there was one.
    pub(super) fn settle(&mut self, flow: Flow, paid: u64, response_bytes: Option<u64>) {
        let bytes = response_bytes.unwrap_or(0);
        self.bucket.refund(paid.saturating_sub(bytes));
        self.charge(flow, bytes.saturating_sub(paid));

        if response_bytes.is_some() && self.accounts.contains_key(&flow) {
            self.change(flow, |account| account.last_response = response_bytes);
        }
    }

    /// Charges a message of a stream, or the rest of a call.
    pub(super) fn charge(&mut self, flow: Flow, bytes: u64) {
        let is_request = false;
        let is_free = bytes == 0 || self.rates().bytes.is_none();
        if !is_free && !self.pay_at_once(flow, Cost { is_request, bytes }) {
            self.change(flow, |account| account.debt += bytes);
        }
    }

    /// Whether the streams of a flow must wait before they send more.
    pub(super) fn holds(&self, flow: Flow) -> bool {
        let has_debt = |account: &Account<T>| account.debt > 0;
        self.rates().bytes == Some(0) || self.accounts.get(&flow).is_some_and(has_debt)
    }
}
