//! Spaces out group commits on a volume whose IOPS limit is enforced in time slices: a cgroup's, or a token bucket that blocks
//! for a fixed time once it is empty. A token bucket that delays each request evenly causes no stalls, and gets no interval.
//!
//! On such a volume, fsyncs are fast until the slice's allowance is spent, and the next one stalls until the slice ends. Committing
//! as often as possible therefore makes most writes wait for the next slice. A *cycle* is a series of fast commits and the stall that
//! ends it. After a few cycles, the commits per cycle give the allowance, and an interval between commits keeps the WAL below it.
//!
//! While the interval applies, nothing shows whether the limit still exists. So the interval expires, at first quickly. If it has
//! removed the stalls and one returns at once, that single stall renews it for much longer. A CPU quota or a busy disk can cause
//! cycles too. The interval does not remove those, and is then abandoned.

use super::Turn;
use reeve_engine::disk::BLOCK_BYTES;
use reeve_engine::wal::Wal;

/// A commit that takes at least this long is a stall.
const STALL_MS: u64 = 15;

/// The number of consecutive cycles that indicate a limit.
const CYCLES: u32 = 3;
const MIN_COMMITS_PER_CYCLE: u64 = 4;
const MAX_CYCLE_MS: u64 = 250;

/// Larger commits gain little from further batching, and may be slow because of their size.
const MAX_MEAN_COMMIT_BYTES: u64 = 64 << 10;

const MAX_INTERVAL_MS: u64 = 16;

/// A write to the page file counts as at least this many bytes per millisecond of the interval. At the lowest pace, such writes then
/// take a quarter of the allowance.
const WRITE_CHARGE_PER_INTERVAL_MS: u64 = 32 << 10;

/// For how long the interval applies: at first, and after repeated detections.
const MIN_DURATION_MS: u64 = 2000;
const MAX_DURATION_MS: u64 = 128_000;

/// Each period is this many times as long as the one before, depending on whether that one has removed the stalls.
const DURATION_FACTOR: u64 = 4;
const EFFECTIVE_DURATION_FACTOR: u64 = 32;

/// A period has removed the stalls only if they were this far apart on average, which is much longer than any cycle.
const MIN_MS_PER_STALL: u64 = 4 * MAX_CYCLE_MS;

/// The interval is abandoned after this many stalls, unless it has halved their frequency. Detection then pauses.
const MIN_STALLS_TO_ABANDON: u64 = 10;
const BACKOFF_MS: u64 = 16_000;

/// The WAL's counters at one time.
#[derive(Clone, Copy, Debug, Default)]
struct Sample {
    now_ms: u64,
    commits: u64,
    bytes: u64,
    last_index: u64,
}

impl Sample {
    fn of(wal: &Wal, now_ms: u64) -> Sample {
        let statistics = wal.statistics();
        Sample {
            now_ms,
            commits: statistics.flushes,
            bytes: statistics.blocks * BLOCK_BYTES as u64,
            last_index: wal.last_index(),
        }
    }
}

/// The interval between commits, and the period for which it applies.
#[derive(Clone, Copy, Debug)]
struct Spacing {
    interval_ms: u64,
    duration_ms: u64,
    start: Sample,
    /// The commits per stall before the period.
    commits_per_cycle: u64,
    /// The commits and the stalls during the period.
    commits: u64,
    stalls: u64,
}

impl Spacing {
    fn expiry_ms(&self) -> u64 {
        self.start.now_ms + self.duration_ms
    }

    fn has_removed_stalls(&self) -> bool {
        self.stalls < MIN_STALLS_TO_ABANDON && self.stalls * MIN_MS_PER_STALL <= self.duration_ms
    }

    fn next_duration_ms(&self) -> u64 {
        let factor = if self.has_removed_stalls() {
            EFFECTIVE_DURATION_FACTOR
        } else {
            DURATION_FACTOR
        };
        (self.duration_ms * factor).min(MAX_DURATION_MS)
    }

    /// Whether a stall that ends after the period shows that the limit is unchanged. The period can end anywhere in a slice, so the
    /// stall may take two cycles to come.
    fn is_confirmed_by(&self, stall_end: Sample) -> bool {
        let later_commits = stall_end.commits - self.start.commits - self.commits;
        self.has_removed_stalls()
            && stall_end.now_ms <= self.expiry_ms() + MAX_CYCLE_MS
            && later_commits <= 2 * self.commits_per_cycle
    }
}

