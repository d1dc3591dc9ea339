//! Selects the files that no restore within the retention period needs.

use super::catalog::{Catalog, History};
use super::name::{ArchiveFile, HistoryId};

/// The files to delete, in an order that keeps the rest restorable if the process is killed in between.
pub(super) fn expired(catalog: &Catalog, current: HistoryId, cutoff_ms: i64) -> Vec<ArchiveFile> {
    let Some(current) = catalog
        .history(current)
        .filter(|history| !history.snapshots.is_empty())
    else {
        return Vec::new();
    };
    let mut expired = Vec::new();
    for history in &catalog.histories {
        // The backups of a cluster that was reset by mistake must not displace the last good ones.
        let is_superseded =
            history.id != current.id && history.end.revision <= current.end.revision;
        if is_superseded && history.end.time_ms < cutoff_ms {
            expired.extend(history.snapshots.iter().chain(&history.changes));
        } else {
            expired.extend(before_cutoff(history, cutoff_ms));
        }
    }
    expired
}

/// The files before the last snapshot that precedes the cutoff.
fn before_cutoff(history: &History, cutoff_ms: i64) -> Vec<ArchiveFile> {
    let Some(base) = history
        .snapshots
        .iter()
        .rfind(|file| file.end.time_ms <= cutoff_ms)
    else {
        return Vec::new();
    };
    let files = history.snapshots.iter().chain(&history.changes);
    files
        .filter(|file| file.end.order() < base.end.order())
        .copied()
        .collect()
}
