//! The data directory: where things lie in it, who may use it, and what is refused.
//!
//! ```text
//! <data-dir>/member/          0700, as etcd's
//!     reeve.lock              held while a server runs, and until its last write has landed
//!     reeve.entrance          how the member came into its cluster
//!     reeve.fenced            why it must not serve, if it was found to differ from the others
//!     reeve.pages             the trees
//!     reeve-wal/              the write-ahead log, unless --wal-dir names another place
//!         reeve-wal.lock      the same for the log: two data directories may name one --wal-dir
//!     snap/db, wal/*.wal      for scripts, and to keep etcd out: see `reeve_import::layout`
//! <data-dir>/member.migrating/ what `reeveutl migrate` has copied of a running etcd, until the cut-over
//! <data-dir>/member.new/      what `reeve rebuild` prepares, while it is under way
//! <data-dir>/member.damaged-<time>/
//! <wal-dir>/damaged-<time>/   what it has put aside
//! ```

use super::durable::sync_directory;
use super::lock::{Locks, Use, await_release};
use reeve_import::layout::{self, Kind, Layout};
use rustix::fs::{IFlags, fstatfs, ioctl_getflags, ioctl_setflags};
use std::fs::{DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

/// Why a data directory cannot be used. Each text says what to do; nothing has been changed.
#[derive(Debug, thiserror::Error)]
pub enum DataDirectoryError {
    /// The directory cannot be made or opened.
    #[error(
        "cannot create or open {path}: {source}. Check that the path is right and that this user may write there"
    )]
    Unusable {
        /// What was tried.
        path: PathBuf,
        /// What the system answered.
        source: io::Error,
    },
    /// Another server has it.
    #[error(
        "{path} is locked by another process: a server is already running on this data directory. \
         Stop it first, or give this one another --data-dir"
    )]
    Locked {
        /// The lock file.
        path: PathBuf,
    },
    /// Another server has the log.
    #[error(
        "{path} is locked by another process: a server is already running that keeps its write-ahead log there. Stop it first, \
         or give this one another --wal-dir"
    )]
    LogLocked {
        /// The lock file.
        path: PathBuf,
    },
    /// It belongs to etcd.
    #[error(
        "{path} holds the files of etcd, which have not been imported. Start the server with --import-etcd=true, or copy them to a new \
         data directory: reeveutl migrate --from=<this one> --data-dir=<a new one>. Nothing was changed"
    )]
    Etcd {
        /// The directory `member`.
        path: PathBuf,
    },
    /// It has the data of both etcd and Reeve.
    #[error(
        "{path} holds the files of both etcd (snap/, wal/) and Reeve (reeve.*, reeve-wal/). Move away those that are out of date. \
         Nothing was changed"
    )]
    Ambiguous {
        /// The directory `member`.
        path: PathBuf,
    },
    /// It is being converted to etcd's format.
    #[error(
        "{path}: a rollback to etcd was interrupted. Run `reeveutl rollback` again. Nothing was changed"
    )]
    RollingBack {
        /// The directory `member`.
        path: PathBuf,
    },
    /// A copy of a running etcd that is not complete lies there. Without it, the cluster would begin empty.
    #[error(
        "{path} is the copy of a running etcd, which is not complete yet: complete it with the same reeveutl migrate and --cut-over, \
         or remove it to begin with an empty cluster"
    )]
    Migrating {
        /// The copy.
        path: PathBuf,
    },
}

/// A data directory, locked for this process until this is dropped and its last write has landed.
#[derive(Debug)]
pub struct DataDirectory {
    member: PathBuf,
    write_ahead_log: PathBuf,
    locks: Locks,
}

impl DataDirectory {
    /// Makes the directory if it does not exist, and locks it, together with that of the log.
    ///
    /// # Errors
    /// See [`DataDirectoryError`].
    pub fn open(data_dir: &Path, wal_dir: Option<&Path>) -> Result<Self, DataDirectoryError> {
        let member = data_dir.join(MEMBER);
        Self::check_owner(data_dir, wal_dir)?;
        let path = data_dir.join("member.migrating");
        if path.exists() && !member.exists() {
            return Err(DataDirectoryError::Migrating { path });
        }
        make_directory(&member)?;
        let mut locks = Locks::default();
        locks.take(Use::Member, &member)?;
        let write_ahead_log = log_directory(data_dir, wal_dir);
        make_directory(&write_ahead_log)?;
        locks.take(Use::Log, &write_ahead_log)?;
        for directory in [&member, &write_ahead_log] {
            overwrite_in_place(directory);
        }
        Ok(Self {
            member,
            write_ahead_log,
            locks,
        })
    }

    /// Refuses a directory with etcd's data.
    pub(crate) fn check_owner(
        data_dir: &Path,
        wal_dir: Option<&Path>,
    ) -> Result<(), DataDirectoryError> {
        let path = data_dir.join(MEMBER);
        match Layout::new(data_dir, wal_dir).kind() {
            Kind::Reeve => Ok(()),
            Kind::Etcd | Kind::Fenced => Err(DataDirectoryError::Etcd { path }),
            Kind::Both => Err(DataDirectoryError::Ambiguous { path }),
            Kind::RollingBack => Err(DataDirectoryError::RollingBack { path }),
        }
    }

