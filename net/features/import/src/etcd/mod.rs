//! Reads the database, WAL and v2 store of a stopped etcd member (versions 3.4 to 3.7).

mod alarms;
mod log;
mod membership;
pub(crate) mod messages;
mod permissions;
mod release;
mod replay;
pub mod v2;
mod v2_keys;
pub(crate) mod wal;

pub use log::{EtcdLog, LogSuffix};
pub use membership::Membership;
pub use messages::Entry;
pub use replay::{Commands, Replayed};
pub use v2_keys::V2Summary;

pub(crate) use alarms::Alarms;

use crate::election::Position;
use crate::new_store::NewStore;
use crate::snapshot_file::SnapshotFile;
use crate::version::Version;
use messages::NORMAL;
use reeve_bbolt::schema;
use reeve_datadir::failure::Failure;
use reeve_datadir::files::{self, at};
use reeve_datadir::layout::{Kind, Layout, etcd_segment_name};
use reeve_engine::wal::Identity;
use std::fs::{File, TryLockError};
use std::path::Path;
use v2::V2Store;
use wal::{Selection, WalContents};

/// etcd commits its database ten times a second, so few entries are normally unapplied.
const TOO_MANY_UNAPPLIED: &str = "more than 1 GiB of WAL entries are not in etcd's database yet: start etcd and stop it with SIGTERM";

const WAL_BEFORE_RESTORE: &str = "this WAL would be applied on top of a restored snapshot. If it dates from before the restore, move it \
     away. If etcd has run since the restore, remove member/wal";

/// How much of the WAL to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Extent {
    /// All segments.
    Whole,
    /// Only the segments that determine the log position and the membership. The v2 store may then be incomplete.
    Recent,
    /// All segments of a running etcd, whose database is a snapshot that was taken earlier.
    /// The value is the ID of the snapshot's cluster, if known.
    Running(Option<u64>),
}

/// The validated files of an etcd member. This value holds a lock on the database, which keeps etcd from starting.
#[derive(Debug)]
pub struct EtcdMember {
    /// The member's bbolt database.
    pub file: SnapshotFile,
    /// The cluster ID and member ID from the WAL.
    pub identity: Identity,
    /// The last entry of its Raft log.
    pub position: Position,
    /// The highest term that it has seen.
    pub term: u64,
    /// The membership as of the last log entry.
    pub membership: Membership,
    /// The cluster version, which determines the storage format of the files.
    pub version: Version,
    /// The oldest release that the member can have run. It is newer than `version` during an upgrade.
    pub(crate) release: Version,
    /// The v2 store, from the latest snapshot file and the WAL.
    pub v2: V2Store,
    /// The index of the last entry that the database includes.
    pub(crate) applied: u64,
    /// The highest index that is known to be committed.
    pub(crate) commit: u64,
    /// The term of the entry at `commit`, or 0 if that entry was not read.
    pub(crate) commit_term: u64,
    /// The files were restored from a snapshot, and no leader has added to them.
    pub(crate) is_unused_restore: bool,
    /// The v3 requests in the WAL that have not been applied to the database.
    tail: Vec<Entry>,
    _lock: File,
}

impl EtcdMember {
    /// Reads a member's files the way etcd does at startup, without modifying them.
    pub fn open(layout: &Layout) -> Result<Self, Failure> {
        Self::read(layout, &layout.database(), Extent::Whole)
    }

    /// Like [`EtcdMember::open`], but with the database at the path `database`.
    pub(crate) fn read(layout: &Layout, database: &Path, extent: Extent) -> Result<Self, Failure> {
        let lock = lock(database)?;
        let mut file = SnapshotFile::open(database)?;
        file.bucket(schema::KEY)?;
        let mut applied = file.meta_number(schema::CONSISTENT_INDEX)?;
        let mut wal = read_wal(layout, &file, applied, extent)?;
        if let Extent::Running(Some(other)) = extent
            && other != wal.metadata.cluster
        {
            let what = format!(
                "the snapshot came from cluster {other:x}, but this member is in cluster {:x}: correct its --advertise-client-urls, \
                 or pass a URL of this member as --from",
                wal.metadata.cluster
            );
            return Err(Failure::at(database, what));
        }
        let received_snapshot = layout
            .snap()
            .join(format!("{:016x}.snap.db", wal.snapshot.index));
        if wal.snapshot.index > applied && received_snapshot.exists() {
            // etcd was killed while it installed a snapshot from the leader.
            file = SnapshotFile::open(&received_snapshot)?;
            applied = file.meta_number(schema::CONSISTENT_INDEX)?;
        }
        file.storage_version()?;
        let position = reconcile_log(&mut wal, applied, file.meta_number(schema::TERM)?).ok_or_else(|| {
            let what = "the WAL does not continue where the database ends: they are corrupt or belong to different members";
            Failure::at(&layout.etcd_wal(), what)
        })?;
        let commit = wal.state.commit.max(applied);
        let mut v2 = V2Store::read(&layout.snap(), &wal)?;
        let version = release::cluster_version(&file, &v2, &wal, applied)?;
        let release = release::oldest_possible(&wal, version);
        if release >= Version::WITH_STORAGE_VERSION {
            // These releases have no v2 keys or users.
            v2.missing_file = None;
        }
        let membership = match Membership::read(&file, &v2, &wal, applied, release) {
            // The migration saved the membership before it fenced the directory, and etcd can no longer start to resolve an error.
            Err(_) if layout.kind() == Kind::Fenced => Membership::default(),
            membership => membership?,
        };
        let identity = Identity {
            cluster_id: wal.metadata.cluster,
            member_id: wal.metadata.member,
        };
        let is_pending = |entry: &Entry| entry.index > applied && is_v3_request(entry);
        Ok(EtcdMember {
            file,
            identity,
            position,
            term: wal.state.term.max(position.term).max(1),
            membership,
            version,
            release,
            v2,
            applied,
            commit,
            commit_term: term_at(&wal, commit).unwrap_or(0),
            is_unused_restore: wal.is_unused_restore(applied),
            tail: wal.entries.into_iter().filter(is_pending).collect(),
            _lock: lock,
        })
    }