#[derive(Debug, Default)]
pub(super) struct IopsLimit {
    /// The start of the latest commit.
    commit_start: Sample,
    is_in_flight: bool,
    /// The latest commit held several entries. A single client would only be slowed down by an interval.
    has_concurrent_writers: bool,
    cycle_start: Sample,
    /// The start of the consecutive cycles that `cycles` counts.
    series_start: Sample,
    cycles: u32,
    spacing: Option<Spacing>,
    /// No limit is detected before this time.
    backoff_until_ms: u64,
}

impl IopsLimit {
    /// Without detection, commits and checkpoints are never delayed.
    pub(super) fn new(is_detecting: bool) -> Self {
        IopsLimit {
            backoff_until_ms: if is_detecting { 0 } else { u64::MAX },
            ..IopsLimit::default()
        }
    }

    /// The current spacing, or one that has just expired and may be renewed.
    fn recent_spacing(&self, now_ms: u64) -> Option<Spacing> {
        (self.spacing).filter(|spacing| now_ms < spacing.expiry_ms() + MIN_DURATION_MS)
    }

    /// If the volume is believed to be at its limit, the bytes that even the smallest write to the page file counts as. This outlasts
    /// the interval, because a burst of such writes would hide the cycles that renew it.
    pub(super) fn min_write_charge(&self, now_ms: u64) -> Option<u64> {
        Some(self.recent_spacing(now_ms)?.interval_ms * WRITE_CHARGE_PER_INTERVAL_MS)
    }

    /// Whether the next commit should wait.
    fn should_delay(&self, now_ms: u64) -> bool {
        let is_early = |spacing: Spacing| {
            now_ms
                < spacing
                    .expiry_ms()
                    .min(self.commit_start.now_ms + spacing.interval_ms)
        };
        self.has_concurrent_writers && self.spacing.is_some_and(is_early)
    }

    fn observe_start(&mut self, now: Sample) {
        if !std::mem::replace(&mut self.is_in_flight, true) {
            self.has_concurrent_writers = now.last_index > self.commit_start.last_index + 1;
            self.commit_start = now;
        }
    }

    /// Evaluates the commit in flight, if it has ended.
    fn observe_end(&mut self, now: Sample) {
        if !self.is_in_flight || now.commits == self.commit_start.commits {
            return;
        }
        self.is_in_flight = false;
        let took_ms = now.now_ms.saturating_sub(self.commit_start.now_ms);
        let is_stall = took_ms >= STALL_MS;

        match &mut self.spacing {
            Some(spacing) if now.now_ms < spacing.expiry_ms() => {
                spacing.commits = now.commits - spacing.start.commits;
                spacing.stalls += u64::from(is_stall);
                let stalls_without_interval = spacing.commits / spacing.commits_per_cycle;
                if spacing.stalls >= MIN_STALLS_TO_ABANDON.max(stalls_without_interval / 2) {
                    self.spacing = None;
                    self.backoff_until_ms = now.now_ms + BACKOFF_MS;
                }
            }
            Some(spacing) if is_stall && spacing.is_confirmed_by(now) => {
                *spacing = Spacing {
                    duration_ms: spacing.next_duration_ms(),
                    start: now,
                    commits: 0,
                    stalls: 0,
                    ..*spacing
                };
            }
            _ if is_stall && now.now_ms >= self.backoff_until_ms => self.end_cycle(now, took_ms),
            _ => {}
        }
    }

    fn end_cycle(&mut self, now: Sample, stall_ms: u64) {
        let start = std::mem::replace(&mut self.cycle_start, now);
        let commits = now.commits - start.commits;
        let is_cycle = now.now_ms.saturating_sub(start.now_ms) <= MAX_CYCLE_MS.min(3 * stall_ms)
            && commits >= MIN_COMMITS_PER_CYCLE
            && now.bytes - start.bytes <= commits * MAX_MEAN_COMMIT_BYTES;
        self.cycles = if is_cycle { self.cycles + 1 } else { 0 };
        if self.cycles == CYCLES {
            self.cycles = 0;
            self.start_spacing(now);
        }
        if self.cycles == 0 {
            self.series_start = now;
        }
    }

