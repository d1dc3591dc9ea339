//! Tracks batches of lease requests while the node handles them one by one.
//!
//! The node accepts a limited number of requests. The rest wait here in arrival order, so an overload slows keepalive streams down
//! instead of failing them. Memory is bounded by the reply slots of the reactors and the batch size of a stream.

use reeve_node::{AuthStamp, LeaseRequest, LeaseResponse};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

#[derive(Debug)]
struct Batch {
    /// The reactor and slot that wait for the reply.
    sequence: u64,
    started_at: Instant,
    requests: Vec<LeaseRequest>,
    stamp: Option<AuthStamp>,
    responses: Vec<Option<LeaseResponse>>,
    missing: usize,
}

/// The pending batches. Requests are numbered consecutively across batches, and the node returns the number with each response.
#[derive(Debug)]
pub(super) struct LeaseBatches {
    timeout: Duration,
    /// Keyed by the number of the batch's last request, plus one.
    batches: BTreeMap<u64, Batch>,
    /// The number of the next request to arrive.
    next: u64,
    /// Requests below this number have been submitted to the node, or have timed out.
    submitted: u64,
}

impl LeaseBatches {
    /// A batch is dropped after `timeout`, by which time its reactor has reported a timeout to the client.
    pub(super) fn new(timeout: Duration) -> Self {
        LeaseBatches {
            timeout,
            batches: BTreeMap::new(),
            next: 0,
            submitted: 0,
        }
    }

    pub(super) fn add(
        &mut self,
        sequence: u64,
        requests: Vec<LeaseRequest>,
        stamp: Option<AuthStamp>,
        now: Instant,
    ) {
        assert!(!requests.is_empty(), "a batch must not be empty");
        self.next += requests.len() as u64;
        let batch = Batch {
            sequence,
            started_at: now,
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

    /// Offers waiting requests to `accept` until it returns false.
    pub(super) fn submit(
        &mut self,
        mut accept: impl FnMut(u64, LeaseRequest, Option<AuthStamp>) -> bool,
    ) {
        if !self.has_backlog() {
            return;
        }
        for (end, batch) in self.batches.range(self.submitted + 1..) {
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
        // If the request's batch has timed out, the lookup finds the next batch, whose first request has a higher number. Ignore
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

    /// Drops the batches that have timed out.
    pub(super) fn expire(&mut self, now: Instant) {
        while let Some(oldest) = self.batches.first_entry()
            && now.saturating_duration_since(oldest.get().started_at) >= self.timeout
        {
            oldest.remove();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use LeaseResponse::KeptAlive;

    const TIMEOUT: Duration = Duration::from_secs(7);

    fn renewals(ids: &[i64]) -> Vec<LeaseRequest> {
        ids.iter().copied().map(LeaseRequest::KeepAlive).collect()
    }

    fn submit(batches: &mut LeaseBatches, capacity: usize) -> Vec<LeaseRequest> {
        let mut accepted = Vec::new();
        batches.submit(|_, request, _| {
            let fits = accepted.len() < capacity;
            accepted.extend(fits.then_some(request));
            fits
        });
        accepted
    }

    #[test]
    fn requests_wait_for_capacity_and_responses_keep_their_order() {
        let (mut batches, now) = (LeaseBatches::new(TIMEOUT), Instant::now());
        batches.add(70, renewals(&[1, 2]), None, now);
        batches.add(71, renewals(&[3, 4]), None, now);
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
        let (mut batches, now) = (LeaseBatches::new(TIMEOUT), Instant::now());
        batches.add(70, renewals(&[1, 2, 3]), Some(AuthStamp(5)), now);
        batches.add(71, renewals(&[4]), Some(AuthStamp(6)), now);
        assert_eq!(submit(&mut batches, 2), renewals(&[1, 2]));
        assert_eq!((batches.refuse(0), batches.refuse(1)), (Some(70), None));
        assert_eq!(submit(&mut batches, 9), renewals(&[4]));
        assert!(batches.respond(3, KeptAlive(40)).is_some());
    }

    #[test]
    fn a_late_response_does_not_reach_another_batch() {
        let (mut batches, now) = (LeaseBatches::new(TIMEOUT), Instant::now());
        batches.add(70, renewals(&[1, 2]), None, now);
        batches.add(71, renewals(&[3]), None, now + TIMEOUT);
        assert_eq!(submit(&mut batches, 1), renewals(&[1]));
        batches.expire(now + TIMEOUT);
        assert_eq!(submit(&mut batches, 9), renewals(&[3]));
        assert_eq!(batches.respond(0, KeptAlive(10)), None);
        let second = (71, vec![KeptAlive(30)]);
        assert_eq!(batches.respond(2, KeptAlive(30)), Some(second));
    }
}
