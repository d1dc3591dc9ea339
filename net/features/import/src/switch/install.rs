//! Replaces etcd's files with Reeve's once the election is over.

use super::{Switch, threaded_disk};
use crate::election::Stage;
use crate::member_files::create_wal;
use crate::term::restored_term;
use reeve_datadir::failure::Failure;
use reeve_datadir::files::{self, exists};
use reeve_datadir::names::PAGES;
use reeve_engine::pages::create_page_file;
use reeve_engine::wal::{HardState, Record as WalRecord};
use std::path::PathBuf;

impl Switch {
    /// Puts Reeve's files in place. The stage must be [`Stage::Seed`] or [`Stage::Joins`]. Returns the directories in which etcd's
    /// original files are kept.
    pub fn install(self) -> Result<Vec<PathBuf>, Failure> {
        let (layout, pages) = (&self.layout, self.staging().join(PAGES));
        let is_seed = self.report().stage == Stage::Seed;
        assert!(
            is_seed || self.report().stage == Stage::Joins,
            "install requires the stage Seed or Joins"
        );
        let kept = layout.inspect().retire_etcd().run_and_list_kept()?;
        if !is_seed {
            files::remove(&pages)?;
            let identity = [self.report().cluster, self.report().member];
            let created = create_page_file(&mut threaded_disk(&pages)?, &pages, identity);
            created.map_err(|error| Failure::at(&pages, error))?;
        } else if exists(&pages) && !self.status.is_restore {
            self.write_origin()?;
        }
        self.create_wal(is_seed)?;
        if self.status.is_restore {
            layout.mark_restored()?;
        }
        let awaits_promotion = !is_seed && self.report().is_voter();
        let version = &self.status.etcd_version;
        let commit = layout.inspect().commit_import(version, awaits_promotion);
        Ok([commit.run_and_list_kept()?, kept].concat())
    }

    fn create_wal(&self, is_seed: bool) -> Result<(), Failure> {
        let directory = self.layout.reeve_wal();
        let members = self.first_members(&self.status)?;
        let mut disk = threaded_disk(&directory)?;
        create_wal(&mut disk, &directory, self.identity(), |wal| {
            if self.status.is_restore {
                return members.initialize_wal_in_term(wal, restored_term());
            }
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
