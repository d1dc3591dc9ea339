//! Measures the speed of a member that catches up, and estimates the time left.

use std::fmt;

/// The interval between two log lines. Speeds are averaged over one to two intervals.
const REPORT_INTERVAL_MS: u64 = 10_000;

pub(super) fn megabytes(bytes: u64) -> String {
    format!("{:.1} MB", bytes as f64 / 1e6)
}

pub(super) fn per_second(bytes: u64, ms: u64) -> u64 {
    bytes.saturating_mul(1000) / ms.max(1)
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Sample {
    pub(super) ms: u64,
    pub(super) received: u64,
    pub(super) remaining: u64,
}

/// The samples at the last two reports and the latest one, oldest first.
#[derive(Debug, Default)]
pub(super) struct Meter(Option<[Sample; 3]>);

impl Meter {
    /// Returns whether a log line is due.
    pub(super) fn record(&mut self, sample: Sample) -> bool {
        let [older, reported, latest] = self.0.get_or_insert([sample; 3]);
        *latest = sample;
        let is_due = sample.ms >= reported.ms + REPORT_INTERVAL_MS;
        if is_due {
            *older = std::mem::replace(reported, sample);
        }
        is_due
    }

    pub(super) fn latest(&self) -> Option<Sample> {
        self.0.map(|[_, _, latest]| latest)
    }

    pub(super) fn bytes_per_second(&self) -> u64 {
        self.0.map_or(0, |[older, _, latest]| {
            let bytes = latest.received.saturating_sub(older.received);
            per_second(bytes, latest.ms.saturating_sub(older.ms))
        })
    }

    /// `None` if the remaining bytes are not decreasing.
    pub(super) fn seconds_left(&self) -> Option<u64> {
        let [older, _, latest] = self.0?;
        let gained = older.remaining.saturating_sub(latest.remaining);
        let elapsed_ms = latest.ms.saturating_sub(older.ms);
        let ms = latest
            .remaining
            .saturating_mul(elapsed_ms)
            .checked_div(gained)?;
        Some(ms.div_ceil(1000))
    }
}

impl fmt::Display for Meter {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(latest) = self.latest() else {
            return Ok(());
        };
        to.write_str(&megabytes(latest.received))?;
        if latest.remaining > 0 {
            write!(
                to,
                " of about {}",
                megabytes(latest.received + latest.remaining)
            )?;
        }
        write!(to, " at {}/s, ", megabytes(self.bytes_per_second()))?;
        match self.seconds_left() {
            Some(seconds) => write!(to, "about {seconds} s left"),
            None => to.write_str("time left unknown"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_time_left_follows_the_recent_gain() {
        let mut meter = Meter::default();
        let mut record = |seconds: u64, received: u64, remaining: u64| {
            let is_due = meter.record(Sample {
                ms: seconds * 1000,
                received: received * 1_000_000,
                remaining: remaining * 1_000_000,
            });
            is_due.then(|| meter.to_string())
        };
        assert_eq!(record(0, 0, 100), None);
        assert_eq!(record(9, 9, 110), None);
        let losing = "10.0 MB of about 130.0 MB at 1.0 MB/s, time left unknown";
        assert_eq!(record(10, 10, 120).unwrap(), losing);
        let gaining = "60.0 MB of about 160.0 MB at 5.0 MB/s, about 50 s left";
        assert_eq!(record(20, 60, 100).unwrap(), gaining);
    }
}
