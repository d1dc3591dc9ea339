//! Records when applying and reads waited, so that the slow request log and `doctor` can name a cause.

use super::cells::observe;
use super::names::DurationHistogram;
use super::recent::RECENT;
use super::{Exposition, Kind};
use crate::runtime::scope::MemberLocal;
use reeve_node::ApplyWait;
use std::cell::Cell;
use std::collections::VecDeque;
use std::ops::Range;
use std::time::{Duration, Instant};

/// The number of separate periods that are remembered for each kind of wait.
const MAX_PERIODS: usize = 4096;

#[derive(Default)]
struct Waits {
    /// Indexed by [`ApplyWait`].
    applying: [History; ApplyWait::ALL.len()],
    page_reads: Recent,
    slow_wal_fsyncs: Fsyncs,
    warm_up_bytes: u64,
}

/// The waits of applying for one reason.
#[derive(Default)]
struct History {
    periods: Periods,
    recent: Recent,
    total: Duration,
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
    fn add(&mut self, Range { mut start, end }: Range<Instant>) {
        while let Some(last) = self.0.back().filter(|last| last.end >= start) {
            start = start.min(last.start);
            self.0.pop_back();
        }

        if self.0.len() == MAX_PERIODS {
            self.0.pop_front();
        }
        self.0.push_back(start..end);
    }

    fn total_within(&self, span: &Range<Instant>) -> Duration {
        overlaps(&self.0, span).sum()
    }
}

/// The most recent slow fsyncs, oldest first.
#[derive(Default)]
struct Fsyncs(VecDeque<Range<Instant>>);

impl Fsyncs {
    fn add(&mut self, fsync: Range<Instant>) {
        if self.0.back().is_some_and(|last| last.start == fsync.start) {
            self.0.pop_back();
        } else if self.0.len() == MAX_PERIODS {
            self.0.pop_front();
        }
        self.0.push_back(fsync);
    }

    /// A write waits for at most two fsyncs: the one in flight, and its own. A WAL that is busy with later writes does not delay it.
    fn longest_two_within(&self, span: &Range<Instant>) -> Duration {
        let mut longest = [Duration::ZERO; 2];
        for overlap in overlaps(&self.0, span) {
            longest[0] = longest[0].max(overlap);
            longest.sort_unstable();
        }
        longest.iter().sum()
    }
}

/// How much of each of the ordered `periods` is within `span`.
fn overlaps(
    periods: &VecDeque<Range<Instant>>,
    span: &Range<Instant>,
) -> impl Iterator<Item = Duration> {
    let recent = periods.iter().rev();
    let recent = recent.take_while(|period| period.end > span.start);
    recent.map(|period| {
        (period.end.min(span.end)).saturating_duration_since(period.start.max(span.start))
    })
}

/// The waits of the last [`RECENT`], summed by the second in which they ended.
#[derive(Default)]
struct Recent(VecDeque<(Instant, Duration)>);

impl Recent {
    fn add(&mut self, end: Instant, took: Duration) {
        match self.0.back_mut() {
            Some((first_end, sum)) if end < *first_end + Duration::from_secs(1) => *sum += took,
            _ => self.0.push_back((end, took)),
        }
        if self.0.len() as u64 > RECENT.as_secs() {
            self.0.pop_front();
        }
    }

    fn total(&self, now: Instant) -> Duration {
        let recent = self.0.iter().filter(|(end, _)| now < *end + RECENT);
        recent.map(|(_, took)| *took).sum()
    }
}

/// Records a period in which applying has waited. A long wait is recorded in parts, so that it counts before it ends.
pub(crate) fn record_apply_wait(wait: ApplyWait, period: Range<Instant>) {
    let took = period.end.saturating_duration_since(period.start);
    WAITS.with(|waits| {
        let history = &mut waits.applying[wait as usize];
        history.total += took;
        history.recent.add(period.end, took);
        history.periods.add(period);
    });
}

/// Records that the running task has waited for pages. Unlike a wait of applying, that delays no other request.
pub(crate) fn record_page_wait(took: Duration) {
    observe(DurationHistogram::PageReadWait, took);
    WAITS.with(|waits| waits.page_reads.add(Instant::now(), took));
    OWN_PAGE_WAIT.set(OWN_PAGE_WAIT.get().saturating_add(took));
}

