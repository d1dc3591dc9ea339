//! Selects the backup that `--from` stands for, and reads the versions of keys in it.

use super::current_header;
use super::scope::Scope;
use crate::client::Client;
use crate::commands::authors::Author;
use crate::commands::backup::label;
use crate::commands::backup_source::{BackupSource, Coverage, cluster_choices, wanted_cluster};
use crate::context::Context;
use crate::failure::Failure;
use crate::go_text::readable;
use crate::options::Undo;
use crate::output::{print, print_stderr};
use reeve_api::mvccpb::KeyValue;
use reeve_backup::archive::{
    Archive, ArchiveError, BackupFile, History, Snapshot, SnapshotBackup, Target, format_time,
};

enum Contents {
    Continuous(Archive, Box<History>),
    Snapshot(BackupFile),
}

/// A backup of this cluster, or the one that `--history` names.
pub(super) struct Backup {
    contents: Contents,
    target: Target,
    /// It lacks this cluster's identity, so its revisions may not be comparable with this cluster's.
    pub(super) may_be_foreign: bool,
    /// The value of `--history` that selects it again.
    pub(super) history: Option<String>,
}

/// How far a backup is read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reach {
    Target,
    End,
}

impl Backup {
    pub(super) async fn open(
        context: &Context,
        client: &Client,
        scope: &Scope,
        (place, target): (&str, Target),
        options: &Undo,
    ) -> Result<Self, Failure> {
        let identity = client.cluster_identity().await.unwrap_or(0);
        let mut history = options.read.history.clone();
        let is_revert = options.revisions.is_some();
        let coverage = if is_revert {
            Coverage::MayEndEarlier
        } else {
            Coverage::HasTarget
        };
        let source = BackupSource::open(place, &options.read, (target, coverage), identity);
        let contents = match source.await? {
            BackupSource::Continuous(archive, own) => {
                if history.replace(own.id.to_string()).is_none() {
                    let cluster_id = current_header(client, scope).await?.cluster_id;
                    check_is_own(&own, cluster_id, identity)?;
                }
                Contents::Continuous(archive, own)
            }
            BackupSource::Snapshots(archive, all) => {
                let (own, others) = split_by_cluster(context, client, all, options).await?;
                let file = select_snapshot(&archive, &own, target, is_revert).await?;
                Contents::Snapshot(file.ok_or_else(|| no_snapshot(target, &others))?)
            }
            BackupSource::File(file) => {
                check_file(&file, identity, target, options)?;
                Contents::Snapshot(file)
            }
        };

        let (target, is_own) = match &contents {
            Contents::Continuous(_, own) => {
                let target = match target {
                    Target::Revision(revision) => Target::Revision(revision.min(own.end.revision)),
                    other => other,
                };
                (target, identity != 0 && own.identity == identity)
            }
            Contents::Snapshot(file) => {
                print(format!("Reading {}", readable(file.file.as_bytes())));
                let target = target_in(file, target, options)?;
                (target, file.is_of(identity) == Some(true))
            }
        };
        Ok(Backup {
            contents,
            target,
            may_be_foreign: !is_own,
            history,
        })
    }

    pub(super) fn go_back_to(&mut self, revision: i64, options: &Undo) -> Result<(), Failure> {
        self.target = match &self.contents {
            Contents::Continuous(..) => Target::Revision(revision),
            Contents::Snapshot(file) => target_in(file, Target::Revision(revision), options)?,
        };
        Ok(())
    }

    /// The backup's last revision when it was selected.
    pub(super) fn end(&self) -> i64 {
        match &self.contents {
            Contents::Continuous(_, history) => history.end.revision,
            Contents::Snapshot(file) => file.revision,
        }
    }

    /// Visits all versions of one key that the backup has up to its target.
    pub(super) async fn read_key(
        &self,
        key: &[u8],
        mut visit: impl FnMut(&KeyValue),
    ) -> Result<(), Failure> {
        let (archive, history) = match &self.contents {
            Contents::Continuous(archive, history) => (archive, history),
            Contents::Snapshot(file) => {
                return each_version(&file.snapshot, |kv| {
                    if kv.key == key {
                        visit(kv);
                    }
                    Ok(())
                });
            }
        };

        let Some(mut reader) = archive.changes_since(history, 0, self.target) else {
            return Ok(());
        };
        while let Some(changes) = reader.next().await? {
            let events = changes.iter().flat_map(|change| &change.events);
            let versions = events.filter_map(|event| event.kv.as_ref());
            versions.filter(|kv| kv.key == key).for_each(&mut visit);
        }
        Ok(())
    }

