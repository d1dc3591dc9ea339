//! Backups that people can forget about: taken on a schedule, checked before they count, and kept as long as wanted, in a
//! directory or in S3.
//!
//! Whoever calls this brings the snapshots, so the connection to the cluster is their business.

mod check;
mod error;
mod folder;
mod name;
mod place;
mod retention;
mod s3;
mod schedule;

pub use error::BackupError;

use check::check;
use folder::Folder;
use name::Name;
use place::Place;
use s3::{Bucket, Settings};
use schedule::{next_attempt, until_due};
use std::ffi::OsString;
use std::fs::{self, DirBuilder, File};
use std::io::{ErrorKind, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;
use time::OffsetDateTime;

/// What is not checked yet lies under this name.
const UNFINISHED: &str = ".reeve-backup";

/// Whoever makes backups holds this file.
const LOCK: &str = ".reeve-backup.lock";

/// A snapshot that takes longer does not come any more.
const LONGEST: Duration = Duration::from_secs(2 * 3600);

/// What to do.
#[derive(Clone, Debug, clap::Args)]
pub struct Options {
    /// A directory, or s3://BUCKET/PREFIX
    pub place: String,
    /// Backup interval, such as 30m, 6h or 1d [default: take one backup and exit]
    #[arg(long, value_parser = schedule::pause)]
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

/// Makes one backup, or one after the other. `fetch` writes a snapshot of the cluster to a file.
///
/// # Errors
/// [`BackupError`]. On a schedule only what can never work ends the program, all else is told and tried again.
pub async fn run(
    options: Options,
    fetch: impl AsyncFn(&Path) -> Result<(), String>,
) -> Result<(), BackupError> {
    let (place, work) = open(&options).await?;
    let _lock = lock(&work)?;
    let unfinished = work.join(UNFINISHED);
    let backup = async || {
        let made = make(&place, &unfinished, &fetch).await;
        // There is none after a success.
        let _ = fs::remove_file(&unfinished);
        let made = made?;
        // The backup is there, so this is no reason to make another one.
        if let Err(error) = prune(&place, options.keep, &made).await {
            tell(&format!("Warning: old backups stay: {error}"));
        }
        Ok::<_, BackupError>(())
    };
    let Some(every) = options.every else {
        return backup().await;
    };
    // Those who start it again and again do not get more backups for it.
    let mut latest = match place.names().await {
        Ok(names) => latest(&names, OffsetDateTime::now_utc()),
        Err(error) => {
            tell(&format!("Warning: earlier backups are not known: {error}"));
            None
        }
    };
    let mut failures = 0;
    loop {
        while let Some(rest) = until_due(latest, every, OffsetDateTime::now_utc()) {
            tokio::time::sleep(rest).await;
        }
        let began = OffsetDateTime::now_utc();
        match backup().await {
            Ok(()) => (latest, failures) = (Some(began), 0),
            Err(error) => {
                failures += 1;
                let rest = next_attempt(failures, every);
                let seconds = rest.as_secs();
                tell(&format!(
                    "Error: {error}; the next attempt follows in {seconds} s"
                ));
                tokio::time::sleep(rest).await;
            }
        }
    }
}

fn tell(text: &str) {
    // There is nobody else to tell.
    let _ = std::io::stderr().write_all(format!("{text}\n").as_bytes());
}

/// When the last backup was made. One from the future was dated by a clock that was wrong.
fn latest(names: &[Name], now: OffsetDateTime) -> Option<OffsetDateTime> {
    let mut times = names.iter().map(|name| name.time).rev();
    times.find(|time| *time <= now)
}

/// Where backups go, and a directory for what is on its way there.
async fn open(options: &Options) -> Result<(Place, PathBuf), BackupError> {
    let made = |folder: PathBuf| match fs::create_dir_all(&folder) {
        Ok(()) => Ok(folder),
        Err(error) => Err(BackupError::file(&folder, error)),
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
        let work = match &options.work_dir {
            Some(folder) => made(folder.clone())?,
            None => own_folder()?,
        };
        return Ok((Place::Bucket(Box::new(bucket)), work));
    }
    if place.is_empty() || place.contains("://") {
        let text = format!("{place:?} is neither a directory nor s3://BUCKET/PREFIX");
        return Err(BackupError::Settings(text));
    }
    let folder = made(PathBuf::from(place))?;
    Ok((Place::Folder(Folder(folder.clone())), folder))
}

/// A directory where nobody else can read a snapshot, or put something in its place.
fn own_folder() -> Result<PathBuf, BackupError> {
    let user = rustix::process::geteuid().as_raw();
    let folder = std::env::temp_dir().join(format!("reeve-backup-{user}"));
    if let Err(error) = DirBuilder::new().mode(0o700).create(&folder)
        && error.kind() != ErrorKind::AlreadyExists
    {
        return Err(BackupError::file(&folder, error));
    }
    let found = fs::symlink_metadata(&folder);
    let found = found.map_err(|error| BackupError::file(&folder, error))?;
    if found.is_dir() && found.uid() == user && found.mode() & 0o077 == 0 {
        return Ok(folder);
    }
    let text = format!(
        "{} is open to others: --work-dir has to name another directory",
        folder.display()
    );
    Err(BackupError::Settings(text))
}

/// Two at a time would take each other's files.
fn lock(work: &Path) -> Result<File, BackupError> {
    let path = work.join(LOCK);
    let opened = File::options()
        .create(true)
        .truncate(false)
        .write(true)
        .open(&path);
    let file = opened.map_err(|error| BackupError::file(&path, error))?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(fs::TryLockError::WouldBlock) => Err(BackupError::Busy(work.to_owned())),
        Err(fs::TryLockError::Error(error)) => Err(BackupError::file(&path, error)),
    }
}

async fn make(
    place: &Place,
    unfinished: &Path,
    fetch: &impl AsyncFn(&Path) -> Result<(), String>,
) -> Result<Name, BackupError> {
    let now = OffsetDateTime::now_utc();
    let fetched = tokio::time::timeout(LONGEST, fetch(unfinished)).await;
    let fetched = fetched.unwrap_or_else(|_| Err("the cluster does not send all of it".to_owned()));
    fetched.map_err(BackupError::Snapshot)?;
    let found = check(unfinished)?;
    let name = Name {
        // Names have no more than seconds.
        time: now.replace_nanosecond(0).unwrap_or(now),
        revision: found.revision,
    };
    place.take(unfinished, &name).await?;
    let text = format!(
        "Backup saved at {}: revision {}, {} changes, {} bytes\n",
        place.path(&name),
        found.revision,
        found.changes,
        found.bytes
    );
    // A closed pipe is the reader's choice.
    let _ = std::io::stdout().write_all(text.as_bytes());
    Ok(name)
}

/// Removes the oldest backups beyond those that are kept.
async fn prune(place: &Place, keep: Option<u32>, made: &Name) -> Result<(), BackupError> {
    let Some(keep) = keep else {
        return Ok(());
    };
    for name in retention::surplus(place.names().await?, keep, made) {
        place.remove(&name).await?;
    }
    Ok(())
}
