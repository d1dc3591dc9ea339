//! The inspection of a data directory: everything that a decision may depend on.

use crate::files;
use crate::names::{
    FENCE, FENCED, FIRST_ETCD_SEGMENT, IMPORT, LOG, Layout, PAGES, PAGES_LINK, REBUILDING,
    RESTORED, ROLLBACK, ROLLBACK_DRAFT, WAL, WAL_MARKER, etcd_segment_name, holds_records,
};
use crate::plan::{Plan, Step};
use rustix::fs::StatxAttributes;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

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

/// What `member/snap/db` is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Content {
    Missing,
    /// The old layout's symbolic link to its page file.
    Link,
    Fence,
    Bbolt,
    PageFile,
    /// Corrupt or unreadable.
    Unknown,
}

/// One path of the data directory. The fields other than `exists` and `link` describe the target of a symbolic link.
#[derive(Debug, Default)]
pub(crate) struct Entry {
    pub(crate) path: PathBuf,
    pub(crate) exists: bool,
    pub(crate) link: Option<PathBuf>,
    /// The canonical path, unless the file is missing or the link dangles.
    pub(crate) target: Option<PathBuf>,
    identity: Option<(u64, u64)>,
    pub(crate) is_directory: bool,
    pub(crate) is_mount_point: bool,
    /// Whether files can be renamed from here to `member`.
    pub(crate) is_with_member: bool,
    /// The names in the directory, each with whether it is a subdirectory.
    listing: Vec<(String, bool)>,
    /// The error number, if the path cannot be listed for another reason than that it is missing.
    pub(crate) error: Option<i32>,
    pub(crate) restore_marker: Option<Vec<u8>>,
    has_wal_marker: bool,
}

impl AsRef<Path> for Entry {
    fn as_ref(&self) -> &Path {
        &self.path
    }
}

impl Entry {
    fn read(path: PathBuf, member: &Path) -> Self {
        // The data directory's path is empty if it is the current directory.
        let explicit = Path::new(".").join(&path);
        if (explicit.symlink_metadata()).is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
        {
            return Entry {
                path,
                ..Entry::default()
            };
        }
        let (target, listing) = (files::resolve(&explicit), files::list(&explicit));
        let mut ancestors = target.iter().flat_map(|target| target.ancestors());
        let holder = ancestors.find(|path| path.is_dir());
        Entry {
            exists: files::exists(&path),
            link: path.read_link().ok(),
            identity: files::identity(&path),
            is_directory: path.is_dir(),
            is_mount_point: files::has_attribute(&path, StatxAttributes::MOUNT_ROOT),
            is_with_member: holder.is_some_and(|holder| files::can_rename_between(holder, member)),
            error: listing.as_ref().err().and_then(io::Error::raw_os_error),
            listing: listing.unwrap_or_default(),
            restore_marker: fs::read(path.join(RESTORED)).ok(),
            has_wal_marker: has_bytes_at(&path.join(FIRST_ETCD_SEGMENT), 0, WAL_MARKER),
            target: target.clone(),
            path,
        }
    }

