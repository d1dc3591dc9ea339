//! Finds the files in a data directory, and detects whether they belong to etcd or Reeve.
//!
//! ```text
//! member/snap/db           Under etcd: the database. During an import or rollback: a text file (the fence). Under Reeve: the page
//!                          file. etcd exits if it finds the fence or a page file.
//! member/wal/              The WAL, unless --wal-dir is set. The names of the segments show whose it is.
//! member/reeve.import/     An import in progress. Renamed to etcd-original/ when it is complete.
//! member/reeve.imported    The etcd version that was imported.
//! member/reeve.promote     The member was a voter in etcd, and is a learner until it has received the data of the Reeve cluster.
//! member/reeve.rollback/   A rollback in progress. Renamed to reeve-original/ when it is complete.
//! ```
//!
//! Releases up to 5540004e keep the page file and the WAL elsewhere; see the module `conversion`.

use crate::failure::Failure;
use crate::files::{self, at, exists};
use std::fs::File;
use std::os::unix::fs::{FileExt as _, symlink};
use std::path::{Path, PathBuf};

/// The directory below `--data-dir` that holds all files of the member.
pub const MEMBER: &str = "member";
/// The WAL directory in [`MEMBER`] of releases up to 5540004e. It is now `wal`.
pub const LOG: &str = "reeve-wal";
/// The page file in [`MEMBER`] of releases up to 5540004e, and in staging directories. It is now `snap/db`.
pub const PAGES: &str = "reeve.pages";
/// The lock file in [`MEMBER`].
pub const MEMBER_LOCK: &str = "reeve.lock";
/// The lock file in the WAL directory. It has its own name because `--wal-dir` may be [`MEMBER`] itself.
pub const WAL_LOCK: &str = "reeve-wal.lock";
/// The file in [`MEMBER`] that marks a member which failed a corruption check.
pub const FENCED: &str = "reeve.fenced";
/// The file in `member/snap` that reveals a copy of the directory.
pub const ORIGIN: &str = "reeve.origin";

/// The file in the directory `member` that makes a learner request its own promotion.
pub const PENDING_PROMOTION: &str = "reeve.promote";

/// The WAL directory in the directory `member`, unless `--wal-dir` is set.
#[doc(hidden)]
pub const WAL: &str = "wal";

/// The directory in [`MEMBER`] of an import in progress.
pub const IMPORT: &str = "reeve.import";
/// The directory in [`MEMBER`] of a rollback in progress.
pub const ROLLBACK: &str = "reeve.rollback";
/// The name of the first segment of an etcd WAL.
pub const FIRST_ETCD_SEGMENT: &str = "0000000000000000-0000000000000000.wal";

const LINK_TARGET: &str = "../reeve.pages";
const FENCE: &[u8] = b"This data directory belongs to Reeve. This file keeps etcd from starting on it: do not remove it.\n";
const WAL_MARKER: &[u8] = b"This member has data. Its WAL is Reeve's, in ../reeve-wal or in the directory of --wal-dir.\n";

/// The kind of data in a data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Reeve data, or no data.
    Reeve,
    /// etcd data, on which etcd can start.
    Etcd,
    /// etcd data that an import in progress has fenced, so that etcd can no longer start on it.
    Fenced,
    /// A rollback was interrupted.
    RollingBack,
    /// Files of both Reeve and etcd. Only the operator knows which is current.
    Both,
}

/// The file paths in a member's data directory.
#[derive(Clone, Debug)]
pub struct Layout {
    #[doc(hidden)]
    pub member: PathBuf,
    #[doc(hidden)]
    pub wal_dir: Option<PathBuf>,
}

impl Layout {
    /// The paths for `--data-dir` and `--wal-dir`.
    #[must_use]
    pub fn new(data_dir: &Path, wal_dir: Option<&Path>) -> Self {
        Layout::of_member(data_dir.join(MEMBER), wal_dir)
    }

    /// The paths for a directory that is, or will become, the directory `member`.
    #[doc(hidden)]
    #[must_use]
    pub fn of_member(member: PathBuf, wal_dir: Option<&Path>) -> Self {
        Layout {
            member,
            wal_dir: wal_dir.map(Path::to_path_buf),
        }
    }

    /// The directory `member`.
    #[must_use]
    pub fn member(&self) -> &Path {
        &self.member
    }

    /// The directory `member/snap`.
    pub fn snap(&self) -> PathBuf {
        self.member.join("snap")
    }

    /// The file `member/snap/db`, whatever it holds.
    pub fn database(&self) -> PathBuf {
        self.snap().join("db")
    }

    /// The directory in which etcd's WAL would be.
    pub fn etcd_wal(&self) -> PathBuf {
        self.wal_dir.clone().unwrap_or(self.member.join(WAL))
    }

