//! The data directory of a running member. `reeve_datadir` decides what may be done with it.

use super::fatal_error::FatalError;
use super::lock::{Locks, await_release, unusable};
use super::old_layout;
use reeve_datadir::layout::Layout;
use reeve_datadir::names::{MEMBER_LOCK, WAL_LOCK};
use reeve_datadir::{DataDirectoryError, Refusal, Start, files};
use reeve_engine::disk::{Directory, Namespace};
use std::path::{Path, PathBuf};

/// A data directory, locked until this is dropped and the last write has completed.
#[derive(Debug)]
pub(crate) struct DataDirectory {
    layout: Layout,
    pages: PathBuf,
    write_ahead_log: PathBuf,
    locks: Locks,
    /// `member`, and the directories of the page file and the WAL.
    opened: Vec<Directory>,
}

impl DataDirectory {
    /// Creates the data and WAL directories if necessary, and locks both.
    ///
    /// # Errors
    /// See [`DataDirectoryError`].
    pub(crate) fn open(
        data_dir: &Path,
        wal_dir: Option<&Path>,
    ) -> Result<Self, DataDirectoryError> {
        let layout = Layout::new(data_dir, wal_dir);
        layout.inspect().check_is_reeve()?;
        Self::lock_wal(lock_member(&layout)?, layout)
    }

    /// Locks a directory on which a server has decided to start, and converts the layout of an earlier release.
    pub(crate) fn open_to_serve(layout: Layout, is_new: bool) -> Result<Self, FatalError> {
        let locks = lock_member(&layout).map_err(Refusal::from)?;
        // Only a decision under the lock is final.
        match layout.inspect().start(false)? {
            Start::New(plan) if is_new => plan.run()?,
            Start::Restart if !is_new => {}
            _ => {
                let path = layout.member().display();
                return Err(
                    format!("{path}: another process changed the data during startup").into(),
                );
            }
        }
        old_layout::convert(&layout);
        Ok(Self::lock_wal(locks, layout).map_err(Refusal::from)?)
    }

    fn lock_wal(mut locks: Locks, layout: Layout) -> Result<Self, DataDirectoryError> {
        let (pages, write_ahead_log) = (layout.pages(), layout.reeve_wal());
        let page_directory = pages.parent().unwrap_or(layout.member());
        for directory in [page_directory, &write_ahead_log] {
            files::create_data_directory(directory).map_err(unusable(directory))?;
        }
        warn_of_copy_on_write([page_directory, &write_ahead_log, &pages]);
        locks.take(&write_ahead_log.join(WAL_LOCK))?;

        let paths = [layout.member(), page_directory, &write_ahead_log];
        let opened = paths.map(|path| Directory::open(path).map_err(unusable(path)));
        Ok(Self {
            opened: opened.into_iter().collect::<Result<_, _>>()?,
            layout,
            pages,
            write_ahead_log,
            locks,
        })
    }

    /// Waits briefly until no process holds the locks and no writes of an exited process are in flight. Only then is it safe to
    /// read the directories. Creates no files.
    ///
    /// # Errors
    /// [`DataDirectoryError::Locked`] or [`DataDirectoryError::LogLocked`].
    pub(crate) fn await_release(
        data_dir: &Path,
        wal_dir: Option<&Path>,
    ) -> Result<(), DataDirectoryError> {
        let layout = Layout::new(data_dir, wal_dir);
        await_release(&layout.member().join(MEMBER_LOCK))?;
        await_release(&layout.reeve_wal().join(WAL_LOCK))
    }

    /// Whether there is no WAL yet.
    #[cfg(test)]
    pub(crate) fn is_fresh(data_dir: &Path, wal_dir: Option<&Path>) -> bool {
        !reeve_datadir::layout::has_wal(&Layout::new(data_dir, wal_dir).reeve_wal())
    }

    /// The `member` directory.
    #[must_use]
    pub(crate) fn member(&self) -> &Path {
        self.layout.member()
    }

    pub(crate) fn layout(&self) -> &Layout {
        &self.layout
    }

    /// A path that leads to the opened `member` directory even after that has been moved. It is valid while `self` exists.
    pub(crate) fn opened_member(&self) -> &Path {
        (self.opened.first()).map_or(self.member(), Directory::handle_path)
    }

    /// The layout below [`DataDirectory::opened_member`].
    pub(crate) fn opened_layout(&self) -> Layout {
        let member = self.opened_member().to_owned();
        Layout::of_member(member, self.layout.wal_dir.as_deref())
    }

    /// A namespace in which a disk reaches only the opened directories.
    pub(crate) fn namespace(&self) -> Namespace {
        Namespace::new(self.opened.clone())
    }

    /// Whether a directory has been moved or deleted, so that its path may lead to other data.
    pub(crate) fn is_displaced(&self) -> bool {
        self.opened.iter().any(Directory::is_displaced)
    }

    /// The path of the page file.
    #[must_use]
    pub(crate) fn pages(&self) -> PathBuf {
        self.pages.clone()
    }

    /// The WAL directory.
    #[must_use]
    pub(crate) fn write_ahead_log(&self) -> &Path {
        &self.write_ahead_log
    }

    /// Another handle, which keeps the directories locked too.
    pub(crate) fn share(&self) -> Self {
        DataDirectory {
            layout: self.layout.clone(),
            pages: self.pages.clone(),
            write_ahead_log: self.write_ahead_log.clone(),
            locks: self.locks.clone(),
            opened: self.opened.clone(),
        }
    }

    /// Another handle, which keeps the directories open but not locked.
    pub(crate) fn share_unlocked(&self) -> Self {
        DataDirectory {
            locks: Locks::default(),
            ..self.share()
        }
    }

    /// The locks, so that the io_uring that writes to these directories can hold them too.
    pub(crate) fn locks(&self) -> Locks {
        self.locks.clone()
    }
}

fn lock_member(layout: &Layout) -> Result<Locks, DataDirectoryError> {
    files::create_components(layout.member()).map_err(unusable(layout.member()))?;
    let mut locks = Locks::default();
    locks.take(&layout.member().join(MEMBER_LOCK))?;
    Ok(locks)
}

/// Releases up to 0.4.0 have restored and imported into such files, and btrfs can change only an empty one.
fn warn_of_copy_on_write(paths: [&Path; 3]) {
    if let Some(path) = paths.iter().find(|path| files::is_copy_on_write(path)) {
        crate::warn!(
            "failed to disable copy-on-write; a full disk may stall this member until space is freed",
            "path" => path.display().to_string(),
            "what-to-do" => "stop the member, and copy its data into a directory that has `chattr +C`, with `cp -a --reflink=never`",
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
    fn two_servers_cannot_share_a_wal_directory() {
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
        // The WAL may be in the `member` directory itself.
        let member = one.path().join("member");
        DataDirectory::open(one.path(), Some(&member)).unwrap();
    }

    #[test]
    fn an_io_uring_keeps_the_locks_after_the_directory_is_dropped() {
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
    fn an_incomplete_migration_does_not_start_an_empty_cluster() {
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
