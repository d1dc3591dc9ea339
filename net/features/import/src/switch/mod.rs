//! Migrates the data directory of an etcd member to Reeve, in place. After a crash at any point, either etcd's files are unchanged,
//! or etcd cannot start and the next start of Reeve resumes the migration.
//!
//! 1. [`Switch::import`] builds a page file in the staging directory, `member/reeve.import`. If the data directory was not fenced
//!    yet, a later attempt imports again, because etcd may have run in between. A member that will get its data from a peer skips
//!    this step.
//! 2. [`Switch::advance`] saves the migration state in the staging directory and links or copies etcd's database into it. It then
//!    replaces `member/snap/db` with the fence, a file that etcd cannot open.
//! 3. [`Switch::complete`], on one member, brings the page file up to the end of the most up-to-date Raft log.
//! 4. [`Switch::install`] moves etcd's other files to the staging directory, puts Reeve's files in place, and renames the staging
//!    directory to `etcd-original`.

mod install;
pub mod rehearsal;
mod restore;
pub mod size;
mod status;
mod store;

pub use status::{Status, VoterHash};

use crate::election::{Imported, Report, Stage};
use crate::etcd::{EtcdLog, EtcdMember, Extent, V2Summary};
use crate::version::Version;
use crate::volume::DEFAULT_REQUEST_BYTES;
use reeve_bbolt::schema;
use reeve_datadir::failure::Failure;
use reeve_datadir::files::{self, at};
use reeve_datadir::layout::{Kind, Layout, is_reeve_segment};
use reeve_datadir::names::{DATABASE, IMPORT, IMPORT_STATUS, SNAP};
use reeve_engine::disk::{Access, FileDisk};
use reeve_engine::wal::Identity;
use reeve_node::RestoredMembers;
use rehearsal::Scratch;
use std::path::{Path, PathBuf};

/// The conversion of one data directory. The caller holds [`Layout::lock`].
#[derive(Debug)]
pub struct Switch {
    layout: Layout,
    status: Status,
    /// etcd's files, which stay locked while this is set. They were read with [`Extent::Whole`] if there is an import.
    source: Option<EtcdMember>,
    /// The server's `--max-request-bytes`, on which the space for the WAL depends.
    pub max_request_bytes: u64,
    /// The server's space quota, which the imported data must stay below; 0 if there is none.
    pub quota_bytes: u64,
    /// The space for the v2 keys, which are added only after the directory has been fenced.
    v2_bytes: u64,
    /// Set in a rehearsal.
    scratch: Option<Scratch>,
}

impl Switch {
    /// Reads etcd's files or, if the directory is fenced, the saved migration state. Modifies nothing.
    pub fn open(layout: Layout) -> Result<Self, Failure> {
        if layout.kind() == Kind::Fenced {
            let path = layout.member.join(IMPORT).join(IMPORT_STATUS);
            let text = std::fs::read(&path).map_err(at(&path))?;
            let status =
                serde_json::from_slice(&text).map_err(|error| Failure::at(&path, error))?;
            return Ok(Switch {
                layout,
                status,
                source: None,
                max_request_bytes: DEFAULT_REQUEST_BYTES,
                quota_bytes: 0,
                v2_bytes: 0,
                scratch: None,
            });
        }
        // This must be fast: if stopping this member cost etcd its quorum, writes are paused while it runs.
        let source = EtcdMember::read(&layout, &layout.database(), Extent::Recent)?;
        Self::of_source(layout, source, None)
    }

