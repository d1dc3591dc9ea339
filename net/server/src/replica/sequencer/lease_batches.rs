//! Tracks batches of lease requests while the node handles them one by one.
//!
//! The node accepts a limited number of requests. The rest wait here in arrival order, so an overload slows keepalive streams down
//! instead of failing them. Memory is bounded by the reply slots of the reactors and the batch size of a stream.
//!
//! A batch lasts only while its caller waits, because a renewal that is served later would keep a dead client's lease alive.

use reeve_node::{AuthStamp, LeaseRequest, LeaseResponse};
use std::collections::BTreeMap;
use std::sync::Weak;
use std::time::{Duration, Instant};

#[derive(Debug)]
struct Batch {
    /// The reactor and slot that wait for the reply.
    sequence: u64,
    caller: Weak<()>,
    requests: Vec<LeaseRequest>,
    stamp: Option<AuthStamp>,
    responses: Vec<Option<LeaseResponse>>,
    missing: usize,
}

impl Batch {
    fn is_abandoned(&self) -> bool {
        self.caller.strong_count() == 0
    }
}

/// The pending batches. Requests are numbered consecutively across batches, and the node returns the number with each response.
#[derive(Debug)]
pub(super) struct LeaseBatches {
    election: Duration,
    /// Keyed by the number of the batch's last request, plus one.
    batches: BTreeMap<u64, Batch>,
    /// The number of the next request to arrive.
    next: u64,
    /// Requests below this number have been submitted to the node, or were abandoned.
    submitted: u64,
    /// When [`Self::submit`] was last called. That happens at least with every tick, unless the process is paused.
    active_at: Instant,
    held_until: Option<Instant>,
}

impl LeaseBatches {
    pub(super) fn new(election: Duration, now: Instant) -> Self {
        LeaseBatches {
            election,
            batches: BTreeMap::new(),
            next: 0,
            submitted: 0,
            active_at: now,
            held_until: None,
        }
    }

    pub(super) fn add(
        &mut self,
        sequence: u64,
        requests: Vec<LeaseRequest>,
        stamp: Option<AuthStamp>,
        caller: Weak<()>,
    ) {
        assert!(!requests.is_empty(), "a batch must not be empty");
        self.next += requests.len() as u64;
        let batch = Batch {
            sequence,
            caller,
            responses: vec![None; requests.len()],
            missing: requests.len(),
            requests,
            stamp,
        };
        self.batches.insert(self.next, batch);
    }

    /// Whether some requests have not been submitted.
    pub(super) fn has_backlog(&self) -> bool {
        self.submitted < self.next
    }

    /// Whether requests must wait, because the process was paused. The reactors then read old requests before they see that the
    /// clients have closed their connections.
    fn holds_requests(&mut self, now: Instant) -> bool {
        let was_paused = now.saturating_duration_since(self.active_at) >= self.election;
        self.active_at = now;
        self.held_until = match self.held_until {
            Some(until) => (now < until).then_some(until),
            None => was_paused.then(|| now + self.election / 10),
        };
        self.held_until.is_some()
    }

    /// Offers waiting requests to `accept` until it returns false.
    pub(super) fn submit(
        &mut self,
        now: Instant,
        mut accept: impl FnMut(u64, LeaseRequest, Option<AuthStamp>) -> bool,
    ) {
        if self.holds_requests(now) || !self.has_backlog() {
            return;
        }
        let waiting = self.batches.range(self.submitted + 1..);
        for (end, batch) in waiting.filter(|(_, batch)| !batch.is_abandoned()) {
            let first = end - batch.requests.len() as u64;
            for number in self.submitted.max(first)..*end {
                if !accept(
                    number,
                    batch.requests[(number - first) as usize],
                    batch.stamp,
                ) {
                    self.submitted = number;
                    return;
                }
            }
        }
        self.submitted = self.next;
    }

    /// Records a response. If it completes its batch, returns the batch's sequence number and all its responses.
    pub(super) fn respond(
        &mut self,
        number: u64,
        response: LeaseResponse,
    ) -> Option<(u64, Vec<LeaseResponse>)> {
        let (&end, batch) = self.batches.range_mut(number + 1..).next()?;
        // If the request's batch was dropped, the lookup finds the next batch, whose first request has a higher number. Ignore
        // the response.
        let index = number.checked_sub(end - batch.requests.len() as u64)?;
        if batch.responses[index as usize].replace(response).is_none() {
            batch.missing -= 1;
        }
        if batch.missing > 0 {
            return None;
        }
        let batch = self.batches.remove(&end)?;
        let responses = batch.responses.into_iter().flatten();
        Some((batch.sequence, responses.collect()))
    }

