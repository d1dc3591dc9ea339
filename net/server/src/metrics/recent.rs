//! The counts of the last minute, by which `doctor` judges a member. Totals since the start would hide a new fault, and keep
//! reporting one that has ended.
//!
//! They are differences between samples of the ordinary metrics, so they cost a request nothing.

use super::cells::{buckets, counter};
use super::names::{Count, DurationHistogram, TIMES};
use super::{Exposition, Kind};
use crate::runtime::scope::MemberLocal;
use reeve_doctor::reported::{RECENT_FSYNCS, RECENT_LEADER_CHANGES};
use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// The time that the metrics named `reeve_recent_*` cover.
pub(super) const RECENT: Duration = Duration::from_secs(60);

const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);

/// The values of the last [`RECENT`] with their times, oldest first. A full window drops its oldest value.
#[derive(Debug, Default)]
pub(super) struct Window<T>(VecDeque<(Instant, T)>);

impl<T> Window<T> {
    const CAPACITY: usize = 256;

    pub(super) fn add(&mut self, now: Instant, value: T) {
        while self.0.len() == Self::CAPACITY
            || self.0.front().is_some_and(|(at, _)| now > *at + RECENT)
        {
            self.0.pop_front();
        }
        self.0.push_back((now, value));
    }

    pub(super) fn values(&self, now: Instant) -> impl Iterator<Item = &T> {
        let recent = self.0.iter().filter(move |(at, _)| now <= *at + RECENT);
        recent.map(|(_, value)| value)
    }
}

#[derive(Clone, Debug, Default)]
struct Totals {
    leader_changes: u64,
    wal_fsyncs: Vec<u64>,
}

impl Totals {
    fn read() -> Self {
        Totals {
            leader_changes: counter(Count::LeaderChanges),
            wal_fsyncs: buckets(DurationHistogram::WalFsync),
        }
    }
}

static SAMPLES: MemberLocal<Window<Totals>> = MemberLocal::new();

/// Samples the totals at regular intervals.
#[derive(Debug, Default)]
pub(crate) struct RecentSampler {
    due: Option<Instant>,
}

impl RecentSampler {
    pub(crate) fn tick(&mut self, now: Instant) {
        if self.due.is_none_or(|due| now >= due) {
            self.due = Some(now + SAMPLE_INTERVAL);
            let totals = Totals::read();
            SAMPLES.with(|samples| samples.add(now, totals));
        }
    }
}

pub(super) fn write(to: &mut Exposition) {
    let now = Instant::now();
    let before = SAMPLES.with(|samples| samples.values(now).next().cloned());
    let current = Totals::read();
    let before = before.as_ref().unwrap_or(&current);

    let help = "Leader changes seen by this member within the last minute.";
    let changes = current.leader_changes.saturating_sub(before.leader_changes);
    to.single(Kind::Gauge, RECENT_LEADER_CHANGES, help, changes as f64);

    let help = "WAL fsyncs within the last minute that took longer than `above` seconds.";
    to.family(Kind::Gauge, RECENT_FSYNCS, help);
    let counts = current.wal_fsyncs.iter().zip(&before.wal_fsyncs);
    let counts = counts.map(|(current, before)| current.saturating_sub(*before));
    let mut above: u64 = counts.clone().sum();
    let bounds = TIMES[DurationHistogram::WalFsync as usize].2.all();
    for (bound, count) in std::iter::once(0.0).chain(bounds).zip(counts) {
        to.sample(
            RECENT_FSYNCS,
            &[("above", &bound.to_string())],
            above as f64,
        );
        above -= count;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_holds_a_bounded_number_of_values_for_a_minute() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut window = Window::default();
        for second in 0..100 {
            window.add(at(second), second);
        }
        let oldest = [99, 130, 160].map(|now| window.values(at(now)).next().copied());
        assert_eq!(oldest, [Some(39), Some(70), None]);

        (0..1000).for_each(|value| window.add(at(100), value));
        assert_eq!(window.values(at(100)).count(), Window::<u64>::CAPACITY);
    }
}
