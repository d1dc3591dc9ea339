//! A member's figures on space, from its metrics. `reevectl space`, `doctor` and the console all show these.

use crate::metrics;
use crate::phrase::{Phrase, phrase};
use crate::reported::{
    CURRENT_BYTES, GROWTH, HISTORY_AGE, HISTORY_BYTES, RECLAIMABLE_BYTES, RETAINED_BYTES,
    UNTIL_FULL,
};
use crate::state::Member;

/// What takes a member's quota, and how fast that grows.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Figures {
    /// The bytes that would remain after compacting all history.
    pub current_bytes: u64,
    /// The bytes that compacting all history would free.
    pub history_bytes: u64,
    /// Compacted history whose space is about to be freed.
    pub reclaimable_bytes: u64,
    /// How far back the history reaches at least, if that is known.
    pub history_seconds: Option<f64>,
    /// What writes add, before any compaction.
    pub growth_bytes_per_second: f64,
    /// The most history that the retention keeps at this rate; `None` without a retention.
    pub retained_bytes: Option<u64>,
    /// `None` if the store does not fill at this rate and with these settings.
    pub seconds_until_full: Option<f64>,
}

impl Figures {
    /// `None` for etcd, for a release before 0.9.0, without metrics, and while the member is still measuring its history.
    #[must_use]
    pub fn of(member: &Member) -> Option<Self> {
        let text = member.metrics()?;
        let value = |name| metrics::value(text, name).filter(|value| value.is_finite());
        let bytes = |name| value(name).map(|bytes| bytes as u64);
        Some(Figures {
            current_bytes: bytes(CURRENT_BYTES)?,
            history_bytes: bytes(HISTORY_BYTES)?,
            reclaimable_bytes: bytes(RECLAIMABLE_BYTES).unwrap_or(0),
            history_seconds: value(HISTORY_AGE),
            growth_bytes_per_second: value(GROWTH).unwrap_or(0.0),
            retained_bytes: bytes(RETAINED_BYTES),
            seconds_until_full: value(UNTIL_FULL),
        })
    }
}

/// A duration with the precision that an estimate deserves.
#[must_use]
pub fn roughly(seconds: f64) -> Phrase {
    let count = |unit: f64| format!("{:.0}", seconds / unit);
    match seconds {
        ..120.0 => phrase!("about-seconds", "{count} s", count = count(1.0)),
        ..7200.0 => phrase!("about-minutes", "{count} minutes", count = count(60.0)),
        ..172_800.0 => phrase!("about-hours", "{count} hours", count = count(3600.0)),
        ..31_536_000.0 => phrase!("about-days", "{count} days", count = count(86_400.0)),
        _ => phrase!("over-a-year", "more than a year"),
    }
}
