//! The token bucket of a limit. It holds at most one second's worth of requests and of bytes.
//!
//! The size of a response is unknown when its request starts. A request is therefore charged an estimate, which is corrected
//! afterwards. That can leave a debt of bytes, which later requests wait for.

use std::time::{Duration, Instant};

/// The rates per second. `None` is unlimited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Rates {
    pub(crate) requests: Option<u64>,
    pub(crate) bytes: Option<u64>,
}

#[derive(Debug)]
pub(super) struct Bucket {
    pub(super) rates: Rates,
    requests: f64,
    bytes: f64,
    refilled_at: Instant,
    /// The size of the last response.
    last_response: u64,
}

/// How long it takes until `missing` tokens have accrued.
fn time_for(rate: Option<u64>, missing: f64) -> Duration {
    match rate {
        Some(0) => Duration::MAX,
        Some(rate) if missing > 0.0 => {
            Duration::try_from_secs_f64(missing / rate as f64).unwrap_or(Duration::MAX)
        }
        _ => Duration::ZERO,
    }
}

impl Bucket {
    /// A bucket that admits one request at once, unless a rate is zero.
    pub(super) fn new(rates: Rates, now: Instant) -> Self {
        Bucket {
            rates,
            requests: 1.0,
            bytes: 0.0,
            refilled_at: now,
            last_response: u64::MAX,
        }
    }

    fn refill(&mut self, now: Instant) {
        let elapsed = now.saturating_duration_since(self.refilled_at);
        self.refilled_at = self.refilled_at.max(now);
        let refilled = |tokens: f64, rate: Option<u64>| {
            let rate = rate.unwrap_or(0) as f64;
            rate.min(tokens + rate * elapsed.as_secs_f64())
        };
        self.requests = refilled(self.requests, self.rates.requests);
        self.bytes = refilled(self.bytes, self.rates.bytes);
    }

    /// How long it takes until the debt of bytes is paid.
    pub(super) fn delay_of_bytes(&mut self, now: Instant) -> Duration {
        self.refill(now);
        time_for(self.rates.bytes, -self.bytes)
    }

    /// Charges a request, and returns the estimate for its response. Otherwise returns how long the request must wait.
    pub(super) fn take(&mut self, request_bytes: u64, now: Instant) -> Result<u64, Duration> {
        let delay = self.delay_of_bytes(now);
        let delay = delay.max(time_for(self.rates.requests, 1.0 - self.requests));
        if !delay.is_zero() {
            return Err(delay);
        }

        // The estimate is capped, because a request such as a lock may keep it for a long time.
        let estimate = self.last_response.min(self.rates.bytes.unwrap_or(0));
        self.requests -= 1.0;
        self.bytes -= request_bytes as f64 + estimate as f64;
        Ok(estimate)
    }

    /// Replaces an estimate by the size of the response, if there was one.
    pub(super) fn settle(&mut self, estimate: u64, response_bytes: Option<u64>, now: Instant) {
        self.refill(now);
        self.bytes += estimate as f64 - response_bytes.unwrap_or(0) as f64;
        self.last_response = response_bytes.unwrap_or(self.last_response);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The requests that a client gets through in 100 s, if it tries 50 at once every millisecond.
    fn admitted(requests: Option<u64>, bytes: Option<u64>, response_bytes: u64) -> usize {
        let start = Instant::now();
        let mut bucket = Bucket::new(Rates { requests, bytes }, start);
        let round = |millisecond| {
            let now = start + Duration::from_millis(millisecond);
            let taken = Vec::from_iter((0..50).map_while(|_| bucket.take(10, now).ok()));
            for estimate in &taken {
                bucket.settle(*estimate, Some(response_bytes), now);
            }
            taken.len()
        };
        (0..100_000).map(round).sum()
    }

    #[test]
    fn the_stricter_rate_decides() {
        assert!((999..=1001).contains(&admitted(Some(10), None, 1 << 30)));
        assert!((999..=1001).contains(&admitted(Some(10), Some(1 << 20), 90)));
        assert!((499..=502).contains(&admitted(Some(10), Some(500), 90)));
        assert_eq!(admitted(Some(0), None, 0), 0);
        assert_eq!(admitted(Some(10), Some(0), 0), 0);
    }

    #[test]
    fn large_responses_are_not_admitted_in_bursts() {
        assert_eq!(admitted(None, Some(1_000_000), 10_000_000), 10);
    }

    #[test]
    fn an_idle_client_saves_one_second() {
        let (start, requests, bytes) = (Instant::now(), Some(10), None);
        let mut bucket = Bucket::new(Rates { requests, bytes }, start);
        let later = start + Duration::from_secs(60);
        let burst = std::iter::from_fn(|| bucket.take(0, later).ok());
        assert_eq!(burst.count(), 10);
    }
}
