//! The token bucket of a limit. It holds at most one second's worth of requests and of bytes, and is never overdrawn.

use std::time::Instant;

/// The rates per second. `None` is unlimited.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Rates {
    pub(crate) requests: Option<u64>,
    pub(crate) bytes: Option<u64>,
}

/// The tokens of one payment.
#[derive(Clone, Copy, Debug)]
pub(super) struct Cost {
    pub(super) is_request: bool,
    pub(super) bytes: u64,
}

impl Rates {
    /// The most bytes of one payment. It leaves room in the bucket, so that no tokens are lost while a payment is due.
    pub(super) fn installment(self) -> u64 {
        self.bytes.map_or(u64::MAX, |rate| rate.div_ceil(2))
    }

    /// The nanoseconds in which the tokens for `cost` accrue; `u64::MAX` if they never do.
    pub(super) fn time_for(self, cost: Cost) -> u64 {
        let time = |rate: Option<u64>, tokens: u64| match rate {
            None => 0,
            Some(0) => u64::MAX,
            Some(rate) => (tokens as f64 * 1e9 / rate as f64).ceil() as u64,
        };
        let requests = self.requests.filter(|_| cost.is_request);
        time(requests, 1).max(time(self.bytes, cost.bytes))
    }
}

#[derive(Debug)]
pub(super) struct Bucket {
    pub(super) rates: Rates,
    requests: f64,
    bytes: f64,
    refilled_at: Instant,
}

impl Bucket {
    /// A bucket that admits one request at once, unless a rate is zero.
    pub(super) fn new(rates: Rates, now: Instant) -> Self {
        Bucket {
            rates,
            requests: 1.0,
            bytes: rates.installment() as f64,
            refilled_at: now,
        }
    }

    /// Adds the tokens that have accrued. They may exceed the bucket until [`spill`](Self::spill).
    pub(super) fn refill(&mut self, now: Instant) {
        let elapsed = now.saturating_duration_since(self.refilled_at);
        self.refilled_at = self.refilled_at.max(now);
        self.requests += self.rates.requests.unwrap_or(0) as f64 * elapsed.as_secs_f64();
        self.bytes += self.rates.bytes.unwrap_or(0) as f64 * elapsed.as_secs_f64();
    }

    /// Drops the tokens beyond one second's worth.
    pub(super) fn spill(&mut self) {
        self.requests = self.requests.min(self.rates.requests.unwrap_or(0) as f64);
        self.bytes = self.bytes.min(self.rates.bytes.unwrap_or(0) as f64);
    }

    /// Takes the tokens for `cost`, if there are enough.
    pub(super) fn take(&mut self, cost: Cost) -> bool {
        let requests = self.rates.requests.filter(|_| cost.is_request);
        let requests = requests.map_or(0.0, |_| 1.0);
        let bytes = self.rates.bytes.map_or(0.0, |_| cost.bytes as f64);
        if self.requests < requests || self.bytes < bytes || self.rates.bytes == Some(0) {
            return false;
        }

        self.requests -= requests;
        self.bytes -= bytes;
        true
    }

    pub(super) fn refund(&mut self, bytes: u64) {
        self.bytes += bytes as f64;
    }
}
