//! Records when requests waited for pages or for the compaction sweep, so that the slow request log can name a cause.

use super::cells::observe;
use super::names::DurationHistogram;
use super::text::{Exposition, Kind};
use crate::runtime::scope::MemberLocal;
use std::cell::Cell;
use std::collections::VecDeque;
use std::ops::Range;
use std::time::{Duration, Instant};

/// The number of separate periods that are remembered for each kind of wait.
const MAX_PERIODS: usize = 4096;

/// A kind of wait that delays every write.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Wait {
    /// Applying waited for pages from the disk.
    ApplyPages,
    /// Applying waited for the compaction sweep.
    Sweep,
}

#[derive(Default)]
struct Waits {
    /// Indexed by [`Wait`].
    periods: [Periods; 2],
    sweep_delay: Duration,
    warm_up_bytes: u64,
}

static WAITS: MemberLocal<Waits> = MemberLocal::new();

thread_local! {
    /// The page waits that have ended within the current call of [`add_own_page_waits`].
    static OWN_PAGE_WAIT: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// The most recent periods in which anything waited, disjoint and oldest first.
#[derive(Default)]
struct Periods(VecDeque<Range<Instant>>);

impl Periods {
    fn add(&mut self, end: Instant, took: Duration) {
        let mut start = end.checked_sub(took).unwrap_or(end);
        while let Some(last) = self.0.back().filter(|last| last.end >= start) {
            start = start.min(last.start);
            self.0.pop_back();
        }

        if self.0.len() == MAX_PERIODS {
            self.0.pop_front();
        }
        self.0.push_back(start..end);
    }

    fn total_since(&self, start: Instant) -> Duration {
        let recent = self.0.iter().rev().take_while(|period| period.end > start);
        recent
            .map(|period| period.end - period.start.max(start))
            .sum()
    }
}

/// Records a wait that has just ended.
pub(crate) fn record_wait(wait: Wait, took: Duration) {
    WAITS.with(|waits| waits.periods[wait as usize].add(Instant::now(), took));
    match wait {
        Wait::ApplyPages => observe(DurationHistogram::PageApplyWait, took),
        Wait::Sweep => WAITS.with(|waits| waits.sweep_delay += took),
    }
}

/// Records that the running task has waited for pages. Unlike a wait of applying, that delays no other request.
pub(crate) fn record_page_wait(took: Duration) {
    observe(DurationHistogram::PageReadWait, took);
    OWN_PAGE_WAIT.set(OWN_PAGE_WAIT.get().saturating_add(took));
}

/// Calls `poll`, and adds the page waits that it records to `total`. Calls must not be nested.
pub(crate) fn add_own_page_waits<T>(total: &Cell<Duration>, poll: impl FnOnce() -> T) -> T {
    OWN_PAGE_WAIT.set(total.get());
    let outcome = poll();
    total.set(OWN_PAGE_WAIT.get());
    outcome
}

/// Records for how long applying has waited for the compaction sweep since the last call.
pub(crate) fn record_sweep_delay(delay: Duration) {
    if !delay.is_zero() {
        record_wait(Wait::Sweep, delay);
    }
}

/// For how much of the last `period` there was a wait of this kind.
pub(crate) fn waited_within(wait: Wait, period: Duration) -> Duration {
    let now = Instant::now();
    let start = now.checked_sub(period).unwrap_or(now);
    WAITS.with(|waits| waits.periods[wait as usize].total_since(start))
}

/// Records how much the warm-up has left to read.
pub(crate) fn record_warm_up(remaining_bytes: u64) {
    WAITS.with(|waits| waits.warm_up_bytes = remaining_bytes);
}

pub(crate) fn is_warming_up() -> bool {
    WAITS.with(|waits| waits.warm_up_bytes > 0)
}

pub(super) fn write(to: &mut Exposition) {
    to.single(
        Kind::Counter,
        "reeve_compaction_write_delay_seconds_total",
        "Time for which writes were slowed because the compaction sweep lagged.",
        WAITS.with(|waits| waits.sweep_delay.as_secs_f64()),
    );
    to.single(
        Kind::Gauge,
        "reeve_warm_up_remaining_bytes",
        "Bytes that the warm-up after the start has yet to read into the page cache.",
        WAITS.with(|waits| waits.warm_up_bytes as f64),
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_charged_only_with_its_own_page_waits() {
        let seconds = Duration::from_secs;
        let cold = Cell::default();
        let cached = Cell::default();
        for _ in 0..2 {
            add_own_page_waits(&cold, || record_page_wait(seconds(1)));
            // A task that is not a unary request, such as a watcher.
            record_page_wait(seconds(10));
            add_own_page_waits(&cached, || {});
        }

        assert_eq!([cold.get(), cached.get()], [2, 0].map(seconds));
    }

    #[test]
    fn concurrent_waits_count_once() {
        let start = Instant::now();
        let seconds = Duration::from_secs;
        let mut periods = Periods::default();
        for (end, took) in [(2, 1), (5, 1), (7, 1), (8, 5)] {
            periods.add(start + seconds(end), seconds(took));
        }

        let totals = [0, 2, 6, 9].map(|since| periods.total_since(start + seconds(since)));
        assert_eq!(totals, [6, 5, 2, 0].map(seconds));
    }
}
