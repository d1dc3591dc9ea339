//! Measures the size of the data by importing it into a temporary directory. The size depends on key prefixes and on how well the
//! values compress, so no estimate is reliable.

use super::Findings;
use crate::initial_cluster::InitialCluster;
use crate::member_files::disk;
use crate::member_flags::Membership;
use crate::new_store::NewStore;
use crate::snapshot_file::SnapshotFile;
use reeve_cli::human_bytes;
use reeve_datadir::failure::Failure;
use reeve_datadir::names::PAGES;
use reeve_import::contents::import_database;
use reeve_import::switch::size::used_bytes;
use std::fs::Permissions;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use tempfile::TempDir;

/// The space that the check leaves free on a volume that etcd uses. etcd allocates 64 MB for each new WAL segment.
const HEADROOM_BYTES: u64 = 256 << 20;

/// A private directory in `$TMPDIR`, which is removed when this is dropped or a signal ends the process.
#[derive(Debug)]
pub(super) struct Trial(TempDir);

impl Trial {
    pub(super) fn new() -> Result<Self, Failure> {
        let failed = |error: std::io::Error| no_scratch_space(&std::env::temp_dir(), &error);
        let mut signals =
            crate::signals::take_over(&reeve_cli::ending_signals()).map_err(failed)?;
        let directory = tempfile::Builder::new()
            .prefix("reeve-check-")
            .permissions(Permissions::from_mode(0o700))
            .tempdir();
        let directory = directory.map_err(failed)?;
        let path = directory.path().to_owned();
        let clean_up = move || {
            if let Some(signal) = signals.forever().next() {
                let _ = std::fs::remove_dir_all(path);
                crate::signals::terminate(signal);
            }
        };
        std::thread::Builder::new()
            .spawn(clean_up)
            .map_err(failed)?;
        Ok(Trial(directory))
    }

    pub(super) fn path(&self) -> &Path {
        self.0.path()
    }

    /// Fails unless a database of this size can be imported without filling the volume. `etcd_directories` are empty if they are
    /// not known, and any volume may then be etcd's.
    pub(super) fn check_space(
        &self,
        database_bytes: u64,
        etcd_directories: &[&Path],
    ) -> Result<(), Failure> {
        let device = |path: &Path| path.metadata().ok().map(|found| found.dev());
        let is_shared = etcd_directories.is_empty()
            || etcd_directories
                .iter()
                .any(|path| device(path) == device(self.path()));
        let needed = database_bytes.saturating_mul(3) + u64::from(is_shared) * HEADROOM_BYTES;
        match reeve_datadir::files::free_bytes(self.path()) {
            Some(free) if free < needed => {
                let (needed, free) = (human_bytes(needed), human_bytes(free));
                let what = format!(
                    "the check needs {needed} here without filling a volume that etcd may use, and {free} are free: set TMPDIR to \
                     another directory"
                );
                Err(Failure::at(&std::env::temp_dir(), what))
            }
            _ => Ok(()),
        }
    }

    /// The path for a downloaded snapshot.
    pub(super) fn snapshot(&self) -> PathBuf {
        self.0.path().join("etcd.snapshot")
    }

    /// Imports `file`, and records the size or the reason why the data cannot be imported.
    pub(super) fn import(
        &self,
        file: &SnapshotFile,
        findings: &mut Findings,
    ) -> Result<(), Failure> {
        findings.database_bytes = file.database.bytes();
        let pages = self.0.path().join(PAGES);
        match fill(&pages, file) {
            Ok(()) => findings.imported_bytes = Some(used_bytes(&pages)?),
            Err(Failure::At { path, what }) if path == pages => {
                return Err(no_scratch_space(self.0.path(), &what));
            }
            Err(failure) => findings.blockers.push(failure.to_string()),
        }
        Ok(())
    }
}

fn no_scratch_space(directory: &Path, error: &dyn std::fmt::Display) -> Failure {
    let what = format!(
        "the trial import failed: {error}. It needs up to three times the size of etcd's database here; set TMPDIR to use another \
         directory"
    );
    Failure::at(directory, what)
}

fn fill(pages: &Path, file: &SnapshotFile) -> Result<(), Failure> {
    let cluster = InitialCluster::new(&Membership::default())?;
    let mut disk = disk()?;
    let mut store = NewStore::create(&mut disk, pages, cluster.identity())?;
    import_database(file, &mut store, cluster.members(), 0, &mut |_| {})?;
    store.finish(cluster.members().applied())
}
