//! The steps with which a tool creates a member. Its directories are built under staging names, and renamed once they are complete:
//! first a separate WAL directory, and then the member directory.
//!
//! A marker ties the page file to that WAL. A restore with the old cluster token repeats the old cluster and member IDs, so the old
//! WAL would pass for the member's own, and its entries would be applied again on top of the backup.

use crate::failure::Failure;
use crate::names::{
    CONVERT, LOG, Layout, MEMBER, MOVING, PAGES, RECORD, RESTORED, WAL, holds_records,
    is_reeve_segment,
};
use crate::plan::Plan;
use crate::plan::Step::{CreateDirectory, LinkOrCopy, Remove, RenameTo, Write};
use crate::refusal::{Reason, Refusal};
use crate::state::{Entry, State};
use std::path::{Path, PathBuf};

/// The staging and final paths of a new member's directories.
#[derive(Debug)]
pub struct NewDirectory {
    target: Layout,
    staged: Layout,
    /// The staging and final paths of the WAL directory, if it is outside the member directory.
    wal: Option<[PathBuf; 2]>,
}

impl NewDirectory {
    /// Refuses unless the final paths are free, and the data directory holds at most an earlier attempt's directory `staging`.
    pub fn new(data: &Path, wal_dir: Option<&Path>, staging: &str) -> Result<Self, Refusal> {
        let (target, member) = (Layout::new(data, wal_dir), data.join(staging));
        let absolute = |path: &Path| std::path::absolute(path).unwrap_or(path.to_owned());
        let (root, final_wal) = (absolute(data), absolute(&target.etcd_wal()));
        let inside = final_wal.strip_prefix(root.join(MEMBER)).ok();
        let beside = final_wal.with_added_extension(member.extension().unwrap_or_default());
        let staged_wal = inside.map_or(beside, |inside| member.join(inside));
        let is_default = inside == Some(Path::new(WAL));
        let staged = Layout::of_member(member, (!is_default).then_some(&staged_wal));
        let wal = inside.is_none().then_some([staged_wal, final_wal]);
        let new = NewDirectory {
            target,
            staged,
            wal,
        };
        let (state, wals) = (new.inspect(), new.wal.iter().flatten());
        let holds_wal = |name| wals.clone().any(|wal| wal.starts_with(root.join(name)));
        let is_other = |name| name != staging && !holds_wal(name);
        if state.data.error.is_some() || state.data.names().any(is_other) {
            return Err(state.data.refuse(Reason::NotEmpty));
        }
        match &state.wal_dir {
            Some(wal) if wal.exists && !state.has_restored_wal() => {
                Err(wal.refuse(Reason::WalExists))
            }
            _ => Ok(new),
        }
    }

    /// The staged member directory, together with the final WAL directory.
    fn inspect(&self) -> State {
        Layout::of_member(self.staged.member.clone(), self.target.wal_dir.as_deref()).inspect()
    }

    /// Takes back the WAL directory of an attempt that was interrupted between its two renames.
    fn reclaim_wal(&self) -> Plan {
        let paths = self.wal.clone();
        let plan = paths.map(|[staged, wal]| Plan::of(wal, RenameTo(staged)));
        (plan.unwrap_or_default()).only_if(self.inspect().has_restored_wal())
    }

    /// The member directory's staging path.
    pub fn staging(&self) -> &Path {
        &self.staged.member
    }

    /// The member directory's final path.
    pub fn member(&self) -> &Path {
        &self.target.member
    }

    /// The page file's staging path.
    pub fn pages(&self) -> PathBuf {
        self.staged.pages()
    }

    /// The staging paths of all directories.
    pub fn staging_directories(&self) -> impl Iterator<Item = PathBuf> {
        let wal = self.wal.iter().map(|[staged, _]| staged.clone());
        wal.chain([self.staged.member.clone()])
    }

    /// Creates the staging directory if it does not exist.
    pub fn create(&self) -> Result<(), Failure> {
        Plan::of(self.staged.snap(), CreateDirectory).run()
    }

    /// Removes whatever an unfinished attempt has created.
    pub fn remove(&self) -> Result<(), Failure> {
        let removals = self.staging_directories().map(|path| (path, Remove));
        self.reclaim_wal().then(Plan(removals.collect())).run()
    }

