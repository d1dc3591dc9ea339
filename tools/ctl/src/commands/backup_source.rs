//! What `--from` names: a continuous backup, a destination of snapshot backups, or one snapshot file.

use crate::failure::Failure;
use reeve_backup::ClusterLabel;
use reeve_backup::archive::{
    Archive, ArchiveError, BackupFile, History, ReadOptions, SnapshotBackup, Target,
};
use std::path::Path;

pub(super) enum BackupSource {
    Continuous(Archive, Box<History>),
    /// The backups of all clusters, oldest first. There is at least one.
    Snapshots(Archive, Vec<SnapshotBackup>),
    File(BackupFile),
}

/// How far a continuous backup must reach.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Coverage {
    HasTarget,
    /// The caller continues with the cluster's history.
    MayEndEarlier,
}

impl BackupSource {
    /// In a continuous backup, selects the history that has `target`, preferably of the cluster with this identity.
    pub(super) async fn open(
        place: &str,
        options: &ReadOptions,
        (target, coverage): (Target, Coverage),
        identity: u64,
    ) -> Result<Self, Failure> {
        if Path::new(place).is_file() {
            let file = BackupFile::open(Path::new(place), options)?;
            return Ok(BackupSource::File(file));
        }

        let mut archive = Archive::open(place, options).await?;
        let mut selected = archive.select_history_preferring(target, identity).await;
        if selected.is_err()
            && coverage == Coverage::MayEndEarlier
            && let Some(history) = history_leading_to(&mut archive, target, identity).await
        {
            selected = Ok(history);
        }
        let error = match selected {
            Ok(history) => return Ok(BackupSource::Continuous(archive, Box::new(history))),
            Err(error @ (ArchiveError::Empty(_) | ArchiveError::OnlySnapshots { .. })) => error,
            Err(error) if wanted_cluster(options).is_some() => error,
            Err(error) => return Err(error.into()),
        };

        let backups = archive.snapshot_backups().await?;
        if backups.is_empty() {
            return Err(error.into());
        }
        Ok(BackupSource::Snapshots(archive, backups))
    }
}

/// The last history of this cluster, if it begins before the target and no snapshot backup is newer. It may have reached the target
/// since the last listing.
async fn history_leading_to(
    archive: &mut Archive,
    target: Target,
    identity: u64,
) -> Option<History> {
    let last = archive.select_history_preferring(Target::Latest, identity);
    let last = last.await.ok()?;
    let end = last.end.revision;
    let backups = archive.snapshot_backups().await.ok()?;

    let is_own = identity != 0 && last.identity == identity;
    let begins_before =
        matches!(target, Target::Revision(revision) if last.start().revision <= revision);
    let is_newer = |backup: &SnapshotBackup| backup.identity == identity && backup.revision > end;
    (is_own && begins_before && !backups.iter().any(is_newer)).then_some(last)
}

/// Snapshot backups have no histories, so for them `--history` names a cluster.
pub(super) fn wanted_cluster(options: &ReadOptions) -> Option<ClusterLabel> {
    options.history.as_ref()?.parse().ok()
}

/// The flags that select each of the clusters.
pub(super) fn cluster_choices(backups: &[SnapshotBackup]) -> String {
    let flag = |backup: &SnapshotBackup| format!("--history={:016x}", backup.identity);
    let flags: std::collections::BTreeSet<String> = backups.iter().map(flag).collect();
    Vec::from_iter(flags).join(" or ")
}