    /// Waits for a while until no process has the directories, and nothing of one that has ended is on its way to them.
    /// Only then is what lies there worth a look. Makes nothing.
    ///
    /// # Errors
    /// [`DataDirectoryError::Locked`] or [`DataDirectoryError::LogLocked`].
    pub fn await_release(
        data_dir: &Path,
        wal_dir: Option<&Path>,
    ) -> Result<(), DataDirectoryError> {
        let member = data_dir.join(MEMBER);
        let log = log_directory(data_dir, wal_dir);
        await_release(&[(Use::Member, &member), (Use::Log, &log)])
    }

    /// Whether no member has a log there.
    #[must_use]
    pub fn is_fresh(data_dir: &Path, wal_dir: Option<&Path>) -> bool {
        !holds_log(&log_directory(data_dir, wal_dir))
    }

    /// The directory `member`.
    #[must_use]
    pub fn member(&self) -> &Path {
        &self.member
    }

    /// The file of the trees.
    #[must_use]
    pub fn pages(&self) -> PathBuf {
        self.member.join("reeve.pages")
    }

    /// The directory of the log.
    #[must_use]
    pub fn write_ahead_log(&self) -> &Path {
        &self.write_ahead_log
    }

    /// The locks, for the ring that writes there to hold.
    pub(crate) fn locks(&self) -> Locks {
        self.locks.clone()
    }
}

/// The member's directory in the data directory.
const MEMBER: &str = "member";

fn log_directory(data_dir: &Path, wal_dir: Option<&Path>) -> PathBuf {
    let own = || data_dir.join(MEMBER).join("reeve-wal");
    wal_dir.map_or_else(own, Path::to_path_buf)
}

/// Whether a log lies in its directory. It begins with its first whole segment: a start that ended earlier may have left a
/// half-made one, which says nothing and of which nothing was ever acknowledged, and a disk may hold other files.
pub(crate) fn holds_log(directory: &Path) -> bool {
    let segment = |entry: io::Result<std::fs::DirEntry>| match entry {
        Ok(entry) => Path::new(&entry.file_name()).extension() == Some("wal".as_ref()),
        Err(_) => true,
    };
    match std::fs::read_dir(directory) {
        Ok(mut entries) => entries.any(segment),
        Err(error) => error.kind() != io::ErrorKind::NotFound,
    }
}

/// The highest command format of the releases that mistake the markers for etcd's files.
const LAST_FORMAT_WITHOUT_MARKERS: u64 = 4;

/// Creates `snap/db` and `wal/*.wal` in the directory `member`, once its page file exists. A directory of an earlier release gets
/// them only when no rolling upgrade can be undone any more: when it has no peers, or they have agreed on a newer format.
pub(crate) fn mark_as_used(member: &Path, is_new: bool, has_peers: bool, agreed_format: u64) {
    let may_go_back = has_peers && agreed_format <= LAST_FORMAT_WITHOUT_MARKERS;
    if may_go_back && !is_new && !layout::has_markers(member) {
        return;
    }
    if let Err(error) = layout::write_markers(member) {
        crate::warn!("failed to create member/snap/db and member/wal", "error" => error.to_string());
    }
}

/// Makes a directory, and those above it, if it is not there: for this user alone. It is durable then.
pub(crate) fn make_directory(path: &Path) -> Result<(), DataDirectoryError> {
    make_each(path, &mut sync_directory).map_err(|source| DataDirectoryError::Unusable {
        path: path.to_path_buf(),
        source,
    })
}

/// Makes what is missing of a path, from the top, with a flush of the directory around each.
fn make_each(path: &Path, sync: &mut dyn FnMut(&Path) -> io::Result<()>) -> io::Result<()> {
    let parent = path.parent().filter(|it| !it.as_os_str().is_empty());
    let around = parent.unwrap_or(Path::new("."));
    if path.is_dir() {
        // An earlier start may have made it and ended before the flush. Others' directories may refuse to be opened.
        let _ = sync(around);
        return Ok(());
    }
    if let Some(parent) = parent {
        make_each(parent, sync)?;
    }
    match DirBuilder::new().mode(0o700).create(path) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists || !path.is_dir() => Err(error),
        Ok(()) | Err(_) => sync(around),
    }
}

