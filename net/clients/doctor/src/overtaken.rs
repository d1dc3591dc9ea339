//! Reports the watchers and continuous backups that a compaction has overtaken.

use crate::figures::roughly;
use crate::finding::{Finding, Severity};
use crate::metrics;
use crate::phrase::{Phrase, phrase};
use crate::reported::{BACKUP_OVERTAKEN, WATCHER_OVERTAKEN};
use crate::state::{ClusterState, Member};
use crate::watchers::describe;

/// How long each is reported, in seconds. A client recovers by listing its keys again, but a gap stays.
const WATCHER_SECONDS: f64 = 3600.0;
const BACKUP_SECONDS: f64 = 86_400.0;

/// The seconds since the time in a metric, by the member's clock; `None` if it has no time.
fn seconds_since(member: &Member, metric: &str, now: f64) -> Option<f64> {
    let time = metrics::value(member.metrics()?, metric).filter(|time| *time > 0.0)?;
    Some((now + member.clock_offset_seconds.unwrap_or(0.0) - time).max(0.0))
}

/// Whether a compaction has overtaken a watcher of the member since it started.
#[must_use]
pub fn has_overtaken_watcher(member: &Member) -> bool {
    seconds_since(member, WATCHER_OVERTAKEN, 0.0).is_some()
}

/// `now` is in seconds since the Unix epoch.
pub(crate) fn findings(cluster: &ClusterState, now: f64) -> impl Iterator<Item = Finding> {
    let watchers = cluster
        .members
        .iter()
        .filter_map(move |member| watcher(member, now));
    backup(cluster, now).into_iter().chain(watchers)
}

fn backup(cluster: &ClusterState, now: f64) -> Option<Finding> {
    let ages = cluster
        .members
        .iter()
        .filter_map(|member| seconds_since(member, BACKUP_OVERTAKEN, now));
    let age = ages
        .min_by(f64::total_cmp)
        .filter(|age| *age < BACKUP_SECONDS)?;
    let text = phrase!(
        "backup-overtaken",
        "the continuous backup has a gap: {time} ago, its archiver found that a compaction had overtaken it",
        time = roughly(age)
    );
    let advice = phrase!(
        "check-gap",
        "It continues from a new snapshot, and `reevectl backup status` shows the gap. {advice}",
        advice = keep_more()
    );
    Some(Finding::new(Severity::Warning, text, advice))
}

fn watcher(member: &Member, now: f64) -> Option<Finding> {
    let age = seconds_since(member, WATCHER_OVERTAKEN, now).filter(|age| *age < WATCHER_SECONDS)?;
    // The metrics need no login, so they name no client.
    let watcher = match &member.overtaken_watcher {
        Some(found) => phrase!(
            "watcher-of-client",
            "the watcher of {client} on `{key}`",
            client = describe(&found.address, [&found.user, &found.common_name]),
            key = found.key.escape_ascii()
        ),
        None => phrase!("a-watcher", "a watcher"),
    };

    let text = phrase!(
        "watcher-overtaken",
        "{time} ago, {name} canceled {watcher}, because a compaction had overtaken it",
        time = roughly(age),
        name = member.display_name(),
        watcher = watcher
    );
    let advice = phrase!(
        "relist",
        "Its client has missed events, and must list its keys again. The member's log names each such client: `canceled a lagging watcher`. {advice}",
        advice = keep_more()
    );
    Some(Finding::new(Severity::Warning, text, advice))
}

fn keep_more() -> Phrase {
    phrase!(
        "keep-more-history",
        "`reevectl space` shows how far back the history reaches. Make the reader faster, or keep more history with a larger quota or retention."
    )
}
