//! The directory of a new member: everything in it is made under another name and gets its own when it is complete and
//! durable, the member's directory last.

use crate::failure::Failure;
use crate::founders::Founders;
use crate::member_files::{LOG, MEMBER, PAGES, create_wal};
use reeve_engine::disk::FileDisk;
use reeve_import::layout;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

/// Where things lie until they are complete.
#[derive(Debug)]
pub(crate) struct NewDirectory {
    /// The directory that is made, and what it will be called.
    member: [PathBuf; 2],
    /// The same for a log that lies outside of it.
    log: Option<[PathBuf; 2]>,
    /// The place of the log in the directory, if it lies there.
    inside: PathBuf,
}

impl NewDirectory {
    /// A directory that is not there yet, or empty but for what an earlier attempt has left. Until it is complete, its name ends
    /// with `unfinished`.
    pub(crate) fn new(data: &Path, wal: Option<&Path>, unfinished: &str) -> Result<Self, Failure> {
        let draft = |path: &Path| {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            path.with_file_name(format!("{name}.{unfinished}"))
        };
        let member = data.join(MEMBER);
        let member = [draft(&member), member];
        match fs::read_dir(data) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(Failure::at(data, error)),
            Ok(entries) => {
                // What an interrupted attempt has left is no reason.
                let is_other = |entry: io::Result<fs::DirEntry>| {
                    entry.map_or(true, |entry| entry.path() != member[0])
                };
                if entries.into_iter().any(is_other) {
                    return Err(Failure::at(data, "data-dir not empty or could not be read"));
                }
            }
        }
        if let Some(wal) = wal.filter(|wal| wal.exists()) {
            // It gets its name before the member does.
            let what = match member[0].exists() {
                true => {
                    "wal-dir exists. If an earlier attempt has made it, which was killed at its very end, remove it and give the command \
                     again"
                }
                false => "wal-dir exists",
            };
            return Err(Failure::at(wal, what));
        }
        // `--wal-dir` may name a place in the member's directory, which does not exist before everything is complete.
        let whole = |path: &Path| std::path::absolute(path).unwrap_or_else(|_| path.to_path_buf());
        let inside = wal.map_or_else(
            || Some(PathBuf::from(LOG)),
            |wal| {
                let inside = whole(wal);
                let inside = inside.strip_prefix(whole(&member[1]));
                inside.ok().map(Path::to_path_buf)
            },
        );
        Ok(NewDirectory {
            log: wal
                .filter(|_| inside.is_none())
                .map(|wal| [draft(wal), wal.to_path_buf()]),
            inside: inside.unwrap_or_default(),
            member,
        })
    }

    fn log_draft(&self) -> PathBuf {
        let own = || self.member[0].join(&self.inside);
        self.log
            .as_ref()
            .map_or_else(own, |[draft, _]| draft.clone())
    }

    /// The directory that is made, under the name that it has meanwhile.
    pub(crate) fn draft(&self) -> &Path {
        &self.member[0]
    }

    /// The directory that is made, under its own name.
    pub(crate) fn member(&self) -> &Path {
        &self.member[1]
    }

    /// The page file, under the name that it has meanwhile.
    pub(crate) fn pages(&self) -> PathBuf {
        self.member[0].join(PAGES)
    }

    /// Makes the directory, if it is not there.
    pub(crate) fn make(&self) -> Result<(), Failure> {
        make_directory(&self.member[0])
    }

    /// Begins the log of the new member, which goes on behind what its store has.
    pub(crate) fn begin_log(
        &self,
        disk: &mut FileDisk,
        founders: &Founders,
    ) -> Result<(), Failure> {
        let log = self.log_draft();
        make_directory(&log)?;
        // An earlier attempt may have come so far. The log may lie beside the page file.
        let named = |error: io::Error| Failure::at(&log, error);
        for entry in fs::read_dir(&log).map_err(named)? {
            let path = entry.map_err(named)?.path();
            let extension = path.extension().unwrap_or_default();
            if extension == "wal" || extension == "spare" {
                fs::remove_file(&path).map_err(named)?;
            }
        }
        let identity = founders.identity();
        create_wal(disk, &log, identity, |wal| {
            founders.members().begin_log(wal)
        })?;
        // They serve other programs, and the server warns if the file system cannot have them.
        let _ = layout::write_markers(self.draft());
        Ok(())
    }

    /// Gives everything its name, durably; or nothing.
    pub(crate) fn name(&self) -> Result<(), Failure> {
        let parent = |path: &Path| path.parent().unwrap_or(Path::new("/")).to_path_buf();
        for [draft, path] in self.log.iter().chain([&self.member]) {
            let named = sync(draft)
                .and_then(|()| fs::rename(draft, path))
                .and_then(|()| sync(&parent(path)));
            if let Err(error) = named {
                // A log without its member would be in the way of the next attempt.
                for [draft, path] in self.log.iter().filter(|_| !self.member[1].exists()) {
                    let _ = fs::rename(path, draft);
                }
                return Err(Failure::at(path, error));
            }
        }
        // The data directory may be new as well. Where its parent may not be read, the system has to do without.
        let data = parent(&self.member[1]);
        match sync(&parent(&data)) {
            Err(error) if error.kind() != io::ErrorKind::PermissionDenied => {
                Err(Failure::at(&data, error))
            }
            _ => Ok(()),
        }
    }

    /// Removes what was made under another name.
    pub(crate) fn remove(&self) {
        for [draft, _] in self.log.iter().chain([&self.member]) {
            // There may be none; and what is in the way shows when it is made.
            let _ = fs::remove_dir_all(draft);
        }
    }
}

fn make_directory(path: &Path) -> Result<(), Failure> {
    let made = DirBuilder::new().recursive(true).mode(0o700).create(path);
    made.map_err(|error| Failure::at(path, error))
}

pub(crate) fn sync(directory: &Path) -> io::Result<()> {
    let named = !directory.as_os_str().is_empty();
    File::open(if named { directory } else { Path::new(".") })?.sync_all()
}
