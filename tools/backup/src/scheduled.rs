//! Takes snapshot backups, once or on a schedule, and deletes old ones.

use crate::archive::{Catalog, Job};
use crate::check;
use crate::name::{ClusterLabel, Name};
use crate::retention::expired;
use crate::schedule::{now_ms, retry_delay, until_due};
use crate::storage::Storage;
use crate::{BackupError, Freshness, Options, print_stderr};
use reeve_cli::AtomicFile;
use std::fs::{self, DirBuilder, File};
use std::io::{ErrorKind, Seek as _, Write};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

/// The file name of a snapshot that is not yet verified, on a file system that needs one.
const STAGING_FILE: &str = ".reeve-backup";

/// The lock file, held while a backup is being taken.
const LOCK: &str = ".reeve-backup.lock";

/// The origin of a snapshot.
#[derive(Clone, Debug)]
pub struct Fetched {
    /// The label of its cluster.
    pub cluster: ClusterLabel,
    /// What its member could confirm.
    pub freshness: Freshness,
}

/// Takes one backup, or runs the schedule. `fetch` writes a snapshot. A schedule calls `identify` once, to find the cluster's
/// latest backup.
///
/// # Errors
/// [`BackupError`]. With a schedule, only setup errors are returned; failed backups are reported and retried.
pub async fn run(
    options: Options,
    job: &Job,
    identify: impl AsyncFnOnce() -> Option<ClusterLabel>,
    fetch: impl AsyncFn(&mut dyn Write) -> Result<Fetched, String>,
) -> Result<(), BackupError> {
    let destination = Destination::open(&options).await?;
    let backup = async || destination.take_backup(job, &fetch).await;
    let Some(every) = options.every else {
        return backup().await;
    };
    // Continue from the latest existing backup, so that restarts do not cause extra backups.
    let catalog = Catalog::new(destination.storage.list().await.unwrap_or_else(|error| {
        print_stderr(&format!("Warning: failed to list earlier backups: {error}"));
        Vec::new()
    }));
    let mut latest = identify().await.and_then(|cluster| {
        let cluster = match catalog.copies_of(cluster.0)[..] {
            [only] => ClusterLabel(only.identity),
            _ => catalog.label_for(cluster, &job.endpoints, i64::MAX),
        };
        catalog.inventory.latest_time(&cluster, now_ms())
    });
    let mut failures = 0;
    loop {
        while let Some(delay) = until_due(latest, every, now_ms()) {
            tokio::time::sleep(delay).await;
        }
        let started = now_ms();
        match backup().await {
            Ok(()) => (latest, failures) = (Some(started), 0),
            Err(error) => {
                failures += 1;
                let delay = retry_delay(failures, every);
                let seconds = delay.as_secs();
                print_stderr(&format!("Error: {error}; retrying in {seconds} s"));
                tokio::time::sleep(delay).await;
            }
        }
    }
}

struct Destination {
    storage: Storage,
    /// For a directory this is the directory itself, so that storing a backup is a rename.
    staging_directory: PathBuf,
    /// The directory for a snapshot that is not yet encrypted.
    download_directory: PathBuf,
    keep: Option<u32>,
    allows_stale: bool,
}

impl Destination {
    async fn open(options: &Options) -> Result<Self, BackupError> {
        let endpoint = options.s3_endpoint.as_deref();
        let storage = Storage::open(&options.place, endpoint, &options.s3_region).await?;
        let staging_directory = match storage.directory().or(options.work_dir.as_deref()) {
            Some(path) => {
                reeve_cli::create_private_directory(path)
                    .map_err(|error| BackupError::file(path, error))?;
                path.to_owned()
            }
            None => private_directory()?,
        };
        // A directory that cannot be written is a setup error, also with a schedule.
        match lock(&staging_directory) {
            Ok(_) | Err(BackupError::Busy(_)) => {}
            Err(error) => return Err(error),
        }
        Ok(Destination {
            storage,
            download_directory: (options.work_dir.clone()).unwrap_or(staging_directory.clone()),
            staging_directory,
            keep: options.keep,
            allows_stale: options.allow_stale,
        })
    }

