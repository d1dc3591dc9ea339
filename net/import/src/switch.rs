//! Migrates the data directory of an etcd member to Reeve, in place. After a crash at any point, either etcd's files are unchanged,
//! or etcd cannot start and the next start of Reeve resumes the migration.
//!
//! 1. [`Switch::import`] builds a page file in the staging directory, `member/reeve.import`. If the data directory was not fenced
//!    yet, a later attempt imports again, because etcd may have run in between.
//! 2. [`Switch::advance`] saves the migration state in the staging directory and hard-links etcd's database into it. It then
//!    replaces `member/snap/db` with the fence, a file that etcd cannot open.
//! 3. [`Switch::install`] moves etcd's other files to the staging directory, puts Reeve's files in place, and renames the staging
//!    directory to `etcd-original`.

use crate::contents::take_over;
use crate::election::{Report, Stage};
use crate::etcd::{EtcdMember, Replayed};
use crate::failure::Failure;
use crate::files::{self, at, exists};
use crate::history::each_change;
use crate::layout::{IMPORT, Kind, Layout, etcd_segment_number, is_reeve_segment};
use crate::member_files::{PAGES, create_wal};
use crate::new_store::NewStore;
use reeve_engine::command::DOWNGRADE_FORMAT;
use reeve_engine::disk::{Access, FileDisk};
use reeve_engine::members::{AgreedVersion, MemberRecord, remove_member, save_version};
use reeve_engine::wal::{HardState, Identity, Record as WalRecord};
use reeve_node::{CLUSTER_VERSION, RestoredMembers};
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};

const RECORD: &str = "switch.json";
const ORIGINALS: &str = "etcd-original";

/// Free space for the reserve of the page file and for the first WAL segments.
const SPARE_BYTES: u64 = 64 << 20;

/// The estimated index overhead per revision, in bytes.
const BYTES_PER_CHANGE: u64 = 128;

/// The persistent state that is needed to resume the migration after etcd's files are fenced.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Record {
    report: Report,
    /// The term in which the Reeve cluster begins.
    term: u64,
    etcd_version: String,
    members: Vec<Peer>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct Peer {
    id: u64,
    name: String,
    peer_urls: Vec<String>,
    learner: bool,
}

/// The conversion of one data directory. The caller holds [`Layout::lock`].
#[derive(Debug)]
pub struct Switch {
    layout: Layout,
    record: Record,
    /// etcd's files. `None` when the migration resumes on a fenced directory.
    source: Option<EtcdMember>,
}

impl Switch {
    /// Reads etcd's files or, if the directory is fenced, the saved migration state. Modifies nothing.
    pub fn open(layout: Layout) -> Result<Self, Failure> {
        if layout.kind() == Kind::Fenced {
            let path = layout.member.join(IMPORT).join(RECORD);
            let text = std::fs::read(&path).map_err(at(&path))?;
            let record =
                serde_json::from_slice(&text).map_err(|error| Failure::at(&path, error))?;
            return Ok(Switch {
                layout,
                record,
                source: None,
            });
        }
        let source = EtcdMember::open(&layout)?;
        let own = source.identity.member_id;
        if !source.membership.members.contains_key(&own) {
            let what = format!(
                "member {own:x} was removed from its cluster, or had not finished joining it"
            );
            return Err(Failure::at(&layout.member, what));
        }
        if files::names(&layout.reeve_wal())?
            .iter()
            .any(|name| is_reeve_segment(name))
        {
            let what = "there is a Reeve WAL here, but the data directory is etcd's: move away the one that is out of date";
            return Err(Failure::at(&layout.reeve_wal(), what));
        }
        let peer = |member: &MemberRecord| Peer {
            id: member.id,
            name: member.name.clone(),
            peer_urls: member.peer_urls.clone(),
            learner: member.learner,
        };
        let record = Record {
            report: Report {
                cluster: source.identity.cluster_id,
                member: own,
                position: source.position,
                voter_sets: source.membership.voter_sets.clone(),
                stage: Stage::Ready,
            },
            term: source.term,
            etcd_version: source.version.to_string(),
            members: source.membership.members.values().map(peer).collect(),
        };
        Ok(Switch {
            layout,
            record,
            source: Some(source),
        })
    }

    /// This member's position and stage. [`Stage::Ready`] may be reported only after [`Switch::import`].
    #[must_use]
    pub fn report(&self) -> &Report {
        &self.record.report
    }

