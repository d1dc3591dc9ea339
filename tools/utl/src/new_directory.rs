//! Creates a new member's directories atomically. They are built under staging names and renamed once they are complete and
//! durable, the member directory last.

use crate::failure::Failure;
use crate::initial_cluster::InitialCluster;
use crate::member_files::{LOG, MEMBER, create_wal};
use reeve_engine::disk::FileDisk;
use reeve_import::layout::{Layout, WAL};
use reeve_import::restore_marker;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

/// The staging and final paths of a new member's directories.
#[derive(Debug)]
pub(crate) struct NewDirectory {
    /// The member directory's staging and final paths.
    member: [PathBuf; 2],
    /// The staging and final paths of the WAL directory, if it is outside the member directory.
    log: Option<[PathBuf; 2]>,
    /// The WAL's relative path, if it is inside the member directory.
    relative_wal: PathBuf,
}

impl NewDirectory {
    /// Fails unless the data directory is missing or contains only an earlier attempt's staging directory. `staging_suffix` is the
    /// suffix of the staging names.
    pub(crate) fn new(
        data: &Path,
        wal: Option<&Path>,
        staging_suffix: &str,
    ) -> Result<Self, Failure> {
        let staging = |path: &Path| {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            path.with_file_name(format!("{name}.{staging_suffix}"))
        };
        let member = data.join(MEMBER);
        let member = [staging(&member), member];
        match fs::read_dir(data) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(Failure::at(data, error)),
            Ok(entries) => {
                // Ignore the staging directory of an interrupted attempt.
                let is_other = |entry: io::Result<fs::DirEntry>| {
                    entry.map_or(true, |entry| entry.path() != member[0])
                };
                if entries.into_iter().any(is_other) {
                    return Err(Failure::at(data, "data-dir not empty or could not be read"));
                }
            }
        }
        if let Some(wal) = wal.filter(|wal| wal.exists()) {
            // The WAL directory is renamed before the member directory, so a crash between the two renames leaves only the WAL
            // directory in its final place.
            let what = if member[0].exists() {
                "wal-dir exists. If an earlier attempt created it and was killed just before finishing, remove it and run the command \
                     again"
            } else {
                "wal-dir exists"
            };
            return Err(Failure::at(wal, what));
        }
        // `--wal-dir` may be inside the member directory, which does not exist until the end.
        let absolute =
            |path: &Path| std::path::absolute(path).unwrap_or_else(|_| path.to_path_buf());
        let relative_wal = wal.map_or_else(
            || Some(PathBuf::from(WAL)),
            |wal| {
                let absolute_wal = absolute(wal);
                let relative_wal = absolute_wal.strip_prefix(absolute(&member[1]));
                relative_wal.ok().map(Path::to_path_buf)
            },
        );
        Ok(NewDirectory {
            log: wal
                .filter(|_| relative_wal.is_none())
                .map(|wal| [staging(wal), wal.to_path_buf()]),
            relative_wal: relative_wal.unwrap_or_default(),
            member,
        })
    }

    fn staged_wal(&self) -> PathBuf {
        let internal_wal = || self.member[0].join(&self.relative_wal);
        self.log
            .as_ref()
            .map_or_else(internal_wal, |[staging, _]| staging.clone())
    }

    /// The member directory's staging path.
    pub(crate) fn staging(&self) -> &Path {
        &self.member[0]
    }

    /// The member directory's final path.
    pub(crate) fn member(&self) -> &Path {
        &self.member[1]
    }

    /// The page file's staging path.
    pub(crate) fn pages(&self) -> PathBuf {
        self.layout().pages()
    }

    fn layout(&self) -> Layout {
        let wal = Some(self.staged_wal()).filter(|wal| *wal != self.member[0].join(WAL));
        Layout::of_member(self.member[0].clone(), wal.as_deref())
    }

    /// Creates the staging directory if it does not exist.
    pub(crate) fn create(&self) -> Result<(), Failure> {
        make_directory(&self.member[0].join("snap"))
    }

    /// Creates the new member's WAL, which continues after the store's applied index.
    pub(crate) fn create_initial_wal(
        &self,
        disk: &mut FileDisk,
        initial_cluster: &InitialCluster,
    ) -> Result<(), Failure> {
        self.create_wal_in_term(disk, initial_cluster, 0)
    }

    /// Like [`Self::create_initial_wal`], but the member's Raft term is at least `min_term`.
    pub(crate) fn create_wal_in_term(
        &self,
        disk: &mut FileDisk,
        initial_cluster: &InitialCluster,
        min_term: u64,
    ) -> Result<(), Failure> {
        // An earlier release may have begun this directory, and left its page file and a WAL under their old names.
        let (layout, log) = (self.layout(), self.staged_wal());
        if self.pages().parent() == Some(self.staging()) {
            let _ = fs::remove_dir_all(self.staging().join(LOG));
            layout.request_conversion()?;
        }
        layout.convert()?;
        layout.remove_downgrade_links()?;
        make_directory(&log)?;
        // Remove the segments of an earlier attempt, and nothing else: the WAL may share its directory with the page file.
        let named = |error: io::Error| Failure::at(&log, error);
        for entry in fs::read_dir(&log).map_err(named)? {
            let path = entry.map_err(named)?.path();
            let extension = path.extension().unwrap_or_default();
            if extension == "wal" || extension == "spare" {
                fs::remove_file(&path).map_err(named)?;
            }
        }
        let identity = initial_cluster.identity();
        create_wal(disk, &log, identity, |wal| {
            initial_cluster
                .members()
                .initialize_wal_in_term(wal, min_term)
        })?;
        restore_marker::write(&layout)
    }

    /// Durably renames the directories to their final paths. On failure, the WAL's rename is undone.
    pub(crate) fn commit(&self) -> Result<(), Failure> {
        let parent = |path: &Path| path.parent().unwrap_or(Path::new("/")).to_path_buf();
        for [staging, path] in self.log.iter().chain([&self.member]) {
            let named = sync(staging)
                .and_then(|()| fs::rename(staging, path))
                .and_then(|()| sync(&parent(path)));
            if let Err(error) = named {
                // A WAL without its member directory would block the next attempt.
                for [staging, path] in self.log.iter().filter(|_| !self.member[1].exists()) {
                    let _ = fs::rename(path, staging);
                }
                return Err(Failure::at(path, error));
            }
        }
        // The data directory may be new too. If its parent is not readable, it cannot be synced.
        let data = parent(&self.member[1]);
        match sync(&parent(&data)) {
            Err(error) if error.kind() != io::ErrorKind::PermissionDenied => {
                Err(Failure::at(&data, error))
            }
            _ => Ok(()),
        }
    }

    pub(crate) fn staging_directories(&self) -> impl Iterator<Item = PathBuf> {
        let all = self.log.iter().chain([&self.member]);
        all.map(|[staging, _]| staging.clone())
    }

    /// Removes the staging directories.
    pub(crate) fn remove(&self) {
        for staging in self.staging_directories() {
            // The directories may not exist. Any other error is reported when they are created again.
            let _ = fs::remove_dir_all(staging);
        }
    }
}

fn make_directory(path: &Path) -> Result<(), Failure> {
    let created = DirBuilder::new().recursive(true).mode(0o700).create(path);
    created.map_err(|error| Failure::at(path, error))
}

pub(crate) fn sync(directory: &Path) -> io::Result<()> {
    let named = !directory.as_os_str().is_empty();
    File::open(if named { directory } else { Path::new(".") })?.sync_all()
}
