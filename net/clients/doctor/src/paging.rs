//! Reports what the requests of a member have waited for in the last minute: pages from the disk, or applying.

use crate::finding::{Finding, Severity};
use crate::metrics;
use crate::phrase::{Phrase, phrase};
use crate::state::Member;
use reeve_client::human_bytes;

const WARM_UP_REMAINING: &str = "reeve_warm_up_remaining_bytes";
const WARM_UP_LIMIT: &str = "reeve_warm_up_limit_bytes";
const READ_WAIT: &str = "reeve_recent_page_read_wait_seconds";
const APPLY_WAIT: &str = "reeve_recent_apply_wait_seconds";

/// The metrics that these checks use.
pub(crate) const METRICS: [&str; 4] = [WARM_UP_REMAINING, WARM_UP_LIMIT, READ_WAIT, APPLY_WAIT];

/// Shorter total waits in a minute are not reported.
const MIN_WAIT_SECONDS: f64 = 1.0;

/// If applying has waited for more than half of the minute, that is a warning instead of a note.
const LONG_WAIT_SECONDS: f64 = 30.0;

/// The labels of [`APPLY_WAIT`], what applying has waited for, and the advice. [`misses`] explains `pages`. A snapshot has a finding
/// of its own, and a backlog is normal under full load.
fn reasons() -> [(&'static str, Phrase, Phrase); 5] {
    [
        (
            "sweep",
            phrase!("compaction-sweep", "the compaction sweep"),
            phrase!(
                "speed-up-sweep",
                "The sweep lags behind the writes. Give the member more memory or read IOPS, or compact more often."
            ),
        ),
        (
            "dirty_pages",
            phrase!("a-checkpoint", "a checkpoint"),
            phrase!(
                "faster-writes",
                "Give the member a disk with more write throughput."
            ),
        ),
        (
            "write_back",
            phrase!("write-back", "the write-back of large values"),
            phrase!(
                "faster-writes",
                "Give the member a disk with more write throughput."
            ),
        ),
        (
            "free_pages",
            phrase!("free-pages", "free space in the page file"),
            phrase!(
                "check-file-system",
                "Check the free space of the data directory's file system."
            ),
        ),
        (
            "wal",
            phrase!("its-wal", "its WAL"),
            phrase!(
                "check-fsync",
                "Its disk is slower than those of its peers. Check etcd_disk_wal_fsync_duration_seconds."
            ),
        ),
    ]
}

pub(crate) fn findings(member: &Member) -> Vec<Finding> {
    let (Ok(status), Some(text)) = (&member.status, member.metrics()) else {
        return Vec::new();
    };
    let name = member.display_name();
    let used_bytes = status.db_size_in_use as f64;

    let reading = warm_up(&name, text).or_else(|| misses(&name, text, used_bytes));
    let applying = reasons().into_iter().filter_map(|(reason, what, advice)| {
        let seconds = apply_wait(text, reason).filter(|seconds| *seconds >= MIN_WAIT_SECONDS)?;
        Some(Finding {
            severity: severity(seconds),
            text: phrase!(
                "writes-waited",
                "the writes of {name} have waited for {what} for {seconds} s of the last minute",
                name = name,
                what = what,
                seconds = format!("{seconds:.0}")
            ),
            advice,
        })
    });
    reading.into_iter().chain(applying).collect()
}

fn apply_wait(text: &str, reason: &str) -> Option<f64> {
    let mut samples = metrics::lines(text, APPLY_WAIT);
    let (_, seconds) =
        samples.find(|(labels, _)| metrics::label(labels, "reason") == Some(reason))?;
    Some(seconds)
}

fn severity(apply_seconds: f64) -> Severity {
    if apply_seconds > LONG_WAIT_SECONDS {
        Severity::Warning
    } else {
        Severity::Note
    }
}

fn warm_up(name: &str, text: &str) -> Option<Finding> {
    let bytes = metrics::value(text, WARM_UP_REMAINING).filter(|bytes| *bytes > 0.0)?;
    Some(Finding {
        severity: Severity::Note,
        text: phrase!(
            "warming-up",
            "{name} is warming up: {size} left to read",
            name = name,
            size = human_bytes(bytes as u64)
        ),
        advice: phrase!(
            "wait-for-warm-up",
            "Its requests may wait for the disk until then. Wait before you restart the next member."
        ),
    })
}

fn misses(name: &str, text: &str, used_bytes: f64) -> Option<Finding> {
    let read_seconds = metrics::value(text, READ_WAIT)?;
    let apply_seconds = apply_wait(text, "pages")?;
    if read_seconds + apply_seconds < MIN_WAIT_SECONDS {
        return None;
    }

    let size = human_bytes(used_bytes as u64);
    let (cause, advice) = if used_bytes > metrics::value(text, WARM_UP_LIMIT)? {
        (
            phrase!(
                "store-exceeds-memory",
                "the store of {name} ({size}) does not fit in its memory",
                name = name,
                size = size
            ),
            phrase!(
                "add-memory",
                "For the lowest latency, keep the size in use below three quarters of its memory limit. Add memory or compact, or else use a disk with more read IOPS."
            ),
        )
    } else {
        (
            phrase!(
                "store-not-cached",
                "the store of {name} ({size}) fits in its memory, but parts of it were not in the page cache",
                name = name,
                size = size
            ),
            phrase!(
                "wait-for-cache",
                "That is normal after a start or a raised memory limit, until those parts have been read. Otherwise, give it more memory, or move other processes off its host."
            ),
        )
    };

    Some(Finding {
        severity: severity(apply_seconds),
        text: phrase!(
            "disk-waits",
            "{cause}: in the last minute, writes have waited for the disk for {writes} s, and reads for {reads} s in total",
            cause = cause,
            writes = format!("{apply_seconds:.1}"),
            reads = format!("{read_seconds:.1}")
        ),
        advice,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use reeve_api::etcdserverpb::StatusResponse;

    /// The findings for a store of 1 GB whose reads have waited for 2 s. The samples in `changed` take precedence.
    fn found(changed: &str) -> Vec<String> {
        let text = format!(
            "{changed}\n{WARM_UP_REMAINING} 0\n{WARM_UP_LIMIT} 2e9\n{READ_WAIT} 2\n\
             {APPLY_WAIT}{{reason=\"pages\"}} 0.1\n{APPLY_WAIT}{{reason=\"backlog\"}} 50\n"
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
            .map(|finding| finding.text.english)
            .collect()
    }

    #[test]
    fn each_cause_is_named() {
        for (metric, value, expected) in [
            (WARM_UP_REMAINING, 1e8, "m1 is warming up"),
            (
                WARM_UP_LIMIT,
                1e8,
                "its memory: in the last minute, writes have waited for the disk for 0.1 s, and reads for 2.0 s",
            ),
            (WARM_UP_LIMIT, 2e9, "fits in its memory, but"),
            (
                &format!("{READ_WAIT} 0\n{APPLY_WAIT}{{reason=\"sweep\"}}"),
                12.0,
                "the writes of m1 have waited for the compaction sweep for 12 s",
            ),
        ] {
            let found = found(&format!("{metric} {value}"));
            assert!(found.len() == 1 && found[0].contains(expected), "{found:?}");
        }
    }

    #[test]
    fn a_large_store_without_recent_waits_is_not_reported() {
        assert!(found(&format!("{WARM_UP_LIMIT} 1e8\n{READ_WAIT} 0")).is_empty());
    }
}