    /// Whether the log has requests beyond its commit index. Only the other voters can determine whether those were committed.
    #[must_use]
    pub fn has_undecided_requests(&self) -> bool {
        let only_this_member = [self.identity.member_id];
        let has_peers = self
            .membership
            .voter_sets
            .iter()
            .any(|voters| *voters != only_this_member);
        let v2_writes = self
            .v2
            .requests
            .iter()
            .filter(|entry| v2::changes_key(entry));
        let mut requests = self.tail.iter().chain(v2_writes);
        has_peers && requests.any(|entry| entry.index > self.commit)
    }

    /// Completes a store into which the database has been imported: applies the unapplied WAL entries, then adds the v2 keys.
    pub fn replay(&self, store: &mut NewStore<'_>) -> Result<Replayed, Failure> {
        let alarms = Alarms::read(&self.file)?;
        let replayed = self.replay_after(0, alarms, store)?;
        store.record_origin()?;
        Ok(replayed)
    }

    /// Applies the entries after the index `after`, up to and including `last`. `alarms` are the active alarms before them.
    pub(crate) fn replay_part(
        &self,
        after: u64,
        last: u64,
        alarms: Alarms,
        store: &mut NewStore<'_>,
    ) -> Result<Replayed, Failure> {
        let offset_after = |index| self.tail.partition_point(|entry| entry.index <= index);
        let entries = &self.tail[offset_after(after)..offset_after(last)];
        let mut commands = Commands::begin(store, alarms)?;
        replay::apply_requests(&self.file, self.release, entries, &mut commands)?;
        commands.finish()
    }

    /// Completes a store that has the entries up to `index`: applies the later entries, then adds the v2 keys. `alarms` are the
    /// active alarms at that index.
    pub(crate) fn replay_after(
        &self,
        index: u64,
        alarms: Alarms,
        store: &mut NewStore<'_>,
    ) -> Result<Replayed, Failure> {
        let applied = self.tail.partition_point(|entry| entry.index <= index);
        let mut commands = Commands::begin(store, alarms)?;
        replay::apply_requests(
            &self.file,
            self.release,
            &self.tail[applied..],
            &mut commands,
        )?;
        v2_keys::import(&self.v2, &mut commands)?;
        commands.finish()
    }

    /// Replaces the end of the log with another member's entries, in memory only.
    pub(crate) fn overwrite_log(&mut self, suffix: LogSuffix) {
        self.v2.overwrite_requests(suffix.after, &suffix.entries);
        self.tail.retain(|entry| entry.index <= suffix.after);
        let entries = suffix.entries.into_iter();
        self.tail.extend(entries.filter(is_v3_request));
    }
}

fn term_at(wal: &WalContents, index: u64) -> Option<u64> {
    let entries = wal.entries.iter().map(|entry| (entry.term, entry.index));
    let (term, _) = entries.chain([wal.last]).find(|entry| entry.1 == index)?;
    Some(term)
}

fn is_v3_request(entry: &Entry) -> bool {
    entry.kind == NORMAL && !entry.data.is_empty() && !v2::is_request(entry)
}

