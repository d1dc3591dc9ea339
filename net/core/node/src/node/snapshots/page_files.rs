//! File names of incoming snapshots, and the recovery of an interrupted installation.

use bytes::Bytes;
use reeve_engine::disk::{Disk, DiskError, Operation, Outcome};
use reeve_engine::pages::blocking;
use reeve_engine::wal::Wal;
use reeve_raft::LogPoint;
use std::path::{Path, PathBuf};

/// The format byte of a snapshot's WAL record.
const FORMAT: u8 = 1;

fn directory(pages: &Path) -> PathBuf {
    pages.parent().unwrap_or(Path::new("/")).to_path_buf()
}

/// The file name prefix of incoming snapshots.
fn prefix(pages: &Path) -> String {
    let name = pages.file_name().unwrap_or_default().to_string_lossy();
    format!("{name}.snapshot-")
}

/// The path at which a snapshot is built. It is unique, because a member never installs two snapshots with the same index.
pub(super) fn path_of(pages: &Path, point: LogPoint) -> PathBuf {
    let LogPoint { index, term } = point;
    directory(pages).join(format!("{}{term:x}-{index:x}", prefix(pages)))
}

/// The payload of the WAL record of an installed snapshot.
pub(super) fn record_of(path: &Path) -> Bytes {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let mut record = vec![FORMAT];
    record.extend_from_slice(name.as_bytes());
    record.into()
}

/// The operations that durably rename an installed snapshot to the page file.
pub(super) fn rename_steps(pages: &Path, installed: PathBuf) -> [Operation; 2] {
    let (from, to) = (installed, pages.to_path_buf());
    let path = directory(pages);
    [
        Operation::Rename { from, to },
        Operation::SyncDirectory { path },
    ]
}

/// Cleans up snapshots that were being received when the member stopped. The snapshot that the WAL records as installed becomes the
/// page file, and the others are removed. Call at startup, after opening the WAL and before opening the page file. This function
/// blocks.
///
/// Returns messages to log.
///
/// # Errors
/// A disk operation failed.
pub fn recover_page_files(
    disk: &mut impl Disk,
    wal: &Wal,
    pages: &Path,
) -> Result<Vec<String>, DiskError> {
    let (directory, prefix) = (directory(pages), prefix(pages));
    // The previous process may have been killed between a rename and the directory fsync. The rename must survive a power loss
    // before anything relies on it.
    let path = directory.clone();
    blocking::perform(disk, Operation::SyncDirectory { path })?;
    let path = directory.clone();
    let (Outcome::Listed(entries), _) = blocking::perform(disk, Operation::List { path })? else {
        unreachable!("a List operation must return a listing")
    };
    let installed = wal.snapshot_point().data;
    let mut notices = Vec::new();
    for entry in entries {
        if !entry.name.starts_with(&prefix) || entry.is_directory {
            continue;
        }
        let path = directory.join(&entry.name);
        if record_of(&path) == installed {
            for operation in rename_steps(pages, path) {
                blocking::perform(disk, operation)?;
            }
            notices.push("resuming an interrupted snapshot installation".to_owned());
        } else {
            blocking::perform(disk, Operation::Remove { path })?;
            notices.push(format!("removed the incomplete snapshot {}", entry.name));
        }
    }
    Ok(notices)
}

#[cfg(test)]
mod tests {
    use super::*;
    use reeve_engine::wal::{Identity, WalOptions};
    use reeve_simulated_disk::{CrashOutcome, SimulatedDevice};

    #[test]
    fn a_rename_just_before_a_kill_survives_a_later_power_loss() {
        let device = SimulatedDevice::new();
        let pages = Path::new("/pages");
        let installed = path_of(pages, LogPoint { index: 7, term: 1 });
        device.write_file(pages, b"old");
        device.write_file(&installed, b"new");
        let mut disk = device.attach();
        let [rename, _flush] = rename_steps(pages, installed);
        blocking::perform(&mut disk, rename).unwrap();
        drop(disk);
        let mut disk = device.attach();
        let identity = Identity {
            cluster_id: 1,
            member_id: 1,
        };
        let log = Wal::open(&mut disk, Path::new("/wal"), WalOptions::new(identity)).unwrap();
        recover_page_files(&mut disk, &log.wal, pages).unwrap();
        device.lose_power(|_| CrashOutcome::Lost);
        assert_eq!(device.read_file(pages), Some(b"new".to_vec()));
    }
}
