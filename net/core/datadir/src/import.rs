//! The steps with which an import replaces etcd's files. Until the fence is in place, etcd can start. From then on only Reeve can,
//! and it resumes the import.

use crate::failure::Failure;
use crate::names::{
    DATABASE, FENCE, IMPORT, IMPORT_STATUS, IMPORTED, Layout, MEMBER_LOCK, PAGES,
    PENDING_PROMOTION, SNAP, TRIAL, WAL, WAL_LOCK, etcd_segment_name, is_reeve_segment,
};
use crate::plan::Plan;
use crate::plan::Step::{
    CreateDirectory, KeepAs, KeepInside, LinkOrCopy, MoveTo, Remove, RenameTo, Write,
};
use crate::refusal::{Reason, Refusal};
use crate::state::{Kind, State};
use std::fs;
use std::path::PathBuf;

impl State {
    fn kept_snap(&self) -> PathBuf {
        self.member.join(IMPORT).join(SNAP)
    }

    /// All steps of an import, to check them while etcd can still start.
    pub fn whole_import(&self) -> Result<Plan, Refusal> {
        self.check_readable()?;
        if !self.etcd_wal().is_directory {
            return Err(self.etcd_wal().refuse(Reason::NoWalDirectory));
        }
        if !self.snap.is_with_member {
            return Err(self.snap.refuse(Reason::SnapElsewhere));
        }
        if !self.database.is_with_member {
            return Err(self.database.refuse(Reason::DatabaseElsewhere));
        }
        let fenced = self.undo_import().then(self.fence_import(Vec::new()));
        Ok((fenced.then(self.retire_etcd())).then(self.commit_import("", true)))
    }

    /// Keeps etcd's database and the migration's `status` in the staging directory, and then fences the directory.
    pub fn fence_import(&self, status: Vec<u8>) -> Plan {
        let kept = self.kept_snap();
        Plan::of(&kept, CreateDirectory)
            .and(kept.join(DATABASE), LinkOrCopy(self.database.resolved()))
            .and(kept.with_file_name(IMPORT_STATUS), Write(status))
            .then(self.fence())
    }

    pub(crate) fn fence(&self) -> Plan {
        Plan::of(&self.snap, CreateDirectory).and(&self.database, Write(FENCE.into()))
    }

    /// Gives the directory back to etcd. The caller knows that [`State::retire_etcd`] has not begun.
    pub fn undo_import(&self) -> Plan {
        let kept = self.kept_snap().join(DATABASE);
        Plan::of(kept, RenameTo(self.database.path.clone()))
            .only_if(self.kind() == Kind::Fenced)
            .and(self.member.join(IMPORT), Remove)
    }

    /// Moves etcd's other files away, and leaves a directory for Reeve's WAL. Subdirectories are not etcd's, and stay.
    pub fn retire_etcd(&self) -> Plan {
        let names = self.snap.files(|name| name != DATABASE);
        let mut plan = Plan::of(&self.snap, MoveTo(self.kept_snap(), names));
        let separate = self.wal_dir.iter().filter(|wal| !wal.is_same(&self.wal));
        for wal in [&self.wal].into_iter().chain(separate) {
            let names = wal.files(is_etcd_wal_file);
            let step = if wal.is_same(&self.wal) && wal.is_with_member {
                MoveTo(self.member.join(IMPORT).join(WAL), names)
            } else {
                KeepInside("etcd", names)
            };
            // With `--wal-dir`, the member need not be able to read `member/wal`.
            plan = plan.then(Plan::of(wal, step).only_if(wal.error.is_none()));
        }
        // No server has run on this directory yet, so these are left over, and the locks may belong to another user.
        let wal = self.reeve_wal();
        plan.then(wal.remove_files(|name| is_reeve_segment(name) || name == WAL_LOCK))
            .and(self.member.join(MEMBER_LOCK), Remove)
            .and(wal, CreateDirectory)
    }

    /// Completes an import whose WAL exists, and whose page file is in the staging directory or already in place.
    pub fn commit_import(&self, etcd_version: &str, awaits_promotion: bool) -> Plan {
        let (member, staging) = (&self.member, self.member.join(IMPORT));
        let promotion = Plan::of(member.join(PENDING_PROMOTION), Write(Vec::new()));
        // The fence must stay until the import is complete, so the page file moves to `snap/db` when the member starts.
        Plan::of(&staging, MoveTo(member.path.clone(), vec![PAGES.into()]))
            .then(promotion.only_if(awaits_promotion))
            .and(member.join(IMPORTED), Write(etcd_version.into()))
            .and(staging, KeepAs("etcd-original"))
    }
}

impl Layout {
    /// Whether an import can keep etcd's database with a hard link. Otherwise it needs the time and the space for a copy.
    #[must_use]
    pub fn can_link_database(&self) -> bool {
        let link = self.member.join(TRIAL);
        let _ = fs::remove_file(&link);
        let linked = self
            .database()
            .canonicalize()
            .and_then(|database| fs::hard_link(database, &link));
        linked.and_then(|()| fs::remove_file(&link)).is_ok()
    }

    /// Atomically replaces `member/snap/db` with a file that etcd cannot open.
    pub fn fence(&self) -> Result<(), Failure> {
        self.inspect().fence().run()
    }
}

fn is_etcd_wal_file(name: &str) -> bool {
    let segment = name.strip_suffix(".broken").unwrap_or(name);
    etcd_segment_name(segment).is_some() || ["0.tmp", "1.tmp"].contains(&name)
}