    fn start_spacing(&mut self, now: Sample) {
        let elapsed_ms = now.now_ms.saturating_sub(self.series_start.now_ms);
        let commits = now.commits - self.series_start.commits;
        // The WAL gets half of the allowance.
        let estimate_ms = ((2 * elapsed_ms + commits / 2) / commits).clamp(1, MAX_INTERVAL_MS);
        let (interval_ms, duration_ms) = match self.recent_spacing(now.now_ms) {
            None => (estimate_ms, MIN_DURATION_MS),
            // Writes to the page file make the allowance look smaller than it is, so the interval grows only slowly.
            Some(previous) => (
                estimate_ms.min(previous.interval_ms + 1),
                previous.next_duration_ms(),
            ),
        };
        self.spacing = Some(Spacing {
            interval_ms,
            duration_ms,
            start: now,
            commits_per_cycle: commits / u64::from(CYCLES),
            commits: 0,
            stalls: 0,
        });
    }

    /// The interval, if the limit has been confirmed so often that the period has its maximum length.
    fn confirmed_interval_ms(&self) -> Option<u64> {
        let spacing = self.spacing?;
        (spacing.duration_ms == MAX_DURATION_MS).then_some(spacing.interval_ms)
    }

    /// Decides whether this turn may start a group commit. Call it after collecting the disk's completions.
    pub(super) fn space_commits(&mut self, wal: &mut Wal, now_ms: u64, turn: &mut Turn) {
        let was_confirmed = self.confirmed_interval_ms().is_some();
        self.observe_end(Sample::of(wal, now_ms));
        if let Some(interval_ms) = self.confirmed_interval_ms().filter(|_| !was_confirmed) {
            turn.warn(format!(
                "WAL fsyncs stall periodically, as on a volume at its IOPS limit: starting a group commit at most every {interval_ms} ms"
            ));
        }
        wal.delay_commits(self.should_delay(now_ms));
    }