    pub(crate) fn join(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    /// The path for a hard link, because one to a relative symbolic link would dangle.
    pub(crate) fn resolved(&self) -> PathBuf {
        self.target.as_ref().unwrap_or(&self.path).clone()
    }

    pub(crate) fn is_same(&self, other: &Entry) -> bool {
        self.identity.is_some() && self.identity == other.identity
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &str> {
        self.listing.iter().map(|(name, _)| name.as_str())
    }

    pub(crate) fn has(&self, name: &str) -> bool {
        self.names().any(|found| found == name)
    }

    /// The selected names, without those of subdirectories.
    pub(crate) fn files(&self, is_selected: impl Fn(&str) -> bool) -> Vec<String> {
        let files = self.listing.iter().filter(|(_, is_nested)| !is_nested);
        let names = files.map(|(name, _)| name.clone());
        names.filter(|name| is_selected(name)).collect()
    }

    /// Removes the selected files, but no subdirectory.
    pub(crate) fn remove_files(&self, is_selected: impl Fn(&str) -> bool) -> Plan {
        let paths = self.files(is_selected).into_iter();
        Plan(paths.map(|name| (self.join(&name), Step::Remove)).collect())
    }

    pub(crate) fn has_reeve_wal(&self) -> bool {
        self.names().any(holds_records)
    }

    fn has_etcd_wal(&self) -> bool {
        let is_marker = |name| self.has_wal_marker && name == FIRST_ETCD_SEGMENT;
        (self.names()).any(|name| etcd_segment_name(name).is_some() && !is_marker(name))
    }
}

/// What a data directory held when it was inspected. No method does I/O.
#[derive(Debug)]
pub struct State {
    pub(crate) data: Entry,
    pub(crate) member: Entry,
    pub(crate) snap: Entry,
    pub(crate) database: Entry,
    pub(crate) content: Content,
    /// `member/wal`, which is not the WAL directory in use if there is a `wal_dir`.
    pub(crate) wal: Entry,
    pub(crate) wal_dir: Option<Entry>,
    pub(crate) old_pages: Entry,
    pub(crate) old_wal: Entry,
    pub(crate) rebuilding: Entry,
    /// The directory of a rollback, or else its draft.
    pub(crate) rollback: Entry,
    /// Why the member failed a corruption check, if it did.
    pub(crate) divergence: Option<String>,
}

impl State {
    /// The kind of data in the directory.
    #[must_use]
    pub fn kind(&self) -> Kind {
        if self.member.has(ROLLBACK) {
            return Kind::RollingBack;
        }
        if self.content == Content::Fence && self.member.has(IMPORT) {
            return Kind::Fenced;
        }
        let has_etcd =
            self.has_etcd_database() || self.wal.has_etcd_wal() || self.etcd_wal().has_etcd_wal();
        let has_reeve =
            self.old_pages.exists || self.content == Content::PageFile || self.wal.has_reeve_wal();
        match (has_etcd, has_reeve) {
            (false, _) => Kind::Reeve,
            (true, false) => Kind::Etcd,
            (true, true) => Kind::Both,
        }
    }

    /// If both meta pages of a page file are corrupt, the WAL next to it shows that it is not etcd's.
    pub(crate) fn has_etcd_database(&self) -> bool {
        let is_only_candidate = !self.old_pages.exists || self.old_pages.is_same(&self.database);
        let is_corrupt_page_file = is_only_candidate && self.reeve_wal().has_reeve_wal();
        self.content == Content::Bbolt
            || (self.content == Content::Unknown && !is_corrupt_page_file)
    }

    pub(crate) fn pages(&self) -> &Entry {
        match self.content {
            Content::Link | Content::Fence => &self.old_pages,
            Content::Missing if self.old_pages.exists => &self.old_pages,
            _ => &self.database,
        }
    }

    pub(crate) fn has_old_pages(&self) -> bool {
        self.old_pages.exists && self.pages().path == self.old_pages.path
    }

    /// Whether `member/reeve-wal` is a directory of its own. `member/wal` may be a link to it, and the other way around.
    pub(crate) fn has_old_wal_directory(&self) -> bool {
        self.old_wal.is_directory && !self.old_wal.is_same(&self.wal)
    }

    pub(crate) fn has_old_wal(&self) -> bool {
        self.wal_dir.is_none() && self.has_old_wal_directory()
    }

    pub(crate) fn etcd_wal(&self) -> &Entry {
        self.wal_dir.as_ref().unwrap_or(&self.wal)
    }

    pub(crate) fn reeve_wal(&self) -> &Entry {
        if self.has_old_wal() {
            &self.old_wal
        } else {
            self.etcd_wal()
        }
    }
}

impl Layout {
    /// Reads the state of the directory. Changes nothing.
    #[must_use]
    pub fn inspect(&self) -> State {
        let read = |path: PathBuf| Entry::read(path, &self.member);
        let (member, database) = (read(self.member.clone()), read(self.database()));
        let data = read(self.member.parent().unwrap_or(&self.member).to_owned());
        let reason = || fs::read_to_string(member.join(FENCED)).unwrap_or_default();
        let rollback = member.names().find(|name| *name == ROLLBACK);
        State {
            snap: read(self.snap()),
            content: content_of(&database),
            wal: read(member.join(WAL)),
            wal_dir: self.wal_dir.clone().map(read),
            old_pages: read(member.join(PAGES)),
            old_wal: read(member.join(LOG)),
            rebuilding: read(data.join(REBUILDING)),
            rollback: read(member.join(rollback.unwrap_or(ROLLBACK_DRAFT))),
            divergence: member.has(FENCED).then(reason),
            data,
            member,
            database,
        }
    }

    /// Determines the kind of data in the directory, without modifying it.
    #[must_use]
    pub fn kind(&self) -> Kind {
        self.inspect().kind()
    }

    /// The directory in which Reeve's WAL is, or will be created.
    #[must_use]
    pub fn reeve_wal(&self) -> PathBuf {
        self.inspect().reeve_wal().path.clone()
    }

    /// The path at which the page file is, or will be created.
    #[must_use]
    pub fn pages(&self) -> PathBuf {
        self.inspect().pages().path.clone()
    }
}

fn content_of(database: &Entry) -> Content {
    match &database.path {
        _ if !database.exists => Content::Missing,
        _ if database.link.as_deref() == Some(Path::new(PAGES_LINK)) => Content::Link,
        path if has_bytes_at(path, 0, FENCE) => Content::Fence,
        path if is_bbolt(path) => Content::Bbolt,
        path if is_page_file(path) => Content::PageFile,
        _ => Content::Unknown,
    }
}

/// Whether a file is a Reeve page file, that is, whether either meta page has Reeve's magic number.
#[must_use]
pub fn is_page_file(path: &Path) -> bool {
    // Rule out bbolt files first: they have user data at the offset of the second meta page, which could match by accident.
    let mut offsets = [32, reeve_engine::pages::PAGE_BYTES as u64 + 32].into_iter();
    !is_bbolt(path) && offsets.any(|offset| has_bytes_at(path, offset, b"reevepgs"))
}

fn is_bbolt(path: &Path) -> bool {
    has_bytes_at(path, 16, &0xed0c_daed_u32.to_le_bytes())
}

/// Whether a directory contains a segment of a Reeve WAL that may hold records.
pub fn has_reeve_segments(directory: &Path) -> bool {
    (files::names(directory).unwrap_or_default().iter()).any(|name| holds_records(name))
}

/// Whether a directory contains a complete WAL segment, or cannot be read and so may contain one.
pub fn has_wal(directory: &Path) -> bool {
    let is_segment = |name: &String| name.ends_with(".wal");
    files::names(directory).map_or(true, |names| names.iter().any(is_segment))
}

fn has_bytes_at(path: &Path, offset: u64, expected: &[u8]) -> bool {
    let mut found = vec![0; expected.len()];
    let read = File::open(path).and_then(|file| file.read_exact_at(&mut found, offset));
    read.is_ok() && found == expected
}
