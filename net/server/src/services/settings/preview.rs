//! Predicts what a change of settings would do to this member's store at once.

use crate::replica::published::{Published, Settings};
use reeve_api::settingspb::{ChangeRequest, ClusterSettings, Consequences, Retention};
use reeve_node::SpaceUsage;
use std::time::Duration;

pub(super) fn consequences(published: &Published, change: ChangeRequest) -> Consequences {
    let (now, space) = (published.settings(), published.space());
    let (reset, set) = (
        change.reset.unwrap_or_default(),
        change.set.unwrap_or_default(),
    );
    let cluster = now.cluster.clone().change(&reset, &set);
    let (old, new) = (
        &now.effective,
        Settings::new(cluster, now.flags.clone()).effective,
    );

    // A rule that stays as it is would have compacted anyway.
    let by_space = space_limit(&new).and_then(|quota| revision_to_fit(&space, quota));
    let changed_space = by_space.filter(|_| space_limit(&new) != space_limit(old));
    let retention =
        (new.retention).filter(|new| !old.retention.is_some_and(|old| is_longer(*new, old)));
    let expired = retention.and_then(|retention| last_expired(published, &space, retention));
    // Revision 1 is the empty store.
    let target = changed_space
        .max(expired)
        .filter(|revision| *revision > space.compacted.max(1));

    let (used_bytes, quota) = (
        published.counted_bytes(),
        new.quota.unwrap_or_default().bytes,
    );
    let kept = used_bytes.saturating_sub(
        target
            .max(by_space)
            .map_or(0, |revision| space.freed_by(revision)),
    );
    let is_lower = quota < published.quota_bytes();
    Consequences {
        stops_writes: (1..=kept).contains(&quota) && (is_lower || !published.is_out_of_space()),
        compacts_to: target.unwrap_or(0),
        discarded_bytes: target.map_or(0, |revision| space.freed_by(revision)),
        used_bytes,
    }
}

/// Whether `new` keeps at least what a retention of the same kind did.
fn is_longer(new: Retention, old: Retention) -> bool {
    (1..=new.milliseconds).contains(&old.milliseconds)
        || (1..=new.revisions).contains(&old.revisions)
}

/// The quota within which compaction by space keeps the store, if it is on.
fn space_limit(settings: &ClusterSettings) -> Option<u64> {
    let quota = settings.quota.filter(|quota| quota.bytes != 0)?;
    settings.compact_by_space?.is_on.then_some(quota.bytes)
}

fn revision_to_fit(space: &SpaceUsage, quota: u64) -> Option<i64> {
    if space.is_complete {
        return space.revision_to_fit(quota);
    }
    // Until the history has been measured, any of a store that is three quarters full may be history.
    (space.used_bytes() >= quota / 4 * 3).then_some(space.revision)
}

/// The newest revision that `retention` would not keep.
fn last_expired(published: &Published, space: &SpaceUsage, retention: Retention) -> Option<i64> {
    match (retention.milliseconds, retention.revisions) {
        (0, 0) => None,
        (0, kept) => space.revision.checked_sub(i64::try_from(kept).ok()?),
        (kept_ms, _) => {
            let start = published.journal.history_start(space.compacted)?;
            let expired = start.age.checked_sub(Duration::from_millis(kept_ms))?;
            let time_ms = start
                .time_ms
                .saturating_add(i64::try_from(expired.as_millis()).ok()?);
            let found = published.journal.revision_at(time_ms);
            // If the clock has skipped or repeated that time, assume the most.
            Some(if found.revision == 0 {
                space.revision
            } else {
                found.revision
            })
        }
    }
}