    /// Records a commit that this turn has started, or asks for another turn if one is being delayed.
    pub(super) fn track_commit(&mut self, wal: &Wal, now_ms: u64, turn: &mut Turn) {
        if wal.is_committing() {
            self.observe_start(Sample::of(wal, now_ms));
        } else if wal.is_pending() {
            turn.work_later |= self.should_delay(now_ms);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Writes three entries in each millisecond of `period`, to a disk on which a commit that starts at a given time ends at the
    /// time that `disk` returns. Returns the sorted latencies.
    fn latencies(
        limit: &mut IopsLimit,
        period: std::ops::Range<u64>,
        mut disk: impl FnMut(u64) -> u64,
    ) -> Vec<u64> {
        let (mut now, mut waiting, mut latencies) = (limit.commit_start, Vec::new(), Vec::new());
        let mut end_ms = limit.is_in_flight.then_some(0);
        for now_ms in period {
            now.now_ms = now_ms;
            now.last_index += 3;
            waiting.push(now_ms);
            now.commits += u64::from(end_ms.take_if(|end_ms| now_ms >= *end_ms).is_some());
            limit.observe_end(now);
            if end_ms.is_none() && !limit.should_delay(now_ms) {
                let end_ms = *end_ms.insert(disk(now_ms));
                latencies.extend(waiting.drain(..).map(|arrival_ms| end_ms - arrival_ms));
                now.bytes += BLOCK_BYTES as u64;
                limit.observe_start(now);
            }
        }
        latencies.sort_unstable();
        latencies
    }

    /// A disk that allows `allowance` commits in each slice of 100 ms.
    fn limited_disk(allowance: u64) -> impl FnMut(u64) -> u64 {
        let (mut slice, mut used) = (0, 0);
        move |now_ms| {
            if now_ms / 100 > slice || used == allowance {
                (slice, used) = ((now_ms / 100).max(slice + 1), 0);
            }
            used += 1;
            now_ms.max(slice * 100) + 1
        }
    }

    #[test]
    fn writes_stop_waiting_for_the_next_slice() {
        for allowance in [10, 25, 50] {
            let mut limit = IopsLimit::default();
            let latencies = latencies(&mut limit, 0..300_000, limited_disk(allowance));
            let p99 = latencies[latencies.len() * 99 / 100];
            assert!(
                p99 <= 250 / allowance,
                "allowance {allowance}: p99 of {p99} ms"
            );
        }
    }

    #[test]
    fn one_stall_renews_the_interval() {
        for allowance in [15, 25, 50] {
            let mut disk = limited_disk(allowance);
            let mut stalls = Vec::new();
            latencies(&mut IopsLimit::default(), 0..300_000, |now_ms| {
                let end_ms = disk(now_ms);
                if now_ms > 1000 && end_ms - now_ms >= STALL_MS {
                    stalls.push(now_ms / 1000);
                }
                end_ms
            });
            assert_eq!(stalls, [2, 66, 194], "allowance {allowance}");
        }
    }

    #[test]
    fn a_raised_limit_is_measured_again() {
        let mut limit = IopsLimit::default();
        latencies(&mut limit, 0..1000, limited_disk(15));
        latencies(&mut limit, 1000..5000, limited_disk(50));
        assert_eq!(limit.spacing.unwrap().interval_ms, 4);
    }

    /// A token bucket of 250 requests per second that holds `burst` tokens. If it is empty, it is checked again after `retry_ms`.
    fn token_bucket(burst: u64, retry_ms: u64) -> impl FnMut(u64) -> u64 {
        const MS_PER_TOKEN: u64 = 4;
        let mut empty_at_ms = 0_u64;
        move |mut now_ms| {
            empty_at_ms = empty_at_ms.max(now_ms.saturating_sub(burst * MS_PER_TOKEN));
            empty_at_ms += MS_PER_TOKEN;
            while now_ms < empty_at_ms {
                now_ms += retry_ms;
            }
            now_ms + 1
        }
    }

    #[test]
    fn a_token_bucket_gets_an_interval_only_if_that_shortens_the_tail() {
        for (burst, retry_ms) in [(25, 1), (2500, 1), (25, 100), (250, 100), (250, 50)] {
            let [detected, ignored] = [0, u64::MAX].map(|backoff_until_ms| {
                let mut limit = IopsLimit {
                    backoff_until_ms,
                    ..IopsLimit::default()
                };
                let all = latencies(&mut limit, 0..300_000, token_bucket(burst, retry_ms));
                all[all.len() * 99 / 100]
            });
            let is_expected = match retry_ms {
                1 => detected == ignored,
                _ => detected * 4 <= ignored,
            };
            assert!(
                is_expected,
                "burst {burst}, retry after {retry_ms} ms: p99 of {detected} ms, and {ignored} ms without detection"
            );
        }
    }

    #[test]
    fn other_slow_disks_get_no_interval() {
        let disks: [fn(u64) -> u64; 3] = [
            |now_ms| now_ms + 30,
            |now_ms| now_ms + if now_ms % 1000 == 0 { 400 } else { 1 },
            |now_ms| now_ms + if now_ms % 100 == 0 { 20 } else { 1 },
        ];
        for disk in disks {
            let mut limit = IopsLimit::default();
            latencies(&mut limit, 0..60_000, disk);
            assert!(limit.spacing.is_none() && limit.backoff_until_ms == 0);
        }
    }

    #[test]
    fn an_interval_that_removes_no_stalls_is_abandoned() {
        // A CPU quota stops the process for half of each period, whatever it writes.
        let cpu_quota = |now_ms: u64| {
            if now_ms % 100 < 50 {
                now_ms + 1
            } else {
                now_ms.next_multiple_of(100)
            }
        };
        let mut limit = IopsLimit::default();
        latencies(&mut limit, 0..1000, cpu_quota);
        assert!(limit.spacing.is_some());
        latencies(&mut limit, 1000..10_000, cpu_quota);
        assert!(limit.spacing.is_none());
    }

    #[test]
    fn the_interval_ends_soon_after_a_short_limit() {
        let mut limit = IopsLimit::default();
        latencies(&mut limit, 0..1000, limited_disk(25));
        assert!(limit.min_write_charge(1000).is_some());
        let later = latencies(&mut limit, 3000..4000, |now_ms| now_ms + 1);
        assert_eq!(later.last(), Some(&1));
    }

    #[test]
    fn the_interval_ends_soon_after_stalls_that_it_did_not_remove() {
        // Another process occupies a fast disk four times a second, which is too seldom for the interval to be abandoned at once.
        for busy_until_ms in [3500, 4000, 5000] {
            let disk = |now_ms: u64| {
                if now_ms < busy_until_ms && now_ms % 240 >= 120 {
                    now_ms.next_multiple_of(240)
                } else {
                    now_ms + 1
                }
            };
            let mut limit = IopsLimit::default();
            latencies(&mut limit, 0..15_000, disk);
            let later = latencies(&mut limit, 15_000..16_000, disk);
            assert_eq!(later.last(), Some(&1), "busy for {busy_until_ms} ms");
        }
    }

    #[test]
    fn a_single_client_is_not_delayed() {
        let mut limit = IopsLimit::default();
        latencies(&mut limit, 0..1000, limited_disk(25));
        let mut now = limit.commit_start;
        assert!(limit.should_delay(now.now_ms));
        (now.commits, now.last_index) = (now.commits + 1, now.last_index + 1);
        limit.observe_end(now);
        limit.observe_start(now);
        assert!(!limit.should_delay(now.now_ms));
    }
}
