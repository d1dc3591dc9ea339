//! Batches the linearizable reads of one reactor (event loop thread) into ReadIndex requests.
//!
//! All waiting reads share one request, so a thousand reads cost one round trip. A read joins a request only if it arrived before
//! the request was sent. Raft retries the request automatically, even across leader changes, so a sent request is never lost. It
//! stays in flight even if its reads time out.

use crate::replica::failure::Failure;
use crate::runtime::oneshot::{OneshotReceiver, OneshotSender, oneshot};
use crate::runtime::planted::{Bug, is_planted};
use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// The maximum number of ReadIndex requests in flight. Further reads wait until one of these requests completes.
const MAX_IN_FLIGHT: usize = 2;

struct Reader {
    sender: OneshotSender<Result<(), Failure>>,
    started_at: Instant,
}

/// A ReadIndex request in flight, and the reads that it serves.
struct Round {
    number: u64,
    readers: Vec<Reader>,
}

#[derive(Default)]
pub(super) struct ReadRounds {
    /// The reads for the next request.
    waiting: Vec<Reader>,
    /// In the order in which the requests were sent.
    in_flight: VecDeque<Round>,
    /// The number of the last request that was started.
    last: u64,
    /// The last request that [`ReadRounds::take_slow`] has returned.
    last_slow: u64,
}

impl ReadRounds {
    /// Adds a read to the next request.
    pub(super) fn join(&mut self, now: Instant) -> OneshotReceiver<Result<(), Failure>> {
        let (sender, receiver) = oneshot();
        let reader = Reader {
            sender,
            started_at: now,
        };
        if is_planted(Bug::ReadJoinsSentRequest)
            && let Some(round) = self.in_flight.back_mut()
        {
            round.readers.push(reader);
        } else {
            self.waiting.push(reader);
        }
        receiver
    }

    pub(super) fn has_readers(&self) -> bool {
        let mut in_flight = self.in_flight.iter();
        !self.waiting.is_empty() || in_flight.any(|round| !round.readers.is_empty())
    }

    /// Starts a request for all waiting reads, if one may be sent now, and returns its number.
    pub(super) fn begin(&mut self) -> Option<u64> {
        if self.waiting.is_empty() || self.in_flight.len() >= MAX_IN_FLIGHT {
            return None;
        }

        self.last += 1;
        self.in_flight.push_back(Round {
            number: self.last,
            readers: std::mem::take(&mut self.waiting),
        });
        Some(self.last)
    }

    /// Fails the reads of a request that could not be sent.
    pub(super) fn fail(&mut self, number: u64, failure: &Failure) {
        self.end(number, &Err(failure.clone()));
    }

    /// Completes a request, so that its reads may proceed.
    pub(super) fn complete(&mut self, number: u64) {
        self.end(number, &Ok(()));
    }

    fn end(&mut self, number: u64, outcome: &Result<(), Failure>) {
        let mut rounds = self.in_flight.iter();
        let index = rounds.position(|round| round.number == number);
        let Some(round) = index.and_then(|index| self.in_flight.remove(index)) else {
            return;
        };
        for reader in round.readers {
            reader.sender.send(outcome.clone());
        }
    }

    /// The number of a request whose reads have waited for at least `limit`. Each request is returned only once.
    pub(super) fn take_slow(&mut self, now: Instant, limit: Duration) -> Option<u64> {
        let is_slow = |reader: &Reader| now.saturating_duration_since(reader.started_at) >= limit;
        let mut rounds = self.in_flight.iter();
        let slow = rounds
            .find(|round| round.number > self.last_slow && round.readers.iter().any(is_slow))?;
        self.last_slow = slow.number;
        Some(slow.number)
    }

    /// Fails the reads that have waited for at least `timeout`.
    pub(super) fn expire(&mut self, now: Instant, timeout: Duration, failure: &Failure) {
        let all = self.in_flight.iter_mut().map(|round| &mut round.readers);
        for readers in all.chain(std::iter::once(&mut self.waiting)) {
            let is_late =
                |reader: &mut Reader| now.saturating_duration_since(reader.started_at) >= timeout;
            for reader in readers.extract_if(.., is_late) {
                reader.sender.send(Err(failure.clone()));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::Pin;
    use std::task::{Context, Poll, Waker};

    fn poll(receiver: &mut OneshotReceiver<Result<(), Failure>>) -> Option<Result<(), Failure>> {
        let mut context = Context::from_waker(Waker::noop());
        match Future::poll(Pin::new(receiver), &mut context) {
            Poll::Ready(outcome) => outcome,
            Poll::Pending => None,
        }
    }

    #[test]
    fn a_read_is_served_by_a_request_sent_after_it_arrived() {
        let mut rounds = ReadRounds::default();
        let now = Instant::now();
        let mut first = rounds.join(now);
        assert_eq!(rounds.begin(), Some(1));
        let (mut second, mut third) = (rounds.join(now), rounds.join(now));
        assert_eq!(rounds.begin(), Some(2));
        let mut fourth = rounds.join(now);
        assert_eq!(
            rounds.begin(),
            None,
            "at most two requests may be in flight"
        );
        rounds.complete(1);
        assert_eq!(poll(&mut first), Some(Ok(())));
        assert_eq!((poll(&mut second), poll(&mut third)), (None, None));
        assert_eq!(rounds.begin(), Some(3));
        rounds.complete(2);
        assert_eq!(
            (poll(&mut second), poll(&mut third)),
            (Some(Ok(())), Some(Ok(())))
        );
        rounds.fail(3, &Failure::Overloaded);
        assert_eq!(poll(&mut fourth), Some(Err(Failure::Overloaded)));
        rounds.complete(3);
    }

    #[test]
    fn a_request_stays_in_flight_after_its_reads_time_out() {
        let mut rounds = ReadRounds::default();
        let now = Instant::now();
        let timeout = Duration::from_secs(7);
        let mut early = rounds.join(now);
        assert_eq!(rounds.begin(), Some(1));
        let mut late = rounds.join(now + timeout);
        rounds.expire(now + timeout, timeout, &Failure::TimedOut);
        assert_eq!(poll(&mut early), Some(Err(Failure::TimedOut)));
        assert_eq!(poll(&mut late), None);
        assert_eq!(rounds.begin(), Some(2));
        drop(rounds.join(now));
        assert_eq!(
            rounds.begin(),
            None,
            "no more requests may be sent until one completes"
        );
    }
}
