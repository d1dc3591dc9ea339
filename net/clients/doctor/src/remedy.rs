//! How to get below the quota, and what that costs.

use crate::backup::{self, Archiver};
use crate::figures::Figures;
use crate::metrics;
use crate::phrase::{Phrase, phrase};
use crate::settings;
use crate::state::{ClusterState, Member};
use crate::store::Store;
use reeve_client::human_bytes;
use reeve_client::settings::Setting;

/// The remedy for the fullest store.
pub(crate) fn free_quota(cluster: &ClusterState, store: &Store<'_>) -> Phrase {
    let has_settings =
        |member: &Member| member.metrics().is_none() || !settings::in_force(member).is_empty();
    let advice = match store.figures {
        Some(figures) if cluster.members.iter().all(has_settings) => {
            let raise = format!(
                "reevectl setting set quota-backend-bytes {}",
                larger_quota(store, &figures)
            );
            if store.compacts_by_space {
                return phrase!(
                    "delete-or-raise",
                    "`reevectl du` shows the largest prefixes. Delete keys, or raise the quota with `{raise}`.",
                    raise = raise
                );
            }
            with_settings(store, &figures, &raise)
        }
        _ => without_settings(store),
    };

    let advice = phrase!(
        "compaction-ends-undo",
        "{advice} Compacted changes can be undone only from a backup, and `reevectl undo` needs free space: to undo a mistake, raise the quota first.",
        advice = advice
    );
    match backup::archiver(cluster) {
        None => advice,
        Some(Archiver::Current) => phrase!(
            "compaction-may-leave-gap",
            "{advice} A compaction leaves a gap in the continuous backup if its archiver is behind.",
            advice = advice
        ),
        Some(Archiver::Behind) => phrase!(
            "compaction-leaves-gap",
            "The continuous backup is behind, so a compaction now may leave a gap in it: raise the quota first, and let the archiver catch up. {advice}",
            advice = advice
        ),
    }
}

/// A retention is never advised, because one that fits today fails at a higher rate.
fn with_settings(store: &Store<'_>, figures: &Figures, raise: &str) -> Phrase {
    if !store.is_filled_by_history() {
        return phrase!(
            "raise-or-delete",
            "Raise the quota with `{raise}`, or delete keys and compact. `reevectl du` shows the largest prefixes.",
            raise = raise
        );
    }

    let retention = settings::enabled(store.member, Setting::Retention);
    let room = store.quota.saturating_sub(figures.current_bytes);
    let alternative = match (retention, figures.retained_bytes) {
        (Some(retention), Some(bytes)) if bytes > room => phrase!(
            "retention-needs-quota",
            "At this rate, the retention of {retention} needs {size}: to keep it, run `{raise}` instead.",
            retention = retention,
            size = human_bytes(bytes),
            raise = raise
        ),
        _ => phrase!(
            "raise-for-now",
            "To keep all history for longer, run `{raise}` instead.",
            raise = raise
        ),
    };
    phrase!(
        "compact-by-space",
        "Run `reevectl setting set compact-by-space true`, which discards the oldest history whenever the store nears its quota. {alternative}",
        alternative = alternative
    )
}

/// For etcd, and while a member runs a release without settings.
fn without_settings(store: &Store<'_>) -> Phrase {
    let text = store.member.metrics().unwrap_or_default();
    let revision = metrics::value(text, crate::reported::REVISION);
    let advice = phrase!(
        "compact-or-delete",
        "`reevectl du` shows the size of the current keys. The quota also counts the history, which `reevectl compaction --physical {revision}` discards. Otherwise delete keys and compact, or raise --quota-backend-bytes.",
        revision = revision.map_or("REVISION".to_owned(), |revision| revision.to_string())
    );
    if store.member.is_etcd() {
        return phrase!(
            "also-defragment",
            "{advice} etcd also needs `reevectl defrag`.",
            advice = advice
        );
    }
    advice
}

/// At least twice the quota, and enough for the data and the retention to stay below the warning.
fn larger_quota(store: &Store<'_>, figures: &Figures) -> String {
    let retained = figures
        .current_bytes
        .saturating_add(figures.retained_bytes.unwrap_or(0));
    let needed = retained.max(store.used).saturating_mul(4) / 3;
    match needed.max(store.quota.saturating_mul(2)) {
        bytes @ ..=1_000_000_000 => format!("{}MiB", bytes.div_ceil(1 << 20)),
        bytes => format!("{}GiB", bytes.div_ceil(1 << 30)),
    }
}
