//! Weighted fair queueing by cost.
//!
//! Each flow's next item has a virtual finish time: the flow's virtual start time plus the item's cost. The earliest one is served
//! first, so a cheap item of a quiet flow overtakes the backlog of the busy ones. A [`FairQueue`] is itself a [`Flow`], so queues
//! can be nested.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};

/// A queue of items with costs.
pub(super) trait Flow: Default {
    type Item;

    /// The cost of the item that [`pop`](Self::pop) would return.
    fn next_cost(&self) -> Option<u64>;

    /// Removes the next item, and returns it with its cost.
    fn pop(&mut self) -> Option<(u64, Self::Item)>;
}

impl<T> Flow for VecDeque<(u64, T)> {
    type Item = T;

    fn next_cost(&self) -> Option<u64> {
        self.front().map(|(cost, _)| *cost)
    }

    fn pop(&mut self) -> Option<(u64, T)> {
        self.pop_front()
    }
}

/// A flow's place in the schedule. The field order is the order of service.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Tag {
    finish: u64,
    /// Breaks ties in order of arrival.
    arrival: u64,
    start: u64,
    key: u32,
}

/// Flows that get equal shares of the served cost while they have items.
#[derive(Debug, Default)]
pub(super) struct FairQueue<F> {
    /// The flows that have items. Each has exactly one tag in `schedule`.
    flows: BTreeMap<u32, F>,
    schedule: BinaryHeap<Reverse<Tag>>,
    /// The cost that a flow has been served if it was never empty.
    virtual_time: u64,
    arrivals: u64,
}

impl<F: Flow> FairQueue<F> {
    pub(super) fn is_empty(&self) -> bool {
        self.flows.is_empty()
    }

    /// Calls `add` to add an item to the flow `key`.
    pub(super) fn push(&mut self, key: u32, add: impl FnOnce(&mut F)) {
        let flow = self.flows.entry(key).or_default();
        let was_empty = flow.next_cost().is_none();
        add(flow);
        if was_empty {
            let cost = flow.next_cost();
            self.reschedule(key, self.virtual_time, cost);
        }
    }

    /// Calls `remove` on every flow. The items that it removes are not charged to their flow.
    pub(super) fn discard(&mut self, mut remove: impl FnMut(&mut F)) {
        self.flows.retain(|_, flow| {
            remove(flow);
            flow.next_cost().is_some()
        });
        self.schedule
            .retain(|Reverse(tag)| self.flows.contains_key(&tag.key));
    }

    fn reschedule(&mut self, key: u32, start: u64, next_cost: Option<u64>) {
        let Some(cost) = next_cost else {
            self.flows.remove(&key);
            return;
        };
        self.arrivals += 1;
        self.schedule.push(Reverse(Tag {
            finish: start + cost,
            arrival: self.arrivals,
            start,
            key,
        }));
    }
}

impl<F: Flow> Flow for FairQueue<F> {
    type Item = F::Item;

    fn next_cost(&self) -> Option<u64> {
        let Reverse(tag) = self.schedule.peek()?;
        self.flows.get(&tag.key)?.next_cost()
    }

    fn pop(&mut self) -> Option<(u64, F::Item)> {
        let Reverse(tag) = self.schedule.pop()?;
        let flow_count = self.flows.len() as u64;
        let flow = self.flows.get_mut(&tag.key)?;
        let (cost, item) = flow.pop()?;
        let next_cost = flow.next_cost();
        // Virtual time advances with every item. Otherwise a stream of new flows with cheap items would starve an expensive one.
        self.virtual_time = (self.virtual_time + cost.div_ceil(flow_count)).max(tag.start);
        self.reschedule(tag.key, tag.start + cost, next_cost);
        Some((cost, item))
    }
}
