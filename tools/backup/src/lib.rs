//! Scheduled backups to a directory or S3. Each snapshot is verified before it is stored, and old backups are deleted according to
//! a retention count.
//!
//! The caller fetches the snapshots, so this crate does not connect to the cluster.

#[doc(hidden)]
pub mod archive;
mod check;
mod destination;
#[doc(hidden)]
mod encryption;
mod error;
mod folder;
mod name;
mod retention;
mod s3;
mod schedule;

pub use error::BackupError;

#[doc(hidden)]
pub use encryption::{Identities, KeyError, Recipients, is_encrypted_file};

use check::check;
use destination::Destination;
use folder::Folder;
use name::Name;
use s3::{Bucket, Settings};
use schedule::{retry_delay, until_due};
use std::ffi::OsString;
use std::fs::{self, DirBuilder, File};
use std::io::{ErrorKind, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;
use time::OffsetDateTime;

/// The file name of a snapshot that is not yet verified.
const STAGING_FILE: &str = ".reeve-backup";

/// The lock file, held by the running backup process.
const LOCK: &str = ".reeve-backup.lock";

/// The timeout for fetching a snapshot.
const FETCH_TIMEOUT: Duration = Duration::from_secs(2 * 3600);

/// The backup options.
#[derive(Clone, Debug, clap::Args)]
pub struct Options {
    /// A directory, or s3://BUCKET/PREFIX
    pub place: String,
    /// Backup interval, such as 30m, 6h or 1d [default: take one backup and exit]
    #[arg(long, value_parser = schedule::parse_interval)]
    pub every: Option<Duration>,
    /// Number of most recent backups to keep [default: all]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    pub keep: Option<u32>,
    /// URL of an S3-compatible service; defaults to AWS_ENDPOINT_URL_S3, then AWS_ENDPOINT_URL, then Amazon S3
    #[arg(long)]
    pub s3_endpoint: Option<String>,
    /// Region of the bucket; defaults to AWS_REGION, then AWS_DEFAULT_REGION, then us-east-1
    #[arg(long, default_value = "", hide_default_value = true)]
    pub s3_region: String,
    /// Staging directory for S3 uploads; needs space for one snapshot [default: a private temporary directory]
    #[arg(long)]
    pub work_dir: Option<PathBuf>,
}

/// Takes one backup, or runs the schedule. `fetch` writes a snapshot of the cluster to the given path.
///
/// # Errors
/// [`BackupError`]. With a schedule, only setup errors are returned; failed backups are reported and retried.
pub async fn run(
    options: Options,
    fetch: impl AsyncFn(&Path) -> Result<(), String>,
) -> Result<(), BackupError> {
    run_encrypted(options, &Recipients::default(), fetch).await
}

/// As [`run`], but encrypts each backup if there are `recipients`.
#[doc(hidden)]
pub async fn run_encrypted(
    options: Options,
    recipients: &Recipients,
    fetch: impl AsyncFn(&Path) -> Result<(), String>,
) -> Result<(), BackupError> {
    let (place, staging_directory) = open(&options).await?;
    let _lock = lock(&staging_directory)?;
    let staging_file = staging_directory.join(STAGING_FILE);
    let backup = async || {
        let created = take_backup(&place, &staging_file, recipients, &fetch).await;
        // After a success, the file may already be gone.
        let _ = fs::remove_file(&staging_file);
        let created = created?;
        // The backup succeeded, so a failed cleanup must not trigger a retry.
        if let Err(error) = prune(&place, options.keep, &created).await {
            print_stderr(&format!("Warning: failed to delete old backups: {error}"));
        }
        Ok::<_, BackupError>(())
    };
    let Some(every) = options.every else {
        return backup().await;
    };
    // Continue from the latest existing backup, so that restarts do not cause extra backups.
    let mut latest = match place.names().await {
        Ok(names) => latest_backup_time(&names, OffsetDateTime::now_utc()),
        Err(error) => {
            print_stderr(&format!("Warning: failed to list earlier backups: {error}"));
            None
        }
    };
    let mut failures = 0;
    loop {
        while let Some(delay) = until_due(latest, every, OffsetDateTime::now_utc()) {
            tokio::time::sleep(delay).await;
        }
        let started = OffsetDateTime::now_utc();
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

fn print_stderr(text: &str) {
    // A failure to write to stderr cannot be reported anywhere.
    let _ = std::io::stderr().write_all(format!("{text}\n").as_bytes());
}

/// The time of the latest backup. Backups dated in the future come from a wrong clock and are ignored.
fn latest_backup_time(names: &[Name], now: OffsetDateTime) -> Option<OffsetDateTime> {
    let mut times = names.iter().map(|name| name.time).rev();
    times.find(|time| *time <= now)
}

/// Opens the destination and returns it with the staging directory.
async fn open(options: &Options) -> Result<(Destination, PathBuf), BackupError> {
    let create_directory = |directory: PathBuf| match fs::create_dir_all(&directory) {
        Ok(()) => Ok(directory),
        Err(error) => Err(BackupError::file(&directory, error)),
    };
    let place = &*options.place;
    if let Some(bucket) = place.strip_prefix("s3://") {
        let text = |(name, value): (OsString, OsString)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        };
        let environment = std::env::vars_os().filter_map(text);
        let settings = Settings::new(
            environment,
            options.s3_endpoint.as_deref(),
            &options.s3_region,
        );
        let bucket = Bucket::open(bucket, &settings).await?;
        let staging_directory = match &options.work_dir {
            Some(directory) => create_directory(directory.clone())?,
            None => private_directory()?,
        };
        return Ok((Destination::Bucket(Box::new(bucket)), staging_directory));
    }
    if place.is_empty() || place.contains("://") {
        let text = format!("{place:?} is neither a directory nor s3://BUCKET/PREFIX");
        return Err(BackupError::Settings(text));
    }
    let directory = create_directory(PathBuf::from(place))?;
    Ok((Destination::Folder(Folder(directory.clone())), directory))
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

async fn take_backup(
    place: &Destination,
    staging_file: &Path,
    recipients: &Recipients,
    fetch: &impl AsyncFn(&Path) -> Result<(), String>,
) -> Result<Name, BackupError> {
    let now = OffsetDateTime::now_utc();
    let fetched = tokio::time::timeout(FETCH_TIMEOUT, fetch(staging_file)).await;
    let fetched = fetched.unwrap_or_else(|_| Err("the download timed out".to_owned()));
    fetched.map_err(BackupError::Snapshot)?;
    let found = check(staging_file)?;
    let name = Name {
        // Names have a precision of one second.
        time: now.replace_nanosecond(0).unwrap_or(now),
        revision: found.revision,
    };
    let encrypted = recipients.encrypt_in_place(staging_file);
    encrypted.map_err(|error| BackupError::file(staging_file, error))?;
    place.store_backup(staging_file, &name).await?;
    let text = format!(
        "Backup saved at {}: revision {}, {} change{}, {} bytes\n",
        place.path(&name),
        found.revision,
        found.changes,
        if found.changes == 1 { "" } else { "s" },
        found.bytes
    );
    // A closed pipe is not an error.
    let _ = std::io::stdout().write_all(text.as_bytes());
    Ok(name)
}

/// Deletes the oldest backups beyond the retention count.
async fn prune(place: &Destination, keep: Option<u32>, created: &Name) -> Result<(), BackupError> {
    let Some(keep) = keep else {
        return Ok(());
    };
    for name in retention::expired(place.names().await?, keep, created) {
        place.remove(&name).await?;
    }
    Ok(())
}
