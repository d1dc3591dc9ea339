//! The metrics on space, which `reevectl space`, `doctor`, the console and the alerts all read.

use crate::metrics::{Exposition, Kind};
use crate::replica::published::{Published, Sample};
use reeve_doctor::reported::{
    CURRENT_BYTES, GROWTH, HISTORY_AGE, HISTORY_BYTES, RECLAIMABLE_BYTES, RETAINED_BYTES,
    UNTIL_FULL,
};

pub(super) fn expose(published: &Published, to: &mut Exposition) {
    let (space, rates) = (published.space(), published.growth_rates());
    let retention = published.settings().effective.retention.unwrap_or_default();
    let start = published.journal.history_start(space.compacted);
    let until_full = match published.quota_bytes() {
        _ if published.is_out_of_space() => 0.0,
        0 => f64::INFINITY,
        quota => rates.seconds_until_full(
            Sample::of(&space),
            quota as f64,
            retention,
            space.compacts_by_space,
        ),
    };

    #[rustfmt::skip]
    let gauges = [
        (CURRENT_BYTES, "Bytes of the quota that would remain in use after compacting all history.", Some(space.current_bytes as f64)),
        (HISTORY_BYTES, "Bytes of the quota that compacting all history would free.", Some(space.history_bytes as f64)),
        (RECLAIMABLE_BYTES, "Bytes of compacted history that have not been freed yet.", Some(space.reclaimable_bytes as f64)),
        (HISTORY_AGE, "Age of the oldest revision that is not compacted, or a lower bound if its time is unknown.", start.map(|start| start.age.as_secs_f64())),
        (GROWTH, "Rate at which the writes of the last minute took space, before any compaction. A full store keeps its last rate.", Some(rates.growth())),
        (RETAINED_BYTES, "The most history that the retention keeps at that rate; +Inf without a retention.", Some(rates.retained_bytes(retention))),
        (UNTIL_FULL, "Time until the quota is full at that rate, unless a client compacts; +Inf if it never is.", Some(until_full)),
    ];
    for (name, help, value) in gauges {
        to.family(Kind::Gauge, name, help);
        // History that has not been measured yet would count as current keys.
        if let Some(value) = value.filter(|_| space.is_complete) {
            to.sample(name, &[], value);
        }
    }
}