    /// Lets `create` write the WAL into an empty directory, and ties it to the page file.
    pub fn create_wal(
        &self,
        create: impl FnOnce(&Path) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        self.reclaim_wal().run()?;
        self.staged.inspect().prepare_new_wal().run()?;
        create(&self.staged.etcd_wal())?;
        self.staged.mark_restored()
    }

    /// Renames the directories to their final paths.
    pub fn commit(&self) -> Result<(), Failure> {
        let member = [self.staged.member.clone(), self.target.member.clone()];
        let renames = self.wal.clone().into_iter().chain([member]);
        Plan(renames.map(|[from, to]| (from, RenameTo(to))).collect()).run()
    }
}

impl Layout {
    /// Marks the page file and the WAL as the result of one restore.
    pub fn mark_restored(&self) -> Result<(), Failure> {
        let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
        let token = format!("{} {}\n", now.as_nanos(), std::process::id());
        Plan::of(self.reeve_wal().join(RESTORED), Write(token.clone().into()))
            .and(self.snap(), CreateDirectory)
            .and(self.snap().join(RESTORED), Write(token.into()))
            .run()
    }
}

impl State {
    /// An earlier release may have begun the staging directory in its layout. The WAL may share a directory with the page file.
    fn prepare_new_wal(&self) -> Plan {
        let (member, wal) = (&self.member, self.etcd_wal());
        Plan::of(&self.old_pages, RenameTo(self.database.path.clone()))
            .only_if(self.has_old_pages())
            .then(member.remove_files(|name| [PAGES, CONVERT].contains(&name)))
            .and(member.join(LOG), Remove)
            .then(wal.remove_files(|name| is_reeve_segment(name) || name.ends_with(".wal")))
            .and(wal, CreateDirectory)
            .then(self.guard())
    }

    fn has_restored_wal(&self) -> bool {
        let expected = &self.snap.restore_marker;
        expected.is_some() && *expected == self.reeve_wal().restore_marker
    }

    /// Refuses the WAL of another restore. The markers stay as long as the data, because any start may be the first with that WAL.
    pub fn check_restored(&self) -> Result<(), Refusal> {
        if self.snap.has(RESTORED) && !self.has_restored_wal() {
            let reason = Reason::WalOfOtherRestore(self.member.path.clone());
            return Err(self.reeve_wal().refuse(reason));
        }
        Ok(())
    }

    /// Whether no server has started on this directory.
    #[must_use]
    pub fn never_ran(&self) -> bool {
        !self.member.has(RECORD)
    }

    /// Whether only the page file has a marker, as after `mv member/wal/*.wal`. Only the WAL's contents can then show whose it is.
    #[must_use]
    pub fn lacks_wal_marker(&self) -> bool {
        self.snap.has(RESTORED) && !self.reeve_wal().has(RESTORED)
    }

    /// Gives the WAL the marker of the page file.
    pub fn mark_wal(&self) -> Plan {
        let write = |marker| Plan::of(self.reeve_wal().join(RESTORED), Write(marker));
        self.snap
            .restore_marker
            .clone()
            .map(write)
            .unwrap_or_default()
    }

    /// Moves the WAL of a restore that was run without the member's `--wal-dir`. Once the member has run, a WAL in `member/wal` could
    /// be an outdated copy.
    pub fn move_restored_wal(&self) -> Option<Plan> {
        let source = &self.wal;
        let target = self.wal_dir.as_ref().filter(|wal| !wal.is_same(source))?;
        let marker = self.snap.restore_marker.as_ref()?;
        let is_marked = |wal: &Entry| wal.restore_marker.as_ref() == Some(marker);
        let is_free = !target.has_reeve_wal() || (source.has(MOVING) && is_marked(target));
        if !(self.never_ran() && source.has_reeve_wal() && is_marked(source) && is_free) {
            return None;
        }
        let mut plan = Plan::of(target, CreateDirectory)
            .and(source.join(MOVING), Write(Vec::new()))
            .then(self.mark_wal());
        for name in source.files(holds_records) {
            plan = plan.and(target.join(&name), LinkOrCopy(source.join(&name)));
        }
        Some(
            plan.then(source.remove_files(is_reeve_segment))
                .and(source.join(MOVING), Remove)
                .and(source.join(RESTORED), Remove),
        )
    }

    /// Removes the markers. A crash in between leaves only the WAL's marker, which has no effect.
    pub fn unmark_restored(&self) -> Plan {
        Plan::of(self.snap.join(RESTORED), Remove).and(self.reeve_wal().join(RESTORED), Remove)
    }
}
