//! Reports slow fsyncs and frequent elections of the last minute.
//!
//! etcd has only totals since its start. Its findings say so.

use crate::finding::{Finding, Severity};
use crate::metrics::{self, Latency};
use crate::phrase::{Phrase, phrase};
use crate::reported::{RECENT_FSYNCS, RECENT_LEADER_CHANGES};
use crate::state::Member;
use std::time::{SystemTime, UNIX_EPOCH};

/// A disk is slow if this many fsyncs of a minute have exceeded this many seconds. A percentile would not do: a slow disk
/// completes few fsyncs, and the many fast ones before the fault would hide them.
const SLOW_FSYNCS: [(f64, f64); 2] = [(3.0, SLOW_FSYNC_SECONDS), (30.0, 0.064)];
const SLOW_FSYNC_SECONDS: f64 = 0.256;

/// A higher p99 of at least `MIN_FSYNC_SAMPLES` fsyncs gets a note.
const HEALTHY_FSYNC_SECONDS: f64 = 0.032;
const MIN_FSYNC_SAMPLES: f64 = 100.0;

/// A start or a failover causes one or two leader changes.
const MIN_RECENT_LEADER_CHANGES: f64 = 4.0;

fn last_minute() -> Phrase {
    phrase!("in-last-minute", "in the last minute")
}

pub(crate) fn slow_disk(member: &Member) -> Option<Finding> {
    let (text, name) = (member.metrics()?, member.display_name());
    let advice = phrase!(
        "move-wal",
        "Check the disk of its WAL with `iostat -x 1` and `dmesg`. Stop other users of that disk, or move the WAL to a faster one."
    );

    let slow = SLOW_FSYNCS.into_iter().find_map(|(limit, seconds)| {
        let mut counts = metrics::counts_above(text, RECENT_FSYNCS);
        let (_, count) = counts.find(|(above, _)| *above >= seconds)?;
        (count >= limit).then_some((count, seconds))
    });
    if let Some((count, seconds)) = slow {
        let text = phrase!(
            "slow-disk",
            "the disk of {name} is slow: {count} WAL fsyncs took more than {milliseconds} ms in the last minute",
            name = name,
            count = count,
            milliseconds = format!("{:.0}", seconds * 1000.0)
        );
        return Some(Finding::new(Severity::Warning, text, advice));
    }

    let Latency { count, p99 } = member.wal_fsync_latency()?;
    if count < MIN_FSYNC_SAMPLES || p99 <= HEALTHY_FSYNC_SECONDS {
        return None;
    }
    let latency = if p99.is_finite() {
        phrase!(
            "up-to-milliseconds",
            "up to {milliseconds} ms",
            milliseconds = format!("{:.0}", p99 * 1000.0)
        )
    } else {
        phrase!("above-histogram", "above the largest histogram bucket")
    };
    let (period, severity) = match metrics::has(text, RECENT_FSYNCS) {
        true => (last_minute(), Severity::Note),
        false if p99 > SLOW_FSYNC_SECONDS => (since_start(), Severity::Warning),
        false => (since_start(), Severity::Note),
    };
    let text = phrase!(
        "slow-fsync",
        "the p99 WAL fsync latency of {name} is {latency} {period}",
        name = name,
        latency = latency,
        period = period
    );
    Some(Finding::new(severity, text, advice))
}

fn since_start() -> Phrase {
    phrase!("since-start", "since its start")
}

pub(crate) fn elections(member: &Member) -> Option<Finding> {
    let value = |name| metrics::value(member.metrics()?, name);
    let (changes, period) = if let Some(changes) = value(RECENT_LEADER_CHANGES) {
        (changes >= MIN_RECENT_LEADER_CHANGES).then(|| (changes, last_minute()))?
    } else {
        let changes = value("etcd_server_leader_changes_seen_total")?;
        let now = SystemTime::now().duration_since(UNIX_EPOCH).ok()?;
        let hours = (now.as_secs_f64() - value("process_start_time_seconds")?) / 3600.0;
        (changes >= 5.0 && changes > hours).then(|| (changes, since_start()))?
    };

    let text = phrase!(
        "frequent-elections",
        "{name} has seen {changes} leader changes {period}",
        name = member.display_name(),
        changes = changes,
        period = period
    );
    let advice = phrase!(
        "causes-of-elections",
        "Slow disks, a slow network or CPU starvation cause election timeouts."
    );
    Some(Finding::new(Severity::Warning, text, advice))
}
