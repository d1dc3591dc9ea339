//! Exponential backoff between attempts.

use reeve_random::SplitMix64;
use std::time::Duration;

/// Delays that double up to a limit.
#[derive(Debug)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    next: Duration,
    jitter: Option<SplitMix64>,
}

impl Backoff {
    /// Delays from `first` to `max`, without jitter.
    pub fn new(first: Duration, max: Duration) -> Self {
        Backoff {
            first,
            max,
            next: first,
            jitter: None,
        }
    }

    /// Varies each delay by up to 50% in both directions, so that processes do not retry in lockstep.
    #[must_use]
    pub fn with_jitter(mut self, seed: u64) -> Self {
        self.jitter = Some(SplitMix64::new(seed));
        self
    }

    /// Returns the next delay.
    pub fn next_delay(&mut self) -> Duration {
        let delay = self.next;
        self.next = (delay * 2).min(self.max);

        let Some(random) = &mut self.jitter else {
            return delay;
        };
        let part = (random.draw() >> 32) as u32;
        delay / 2 + delay.mul_f64(f64::from(part) / f64::from(u32::MAX))
    }

    /// Returns to the first delay.
    pub fn reset(&mut self) {
        self.next = self.first;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIN_DELAY: Duration = Duration::from_millis(50);
    const MAX_DELAY: Duration = Duration::from_secs(2);

    #[test]
    fn delays_without_jitter_double() {
        let mut backoff = Backoff::new(MIN_DELAY, MAX_DELAY);
        let delays = [(); 8].map(|()| backoff.next_delay().as_millis());
        assert_eq!(delays, [50, 100, 200, 400, 800, 1600, 2000, 2000]);
    }

    #[test]
    fn delays_grow_up_to_a_limit_and_have_jitter() {
        let mut backoff = Backoff::new(MIN_DELAY, MAX_DELAY).with_jitter(7);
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
