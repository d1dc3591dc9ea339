//! Reports members whose requests wait for pages from the disk, or for the compaction sweep.

use crate::finding::{Finding, Severity};
use crate::metrics;
use crate::state::Member;
use reeve_client::human_bytes;

const WARM_UP_REMAINING: &str = "reeve_warm_up_remaining_bytes";
const WARM_UP_LIMIT: &str = "reeve_warm_up_limit_bytes";
const MISSES: &str = "reeve_page_misses_total";
const READ_WAIT: &str = "reeve_page_read_wait_duration_seconds";
const APPLY_WAIT: &str = "reeve_page_apply_wait_duration_seconds";
const SWEEP_DELAY: &str = "reeve_compaction_write_delay_seconds_total";

/// The metrics that these checks use.
pub(crate) const METRICS: [&str; 6] = [
    WARM_UP_REMAINING,
    WARM_UP_LIMIT,
    MISSES,
    READ_WAIT,
    APPLY_WAIT,
    SWEEP_DELAY,
];

const PAGE_BYTES: f64 = 8192.0;

/// Fewer waits for the disk, or a shorter total delay by the sweep, are not reported.
const MIN_WAITS: f64 = 100.0;
const MIN_SWEEP_DELAY_SECONDS: f64 = 1.0;

/// An average wait above this is a warning instead of a note.
const SLOW_WAIT_SECONDS: f64 = 0.1;

pub(crate) fn findings(member: &Member) -> Vec<Finding> {
    let (Ok(status), Some(text)) = (&member.status, member.metrics()) else {
        return Vec::new();
    };
    let name = member.display_name();
    let used_bytes = status.db_size_in_use as f64;

    let reading = warm_up(&name, text).or_else(|| misses(&name, text, used_bytes));
    reading.into_iter().chain(sweep(&name, text)).collect()
}

fn warm_up(name: &str, text: &str) -> Option<Finding> {
    let bytes = metrics::value(text, WARM_UP_REMAINING).filter(|bytes| *bytes > 0.0)?;
    Some(Finding {
        severity: Severity::Note,
        text: format!("{name} is warming up: {} left to read", human_bytes(bytes as u64)),
        advice: "Its requests may wait for the disk until then. Wait before you restart the next member.".to_owned(),
    })
}

fn misses(name: &str, text: &str, used_bytes: f64) -> Option<Finding> {
    let total = |suffix: &str| -> Option<f64> {
        let value = |histogram| metrics::value(text, &format!("{histogram}_{suffix}"));
        Some(value(READ_WAIT)? + value(APPLY_WAIT)?)
    };
    let waits = total("count").filter(|waits| *waits >= MIN_WAITS)?;
    let average = total("sum")? / waits;

    let size = human_bytes(used_bytes as u64);
    let (cause, advice) = if used_bytes > metrics::value(text, WARM_UP_LIMIT)? {
        (
            format!("the store of {name} ({size}) does not fit in its memory"),
            "For the lowest latency, keep the size in use below three quarters of its memory limit. Add memory or compact, or else use a disk with more read IOPS.",
        )
    } else if metrics::value(text, MISSES)? * PAGE_BYTES > 2.0 * used_bytes {
        // A warm-up cannot explain this many misses.
        (
            format!("the store of {name} ({size}) has not stayed in the page cache"),
            "If reeve_page_misses_total still rises, give it more memory, or move other processes off its host.",
        )
    } else {
        return None;
    };

    Some(Finding {
        severity: if average > SLOW_WAIT_SECONDS {
            Severity::Warning
        } else {
            Severity::Note
        },
        text: format!(
            "{cause}: since its start, requests have waited for the disk {waits:.0} times, for {:.1} ms on average",
            average * 1000.0
        ),
        advice: advice.to_owned(),
    })
}

fn sweep(name: &str, text: &str) -> Option<Finding> {
    let seconds = metrics::value(text, SWEEP_DELAY)?;
    (seconds >= MIN_SWEEP_DELAY_SECONDS).then(|| Finding {
        severity: Severity::Note,
        text: format!("compaction has slowed the writes of {name} for {seconds:.0} s since its start"),
        advice: "If reeve_compaction_write_delay_seconds_total still rises, the sweep lags behind the writes. Give the member more memory or read IOPS, or compact more often.".to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use reeve_api::etcdserverpb::StatusResponse;

    /// The findings for a store of 1 GB that has waited 1,000 times. The samples in `changed` take precedence.
    fn found(changed: &str) -> Vec<String> {
        let text = format!(
            "{changed}\n{WARM_UP_REMAINING} 0\n{WARM_UP_LIMIT} 2e9\n{MISSES} 1000\n{READ_WAIT}_count 900\n{READ_WAIT}_sum 1\n\
             {APPLY_WAIT}_count 100\n{APPLY_WAIT}_sum 1\n{SWEEP_DELAY} 0.1\n"
        );
        let member = Member {
            status: Ok(StatusResponse {
                db_size_in_use: 1_000_000_000,
                ..Default::default()
            }),
            http_responses: vec![("metrics", Ok(crate::reported::needed_metrics(&text)))],
            ..Member::new(1, "m1", false)
        };
        findings(&member)
            .into_iter()
            .map(|finding| finding.text)
            .collect()
    }

    #[test]
    fn each_cause_is_named() {
        for (metric, value, expected) in [
            (WARM_UP_REMAINING, 1e8, "m1 is warming up"),
            (
                WARM_UP_LIMIT,
                1e8,
                "its memory: since its start, requests have waited for the disk 1000 times, for 2.0 ms",
            ),
            (MISSES, 1e6, "has not stayed in the page cache"),
            (SWEEP_DELAY, 12.0, "slowed the writes of m1 for 12 s"),
        ] {
            let found = found(&format!("{metric} {value}"));
            assert!(found.len() == 1 && found[0].contains(expected), "{found:?}");
        }
    }

    #[test]
    fn a_past_warm_up_and_a_large_store_without_misses_are_not_reported() {
        assert!(found("").is_empty());
        let quiet = format!("{WARM_UP_LIMIT} 1e8\n{READ_WAIT}_count 0\n{APPLY_WAIT}_count 9");
        assert!(found(&quiet).is_empty());
    }
}
