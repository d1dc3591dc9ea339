//! Imports a directory that `etcdutl snapshot restore` has written. The result equals that of `reeveutl` for the same snapshot, so
//! the member needs no election, and the hosts of one restore may use either tool.

use super::{Switch, threaded_disk};
use crate::contents::{bump_of_restore, import_database, import_without_bump};
use crate::election::{Imported, Stage};
use crate::lineage;
use crate::new_store::NewStore;
use crate::settings;
use reeve_datadir::failure::Failure;
use reeve_datadir::files;
use reeve_datadir::names::PAGES;
use reeve_engine::jump::JumpState;

impl Switch {
    /// Whether etcd's files were restored from a snapshot, and no leader has added to them. False once the directory is fenced.
    #[must_use]
    pub fn is_unused_restore(&self) -> bool {
        self.source
            .as_ref()
            .is_some_and(|source| source.is_unused_restore)
    }

    /// Whether the database has a cluster identity, which only Reeve writes.
    pub fn is_from_reeve(&self) -> Result<bool, Failure> {
        let Some(source) = &self.source else {
            return Ok(false);
        };
        Ok(lineage::read(&source.file)?.identity != 0)
    }

    /// Imports an unused restore and fences the directory, after which [`Switch::install`] can run. `progress` is called with the size of
    /// each record. Returns the revision.
    pub fn import_restore(&mut self, progress: &mut dyn FnMut(u64)) -> Result<i64, Failure> {
        assert!(self.is_unused_restore(), "the WAL's entries would be lost");
        // The restore may have run without the member's `--wal-dir`.
        files::create_directory(&self.layout.etcd_wal())?;
        let source = self.prepare_import()?;
        self.status.is_restore = true;
        let members = self.first_members(&self.status)?;
        let pages = self.staging().join(PAGES);
        let mut disk = threaded_disk(&pages)?;
        let mut store = NewStore::create(&mut disk, &pages, self.identity())?;
        settings::write(&mut store, &settings::read(&source.file)?)?;
        let summary = match bump_of_restore(&source.file)? {
            Some(_) => import_without_bump(&source.file, &mut store, &members, progress)?,
            None => import_database(&source.file, &mut store, &members, 0, progress)?,
        };
        let mut inherited = lineage::read(&source.file)?;
        inherited.is_drill = false;
        lineage::inherit(&mut store, &source.file, inherited)?;
        store.change(|store| JumpState::Due.save(store))?;
        store.finish(members.applied())?;
        self.set_imported(Imported::Complete)?;
        self.advance(Stage::Seed)?;
        Ok(summary.revision)
    }
}