    /// Drops the batch of a request that was refused for its stamp, and returns the batch's sequence number.
    pub(super) fn refuse(&mut self, number: u64) -> Option<u64> {
        let (&end, batch) = self.batches.range(number + 1..).next()?;
        // The request's own batch may already have been dropped.
        number.checked_sub(end - batch.requests.len() as u64)?;
        self.batches.remove(&end).map(|batch| batch.sequence)
    }

    /// Drops the batches whose callers have timed out or were canceled. Returns whether there were any.
    pub(super) fn drop_abandoned(&mut self) -> bool {
        let before = self.batches.len();
        self.batches.retain(|_, batch| !batch.is_abandoned());
        self.batches.len() < before
    }

    /// Whether the request with this number still has its batch.
    pub(super) fn is_awaited(&self, number: u64) -> bool {
        let next = self.batches.range(number + 1..).next();
        next.is_some_and(|(end, batch)| end - batch.requests.len() as u64 <= number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use LeaseResponse::KeptAlive;
    use std::sync::Arc;

    const ELECTION: Duration = Duration::from_secs(1);

    fn batches() -> (LeaseBatches, Arc<()>) {
        (LeaseBatches::new(ELECTION, Instant::now()), Arc::new(()))
    }

    fn renewals(ids: &[i64]) -> Vec<LeaseRequest> {
        ids.iter().copied().map(LeaseRequest::KeepAlive).collect()
    }

    fn submit(batches: &mut LeaseBatches, capacity: usize) -> Vec<LeaseRequest> {
        let mut accepted = Vec::new();
        batches.submit(batches.active_at, |_, request, _| {
            let fits = accepted.len() < capacity;
            accepted.extend(fits.then_some(request));
            fits
        });
        accepted
    }

    #[test]
    fn requests_wait_for_capacity_and_responses_keep_their_order() {
        let (mut batches, caller) = batches();
        batches.add(70, renewals(&[1, 2]), None, Arc::downgrade(&caller));
        batches.add(71, renewals(&[3, 4]), None, Arc::downgrade(&caller));
        assert_eq!(submit(&mut batches, 3), renewals(&[1, 2, 3]));
        assert_eq!(submit(&mut batches, 3), renewals(&[4]));
        assert!(!batches.has_backlog());
        assert_eq!(batches.respond(3, KeptAlive(40)), None);
        assert_eq!(batches.respond(0, KeptAlive(10)), None);
        let second = (71, vec![KeptAlive(30), KeptAlive(40)]);
        assert_eq!(batches.respond(2, KeptAlive(30)), Some(second));
    }

    #[test]
    fn a_refusal_ends_only_its_own_batch() {
        let (mut batches, caller) = batches();
        batches.add(
            70,
            renewals(&[1, 2, 3]),
            Some(AuthStamp(5)),
            Arc::downgrade(&caller),
        );
        batches.add(
            71,
            renewals(&[4]),
            Some(AuthStamp(6)),
            Arc::downgrade(&caller),
        );
        assert_eq!(submit(&mut batches, 2), renewals(&[1, 2]));
        assert_eq!((batches.refuse(0), batches.refuse(1)), (Some(70), None));
        assert_eq!(submit(&mut batches, 9), renewals(&[4]));
        assert!(batches.respond(3, KeptAlive(40)).is_some());
    }

    #[test]
    fn a_late_response_does_not_reach_another_batch() {
        let (mut batches, caller) = batches();
        let impatient = Arc::new(());
        batches.add(70, renewals(&[1, 2]), None, Arc::downgrade(&impatient));
        batches.add(71, renewals(&[3]), None, Arc::downgrade(&caller));
        assert_eq!(submit(&mut batches, 1), renewals(&[1]));
        assert!(!batches.drop_abandoned());
        drop(impatient);
        assert!(batches.drop_abandoned());
        assert_eq!(
            [0, 1, 2].map(|number| batches.is_awaited(number)),
            [false, false, true]
        );
        assert_eq!(submit(&mut batches, 9), renewals(&[3]));
        assert_eq!(batches.respond(0, KeptAlive(10)), None);
        let second = (71, vec![KeptAlive(30)]);
        assert_eq!(batches.respond(2, KeptAlive(30)), Some(second));
    }

    #[test]
    fn after_a_pause_only_the_requests_that_are_still_awaited_are_submitted() {
        let ((mut batches, caller), impatient) = (batches(), Arc::new(()));
        batches.add(70, renewals(&[1]), None, Arc::downgrade(&impatient));
        batches.add(71, renewals(&[2]), None, Arc::downgrade(&caller));
        batches.submit(batches.active_at + ELECTION, |_, _, _| unreachable!());
        drop(impatient);

        // A member that is always this slow must still serve renewals.
        let mut accepted = Vec::new();
        batches.submit(batches.active_at + ELECTION, |_, request, _| {
            accepted.push(request);
            true
        });
        assert_eq!(accepted, renewals(&[2]));
    }
}