    /// Visits versions of the scope's keys that lead to the state at the target, and with [`Reach::End`] all later ones. Returns the
    /// revision that it has reached.
    pub(super) async fn read(
        &self,
        scope: &Scope,
        reach: Reach,
        mut visit: impl FnMut(&KeyValue, Option<&Author>) -> Result<(), Failure>,
    ) -> Result<i64, Failure> {
        let mut visit = |kv: &KeyValue, author: Option<&Author>| -> Result<(), Failure> {
            if scope.contains(&kv.key) {
                visit(kv, author)?;
            }
            Ok(())
        };
        let archive = match &self.contents {
            Contents::Continuous(archive, _) => archive,
            Contents::Snapshot(file) => {
                let last = match (reach, self.target) {
                    (Reach::Target, Target::Revision(revision)) => revision,
                    _ => file.revision,
                };
                each_version(&file.snapshot, |kv| {
                    if kv.mod_revision <= last {
                        visit(kv, None)?;
                    }
                    Ok(())
                })?;
                return Ok(last);
            }
        };

        let copy = tempfile::tempfile().map_err(|error| {
            Failure::file(format!("failed to create a temporary file: {error}"))
        })?;
        let (snapshot, mut reader) = archive.read(self.target, &copy).await?;
        each_version(&snapshot, |kv| visit(kv, None))?;

        if reach == Reach::End {
            reader.continue_to_end();
        }
        loop {
            let changes = match reader.next().await {
                // The cluster's history continues from here, or else the preview names the gap.
                Err(ArchiveError::Incomplete { cause, last }) if reach == Reach::End => {
                    print_stderr(&format!("Warning: {}", Failure::from(*cause).text));
                    return Ok(last.revision);
                }
                changes => changes?,
            };
            let Some(changes) = changes else {
                return Ok(reader.position().revision);
            };
            for change in changes {
                let author = Author::of(&change.entry);
                let mut versions = change.events.iter().filter_map(|event| event.kv.as_ref());
                versions.try_for_each(|kv| visit(kv, Some(&author)))?;
            }
        }
    }
}

fn each_version(
    snapshot: &Snapshot,
    mut visit: impl FnMut(&KeyValue) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let mut result = Ok(());
    let visited = snapshot.each_version(|kv| {
        if result.is_ok() {
            result = visit(&kv);
        }
    });
    visited.map_err(ArchiveError::from)?;
    result
}

const OTHER_CLUSTER: &str = "the backup is of another cluster, or of this one before it was restored. To use it anyway, for example after a restore, pass";

/// Fails unless the history is of the cluster with this ID and identity. An identity of 0 is unknown.
fn check_is_own(history: &History, cluster_id: u64, identity: u64) -> Result<(), Failure> {
    if !history.may_be_of(cluster_id, identity) {
        return Err(Failure::error(format!(
            "{OTHER_CLUSTER} --history={}",
            history.id
        )));
    }
    // Cluster IDs repeat, and a namespace proxy shows other keys than the archive has under the same names.
    if identity == 0 || history.identity == 0 {
        let cause = if identity == 0 {
            "the endpoint does not report the cluster's identity. If it is a proxy, connect to a member"
        } else {
            "it does not record the cluster's identity: Reeve 0.2.0 wrote it"
        };
        return Err(Failure::error(format!(
            "cannot check that the backup is of this cluster, because {cause}. To use the backup anyway, pass --history={}",
            history.id
        )));
    }
    Ok(())
}