/// Reads the entries after `applied`, and the earlier entries that changed the members, the cluster version or the v2 store.
fn read_wal(
    layout: &Layout,
    file: &SnapshotFile,
    applied: u64,
    extent: Extent,
) -> Result<WalContents, Failure> {
    let default = Layout::of_member(layout.member.clone(), None);
    let restored = layout
        .wal_dir
        .as_ref()
        .and_then(|_| read_entries(&default, file, applied, extent).ok());
    let Some(restored) = restored.filter(|wal| wal.is_unused_restore(applied)) else {
        return read_entries(layout, file, applied, extent);
    };
    // The restore has run without the member's `--wal-dir`. etcd starts all the same.
    let names = files::names(&layout.etcd_wal())?;
    if names.iter().all(|name| etcd_segment_name(name).is_none()) {
        return Ok(restored);
    }
    let wal = read_entries(layout, file, applied, extent)?;
    if wal
        .entries
        .iter()
        .any(|entry| entry.index > applied && is_v3_request(entry))
    {
        return Err(Failure::at(&layout.etcd_wal(), WAL_BEFORE_RESTORE));
    }
    Ok(wal)
}

fn read_entries(
    layout: &Layout,
    file: &SnapshotFile,
    applied: u64,
    extent: Extent,
) -> Result<WalContents, Failure> {
    let read_from = |from| {
        let selection = Selection {
            from,
            is_wanted: &|entry| {
                entry.index > applied
                    || entry.kind != NORMAL
                    || v2::is_request(entry)
                    || release::is_cluster_request(entry)
            },
            too_large: TOO_MANY_UNAPPLIED,
        };
        wal::read(&layout.etcd_wal(), &selection)
    };
    if extent == Extent::Recent && file.storage_version()?.is_some() {
        let recent = read_from(applied)?;
        if Membership::is_in_database(file, &recent)? {
            return Ok(recent);
        }
    }
    let mut wal = read_from(0)?;
    if matches!(extent, Extent::Running(_)) {
        wal.snapshots.retain(|snapshot| snapshot.index <= applied);
        let newest = wal.snapshots.iter().max_by_key(|snapshot| snapshot.index);
        wal.snapshot = newest.cloned().unwrap_or_default();
    }
    Ok(wal)
}

/// Drops the entries that a snapshot has superseded, and returns the position of the last entry. Returns `None` if entries are
/// missing.
fn reconcile_log(wal: &mut WalContents, applied: u64, applied_term: u64) -> Option<Position> {
    // etcd 3.4 does not update the term in the database, so after a restore it can still be the term of the original cluster.
    let applied_term = if applied_term <= wal.state.term {
        applied_term
    } else {
        0
    };
    // Terms never decrease along a log, so an uncommitted entry with a lower term than a committed entry has been superseded.
    let min_term = wal.snapshot.term.max(applied_term);
    let commit = wal.state.commit.max(applied);
    wal.entries
        .retain(|entry| entry.index <= commit || entry.term >= min_term);
    let mut end = Position {
        term: if wal.last.1 <= applied {
            min_term.max(wal.last.0)
        } else {
            min_term
        },
        index: applied,
    };
    for entry in wal.entries.iter().filter(|entry| entry.index > applied) {
        if entry.index != end.index + 1 {
            return None;
        }
        end = Position {
            term: entry.term,
            index: entry.index,
        };
    }
    (wal.snapshot.index <= applied && commit <= end.index).then_some(end)
}

/// Takes a shared lock on the bbolt file. etcd holds an exclusive lock on that file while it runs.
fn lock(path: &Path) -> Result<File, Failure> {
    let file = File::open(path).map_err(at(path))?;
    match file.try_lock_shared() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(Failure::at(
            path,
            "etcd is running on this directory: stop it first",
        )),
        Err(TryLockError::Error(error)) => Err(Failure::at(path, error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The last position of a log with these `(term, index)` entries, given a database at term 2 and index 10.
    fn end(entries: &[(u64, u64)], commit: u64, snapshot: u64) -> Option<(u64, u64)> {
        let entry = |&(term, index): &(u64, u64)| Entry {
            term,
            index,
            ..Entry::default()
        };
        let mut wal = WalContents {
            entries: entries.iter().map(entry).collect(),
            last: entries.last().copied().unwrap_or_default(),
            ..WalContents::default()
        };
        (wal.state.term, wal.state.commit, wal.snapshot.index) = (3, commit, snapshot);
        reconcile_log(&mut wal, 10, 2).map(|end| (end.term, end.index))
    }

    #[test]
    fn the_log_must_continue_after_the_database() {
        assert_eq!(end(&[(2, 11), (3, 12)], 11, 0), Some((3, 12)));
        assert_eq!(end(&[(1, 8)], 8, 0), Some((2, 10)), "database ahead of WAL");
        assert_eq!(
            end(&[(1, 11)], 10, 10),
            Some((2, 10)),
            "superseded by a snapshot"
        );
        assert_eq!(end(&[(2, 12)], 10, 0), None, "entry 11 is missing");
        assert_eq!(end(&[(2, 11)], 12, 0), None, "a committed entry is missing");
        assert_eq!(
            end(&[(2, 11)], 11, 11),
            None,
            "the database is older than a snapshot"
        );
    }
}
