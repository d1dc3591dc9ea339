//! Decides how a server starts on a data directory.

use crate::names::{
    FENCED, FORCED, IMPORTED, MIGRATING, ORIGIN, PENDING_PROMOTION, REBUILD_PLAN, RECORD, REMOVED,
    RESTORED, RESTORING, UNCONFIRMED, etcd_segment_name,
};
use crate::plan::{Plan, Step};
use crate::refusal::{DataDirectoryError, Reason, Refusal};
use crate::state::{Entry, Kind, State};
use std::io;
use std::path::PathBuf;

/// What a server does with its data directory.
#[derive(Debug)]
pub enum Start {
    /// Run this plan, which completes a rebuild, and decide again.
    FinishRebuild(Plan),
    /// Run [`State::move_restored_wal`] under the lock, and decide again.
    MoveWal,
    /// Import etcd's data or resume that, and decide again.
    Import,
    /// Serve the data.
    Restart,
    /// There is no data. The plan removes the files that describe deleted data, and runs once the member has an identity.
    New(Plan),
}

impl State {
    /// Decides how a server starts. `imports_etcd` is `--import-etcd`.
    pub fn start(&self, imports_etcd: bool) -> Result<Start, Refusal> {
        if let Some(plan) = self.finish_rebuild() {
            return Ok(Start::FinishRebuild(plan));
        }
        self.check_readable()?;
        if imports_etcd && matches!(self.kind(), Kind::Etcd | Kind::Fenced) {
            return Ok(Start::Import);
        }
        let mut wal_files = self.reeve_wal().names();
        if self.move_restored_wal().is_some()
            && wal_files.any(|name| etcd_segment_name(name).is_some())
        {
            // The obstacle is etcd's old WAL in `--wal-dir`, not the restored directory.
            self.check_restored()?;
        }
        self.check_is_reeve()?;
        self.check_markers()?;
        let (has_pages, wal) = (self.pages().target.is_some(), self.reeve_wal());
        if !has_pages {
            self.data.check_readable()?;
            if self.data.has(RESTORING) {
                return Err(Refusal::At(self.data.join(RESTORING), Reason::Restoring));
            }
        }
        if self.move_restored_wal().is_some() {
            return Ok(Start::MoveWal);
        }
        if wal.has_reeve_wal() {
            self.check_restored()?;
            return match self.divergence.clone() {
                Some(why) => Err(Refusal::At(self.member.join(FENCED), Reason::Diverged(why))),
                None => Ok(Start::Restart),
            };
        }
        // The member would take the ID that the rebuild has added, without knowing that it replaces another member.
        if self.rebuilding.has(RECORD) || self.rebuilding.has(REBUILD_PLAN) {
            return Err(self.rebuilding.refuse(Reason::Rebuilding));
        }
        // An empty store is never served next to data.
        if let Some(found) = [&self.wal, &self.old_wal]
            .into_iter()
            .find(|wal| wal.has_reeve_wal())
        {
            return Err(wal.refuse(Reason::WalElsewhere(found.path.clone())));
        }
        if has_pages {
            return Err(wal.refuse(Reason::LostWal(self.pages().path.clone())));
        }
        let markers = [
            FENCED,
            PENDING_PROMOTION,
            FORCED,
            REMOVED,
            IMPORTED,
            UNCONFIRMED,
        ];
        let stale = self.member.remove_files(|name| markers.contains(&name));
        Ok(Start::New(stale.then(self.unmark_restored())))
    }

    /// Removes the record of a divergence if restored data, on which no member has started yet, has replaced the diverged data.
    pub fn forget_replaced_divergence(&self) -> Plan {
        let is_new_restore = self.snap.has(RESTORED) && !self.snap.has(ORIGIN);
        (self.member.remove_files(|name| name == FENCED)).only_if(is_new_restore)
    }

    /// The last step of a rebuild, if it was interrupted after it had moved the old directory away.
    pub fn finish_rebuild(&self) -> Option<Plan> {
        let plan = Plan::of(&self.rebuilding, Step::RenameTo(self.member.path.clone()));
        (!self.member.exists && self.rebuilding.has(RECORD)).then_some(plan)
    }

    /// A directory that cannot be listed must not pass for an empty one.
    pub(crate) fn check_readable(&self) -> Result<(), DataDirectoryError> {
        let directories = [&self.member, &self.snap, self.reeve_wal()];
        directories.into_iter().try_for_each(Entry::check_readable)
    }

    /// Refuses a directory whose data is, or will be, etcd's.
    pub fn check_is_reeve(&self) -> Result<(), DataDirectoryError> {
        let path = self.member.path.clone();
        Err(match self.kind() {
            Kind::Etcd | Kind::Fenced => DataDirectoryError::Etcd { path },
            Kind::Both => DataDirectoryError::Ambiguous { path },
            Kind::RollingBack => DataDirectoryError::RollingBack { path },
            Kind::Reeve if self.data.has(MIGRATING) && self.pages().target.is_none() => {
                let path = self.data.join(MIGRATING);
                DataDirectoryError::Migrating { path }
            }
            Kind::Reeve => return Ok(()),
        })
    }

    /// The page file, for a tool that needs one.
    pub fn existing_pages(&self) -> Result<PathBuf, Refusal> {
        self.member.check_readable()?;
        let pages = self.pages();
        if pages.target.is_none() || pages.is_directory || self.has_etcd_database() {
            return Err(self.data.refuse(Reason::NoReeveData));
        }
        Ok(pages.path.clone())
    }
}

impl Entry {
    pub(crate) fn refuse(&self, reason: Reason) -> Refusal {
        Refusal::At(self.path.clone(), reason)
    }

    pub(crate) fn check_readable(&self) -> Result<(), DataDirectoryError> {
        self.error.map_or(Ok(()), |number| {
            let (path, source) = (self.path.clone(), io::Error::from_raw_os_error(number));
            Err(DataDirectoryError::Unusable { path, source })
        })
    }
}
