//! The queue of calls that wait for a response slot, which is the permission to build a response. Each connection has a limited
//! number of slots.

use crate::protocols::grpc::CallId;
use std::{collections::VecDeque, task::Waker};

/// A FIFO queue of calls and their wakers.
#[derive(Debug, Default)]
pub(super) struct SlotWaiters(VecDeque<(CallId, Waker)>);

impl SlotWaiters {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn add(&mut self, call: CallId, waker: Waker) {
        self.0.push_back((call, waker));
    }

    /// Removes the first `count` open calls and returns their wakers. Calls that have ended meanwhile are removed without counting
    /// towards `count`.
    pub(super) fn take(
        &mut self,
        count: usize,
        mut is_open: impl FnMut(CallId) -> bool,
    ) -> Vec<Waker> {
        let mut taken = Vec::new();
        while taken.len() < count
            && let Some((call, waker)) = self.0.pop_front()
        {
            if is_open(call) {
                taken.push(waker);
            }
        }
        taken
    }

    /// Wakes all waiting calls.
    pub(super) fn end(self) {
        self.0.into_iter().for_each(|(_, waker)| waker.wake());
    }
}

#[cfg(test)]
mod tests {
    use super::super::test_host::{Host, UNARY};
    use super::*;

    #[test]
    fn ended_calls_do_not_use_up_slots() {
        let mut host = Host::new();
        let calls: Vec<CallId> = (0..6)
            .map(|index| host.call(2 * index + 1, UNARY))
            .collect();
        let mut waiting = SlotWaiters::default();
        for call in &calls {
            waiting.add(*call, Waker::noop().clone());
        }
        for gone in &calls[..3] {
            host.calls.remove(*gone);
        }
        let taken = waiting.take(2, |call| host.calls.is_open(call));
        assert_eq!((taken.len(), waiting.0.len()), (2, 1));
        assert_eq!(waiting.0[0].0, calls[5]);
    }
}