    /// The cluster's members according to this member's Raft log.
    #[must_use]
    pub fn members(&self) -> Vec<MemberRecord> {
        let record = |peer: &Peer| MemberRecord {
            name: peer.name.clone(),
            peer_urls: peer.peer_urls.clone(),
            learner: peer.learner,
            ..MemberRecord::bare(peer.id)
        };
        self.record.members.iter().map(record).collect()
    }

    /// The size of etcd's database, an upper bound on the total bytes that [`Switch::import`] reports as progress.
    #[must_use]
    pub fn database_bytes(&self) -> u64 {
        self.source
            .as_ref()
            .map_or(0, |source| source.file.database.bytes())
    }

    fn staging(&self) -> PathBuf {
        self.layout.member.join(IMPORT)
    }

    fn identity(&self) -> Identity {
        Identity {
            cluster_id: self.record.report.cluster,
            member_id: self.record.report.member,
        }
    }

    fn restored_members(&self) -> Result<RestoredMembers, Failure> {
        let applied = (self.record.report.position.index, self.record.term);
        let members = RestoredMembers::continuing(self.members(), applied);
        members.map_err(|error| Failure::at(&self.layout.member, error))
    }

    /// Imports etcd's data, and removes the partial import on failure. Returns `None` if the directory is fenced, which means that
    /// the import is already done.
    pub fn import(&self, progress: &mut dyn FnMut(u64)) -> Result<Option<Replayed>, Failure> {
        let Some(source) = self
            .source
            .as_ref()
            .filter(|_| self.report().stage == Stage::Ready)
        else {
            return Ok(None);
        };
        self.discard()?;
        self.check_space(source)?;
        let built = self.build(source, progress);
        if built.is_err() {
            self.discard()?;
        }
        built.map(Some)
    }

    /// Removes the staging directory, unless the data directory is fenced.
    pub fn discard(&self) -> Result<(), Failure> {
        if self.layout.kind() == Kind::Etcd {
            files::remove(&self.staging())?;
        }
        Ok(())
    }

    fn check_space(&self, source: &EtcdMember) -> Result<(), Failure> {
        let Some(free) = files::free_bytes(&self.layout.member) else {
            return Ok(());
        };
        if free / 3 >= source.file.database.bytes() + SPARE_BYTES {
            return Ok(());
        }
        // Much of etcd's file may be free pages, so estimate the space from the actual records.
        let mut needed = SPARE_BYTES;
        each_change(&source.file, |_, value, _| {
            needed += value.len() as u64 * 5 / 4 + BYTES_PER_CHANGE;
            Ok(())
        })?;
        if free < needed {
            let (needed, free) = (needed.div_ceil(1 << 20), free >> 20);
            let what = format!(
                "not enough disk space: the import needs about {needed} MiB in addition to etcd's files, and {free} MiB are free"
            );
            return Err(Failure::at(&self.layout.member, what));
        }
        Ok(())
    }

    fn build(
        &self,
        source: &EtcdMember,
        progress: &mut dyn FnMut(u64),
    ) -> Result<Replayed, Failure> {
        let members = self.restored_members()?;
        files::create_directory(&self.staging())?;
        let pages = self.staging().join(PAGES);
        let mut disk = threaded_disk(&pages)?;
        let mut store = NewStore::create(&mut disk, &pages, self.identity())?;
        take_over(&source.file, &mut store, &members, 0, progress)?;
        for removed in &source.membership.removed {
            store.change(|store| remove_member(store, *removed))?;
        }
        // Without a cluster version, authentication would fail until the last member has been migrated. Every Reeve release that
        // can import supports this format.
        let version = AgreedVersion {
            format: DOWNGRADE_FORMAT,
            text: CLUSTER_VERSION.to_owned(),
        };
        store.change(|store| save_version(store, &version))?;
        let replayed = source.replay(&mut store)?;
        if replayed.is_corrupt {
            let what = "etcd has a CORRUPT alarm: replace the corrupt member and disarm the alarm with etcd first";
            return Err(Failure::at(&self.layout.member, what));
        }
        store.finish(members.applied())?;
        Ok(replayed)
    }