    /// The directory in which Reeve's WAL is, or will be created.
    #[doc(hidden)]
    #[must_use]
    pub fn reeve_wal(&self) -> PathBuf {
        let (old, wal) = (self.member.join(LOG), self.member.join(WAL));
        match &self.wal_dir {
            Some(wal_dir) => wal_dir.clone(),
            None if old.is_dir() && !files::is_same_file(&old, &wal) => old,
            None => wal,
        }
    }

    /// The path at which the page file is, or will be created.
    #[doc(hidden)]
    #[must_use]
    pub fn pages(&self) -> PathBuf {
        let (old, database) = (self.member.join(PAGES), self.database());
        let is_marker = is_own_link(&database) || self.is_fenced();
        if is_marker || (!exists(&database) && exists(&old)) {
            old
        } else {
            database
        }
    }

    /// The page file, for a tool that needs one.
    #[doc(hidden)]
    pub fn existing_pages(&self) -> Result<PathBuf, Failure> {
        let pages = self.pages();
        if !pages.is_file() || (pages == self.database() && !self.has_reeve_database()) {
            let what = "no Reeve data found: set --data-dir to the server's data directory";
            let data_dir = self.member.parent().unwrap_or(&self.member);
            return Err(Failure::at(data_dir, what));
        }
        Ok(pages)
    }

    /// Whether `member/snap/db` is the fence.
    pub fn is_fenced(&self) -> bool {
        has_bytes_at(&self.database(), 0, FENCE)
    }

    /// Whether `member/snap/db` is a page file. If both meta pages are corrupt, the WAL next to it shows that it is one.
    fn has_reeve_database(&self) -> bool {
        let (old, database) = (self.member.join(PAGES), self.database());
        let is_only_candidate = !exists(&old) || files::is_same_file(&old, &database);
        is_page_file(&database)
            || (is_only_candidate && !is_bbolt(&database) && has_reeve_segments(&self.reeve_wal()))
    }

    /// The file that names the etcd version that was imported.
    pub fn imported_version(&self) -> PathBuf {
        self.member.join("reeve.imported")
    }

    /// Determines the kind of data in the directory, without modifying it.
    #[must_use]
    pub fn kind(&self) -> Kind {
        if exists(&self.member.join(ROLLBACK)) {
            return Kind::RollingBack;
        }
        let database = self.database();
        let is_fenced = self.is_fenced();
        if is_fenced && exists(&self.member.join(IMPORT)) {
            return Kind::Fenced;
        }
        let is_reeve_file = is_fenced || is_own_link(&database) || self.has_reeve_database();
        let has_etcd = (exists(&database) && !is_reeve_file) || self.has_etcd_wal();
        let has_reeve = exists(&self.member.join(PAGES))
            || is_page_file(&database)
            || has_reeve_segments(&self.member.join(WAL));
        match (has_etcd, has_reeve) {
            (false, _) => Kind::Reeve,
            (true, false) => Kind::Etcd,
            (true, true) => Kind::Both,
        }
    }

    fn has_etcd_wal(&self) -> bool {
        [self.member.join(WAL), self.etcd_wal()]
            .iter()
            .any(|directory| {
                let names = files::names(directory).unwrap_or_default();
                names.iter().any(|name| {
                    etcd_segment_name(name).is_some()
                        && !has_bytes_at(&directory.join(name), 0, WAL_MARKER)
                })
            })
    }

    /// Locks out other imports and rollbacks until the returned file is closed. The lock is on the directory itself, so that a
    /// failed command leaves no lock file behind.
    pub fn lock(&self) -> Result<File, Failure> {
        let directory = File::open(&self.member).map_err(at(&self.member))?;
        let in_use = "locked by another process: a server is running on this data directory";
        crate::lock::acquire(directory, &self.member, in_use)
    }

    /// Atomically replaces `member/snap/db` with a file that etcd cannot open.
    pub fn fence(&self) -> Result<(), Failure> {
        files::create_directory(&self.snap())?;
        files::replace(&self.database(), FENCE)
    }
}

/// Whether the directory `member` has a `snap/db`, which [`write_markers`] and an import both create.
#[must_use]
pub fn has_markers(member: &Path) -> bool {
    exists(&member.join("snap").join("db"))
}

