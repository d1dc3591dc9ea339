//! Measures the size of the data by importing it into a temporary directory. The size depends on key prefixes and on how well the
//! values compress, so no estimate is reliable.

use super::Findings;
use crate::failure::Failure;
use crate::initial_cluster::InitialCluster;
use crate::member_files::{PAGES, disk};
use crate::new_store::NewStore;
use crate::options::Membership;
use crate::snapshot_file::SnapshotFile;
use reeve_import::contents::import_database;
use reeve_import::etcd::{EtcdMember, Replayed};
use reeve_import::switch::size::used_bytes;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

/// A private directory in `$TMPDIR`, which is removed when this is dropped or a signal ends the process.
#[derive(Debug)]
pub(super) struct Trial(TempDir);

impl Trial {
    pub(super) fn new() -> Result<Self, Failure> {
        let failed = |error: std::io::Error| no_scratch_space(&std::env::temp_dir(), &error);
        let mut signals = Signals::new([SIGHUP, SIGINT, SIGTERM]).map_err(failed)?;
        let directory = tempfile::Builder::new()
            .prefix("reeve-check-")
            .permissions(Permissions::from_mode(0o700))
            .tempdir();
        let directory = directory.map_err(failed)?;
        let path = directory.path().to_owned();
        let clean_up = move || {
            if let Some(signal) = signals.forever().next() {
                let _ = std::fs::remove_dir_all(path);
                let _ = signal_hook::low_level::emulate_default_handler(signal);
            }
        };
        std::thread::Builder::new()
            .spawn(clean_up)
            .map_err(failed)?;
        Ok(Trial(directory))
    }

    /// The path for a downloaded snapshot.
    pub(super) fn snapshot(&self) -> PathBuf {
        self.0.path().join("etcd.snapshot")
    }

    /// Imports `file` and the WAL of `member`, and records the size or the reason why the data cannot be imported.
    pub(super) fn import(
        &self,
        file: &SnapshotFile,
        member: Option<&EtcdMember>,
        findings: &mut Findings,
    ) -> Result<(), Failure> {
        findings.database_bytes = file.database.bytes();
        let pages = self.0.path().join(PAGES);
        match fill(&pages, file, member) {
            Ok(replayed) => {
                findings.imported_bytes = Some(used_bytes(&pages)?);
                findings.warnings.extend(replayed.warnings);
                if replayed.is_corrupt {
                    let what = "etcd has a CORRUPT alarm: replace the corrupt member and disarm the alarm with etcd first";
                    findings.blockers.push(what.to_owned());
                }
            }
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

fn fill(
    pages: &Path,
    file: &SnapshotFile,
    member: Option<&EtcdMember>,
) -> Result<Replayed, Failure> {
    let cluster = InitialCluster::new(&Membership::default())?;
    let mut disk = disk()?;
    let mut store = NewStore::create(&mut disk, pages, cluster.identity())?;
    import_database(file, &mut store, cluster.members(), 0, &mut |_| {})?;
    let replayed = member.map(|member| member.replay(&mut store)).transpose()?;
    store.finish(cluster.members().applied())?;
    Ok(replayed.unwrap_or_default())
}
