//! The names of the files in a data directory. Released versions have stored them, so none may change.

use std::path::{Path, PathBuf};

/// The directory below `--data-dir` that holds all files of the member.
pub const MEMBER: &str = "member";
/// [`MEMBER`] while `reeveutl snapshot restore` builds it.
pub const RESTORING: &str = "member.restoring";
/// [`MEMBER`] while `reeveutl migrate` follows a running etcd.
pub const MIGRATING: &str = "member.migrating";
/// The next [`MEMBER`] while `reeve rebuild` is in progress.
pub const REBUILDING: &str = "member.new";
/// The file in [`REBUILDING`] that a rebuild writes before it changes the cluster.
pub const REBUILD_PLAN: &str = "reeve.rebuild";
/// A rebuild keeps the old data in `member.damaged-<time>`, and a WAL on another disk in its subdirectory `damaged-<time>`.
pub(crate) const QUARANTINE: &str = "damaged-";

/// The WAL directory in [`MEMBER`], unless `--wal-dir` is set. The names of the segments show whether it is etcd's or Reeve's.
pub const WAL: &str = "wal";
/// The name of the first segment of an etcd WAL.
pub const FIRST_ETCD_SEGMENT: &str = "0000000000000000-0000000000000000.wal";
/// The directory in [`MEMBER`] that holds [`DATABASE`].
pub const SNAP: &str = "snap";
/// etcd's database, the page file or, during an import or rollback, the fence. etcd exits if it finds either of the last two.
pub const DATABASE: &str = "db";
/// The file in `member/snap` that reveals a copy of the directory.
pub const ORIGIN: &str = "reeve.origin";
/// The file in both `member/snap` and the WAL directory that ties them to one restore.
pub const RESTORED: &str = "reeve.restored";

/// The file in `member/wal` that shows that a restored WAL is being moved to `--wal-dir`.
pub(crate) const MOVING: &str = "reeve.moving";
/// The lock file in [`MEMBER`].
pub const MEMBER_LOCK: &str = "reeve.lock";
/// The lock file in the WAL directory. It has its own name because `--wal-dir` may be [`MEMBER`] itself.
pub const WAL_LOCK: &str = "reeve-wal.lock";
/// The bootstrap record in [`MEMBER`]: how the member entered its cluster.
pub const RECORD: &str = "reeve.entrance";
/// The file in [`MEMBER`] with the times of recent revisions, and the journal for continuous backup.
pub const JOURNAL: &str = "reeve.journal";
/// The file in [`MEMBER`] that marks a member which failed a corruption check.
pub const FENCED: &str = "reeve.fenced";
/// The file in [`MEMBER`] that records that `--force-new-cluster` is spent or, if the file is empty, was refused.
pub const FORCED: &str = "reeve.forced";
/// The file in [`MEMBER`] that records that the member was removed from its cluster.
pub const REMOVED: &str = "reeve.removed";
/// The file in [`MEMBER`] that makes a founder wait for the dials of a cluster in which it may have run before.
pub const UNCONFIRMED: &str = "reeve.unconfirmed";
/// The file in [`MEMBER`] that records that self-repair found another process serving as this member.
pub const DUPLICATE: &str = "reeve.duplicate";
/// The file in [`MEMBER`] that makes a learner request its own promotion, because it was a voter in etcd.
pub const PENDING_PROMOTION: &str = "reeve.promote";

/// The directory in [`MEMBER`] of an import in progress.
pub const IMPORT: &str = "reeve.import";
/// The state of the migration, in [`IMPORT`].
pub const IMPORT_STATUS: &str = "switch.json";
/// The file in [`MEMBER`] that names the etcd version that was imported.
pub(crate) const IMPORTED: &str = "reeve.imported";
/// The directory in [`MEMBER`] of a rollback in progress.
pub(crate) const ROLLBACK: &str = "reeve.rollback";
/// [`ROLLBACK`] until etcd's files in it are complete.
pub const ROLLBACK_DRAFT: &str = "reeve.rollback.new";
/// The file with which a permission check tries a directory.
pub(crate) const TRIAL: &str = "reeve.trial";

/// The WAL directory in [`MEMBER`] of releases up to 5540004e. It is now `wal`.
pub const LOG: &str = "reeve-wal";
/// The page file in [`MEMBER`] of releases up to 5540004e, and in staging directories. It is now `snap/db`.
pub const PAGES: &str = "reeve.pages";
/// [`LOG`] between the commit of its conversion and its removal.
pub(crate) const RETIRED_LOG: &str = "reeve-wal.old";
/// The file in [`MEMBER`] that shows that a conversion is requested or in progress, so missing markers were not deleted.
pub(crate) const CONVERT: &str = "reeve.convert";
/// The file in [`MEMBER`] that records that the directory has never had markers.
pub const NEVER_MARKED: &str = "reeve.unmarked";

pub(crate) const PAGES_LINK: &str = "../reeve.pages";
pub(crate) const FENCE: &[u8] = b"This data directory belongs to Reeve. This file keeps etcd from starting on it: do not remove it.\n";
pub(crate) const WAL_MARKER: &[u8] = b"This member has data. Its WAL is Reeve's, in ../reeve-wal or in the directory of --wal-dir.\n";

/// The file paths in a member's data directory.
#[derive(Clone, Debug)]
pub struct Layout {
    /// The directory `member`, or the one that will become it.
    pub member: PathBuf,
    /// The value of `--wal-dir`.
    pub wal_dir: Option<PathBuf>,
}

impl Layout {
    /// The paths for `--data-dir` and `--wal-dir`.
    #[must_use]
    pub fn new(data_dir: &Path, wal_dir: Option<&Path>) -> Self {
        Layout::of_member(data_dir.join(MEMBER), wal_dir)
    }

    /// The paths for a directory that is, or will become, the directory `member`.
    #[must_use]
    pub fn of_member(member: PathBuf, wal_dir: Option<&Path>) -> Self {
        let wal_dir = wal_dir.map(Path::to_path_buf);
        Layout { member, wal_dir }
    }

    /// The directory `member`.
    #[must_use]
    pub fn member(&self) -> &Path {
        &self.member
    }

    /// The directory `member/snap`.
    pub fn snap(&self) -> PathBuf {
        self.member.join(SNAP)
    }

    /// The file `member/snap/db`, whatever it holds.
    pub fn database(&self) -> PathBuf {
        self.snap().join(DATABASE)
    }

    /// The directory in which etcd's WAL would be.
    pub fn etcd_wal(&self) -> PathBuf {
        self.wal_dir.clone().unwrap_or(self.member.join(WAL))
    }

    /// The file that names the etcd version that was imported.
    pub fn imported_version(&self) -> PathBuf {
        self.member.join(IMPORTED)
    }
}

/// Parses the name of an etcd segment, `<sequence>-<first index>.wal`.
pub fn etcd_segment_name(name: &str) -> Option<(u64, u64)> {
    let (sequence, index) = name.strip_suffix(".wal")?.split_once('-')?;
    let number = |digits| u64::from_str_radix(digits, 16).ok();
    number(sequence).zip(number(index))
}

/// Whether a file name in a WAL directory is that of a Reeve WAL segment, in use or spare.
pub fn is_reeve_segment(name: &str) -> bool {
    name.ends_with(".spare") || holds_records(name)
}

/// Whether a file name is that of a complete Reeve segment. Nothing was acknowledged from a spare or partial one.
pub fn holds_records(name: &str) -> bool {
    name.ends_with(".wal") && etcd_segment_name(name).is_none()
}
