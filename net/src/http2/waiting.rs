//! Calls that wait before an answer is made for them.

use crate::grpc::CallId;
use std::{collections::VecDeque, task::Waker};

/// They have their turn in the order in which they came.
#[derive(Debug, Default)]
pub(super) struct SlotWaiters(VecDeque<(CallId, Waker)>);

impl SlotWaiters {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn add(&mut self, call: CallId, waker: Waker) {
        self.0.push_back((call, waker));
    }

    /// Takes out the first `count`. Those that have ended meanwhile take no turn from the others, and leave with them.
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

    /// Wakes all of them.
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