    fn of_source(
        layout: Layout,
        source: EtcdMember,
        scratch: Option<Scratch>,
    ) -> Result<Self, Failure> {
        let own_id = source.identity.member_id;
        if !source.membership.members.contains_key(&own_id) {
            let what = format!(
                "member {own_id:x} was removed from its cluster, or had not finished joining it"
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
        Ok(Switch {
            layout,
            status: Status::of(&source)?,
            source: Some(source),
            max_request_bytes: DEFAULT_REQUEST_BYTES,
            quota_bytes: 0,
            v2_bytes: 0,
            scratch,
        })
    }

    /// Checks that the v2 store can be imported, and counts it in all later checks of the size. Call it before the directory is
    /// fenced.
    pub fn check_v2_store(&mut self) -> Result<V2Summary, Failure> {
        let summary = self.source.as_ref().map(|source| source.v2.summary());
        let summary = summary.transpose()?.unwrap_or_default();
        self.v2_bytes = summary.bytes;
        Ok(summary)
    }

    /// Whether etcd's database has v3 authentication enabled. True if that is unknown.
    #[must_use]
    pub fn has_authentication(&self) -> bool {
        let flag = |source: &EtcdMember| source.file.value(schema::AUTH, schema::AUTH_ENABLED);
        let flag = self.source.as_ref().and_then(|source| flag(source).ok());
        flag.is_none_or(|flag| flag.as_deref() == Some(&[1]))
    }

    /// The oldest etcd release that the member can have run last. `None` if the directory was already fenced.
    #[must_use]
    pub fn etcd_release(&self) -> Option<Version> {
        self.source.as_ref().map(|source| source.release)
    }

    /// The state of the migration.
    #[must_use]
    pub fn status(&self) -> &Status {
        &self.status
    }

    /// This member's position and stage.
    #[must_use]
    pub fn report(&self) -> &Report {
        &self.status.report
    }

    /// The Raft log in this member's etcd WAL. It is valid until the import is complete.
    #[must_use]
    pub fn log(&self) -> EtcdLog {
        EtcdLog {
            directory: self.layout.etcd_wal(),
            end: self.report().position,
        }
    }

    /// The size of etcd's database, an upper bound on the total bytes that [`Switch::import`] reports as progress.
    #[must_use]
    pub fn database_bytes(&self) -> u64 {
        let metadata = self.etcd_database().metadata();
        metadata.map_or(0, |metadata| metadata.len())
    }

    fn staging(&self) -> PathBuf {
        let scratch = self.scratch.as_ref().map(|scratch| &scratch.directory);
        scratch.unwrap_or(&self.layout.member).join(IMPORT)
    }

    /// The path of etcd's database once the fence has replaced it.
    fn kept_database(&self) -> PathBuf {
        self.staging().join(SNAP).join(DATABASE)
    }

    fn etcd_database(&self) -> PathBuf {
        if let Some(snapshot) = self
            .scratch
            .as_ref()
            .and_then(|scratch| scratch.snapshot.clone())
        {
            snapshot
        } else if self.report().stage == Stage::Ready {
            self.layout.database()
        } else {
            self.kept_database()
        }
    }

    fn identity(&self) -> Identity {
        Identity {
            cluster_id: self.report().cluster,
            member_id: self.report().member,
        }
    }

    /// The membership with which the Reeve cluster starts if this member is the seed. The other members start as learners, so that
    /// the seed can commit entries while they receive their snapshots.
    fn first_members(&self, status: &Status) -> Result<RestoredMembers, Failure> {
        let mut members = status.members();
        if status.is_restore {
            // As in `reeveutl`, because all members must store identical records.
            members
                .iter_mut()
                .for_each(|member| member.peer_urls.sort_unstable());
            return RestoredMembers::new(members)
                .map_err(|error| Failure::at(&self.layout.member, error));
        }
        for member in &mut members {
            member.learner = member.id != status.report.member;
        }
        // Skip one index. The log of an etcd member that never had a leader ends at the same position as that of a member
        // bootstrapped from flags, which would otherwise appear to be up to date and receive no snapshot.
        let applied = (status.report.position.index + 1, status.term);
        let members = RestoredMembers::with_applied(members, applied);
        members.map_err(|error| Failure::at(&self.layout.member, error))
    }

    /// Removes the staging directory, unless the data directory is fenced.
    pub fn discard(&self) -> Result<(), Failure> {
        if self.layout.kind() == Kind::Etcd {
            files::remove(&self.staging())?;
        }
        Ok(())
    }

    /// Undoes the migration after a failed import, so that etcd can start again. Does nothing if that is no longer safe.
    pub fn abandon(self) -> Result<(), Failure> {
        if self.layout.kind() == Kind::Fenced && self.may_unfence() {
            return self.unfence();
        }
        self.discard()
    }

    /// Enters [`Stage::Seed`], and records which of the peers have elected this member.
    pub fn become_seed(&mut self, peers: &[Report]) -> Result<(), Failure> {
        self.status.supporters = self.report().supporters(peers);
        self.advance(Stage::Seed)
    }

    /// Moves to a later stage and persists it. Leaving [`Stage::Ready`] fences the directory.
    pub fn advance(&mut self, stage: Stage) -> Result<(), Failure> {
        assert!(self.scratch.is_none(), "a rehearsal never fences");
        let imported = self.report().imported;
        assert!(stage != Stage::Seed || imported == Imported::Complete);
        let was_ready = self.report().stage == Stage::Ready;
        if was_ready {
            self.layout.inspect().whole_import()?.check()?;
            if stage == Stage::Joins || imported == Imported::Nothing {
                self.discard()?;
            }
            if stage == Stage::Joins
                && !self.has_space_for_snapshot()
                && let Some(source) = &self.source
            {
                self.check_space(source)?;
            }
        }
        self.status.report.stage = stage;
        if was_ready {
            return self
                .layout
                .inspect()
                .fence_import(self.encode_status()?)
                .run();
        }
        self.save()
    }

    fn set_imported(&mut self, imported: Imported) -> Result<(), Failure> {
        let previous = std::mem::replace(&mut self.status.report.imported, imported);
        // Only a fenced directory resumes from the saved status.
        if previous != imported && self.report().stage != Stage::Ready {
            self.save()?;
        }
        Ok(())
    }

    fn encode_status(&self) -> Result<Vec<u8>, Failure> {
        serde_json::to_vec(&self.status).map_err(|error| Failure::at(&self.staging(), error))
    }

    fn save(&self) -> Result<(), Failure> {
        files::replace(&self.staging().join(IMPORT_STATUS), &self.encode_status()?)
    }

    /// Unfencing is unsafe once the member has voted, or has become a candidate that others may have voted for.
    fn may_unfence(&self) -> bool {
        self.report().stage == Stage::Fenced && self.report().imported != Imported::Complete
    }

    /// Removes the fence, so that etcd can start again. Fails if the member is a candidate or has left [`Stage::Fenced`].
    pub(crate) fn unfence(self) -> Result<(), Failure> {
        if !self.may_unfence() {
            let what = "this member has taken part in choosing the data of the Reeve cluster, so etcd could now form a second cluster \
                        with it. Start Reeve on it to complete the switch. Nothing was changed";
            return Err(Failure::at(&self.layout.member, what));
        }
        self.layout.inspect().undo_import().run()
    }
}

/// Uses a thread pool for disk I/O. Unlike io_uring writes, its writes cannot complete after the process has died and released its
/// lock.
fn threaded_disk(path: &Path) -> Result<FileDisk, Failure> {
    FileDisk::new(Access::Threads).map_err(|error| Failure::at(path, error))
}
