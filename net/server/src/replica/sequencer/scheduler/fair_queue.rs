//! Weighted fair queueing by cost.
//!
//! Flows take turns. Each flow's next turn has a virtual finish time: the flow's virtual start time plus the turn's cost. The
//! earliest one is served first, so a cheap item of a quiet flow overtakes the backlog of the busy ones, even within their turns. A
//! [`FairQueue`] is itself a [`Flow`], so queues can be nested.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The most that a turn of several items may cost. If connections alternated with every write, each batch would have responses for
/// all of them, and a socket read and write would carry only a few requests.
pub(super) const MAX_TURN_COST: u64 = 64 << 10;

/// A queue of items with costs.
pub(super) trait Flow: Default {
    type Item;

    /// The cost of the item that [`pop`](Self::pop) would return.
    fn next_cost(&self) -> Option<u64>;

    /// The cost of the items that the flow's next turn serves.
    fn turn_cost(&self) -> Option<u64> {
        self.next_cost()
    }

    /// Removes the next item, and returns it with its cost.
    fn pop(&mut self) -> Option<(u64, Self::Item)>;

    /// As [`pop`](Self::pop), but from the flow whose keys at each level of nesting are `path`, which is not charged for the item.
    fn pop_from(&mut self, path: &[u32]) -> Option<(u64, Self::Item)>;
}

impl<T> Flow for VecDeque<(u64, T)> {
    type Item = T;

    fn next_cost(&self) -> Option<u64> {
        self.front().map(|(cost, _)| *cost)
    }

    fn turn_cost(&self) -> Option<u64> {
        let totals = self.iter().scan(0, |total, (cost, _)| {
            *total += cost;
            Some(*total)
        });
        let longest = totals.take_while(|total| *total <= MAX_TURN_COST).last();
        longest.or(self.next_cost())
    }

    fn pop(&mut self) -> Option<(u64, T)> {
        self.pop_front()
    }

    fn pop_from(&mut self, _: &[u32]) -> Option<(u64, T)> {
        self.pop_front()
    }
}

/// A flow's place in the schedule. The field order is the order of service.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Tag {
    finish: u64,
    /// Breaks ties in order of arrival.
    arrival: u64,
    start: u64,
    key: u32,
}

#[derive(Debug, Default)]
struct ScheduledFlow<F> {
    tag: Tag,
    /// The cost that was served in the current turn.
    served: u64,
    flow: F,
}

/// Flows that get equal shares of the served cost while they have items.
#[derive(Debug, Default)]
pub(super) struct FairQueue<F> {
    /// The flows that have items. Each has exactly one tag, which is also in `schedule`.
    flows: BTreeMap<u32, ScheduledFlow<F>>,
    schedule: BTreeSet<Tag>,
    /// The cost that a flow has been served if it was never empty.
    virtual_time: u64,
    arrivals: u64,
}

impl<F: Flow> FairQueue<F> {
    /// Calls `add` to add an item to the flow `key`.
    pub(super) fn push(&mut self, key: u32, add: impl FnOnce(&mut F)) {
        let flow = &mut self.flows.entry(key).or_default().flow;
        let was_empty = flow.next_cost().is_none();
        add(flow);
        if was_empty {
            self.reschedule(key, self.virtual_time);
        }
    }

    /// Schedules a flow that has no tag in the schedule, or removes it if it is empty.
    fn reschedule(&mut self, key: u32, start: u64) {
        if let Some(ScheduledFlow { tag, served, flow }) = self.flows.get_mut(&key)
            && let Some(cost) = flow.turn_cost()
        {
            self.arrivals += 1;
            *served = 0;
            *tag = Tag {
                finish: start + cost,
                arrival: self.arrivals,
                start,
                key,
            };
            self.schedule.insert(*tag);
        } else {
            self.flows.remove(&key);
        }
    }
}

impl<F: Flow> Flow for FairQueue<F> {
    type Item = F::Item;

    fn next_cost(&self) -> Option<u64> {
        self.flows
            .get(&self.schedule.first()?.key)?
            .flow
            .next_cost()
    }

    fn pop(&mut self) -> Option<(u64, F::Item)> {
        let tag = *self.schedule.first()?;
        let flow_count = self.flows.len() as u64;
        let ScheduledFlow { served, flow, .. } = self.flows.get_mut(&tag.key)?;
        let (cost, item) = flow.pop()?;
        *served += cost;
        // Virtual time advances with every item. Otherwise a stream of new flows with cheap items would starve an expensive one.
        self.virtual_time = (self.virtual_time + cost.div_ceil(flow_count)).max(tag.start);
        let reached = tag.start + *served;
        if reached >= tag.finish || flow.next_cost().is_none() {
            self.schedule.pop_first();
            self.reschedule(tag.key, reached);
        }
        Some((cost, item))
    }

    fn pop_from(&mut self, path: &[u32]) -> Option<(u64, F::Item)> {
        let (key, rest) = path.split_first()?;
        let ScheduledFlow { tag, served, flow } = self.flows.get_mut(key)?;
        let (reached, popped) = (tag.start + *served, flow.pop_from(rest)?);
        self.schedule.remove(tag);
        self.reschedule(*key, reached);
        Some(popped)
    }
}