/// Has btrfs overwrite the files that will be made in a directory where they are. Otherwise each write takes new space, and
/// on a full disk nothing can be written any more, not even what frees space. Log and pages have checksums of their own.
fn overwrite_in_place(directory: &Path) {
    let set = || -> io::Result<()> {
        let btrfs = 0x9123_683e;
        let directory = File::open(directory)?;
        if fstatfs(&directory)?.f_type != btrfs {
            return Ok(());
        }
        let flags = ioctl_getflags(&directory)?;
        if !flags.contains(IFlags::NOCOW) {
            ioctl_setflags(&directory, flags | IFlags::NOCOW)?;
        }
        Ok(())
    };
    if let Err(error) = set() {
        crate::warn!(
            "cannot switch off copy-on-write: a full disk may hold this member up until there is room",
            "path" => directory.display().to_string(),
            "error" => error.to_string(),
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_second_server_is_refused_until_the_first_has_gone() {
        let parent = tempfile::tempdir().unwrap();
        assert!(DataDirectory::is_fresh(parent.path(), None));
        let first = DataDirectory::open(parent.path(), None).unwrap();
        assert!(DataDirectory::is_fresh(parent.path(), None));
        std::fs::write(first.write_ahead_log().join("next.spare"), b"x").unwrap();
        assert!(DataDirectory::is_fresh(parent.path(), None));
        let segment = first.write_ahead_log().join("0000000000000001.wal");
        std::fs::write(segment, b"x").unwrap();
        assert!(!DataDirectory::is_fresh(parent.path(), None));
        let refused = DataDirectory::open(parent.path(), None);
        assert!(
            matches!(refused, Err(DataDirectoryError::Locked { .. })),
            "{refused:?}"
        );
        drop(first);
        DataDirectory::open(parent.path(), None).unwrap();
    }

    #[test]
    fn one_log_directory_serves_one_server() {
        let [one, other, log] = [(); 3].map(|()| tempfile::tempdir().unwrap());
        let first = DataDirectory::open(one.path(), Some(log.path())).unwrap();
        let refused = DataDirectory::open(other.path(), Some(log.path())).unwrap_err();
        assert!(
            matches!(refused, DataDirectoryError::LogLocked { .. }),
            "{refused}"
        );
        assert!(refused.to_string().contains("--wal-dir"), "{refused}");
        drop(first);
        DataDirectory::open(other.path(), Some(log.path())).unwrap();
        // The log may lie in the directory of the member.
        let member = one.path().join("member");
        DataDirectory::open(one.path(), Some(&member)).unwrap();
    }

    #[test]
    fn a_ring_holds_the_locks_beyond_the_process() {
        let parent = tempfile::tempdir().unwrap();
        let directory = DataDirectory::open(parent.path(), None).unwrap();
        let disk = reeve_engine::disk::UringDisk::new().unwrap();
        disk.hold(&directory.locks().files()).unwrap();
        drop(directory);
        let refused = DataDirectory::await_release(parent.path(), None);
        assert!(
            matches!(refused, Err(DataDirectoryError::Locked { .. })),
            "{refused:?}"
        );
        drop(disk);
        DataDirectory::await_release(parent.path(), None).unwrap();
        DataDirectory::open(parent.path(), None).unwrap();
    }

    #[test]
    fn each_new_directory_is_flushed_into_the_one_around_it() {
        let parent = tempfile::tempdir().unwrap();
        let (a, b) = (parent.path().join("a"), parent.path().join("a/b"));
        let made = |path: &Path| {
            let mut synced = Vec::new();
            make_each(path, &mut |around| {
                synced.push((around.to_path_buf(), a.exists(), b.exists()));
                Ok(())
            })
            .unwrap();
            synced
        };
        let above = parent.path().parent().unwrap().to_path_buf();
        let synced = made(&b);
        assert_eq!(
            synced,
            [
                (above, false, false),
                (parent.path().to_path_buf(), true, false),
                (a.clone(), true, true)
            ]
        );
        assert_eq!(made(&b), [(a.clone(), true, true)], "once more");
    }

    #[test]
    fn an_incomplete_copy_of_etcd_is_no_empty_cluster() {
        let parent = tempfile::tempdir().unwrap();
        let copy = parent.path().join("member.migrating");
        std::fs::create_dir(&copy).unwrap();
        let refused = DataDirectory::open(parent.path(), None).unwrap_err();
        assert!(refused.to_string().contains("--cut-over"), "{refused}");
        assert!(!parent.path().join("member").exists());
        std::fs::rename(&copy, parent.path().join("member")).unwrap();
        DataDirectory::open(parent.path(), None).unwrap();
    }

    #[test]
    fn the_files_of_etcd_are_left_alone() {
        let parent = tempfile::tempdir().unwrap();
        let wal = parent.path().join("member/wal");
        std::fs::create_dir_all(&wal).unwrap();
        std::fs::write(wal.join("0000000000000000-0000000000000000.wal"), b"x").unwrap();
        let refused = DataDirectory::open(parent.path(), None);
        assert!(
            matches!(refused, Err(DataDirectoryError::Etcd { .. })),
            "{refused:?}"
        );
        assert!(!parent.path().join("member/reeve.lock").exists());
    }

    #[test]
    fn a_path_through_a_file_is_refused_with_its_name() {
        let parent = tempfile::tempdir().unwrap();
        let file = parent.path().join("file");
        std::fs::write(&file, b"x").unwrap();
        let refused = DataDirectory::open(&file, None).unwrap_err();
        assert!(refused.to_string().contains("file/member"), "{refused}");
    }
}
