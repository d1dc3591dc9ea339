//! Replaces etcd's files with Reeve's once the election is over.

use super::{Switch, threaded_disk};
use crate::election::Stage;
use crate::failure::Failure;
use crate::files::{self, exists};
use crate::layout::{PENDING_PROMOTION, etcd_segment_name, is_reeve_segment};
use crate::member_files::{PAGES, create_wal};
use reeve_engine::wal::{HardState, Record as WalRecord};
use std::path::PathBuf;

const ORIGINALS: &str = "etcd-original";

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
        files::move_entries(
            &layout.member.join("wal"),
            &staging.join("wal"),
            is_etcd_wal_file,
        )?;
        if let Some(wal_dir) = &layout.wal_dir {
            // `--wal-dir` is usually on another file system, so etcd's WAL files are kept in a subdirectory of it.
            let wal_staging = wal_dir.join("etcd-original.new");
            files::move_entries(wal_dir, &wal_staging, is_etcd_wal_file)?;
            if exists(&wal_staging) {
                kept_directories.push(files::keep_as(&wal_staging, "etcd-original-wal")?);
            }
        }
        let pages = staging.join(PAGES);
        if !is_seed {
            files::remove(&pages)?;
        } else if exists(&pages) {
            self.write_origin()?;
            files::rename(&pages, &layout.member.join(PAGES))?;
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