fn check_file(
    file: &BackupFile,
    identity: u64,
    target: Target,
    options: &Undo,
) -> Result<(), Failure> {
    if matches!(target, Target::Time(_)) {
        return Err(Failure::arguments(format!(
            "a snapshot file has no times: omit --to-time to go back to its last revision, {}, or pass --to-revision",
            file.revision
        )));
    }

    let wanted = wanted_cluster(&options.read).map_or(identity, |cluster| cluster.0);
    match file.is_of(wanted) {
        Some(true) => {}
        Some(false) => {
            let text = format!("{OTHER_CLUSTER} --history={:016x}", file.identity);
            return Err(Failure::error(text));
        }
        None => print_stderr(
            "Warning: cannot check that the snapshot is of this cluster, because etcd and proxies report no identity",
        ),
    }
    Ok(())
}

/// The backups of the wanted cluster by revision, and the others.
async fn split_by_cluster(
    context: &Context,
    client: &Client,
    mut backups: Vec<SnapshotBackup>,
    options: &Undo,
) -> Result<(Vec<SnapshotBackup>, Vec<SnapshotBackup>), Failure> {
    let cluster = match wanted_cluster(&options.read) {
        Some(cluster) => cluster,
        None => label(context, client).await?,
    };
    backups.sort_by_key(|backup| backup.revision);
    Ok(backups
        .into_iter()
        .partition(|backup| backup.is_of(cluster)))
}

fn no_snapshot(target: Target, others: &[SnapshotBackup]) -> Failure {
    let text = format!("no snapshot backup of this cluster holds {target}, or an earlier state");
    if others.is_empty() {
        return Failure::error(text);
    }
    Failure::error(format!(
        "{text}. To use those of another cluster, or of this one before it was restored, pass {}",
        cluster_choices(others)
    ))
}

/// The backup that holds the state at the target, or else the last one before it.
async fn select_snapshot(
    archive: &Archive,
    backups: &[SnapshotBackup],
    target: Target,
    is_revert: bool,
) -> Result<Option<BackupFile>, Failure> {
    if let Target::Revision(revision) = target {
        let later = backups.partition_point(|backup| backup.revision < revision);
        // A revert takes the newest one, which shows the most later deletes. For a rewind, all are alike.
        let end = if is_revert {
            backups.len()
        } else {
            backups.len().min(later + 1)
        };
        if let Some(file) = newest_holding(archive, &backups[later..end], revision).await? {
            return Ok(Some(file));
        }
    }

    let is_earlier = |backup: &&SnapshotBackup| match target {
        Target::Latest => true,
        Target::Revision(revision) => backup.revision < revision,
        Target::Time(time_ms) => backup.time_ms <= time_ms,
    };
    let Some(earlier) = backups.iter().rfind(is_earlier) else {
        return Ok(None);
    };
    if matches!(target, Target::Time(_)) {
        print(format!(
            "Snapshot backups have no times of changes, so this goes back to the last one before --to-time, of {}",
            format_time(earlier.time_ms)
        ));
    }
    Ok(Some(archive.fetch_backup(earlier).await?))
}

/// The newest backup from which no compaction has removed the revision. Only a download shows that, so this bisects, and begins with
/// the oldest: where compaction is frequent, even that one has lost it.
async fn newest_holding(
    archive: &Archive,
    mut backups: &[SnapshotBackup],
    revision: i64,
) -> Result<Option<BackupFile>, Failure> {
    let (mut found, mut probe) = (None, 0);
    while let Some(backup) = backups.get(probe) {
        let file = archive.fetch_backup(backup).await?;
        if file.compacted <= revision {
            (found, backups) = (Some(file), &backups[probe + 1..]);
        } else {
            backups = &backups[..probe];
        }
        probe = backups.len() / 2;
    }
    Ok(found)
}

/// A revert can begin with a snapshot that ends before its revisions, but a rewind needs the exact state.
fn target_in(file: &BackupFile, target: Target, options: &Undo) -> Result<Target, Failure> {
    let Target::Revision(revision) = target else {
        return Ok(Target::Latest);
    };
    let (first, last) = (file.compacted.max(1), file.revision);
    if revision < file.compacted {
        return Err(Failure::error(format!(
            "the snapshot holds only revisions {first} to {last}, and this needs revision {revision}: use an earlier backup"
        )));
    }
    if revision > last && options.revisions.is_none() {
        return Err(Failure::error(format!(
            "the snapshot ends before revision {revision}. To go back to its state, pass --to-revision={last}"
        )));
    }
    Ok(target)
}
