//! Exponential backoff between attempts to connect to a peer.

use reeve_random::SplitMix64;
use std::time::Duration;

/// The initial delay, before jitter.
const MIN_DELAY: Duration = Duration::from_millis(50);

/// The maximum delay, before jitter.
const MAX_DELAY: Duration = Duration::from_secs(2);

/// Delays that double, with up to 50% jitter so that members do not dial in lockstep.
#[derive(Debug)]
pub(super) struct Backoff {
    next: Duration,
    random: SplitMix64,
}

impl Backoff {
    /// `seed` determines the jitter.
    pub(super) fn new(seed: u64) -> Self {
        Backoff {
            next: MIN_DELAY,
            random: SplitMix64::new(seed),
        }
    }

    /// Returns the next delay.
    pub(super) fn next_delay(&mut self) -> Duration {
        let part = (self.random.draw() >> 32) as u32;
        let pause = self.next / 2 + self.next.mul_f64(f64::from(part) / f64::from(u32::MAX));
        self.next = (self.next * 2).min(MAX_DELAY);
        pause
    }

    /// Returns to the initial delay, because the peer is known to be up.
    pub(super) fn reset(&mut self) {
        self.next = MIN_DELAY;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_grow_up_to_a_limit_and_have_jitter() {
        let mut backoff = Backoff::new(7);
        let pauses: Vec<Duration> = (0..40).map(|_| backoff.next_delay()).collect();
        let mut expected = MIN_DELAY;
        for pause in &pauses {
            assert!(
                *pause >= expected / 2 && *pause <= expected + expected / 2,
                "backoff out of range: {pauses:?}"
            );
            expected = (expected * 2).min(MAX_DELAY);
        }
        let last = &pauses[20..];
        assert!(
            last.iter().max()
                > last
                    .iter()
                    .min()
                    .map(|least| *least + MAX_DELAY / 4)
                    .as_ref()
        );
        backoff.reset();
        assert!(backoff.next_delay() <= MIN_DELAY + MIN_DELAY / 2);
    }
}