    /// Fetches and verifies a snapshot, and encrypts it if there are recipients. It is stored here only if it is not acceptable.
    async fn stage(
        &self,
        job: &Job,
        fetch: &impl AsyncFn(&mut dyn Write) -> Result<Fetched, String>,
    ) -> Result<(AtomicFile, ClusterLabel, check::Summary), BackupError> {
        let local = |error| BackupError::file(&self.staging_directory, error);
        let path = self.staging_directory.join(STAGING_FILE);
        // A killed backup of release 0.7.0 leaves this file behind.
        let _ = fs::remove_file(&path);
        let mut staged = AtomicFile::new(&path).map_err(local)?;

        let (fetched, mut plain) = if job.recipients.is_empty() {
            let fetched = fetch(&mut staged).await.map_err(BackupError::Snapshot)?;
            (fetched, staged.contents().map_err(local)?)
        } else {
            let directory = &self.download_directory;
            let created = reeve_cli::create_private_directory(directory);
            let plain = created.and_then(|()| tempfile::tempfile_in(directory));
            let mut plain = plain.map_err(|error| BackupError::file(directory, error))?;
            (
                fetch(&mut plain).await.map_err(BackupError::Snapshot)?,
                plain,
            )
        };
        let found = check::summarize(&check::open(&plain, local)?)?;
        if !job.recipients.is_empty() {
            plain.rewind().map_err(local)?;
            job.recipients.encrypt(&plain, &mut staged).map_err(local)?;
        }

        let cluster = fetched
            .cluster
            .with_snapshot_identity(found.lineage.identity);
        match fetched.freshness.doubt(&plain)? {
            Some(doubt) if self.allows_stale => print_stderr(&format!(
                "Warning: the snapshot may lack acknowledged writes: {doubt}"
            )),
            Some(doubt) => {
                // Under a backup's name, it would count as recent, and each retry would make `--keep` delete a better one.
                let name = format!("unconfirmed-{:016x}.db", cluster.0);
                let path = self.storage.path(&name);
                self.storage.write_file(name, staged).await?;
                return Err(BackupError::Stale { path, doubt });
            }
            None => {}
        }
        Ok((staged, cluster, found))
    }

    async fn take_backup(
        &self,
        job: &Job,
        fetch: &impl AsyncFn(&mut dyn Write) -> Result<Fetched, String>,
    ) -> Result<(), BackupError> {
        let _lock = lock(&self.staging_directory)?;
        let local = |error| BackupError::file(&self.staging_directory, error);
        // Credentials that may only write cannot list.
        let list = async || Catalog::new(self.storage.list().await.unwrap_or_default());
        let before = list().await;
        let now = now_ms();
        let (mut staged, reported, found) = self.stage(job, fetch).await?;

        let mut name = Name {
            time_ms: now - now % 1000,
            revision: found.revision,
        };
        let cluster = before.label_for(reported, &job.endpoints, found.revision);
        // A copy's label is an inference: with the same endpoints, the original gets it too. Without a listing, no copy is detected.
        let may_be_copy = cluster != reported || before.clusters.is_empty();
        let catalog = list().await;
        while catalog.inventory.is_foreign(&name, &cluster) {
            name.time_ms += 1000;
        }
        let mut markers = before.missing_records(cluster.0, &found.lineage, &job.adoptions, now);
        let original = staged.contents().map_err(local)?;
        self.storage.write_file(name.to_string(), staged).await?;
        let text = format!(
            "Backup saved at {}: revision {}, {} change{}, {} bytes\n",
            self.storage.path(name),
            found.revision,
            found.changes,
            if found.changes == 1 { "" } else { "s" },
            found.bytes
        );
        // A closed pipe is not an error.
        let _ = std::io::stdout().write_all(text.as_bytes());

        // The backup is stored, so the remaining steps trigger a retry only if they find it corrupt.
        markers.push(name.marker(&cluster));
        if let Err(error) = self.storage.mark(markers).await {
            print_stderr(&format!(
                "Warning: failed to record the backup's cluster, so --keep will not delete it: {error}"
            ));
        } else if let Err(error) = self.prune(&cluster, may_be_copy, &name, original).await {
            if matches!(error, BackupError::Damaged(_)) {
                // It would otherwise count toward --keep, and as a recent backup.
                let names = [name.to_string(), name.marker(&cluster)];
                if let Err(error) = self.storage.remove_all(&names, Some("corrupt")).await {
                    print_stderr(&format!(
                        "Warning: failed to delete the corrupt backup: {error}"
                    ));
                }
                return Err(error);
            }
            print_stderr(&format!("Warning: failed to delete old backups: {error}"));
        }
        Ok(())
    }