/// Creates the markers `snap/db` and `wal/*.wal` in a directory `member` that has the page file `reeve.pages`. Never replaces data.
pub fn write_markers(member: &Path) -> Result<(), Failure> {
    let (snap, wal) = (member.join("snap"), member.join(WAL));
    let database = snap.join("db");
    // The link would dangle, and etcd would create a new database through it.
    if !exists(&member.join(PAGES)) {
        return Ok(());
    }
    let mut linked = Ok(());
    if !exists(&database) {
        files::create_directory(&snap)?;
        linked = symlink(LINK_TARGET, &database).map_err(at(&database));
        match linked {
            Ok(()) => files::sync_parent(&database)?,
            // The file system does not support symbolic links. The fence file also keeps etcd from starting.
            Err(_) => files::replace(&database, FENCE)?,
        }
    }
    // A directory with real segments needs no marker.
    if !files::names(&wal)?
        .iter()
        .any(|name| name.ends_with(".wal"))
    {
        files::create_directory(&wal)?;
        files::replace(&wal.join(FIRST_ETCD_SEGMENT), WAL_MARKER)?;
    }
    linked
}

/// Whether a file is a Reeve page file, that is, whether either meta page has Reeve's magic number.
#[must_use]
pub fn is_page_file(path: &Path) -> bool {
    // Rule out bbolt files first: they have user data at the offset of the second meta page, which could match by accident.
    let offsets = [32, reeve_engine::pages::PAGE_BYTES as u64 + 32];
    !is_bbolt(path)
        && offsets
            .into_iter()
            .any(|offset| has_bytes_at(path, offset, b"reevepgs"))
}

fn is_bbolt(path: &Path) -> bool {
    has_bytes_at(path, 16, &0xed0c_daed_u32.to_le_bytes())
}

/// Whether a directory contains a segment of a Reeve WAL that may hold records.
pub fn has_reeve_segments(directory: &Path) -> bool {
    let is_segment = |name: &String| name.ends_with(".wal") && is_reeve_segment(name);
    (files::names(directory).unwrap_or_default().iter()).any(is_segment)
}

/// Parses the name of an etcd segment, `<sequence>-<first index>.wal`.
pub fn etcd_segment_name(name: &str) -> Option<(u64, u64)> {
    let (sequence, index) = name.strip_suffix(".wal")?.split_once('-')?;
    let number = |digits| u64::from_str_radix(digits, 16).ok();
    number(sequence).zip(number(index))
}

/// Whether a file name in a WAL directory is that of a Reeve WAL segment, in use or spare.
pub fn is_reeve_segment(name: &str) -> bool {
    name.ends_with(".spare") || (name.ends_with(".wal") && etcd_segment_name(name).is_none())
}

fn is_own_link(path: &Path) -> bool {
    path.read_link()
        .is_ok_and(|target| target == Path::new(LINK_TARGET))
}

fn has_bytes_at(path: &Path, offset: u64, expected: &[u8]) -> bool {
    let mut found = vec![0; expected.len()];
    let read = File::open(path).and_then(|file| file.read_exact_at(&mut found, offset));
    read.is_ok() && found == expected
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn markers_are_not_mistaken_for_etcd() {
        let data = tempfile::tempdir().unwrap();
        let layout = Layout::new(data.path(), None);
        assert_eq!(layout.kind(), Kind::Reeve);
        fs::create_dir(&layout.member).unwrap();
        let pages = layout.member.join(PAGES);
        fs::write(&pages, [&[0; 32][..], b"reevepgs"].concat()).unwrap();
        write_markers(&layout.member).unwrap();
        assert_eq!(layout.kind(), Kind::Reeve);
        // Replace the link with a copy of its target, as `cp -L` does.
        fs::remove_file(layout.database()).unwrap();
        fs::copy(&pages, layout.database()).unwrap();
        assert_eq!(layout.kind(), Kind::Reeve);
        fs::remove_file(layout.database()).unwrap();
        fs::write(layout.database(), b"etcd's").unwrap();
        assert_eq!(layout.kind(), Kind::Both);
        fs::remove_file(&pages).unwrap();
        assert_eq!(layout.kind(), Kind::Etcd);
    }

    #[test]
    fn the_wal_tells_a_corrupt_page_file_from_an_etcd_database() {
        let data = tempfile::tempdir().unwrap();
        let layout = Layout::new(data.path(), None);
        fs::create_dir_all(layout.snap()).unwrap();
        fs::create_dir(layout.reeve_wal()).unwrap();
        fs::write(layout.database(), b"corrupt").unwrap();
        assert_eq!(layout.kind(), Kind::Etcd);
        layout.existing_pages().unwrap_err();
        fs::write(layout.reeve_wal().join("0000000000000001.wal"), b"").unwrap();
        assert_eq!(layout.kind(), Kind::Reeve);
        assert_eq!(layout.existing_pages().unwrap(), layout.database());
        // An etcd snapshot was copied over the page file.
        let bbolt = [&[0; 16][..], &0xed0c_daed_u32.to_le_bytes()].concat();
        fs::write(layout.database(), bbolt).unwrap();
        assert_eq!(layout.kind(), Kind::Both);
    }
}
