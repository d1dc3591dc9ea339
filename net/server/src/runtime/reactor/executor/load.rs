//! Measures the load of a thread, and decides when reactors [share](super::sharing) one. It reads no clock.

use super::{OVERDUE_AFTER, TIME_SLICE};
use std::ops::Range;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

/// The time over which a load is measured.
const WINDOW: Duration = Duration::from_millis(20);

/// How often the thread of a lent reactor checks that the loan still saves wakeups.
pub(super) const TERM: Duration = Duration::from_millis(100);

/// A loan costs a wakeup per term, and a few at its start and end. This many handovers save more than that.
const MIN_HANDOVERS_PER_TERM: u32 = 5;

/// The longest wait between two loans.
const MAX_BACKOFF: Duration = Duration::from_secs(1);

/// The percentage of its time that a thread has spent in turns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Load(u32);

impl Load {
    const FULL: Load = Load(100);
    /// The limit for a shared thread. Above it, requests would wait longer for their turn than a wakeup takes.
    const MAX_SHARED: Load = Load(80);

    pub(super) fn is_too_high(self) -> bool {
        self.0 > Load::MAX_SHARED.0
    }
}

/// Counts the turns of a reactor that another reactor has caused. A loan saves a wakeup or two for each.
pub(super) struct HandoverRate {
    since: Instant,
    count: u32,
    is_worth_a_loan: bool,
}

impl HandoverRate {
    pub(super) fn new(since: Instant) -> Self {
        HandoverRate {
            since,
            count: 0,
            is_worth_a_loan: false,
        }
    }

    /// Adds `handovers`. Returns whether the last complete term had enough of them for a loan.
    pub(super) fn record(&mut self, handovers: u32, now: Instant) -> bool {
        self.count = self.count.saturating_add(handovers);
        let elapsed = now - self.since;
        if elapsed >= TERM {
            self.is_worth_a_loan = TERM * self.count >= elapsed * MIN_HANDOVERS_PER_TERM;
            (self.since, self.count) = (now, 0);
        }
        self.is_worth_a_loan
    }
}

/// Adds up the turns of one thread.
pub(super) struct LoadMeter {
    start: Instant,
    busy: Duration,
    /// The part of `busy` in turns that have used up their time slice.
    in_long_turns: Duration,
}

impl LoadMeter {
    pub(super) fn new(start: Instant) -> Self {
        LoadMeter {
            start,
            busy: Duration::ZERO,
            in_long_turns: Duration::ZERO,
        }
    }

    /// Records a turn, and returns the load if that ends the window. Requests wait behind long turns however idle the thread is
    /// otherwise, so a few of them end the window early, with a full load.
    pub(super) fn record(&mut self, turn: Range<Instant>) -> Option<Load> {
        let took = turn.end - turn.start;
        self.busy += took;
        if took >= TIME_SLICE {
            self.in_long_turns += took;
        }

        let elapsed = turn.end - self.start;
        let load = if self.in_long_turns >= OVERDUE_AFTER {
            Load::FULL
        } else if elapsed >= WINDOW {
            Load((self.busy.as_nanos() * 100 / elapsed.as_nanos()) as u32)
        } else {
            return None;
        };
        *self = LoadMeter::new(turn.end);
        Some(load)
    }
}

/// The load that the host can still take. Guests subtract theirs, so that they do not all count on the same time. It orders no
/// other memory, and a stale value only begins a loan that ends with the host's next window.
#[derive(Default)]
pub(super) struct SpareTime(AtomicU32);

impl SpareTime {
    /// Publishes the host's load, which includes that of its guests.
    pub(super) fn publish(&self, host: Load) {
        let spare = Load::MAX_SHARED.0.saturating_sub(host.0);
        self.0.store(spare, Ordering::Relaxed);
    }

    /// Reserves time for a guest. Returns false if there is too little.
    pub(super) fn take(&self, guest: Load) -> bool {
        let rest = |spare: u32| spare.checked_sub(guest.0.max(1));
        (self
            .0
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, rest))
        .is_ok()
    }
}

/// Delays the next loan after one that has ended within its first term. The work that ends a loan delays other reactors by up to a
/// time slice, so work that recurs must not do that each time.
pub(super) struct Backoff {
    delay: Duration,
    until: Instant,
}

impl Backoff {
    pub(super) fn new(now: Instant) -> Self {
        Backoff {
            delay: Duration::ZERO,
            until: now,
        }
    }

    pub(super) fn is_over(&self, now: Instant) -> bool {
        now >= self.until
    }

    pub(super) fn record_loan(&mut self, loan: Range<Instant>) {
        self.delay = if loan.end - loan.start < TERM {
            (self.delay * 2).clamp(WINDOW, MAX_BACKOFF)
        } else {
            Duration::ZERO
        };
        self.until = loan.end + self.delay;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const US: Duration = Duration::from_micros(1);

    /// The first load of a thread that starts a turn of `took` every `period`, and the time until it is reported.
    fn first_load(period: Duration, took: Duration) -> (Load, Duration) {
        let start = Instant::now();
        let mut meter = LoadMeter::new(start);
        let record = |number| {
            let end = start + period * number;
            Some((meter.record(end - took..end)?, end - start))
        };
        (1..).find_map(record).unwrap()
    }

    #[test]
    fn short_turns_count_by_their_share_of_a_window() {
        assert_eq!(first_load(100 * US, 50 * US), (Load(50), WINDOW));
        assert!(!first_load(100 * US, 75 * US).0.is_too_high());
        assert!(first_load(100 * US, 85 * US).0.is_too_high());
    }

    #[test]
    fn a_few_long_turns_are_a_full_load() {
        assert_eq!(first_load(2000 * US, TIME_SLICE), (Load::FULL, 8000 * US));
        assert_eq!(first_load(WINDOW, 2 * TIME_SLICE), (Load(5), WINDOW));
    }

    #[test]
    fn guests_cannot_count_on_the_same_spare_time() {
        let spare = SpareTime::default();
        assert!(!spare.take(Load(0)), "the host has not started");
        spare.publish(Load(30));
        assert!(spare.take(Load(30)) && !spare.take(Load(30)) && spare.take(Load(20)));
        spare.publish(Load::FULL);
        assert!(!spare.take(Load(0)));
    }

    #[test]
    fn only_steady_handovers_are_worth_a_loan() {
        let start = Instant::now();
        let mut rate = HandoverRate::new(start);
        assert!(!rate.record(5, start + TERM / 2));
        assert!(rate.record(0, start + TERM));
        assert!(rate.record(0, start + TERM + WINDOW));
        assert!(!rate.record(4, start + TERM * 2));
        assert!(!rate.record(20, start + TERM * 12), "a burst after a pause");
    }

    #[test]
    fn short_loans_become_rare_until_one_lasts() {
        let mut now = Instant::now();
        let mut backoff = Backoff::new(now);
        for delay_ms in [20, 40, 80, 160, 320, 640, 1000, 1000] {
            backoff.record_loan(now..now + US);
            now += US + Duration::from_millis(delay_ms);
            assert!(!backoff.is_over(now - US) && backoff.is_over(now));
        }

        backoff.record_loan(now..now + TERM);
        assert!(backoff.is_over(now + TERM));
    }
}
