//! Replaces etcd's files with Reeve's once the election is over.

use super::{Switch, threaded_disk};
use crate::election::Stage;
use crate::failure::Failure;
use crate::files::{self, at, exists};
use crate::layout::{Layout, PENDING_PROMOTION, WAL, etcd_segment_name, is_reeve_segment};
use crate::member_files::{PAGES, create_wal};
use crate::volume::{DEFAULT_REQUEST_BYTES, Volume};
use reeve_engine::pages::create_page_file;
use reeve_engine::wal::{HardState, Record as WalRecord};
use rustix::fs::{Access, AtFlags, CWD, accessat};
use std::path::{Path, PathBuf};

const ORIGINALS: &str = "etcd-original";

/// The file that `member/snap/db` is or links to. A hard link to a relative symbolic link would dangle.
pub(super) fn real_database(layout: &Layout) -> Result<PathBuf, Failure> {
    let database = layout.database();
    database.canonicalize().map_err(at(&database))
}

/// The checks that a migration can move the files of a data directory.
pub(super) trait Renames {
    fn check_renames(&self) -> Result<(), Failure>;
    fn try_renames(&self) -> Result<(), Failure>;
    fn keeps_etcd_wal_inside(&self, wal: &Path) -> bool;
}

impl Renames for Layout {
    /// Checks that an in-place migration can move etcd's files and create Reeve's, as the current user. Modifies nothing.
    fn check_renames(&self) -> Result<(), Failure> {
        let (snap, wal) = (self.snap(), self.etcd_wal());
        if !wal.exists() {
            let what = "no such directory: pass --wal-dir if etcd uses that flag";
            return Err(Failure::at(&wal, what));
        }
        for directory in [&self.member, &snap, &wal] {
            let access = Access::READ_OK | Access::WRITE_OK | Access::EXEC_OK;
            accessat(CWD, directory, access, AtFlags::EACCESS).map_err(|error| {
                let what = format!("the import must rename files in this directory: {error}");
                Failure::at(directory, what)
            })?;
        }
        if !files::can_rename_between(&snap, &self.member) {
            let what = "this directory is on another file system than member/, so etcd's database cannot be kept: move member/ \
                        there as a whole, or copy the data with `reeveutl migrate --from`";
            return Err(Failure::at(&snap, what));
        }
        let database = real_database(self)?;
        if !files::can_rename_between(database.parent().unwrap_or(&snap), &self.member) {
            let what = "this is a symbolic link to another file system, and Reeve's data would not be stored there: move the file \
                        here, or copy the data with `reeveutl migrate --from`";
            return Err(Failure::at(&self.database(), what));
        }
        let needed = 2 * Volume::of(&wal).segment_bytes(DEFAULT_REQUEST_BYTES);
        let is_separate = !files::can_rename_between(&wal, &self.member);
        match files::free_bytes(&wal) {
            Some(free) if is_separate && free < needed => {
                let (needed, free) = (needed.div_ceil(1 << 20), free >> 20);
                let what = format!(
                    "not enough disk space: Reeve's WAL needs {needed} MiB in addition to etcd's, and {free} MiB are free"
                );
                Err(Failure::at(&wal, what))
            }
            _ => Ok(()),
        }
    }

    /// Like [`Renames::check_renames`], but also links the database and renames a file of its own, as the migration will. etcd may
    /// be running.
    fn try_renames(&self) -> Result<(), Failure> {
        self.check_renames()?;
        let link = self.member.join("reeve.trial");
        files::remove(&link)?;
        std::fs::hard_link(real_database(self)?, &link).map_err(|error| {
            let what = format!("the import must create a hard link to this file: {error}");
            Failure::at(&self.database(), what)
        })?;
        files::remove(&link)?;
        let wal = self.etcd_wal();
        try_rename(&self.snap(), &self.member)?;
        let is_separate = self.keeps_etcd_wal_inside(&wal);
        try_rename(&wal, if is_separate { &wal } else { &self.member })
    }

    /// Whether etcd's segments stay in a subdirectory of this WAL directory, because it may be on another file system.
    fn keeps_etcd_wal_inside(&self, wal: &Path) -> bool {
        wal != self.member.join(WAL) || !files::can_rename_between(wal, &self.member)
    }
}

/// Moves a new file from the directory `from` to a new subdirectory of `to`, and removes both.
fn try_rename(from: &Path, to: &Path) -> Result<(), Failure> {
    let (file, directory) = (from.join("reeve.trial"), to.join("reeve.trial.d"));
    let tried = files::create(&file)
        .and_then(|_| files::create_directory(&directory))
        .and_then(|()| std::fs::rename(&file, directory.join("file")).map_err(at(&file)));
    let removed = files::remove(&file).and(files::remove(&directory));
    tried.and(removed)
}

impl Switch {
    /// Puts Reeve's files in place. The stage must be [`Stage::Seed`] or [`Stage::Joins`]. Returns the directories in which etcd's
    /// original files are kept.
    pub fn install(self) -> Result<Vec<PathBuf>, Failure> {
        let (layout, staging) = (&self.layout, self.staging());
        let is_seed = self.report().stage == Stage::Seed;
        assert!(
            is_seed || self.report().stage == Stage::Joins,
            "install requires the stage Seed or Joins"
        );
        let mut kept_directories = Vec::new();
        files::move_entries(&layout.snap(), &staging.join("snap"), |name| name != "db")?;
        for wal in [layout.member.join(WAL), layout.etcd_wal()] {
            if layout.keeps_etcd_wal_inside(&wal) {
                kept_directories.extend(files::keep_inside(&wal, "etcd", is_etcd_wal_file)?);
            } else {
                files::move_entries(&wal, &staging.join(WAL), is_etcd_wal_file)?;
            }
        }
        // The fence must stay until the import is complete, so the page file moves to `snap/db` when the member starts.
        let installed_pages = layout.member.join(PAGES);
        let pages = staging.join(PAGES);
        if !is_seed {
            files::remove(&pages)?;
            if !exists(&installed_pages) {
                let identity = [self.report().cluster, self.report().member];
                let mut disk = threaded_disk(&installed_pages)?;
                let created = create_page_file(&mut disk, &installed_pages, identity);
                created.map_err(|error| Failure::at(&installed_pages, error))?;
            }
        } else if exists(&pages) {
            self.write_origin()?;
            files::rename(&pages, &installed_pages)?;
        }
        self.create_wal(is_seed)?;
        if !is_seed && self.report().is_voter() {
            files::replace(&layout.member.join(PENDING_PROMOTION), b"")?;
        }
        files::replace(
            &layout.imported_version(),
            self.status.etcd_version.as_bytes(),
        )?;
        kept_directories.insert(0, files::keep_as(&staging, ORIGINALS)?);
        Ok(kept_directories)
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
        let members = self.first_members(&self.status)?;
        let mut disk = threaded_disk(&directory)?;
        create_wal(&mut disk, &directory, self.identity(), |wal| {
            if is_seed {
                return members.initialize_wal(wal);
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
    etcd_segment_name(segment).is_some() || ["0.tmp", "1.tmp"].contains(&name)
}