    /// Moves to a later stage and persists it. Leaving [`Stage::Ready`] fences the directory.
    pub fn advance(&mut self, stage: Stage) -> Result<(), Failure> {
        let previous = std::mem::replace(&mut self.record.report.stage, stage);
        let (staging, database) = (self.staging(), self.layout.database());
        if previous == Stage::Ready {
            if stage == Stage::Joins {
                self.discard()?;
            }
            files::create_directory(&staging)?;
            files::create_directory(&staging.join("snap"))?;
            let kept = staging.join("snap").join("db");
            std::fs::hard_link(&database, &kept).map_err(at(&kept))?;
            files::sync_parent(&kept)?;
        }
        let path = staging.join(RECORD);
        let text = serde_json::to_vec(&self.record).map_err(|error| Failure::at(&path, error))?;
        files::replace(&path, &text)?;
        if previous == Stage::Ready {
            self.layout.fence()?;
        }
        Ok(())
    }

    /// Removes the fence, so that etcd can start again. Allowed only in [`Stage::Fenced`].
    pub(crate) fn unfence(self) -> Result<(), Failure> {
        if self.report().stage != Stage::Fenced {
            let what = "this member has taken part in choosing the data of the Reeve cluster, so etcd could now form a second cluster \
                        with it. Start Reeve on it to complete the switch. Nothing was changed";
            return Err(Failure::at(&self.layout.member, what));
        }
        files::rename(
            &self.staging().join("snap").join("db"),
            &self.layout.database(),
        )?;
        self.discard()
    }

    /// Puts Reeve's files in place. The stage must be [`Stage::Seed`] or [`Stage::Joins`]. Returns the directories in which etcd's
    /// original files are kept.
    pub fn install(self) -> Result<Vec<PathBuf>, Failure> {
        let (layout, staging) = (&self.layout, self.staging());
        let is_seed = self.report().stage == Stage::Seed;
        assert!(
            is_seed || self.report().stage == Stage::Joins,
            "install requires the stage Seed or Joins"
        );
        let mut kept = Vec::new();
        files::move_entries(&layout.snap(), &staging.join("snap"), |name| name != "db")?;
        files::move_entries(
            &layout.member.join("wal"),
            &staging.join("wal"),
            is_etcd_wal_file,
        )?;
        if let Some(wal_dir) = &layout.wal_dir {
            // `--wal-dir` is usually on another file system, so etcd's WAL files are kept in a subdirectory of it.
            let outside = wal_dir.join("etcd-original.new");
            files::move_entries(wal_dir, &outside, is_etcd_wal_file)?;
            if exists(&outside) {
                kept.push(files::keep_as(&outside, "etcd-original-wal")?);
            }
        }
        let pages = staging.join(PAGES);
        if !is_seed {
            files::remove(&pages)?;
        } else if exists(&pages) {
            files::rename(&pages, &layout.member.join(PAGES))?;
        }
        self.create_wal(is_seed)?;
        files::replace(
            &layout.imported_version(),
            self.record.etcd_version.as_bytes(),
        )?;
        kept.insert(0, files::keep_as(&staging, ORIGINALS)?);
        Ok(kept)
    }

    fn create_wal(&self, is_seed: bool) -> Result<(), Failure> {
        let directory = self.layout.reeve_wal();
        files::create_directory(&directory)?;
        // Any Reeve segments here are left over from an interrupted attempt, because no server has run on this directory yet.
        for name in files::names(&directory)?
            .iter()
            .filter(|name| is_reeve_segment(name))
        {
            files::remove(&directory.join(name))?;
        }
        let members = self.restored_members()?;
        let mut disk = threaded_disk(&directory)?;
        create_wal(&mut disk, &directory, self.identity(), |wal| {
            if is_seed {
                return members.begin_log(wal);
            }
            // Write a hard state, because a member with an empty WAL would bootstrap a new cluster from its flags.
            let state = HardState {
                term: 1,
                vote: 0,
                commit: 0,
            };
            wal.append(WalRecord::HardState(state)).map(drop)
        })
    }
}

fn is_etcd_wal_file(name: &str) -> bool {
    let segment = name.strip_suffix(".broken").unwrap_or(name);
    etcd_segment_number(segment).is_some() || ["0.tmp", "1.tmp"].contains(&name)
}

/// Uses a thread pool for disk I/O. Unlike io_uring writes, its writes cannot complete after the process has died and released its
/// lock.
fn threaded_disk(path: &Path) -> Result<FileDisk, Failure> {
    FileDisk::new(Access::Threads).map_err(|error| Failure::at(path, error))
}