    /// Deletes the oldest backups beyond the retention count, if the new one equals `original`.
    async fn prune(
        &self,
        cluster: &ClusterLabel,
        may_be_copy: bool,
        created: &Name,
        mut original: File,
    ) -> Result<(), BackupError> {
        let Some(keep) = self.keep else {
            return Ok(());
        };
        let catalog = Catalog::new(self.storage.list().await?);
        let inventory = &catalog.inventory;
        catalog.warn_of_foreign_files(cluster.0, self.storage.location());
        let has_copies = catalog.copies_of(cluster.0).len() > 1;
        if (may_be_copy && has_copies) || catalog.has_archived_copy(cluster.0) {
            print_stderr(
                "Warning: a disk of this cluster was cloned or rolled back, so --keep deletes nothing until the other copies are \
                 adopted and their archives have expired. If they are still in service, give each its own destination",
            );
            return Ok(());
        }
        let replaced = catalog.clusters_where(|old| old.replaced_by.contains(&cluster.0));
        let mut labels = Vec::from_iter(replaced.iter().map(|old| ClusterLabel(old.identity)));
        let inherited = labels.iter().flat_map(|old| inventory.own(old));
        let expired = expired(inherited.collect(), inventory.own(cluster), keep, created);
        let name = created.to_string();
        let local = |error| BackupError::file(&self.staging_directory, error);
        original.rewind().map_err(local)?;
        let length = original.metadata().map_err(local)?.len();
        if !expired.is_empty()
            && self.storage.read_back(&name, original, length).await? != Some(true)
        {
            let text = format!("{} differs from what was stored", self.storage.path(name));
            return Err(BackupError::Damaged(text));
        }
        let backups: Vec<String> = expired.iter().map(Name::to_string).collect();
        self.storage.remove_all(&backups, Some("expired")).await?;
        labels.push(*cluster);
        let markers = inventory.unused_markers(&labels, &expired);
        self.storage.remove_all(&markers, None).await
    }
}

/// Creates a private staging directory, where other users can neither read nor replace a snapshot.
fn private_directory() -> Result<PathBuf, BackupError> {
    let user = rustix::process::geteuid().as_raw();
    let directory = std::env::temp_dir().join(format!("reeve-backup-{user}"));
    if let Err(error) = DirBuilder::new().mode(0o700).create(&directory)
        && error.kind() != ErrorKind::AlreadyExists
    {
        return Err(BackupError::file(&directory, error));
    }
    let found = fs::symlink_metadata(&directory);
    let found = found.map_err(|error| BackupError::file(&directory, error))?;
    if found.is_dir() && found.uid() == user && found.mode() & 0o077 == 0 {
        return Ok(directory);
    }
    let text = format!(
        "{} is accessible to other users: set --work-dir to another directory",
        directory.display()
    );
    Err(BackupError::Settings(text))
}

/// Locks the staging directory, because concurrent processes would overwrite each other's files.
fn lock(staging_directory: &Path) -> Result<File, BackupError> {
    let path = staging_directory.join(LOCK);
    let opened = File::options()
        .create(true)
        .truncate(false)
        .write(true)
        .open(&path);
    let file = opened.map_err(|error| BackupError::file(&path, error))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(fs::TryLockError::WouldBlock) => Err(BackupError::Busy(staging_directory.to_owned())),
        Err(fs::TryLockError::Error(error)) => Err(BackupError::file(&path, error)),
    }
}