/// Calls `poll`, and adds the page waits that it records to `total`. Calls must not be nested.
pub(crate) fn add_own_page_waits<T>(total: &Cell<Duration>, poll: impl FnOnce() -> T) -> T {
    OWN_PAGE_WAIT.set(total.get());
    let outcome = poll();
    total.set(OWN_PAGE_WAIT.get());
    outcome
}

/// For how much of `span` applying has waited, indexed by [`ApplyWait`].
pub(crate) fn apply_waits_within(span: &Range<Instant>) -> [Duration; ApplyWait::ALL.len()] {
    WAITS
        .with(|waits| (waits.applying.each_ref()).map(|history| history.periods.total_within(span)))
}

/// Records a slow fsync of the WAL. One that is still in flight is recorded again with a later end.
pub(super) fn record_slow_wal_fsync(fsync: Range<Instant>) {
    WAITS.with(|waits| waits.slow_wal_fsyncs.add(fsync));
}

/// For how long a write that was pending during `span` can have waited for this member's WAL.
pub(crate) fn wal_wait_within(span: &Range<Instant>) -> Duration {
    WAITS.with(|waits| waits.slow_wal_fsyncs.longest_two_within(span))
}

/// Records how much the warm-up has left to read.
pub(crate) fn record_warm_up(remaining_bytes: u64) {
    WAITS.with(|waits| waits.warm_up_bytes = remaining_bytes);
}

pub(crate) fn is_warming_up() -> bool {
    WAITS.with(|waits| waits.warm_up_bytes > 0)
}

pub(super) fn write(to: &mut Exposition) {
    let now = Instant::now();
    let mut by_reason = |kind, name: &str, help: &str, read: &dyn Fn(&History) -> Duration| {
        to.family(kind, name, help);
        for wait in ApplyWait::ALL {
            let time = WAITS.with(|waits| read(&waits.applying[wait as usize]));
            to.sample(name, &[("reason", wait.label())], time.as_secs_f64());
        }
    };
    by_reason(
        Kind::Counter,
        "reeve_apply_wait_seconds_total",
        "Time for which committed entries waited to be applied, by reason.",
        &|history| history.total,
    );
    by_reason(
        Kind::Gauge,
        "reeve_recent_apply_wait_seconds",
        "Time for which committed entries waited to be applied within the last minute, by reason.",
        &|history| history.recent.total(now),
    );

    to.single(
        Kind::Gauge,
        "reeve_recent_page_read_wait_seconds",
        "Total time that reads waited for pages from disk within the last minute.",
        WAITS.with(|waits| waits.page_reads.total(now).as_secs_f64()),
    );
    to.single(
        Kind::Counter,
        "reeve_compaction_write_delay_seconds_total",
        "Time for which writes were slowed because the compaction sweep lagged.",
        WAITS.with(|waits| {
            waits.applying[ApplyWait::Sweep as usize]
                .total
                .as_secs_f64()
        }),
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
            periods.add(start + seconds(end - took)..start + seconds(end));
        }

        let spans = [0..9, 2..9, 6..9, 9..9, 0..4];
        let spans = spans.map(|span| start + seconds(span.start)..start + seconds(span.end));
        let totals = spans.map(|span| periods.total_within(&span));
        assert_eq!(totals, [6, 5, 2, 0, 2].map(seconds));
    }

    #[test]
    fn a_write_waits_for_two_fsyncs_however_busy_the_wal_is() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut fsyncs = Fsyncs::default();
        for begin in (0..2000).step_by(10) {
            fsyncs.add(at(begin)..at(begin + 10));
        }
        for end in [2100, 2200, 2400] {
            fsyncs.add(at(2000)..at(end));
        }

        let waits = [0..2000, 0..3000, 2300..3000, 2400..3000]
            .map(|span| fsyncs.longest_two_within(&(at(span.start)..at(span.end))));
        assert_eq!(waits, [20, 410, 100, 0].map(Duration::from_millis));
    }

    #[test]
    fn a_wait_is_recent_for_a_minute() {
        let start = Instant::now();
        let millis = Duration::from_millis;
        let mut recent = Recent::default();
        for end_ms in (0..100_000).step_by(10) {
            recent.add(start + millis(end_ms), millis(5));
        }

        let totals = [99_999, 129_999, 160_000].map(|now_ms| recent.total(start + millis(now_ms)));
        assert_eq!(totals, [30_000, 15_000, 0].map(millis));
    }
}
