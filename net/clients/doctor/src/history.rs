//! Detects history that is never compacted, and estimates when it will fill the quota.

use crate::metrics;
use crate::phrase::{Phrase, phrase};

/// A store below both limits is not worth a finding. With large values, a few thousand revisions fill the default quota.
const MIN_REVISIONS: f64 = 10_000.0;
const MIN_BYTES: f64 = 100e6;

/// Automatic compaction runs at least once an hour, and Kubernetes compacts every five minutes.
const MAX_COMPACTION_INTERVAL_SECONDS: f64 = 6.0 * 3600.0;

const REVISION: &str = "etcd_debugging_mvcc_current_revision";
const COMPACTED_REVISION: &str = "etcd_debugging_mvcc_compact_revision";
const KEYS: &str = "etcd_debugging_mvcc_keys_total";
const LAST_COMPACTION: &str = "etcd_debugging_mvcc_db_compaction_last";
const APPLIED: &str = "etcd_server_apply_duration_seconds_count";
const START_TIME: &str = "process_start_time_seconds";

/// The metrics that the check of the history reads. etcd has them too.
pub(crate) const HISTORY_METRICS: [&str; 6] = [
    REVISION,
    COMPACTED_REVISION,
    KEYS,
    LAST_COMPACTION,
    APPLIED,
    START_TIME,
];

/// The numbers of keys and revisions in a store.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Contents {
    pub(crate) revision: f64,
    /// The revisions since the last compaction.
    pub(crate) revisions: f64,
    pub(crate) keys: f64,
}

impl Contents {
    pub(crate) fn of(text: &str) -> Option<Self> {
        let value = |name| metrics::value(text, name);
        let revision = value(REVISION)?;
        Some(Contents {
            revision,
            revisions: revision - value(COMPACTED_REVISION)?.max(0.0),
            keys: value(KEYS)?,
        })
    }

    pub(crate) fn is_mostly_history(&self) -> bool {
        self.revisions >= 2.0 * self.keys.max(1.0)
    }
}

/// History that only grows.
#[derive(Debug, PartialEq)]
pub(crate) struct Growth {
    pub(crate) revisions: f64,
    /// The mean since the member started.
    pub(crate) bytes_per_second: f64,
}

/// The growth of a store with `used_bytes`, if most of it is history and nothing compacts it. `now` is the member's Unix time.
pub(crate) fn growth(text: &str, used_bytes: f64, now: f64) -> Option<Growth> {
    let value = |name| metrics::value(text, name);
    let contents = Contents::of(text)?;
    let (revisions, keys) = (contents.revisions, contents.keys);
    let compacted = contents.revision - revisions;
    let started = value(START_TIME)?;
    // A member does not know the time of a compaction that preceded its start.
    let last_compaction = value(LAST_COMPACTION)?.max(started);
    let is_compacted = compacted > 0.0 && now - last_compaction < MAX_COMPACTION_INTERVAL_SECONDS;
    let is_small = revisions < MIN_REVISIONS && used_bytes < MIN_BYTES;
    if is_compacted || is_small || !contents.is_mostly_history() {
        return None;
    }
    let is_write = |labels: &str| {
        matches!(
            metrics::label(labels, "op"),
            Some("Put" | "DeleteRange" | "Txn")
        ) && metrics::label(labels, "success") == Some("true")
    };
    let applied = metrics::lines(text, APPLIED).filter(|(labels, _)| is_write(labels));
    // A transaction whose comparison fails is applied, but creates no revision.
    let writes = applied
        .map(|(_, count)| count)
        .sum::<f64>()
        .min(value(REVISION)?);
    let bytes_per_revision = used_bytes / (revisions + keys.min(compacted));
    Some(Growth {
        revisions,
        bytes_per_second: bytes_per_revision * writes / (now - started).max(1.0),
    })
}

/// A duration with the precision that an estimate deserves.
pub(crate) fn roughly(seconds: f64) -> Phrase {
    match seconds / 3600.0 {
        ..2.0 => phrase!("under-two-hours", "less than 2 hours"),
        hours @ ..48.0 => phrase!(
            "about-hours",
            "about {hours} hours",
            hours = format!("{hours:.0}")
        ),
        hours @ ..8760.0 => phrase!(
            "about-days",
            "about {days} days",
            days = format!("{:.0}", hours / 24.0)
        ),
        _ => phrase!("over-a-year", "more than a year"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_revisions_are_reported_if_they_are_large() {
        let text = format!(
            "{REVISION} 500\n{COMPACTED_REVISION} -1\n{KEYS} 1\n{LAST_COMPACTION} 0\n{START_TIME} 0\n\
             {APPLIED}{{op=\"Put\",success=\"true\"}} 500\n"
        );
        assert_eq!(growth(&text, 5e6, 1000.0), None);
        let expected = Growth {
            revisions: 500.0,
            bytes_per_second: 500e3,
        };
        assert_eq!(growth(&text, 500e6, 1000.0), Some(expected));
    }
}
