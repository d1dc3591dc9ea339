//! Converts a continuous or encrypted backup into a plain snapshot, which `snapshot restore` then treats like any other.

mod replay;

use crate::interruption::RemovedOnSignal;
use crate::options::BackupOptions;
use crate::scratch::work_directory;
use crate::snapshot_file::SnapshotFile;
use aws_lc_rs::digest::{Context, SHA256};
use reeve_backup::archive::{Archive, ArchiveError, Target, describe_time};
use reeve_backup::{Identities, is_encrypted_file};
use reeve_cli::{AtomicFile, counted};
use reeve_datadir::failure::Failure;
use reeve_import::export;
use reeve_import::member_files::disk;
use replay::Replay;
use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

/// The read size for hashing.
const CHUNK_BYTES: usize = 1 << 20;

fn is_archive(source: &Path) -> bool {
    source.is_dir() || source.to_string_lossy().starts_with("s3://")
}

/// Whether `source` is a continuous or encrypted backup. Fails if the flags do not apply to it.
pub(crate) fn needs_conversion(source: &Path, options: &BackupOptions) -> Result<bool, Failure> {
    if is_archive(source) {
        return Ok(true);
    }
    let file = File::open(source).map_err(|error| Failure::at(source, error));
    if options.to_time.is_some() || options.to_revision.is_some() || options.read.history.is_some()
    {
        file?;
        let what = "--to-time, --to-revision and --history need a continuous backup: a directory, or s3://BUCKET/PREFIX";
        return Err(Failure::Arguments(what.to_owned()));
    }
    let is_encrypted = file.is_ok_and(|file| is_encrypted_file(&file));
    if !is_encrypted && options.output_snapshot.is_some() {
        return Err(Failure::Arguments(
            "--output-snapshot needs a continuous or encrypted backup".to_owned(),
        ));
    }
    Ok(is_encrypted)
}

/// Builds the snapshot in a temporary directory inside `parent`, and opens it. Its space is freed when it is closed.
pub(crate) fn convert(
    source: &Path,
    options: &BackupOptions,
    parent: &Path,
) -> Result<SnapshotFile, Failure> {
    let work = work_directory(parent)?;
    SnapshotFile::open(&build(source, options, work.path())?)
}

/// Writes the snapshot to `output`.
pub(crate) fn write_snapshot(
    source: &Path,
    options: &BackupOptions,
    output: &Path,
) -> Result<String, Failure> {
    if output.exists() {
        return Err(Failure::at(output, "the file exists"));
    }
    let parent = output
        .parent()
        .filter(|parent| !parent.as_os_str().is_empty());
    let unfinished = RemovedOnSignal::install()?;
    let work = removable_work_directory(parent.unwrap_or(Path::new(".")), &unfinished)?;
    let built = build(source, options, work.path())?;
    let has_hash = SnapshotFile::open(&built)?.database.has_hash();
    let mut file = AtomicFile::create(output).map_err(Failure::Source)?;
    let copied = copy_with_hash(&built, &mut file, has_hash);
    copied.map_err(|error| Failure::at(output, error))?;
    file.finish().map_err(Failure::Source)?;
    Ok(format!("wrote snapshot {}\n", output.display()))
}

/// Copies a database, and appends its SHA-256 unless it has one.
fn copy_with_hash(database: &Path, output: &mut AtomicFile, has_hash: bool) -> io::Result<()> {
    let (mut input, mut digest, mut chunk) = (
        File::open(database)?,
        Context::new(&SHA256),
        vec![0; CHUNK_BYTES],
    );
    while let length @ 1.. = input.read(&mut chunk)? {
        digest.update(&chunk[..length]);
        output.write_all(&chunk[..length])?;
    }
    if has_hash {
        Ok(())
    } else {
        output.write_all(digest.finish().as_ref())
    }
}

/// A temporary directory that a signal removes too.
pub(crate) fn removable_work_directory(
    parent: &Path,
    unfinished: &RemovedOnSignal,
) -> Result<TempDir, Failure> {
    unfinished.uninterrupted(|paths| {
        work_directory(parent).inspect(|work| paths.push(work.path().to_owned()))
    })
}

fn report(text: &str) {
    let _ = writeln!(io::stderr(), "{text}");
}

fn archive_failure(error: ArchiveError) -> Failure {
    Failure::Source(error.to_string())
}

/// Returns the path of the resulting database in `work`.
fn build(source: &Path, options: &BackupOptions, work: &Path) -> Result<PathBuf, Failure> {
    let base = work.join("base.db");
    let mut private = File::options();
    private.read(true).write(true).create_new(true).mode(0o600);
    let mut file = private
        .open(&base)
        .map_err(|error| Failure::at(&base, error))?;
    if !is_archive(source) {
        let identities = Identities::load(&options.read.identity)
            .map_err(|error| Failure::Source(error.to_string()))?;
        let encrypted = File::open(source).map_err(|error| Failure::at(source, error))?;
        identities
            .decrypt(encrypted, &mut file)
            .map_err(|error| Failure::at(source, error))?;
        SnapshotFile::open(&base)?.check_hash()?;
        return Ok(base);
    }
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let runtime = runtime.map_err(|error| Failure::Source(error.to_string()))?;
    let (pages, database) = (work.join("replay.pages"), work.join("result.db"));
    runtime.block_on(replay_archive(source, options, (&base, file), &pages))?;
    export::page_file_to_database(&pages, &database)?;
    fs::remove_file(&pages).map_err(|error| Failure::at(&pages, error))?;
    Ok(database)
}

/// Builds a page file from the archive's snapshot, which passes through `base`, and the changes after it.
async fn replay_archive(
    source: &Path,
    options: &BackupOptions,
    (base, file): (&Path, File),
    pages: &Path,
) -> Result<(), Failure> {
    if let Some(time_ms) = options.to_time {
        report(&format!("--to-time is {}", describe_time(time_ms)));
    }
    let target = options
        .to_revision
        .map(Target::Revision)
        .or(options.to_time.map(Target::Time));
    let archive = Archive::open(&source.to_string_lossy(), &options.read)
        .await
        .map_err(archive_failure)?;
    let read = archive.read(target.unwrap_or(Target::Latest), &file).await;
    let (snapshot, mut reader) = read.map_err(archive_failure)?;
    report(&format!(
        "Starting from the snapshot of {} in history {}",
        reader.position(),
        reader.history().id
    ));
    let mut disk = disk()?;
    let identity = reader.history().cluster_key();
    let mut replay = Replay::new(&mut disk, pages, &SnapshotFile::open(base)?, identity)?;
    drop((snapshot, file));
    fs::remove_file(base).map_err(|error| Failure::at(base, error))?;
    let mut count = 0;
    while let Some(changes) = reader.next().await.map_err(archive_failure)? {
        replay.apply(&changes)?;
        count += changes.len();
    }
    replay.finish()?;
    report(&format!(
        "Replayed and verified {}, up to {}",
        counted(count, "change"),
        reader.position()
    ));
    Ok(())
}
