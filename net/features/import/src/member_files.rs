//! Offline access to the files in a data directory.

use crate::volume::{DEFAULT_REQUEST_BYTES, Volume};
use reeve_datadir::Reason;
use reeve_datadir::failure::Failure;
use reeve_datadir::files;
use reeve_datadir::layout::{Layout, is_reeve_segment};
use reeve_datadir::names::{MEMBER_LOCK, RESTORED, WAL_LOCK};
use reeve_engine::btree::{OpenedStore, Store, StoreOptions};
use reeve_engine::disk::{Disk as _, FileDisk};
use reeve_engine::mvcc::State;
use reeve_engine::pages::{MappedSource, PageAccessError};
use reeve_engine::wal::{AppendError, Identity, Recovered, Wal, WalError, WalOptions};
use reeve_node::{recover_page_files, usable_checkpoints};
use std::fs::File;
use std::path::{Path, PathBuf};

/// The virtual address space reserved for mapping the page file, the same as in the server.
const MAPPING_BYTES: u64 = 1 << 40;

/// The size of the page cache.
const CACHE_BYTES: u64 = 256 << 20;

/// The cache and reserve sizes for a store that an offline tool opens.
pub fn sizes(pages: &Path) -> StoreOptions {
    StoreOptions {
        reserve_bytes: Volume::of(pages).reserve_bytes(),
        cache_bytes: CACHE_BYTES,
    }
}

fn wal_options(directory: &Path, identity: Identity) -> WalOptions {
    WalOptions {
        segment_bytes: Volume::of(directory).segment_bytes(DEFAULT_REQUEST_BYTES),
        ..WalOptions::new(identity)
    }
}

/// Opens the WAL in `directory`, whichever member it belongs to. `None` if there is none.
pub(crate) fn open_wal(
    disk: &mut FileDisk,
    directory: &Path,
) -> Result<Option<Recovered>, WalError> {
    let identity = Wal::peek(disk, directory)?;
    let open = |identity| Wal::open(disk, directory, wal_options(directory, identity));
    identity.map(open).transpose()
}

/// Creates the disk I/O backend, which uses io_uring if the system allows it.
pub fn disk() -> Result<FileDisk, Failure> {
    FileDisk::for_this_host().map_err(|error| Failure::Arguments(error.to_string()))
}

/// Memory-maps a page file.
pub fn source(path: &Path) -> Result<Box<MappedSource>, Failure> {
    let source = MappedSource::open(path, MAPPING_BYTES);
    Ok(Box::new(source.map_err(|error| Failure::at(path, error))?))
}

/// The files of a stopped member. This value holds their locks.
#[derive(Debug)]
pub struct MemberFiles {
    /// The page file.
    pub pages: PathBuf,
    /// The WAL directory.
    pub log: PathBuf,
    _locks: [File; 2],
}

impl MemberFiles {
    /// Locks the directories as a server does. Replaces the marker of a restored WAL whose segments were moved without it.
    pub fn lock(data_dir: &Path, wal_dir: Option<&Path>) -> Result<Self, Failure> {
        let layout = Layout::new(data_dir, wal_dir);
        let (pages, log) = (layout.inspect().existing_pages()?, layout.reeve_wal());
        if !log.is_dir() {
            return Err(Failure::at(&log, Reason::NoWalDirectory));
        }
        let in_use = "a running server is using this directory: stop it first";
        let locks = [
            lock(layout.member(), MEMBER_LOCK, in_use)?,
            lock(&log, WAL_LOCK, in_use)?,
        ];
        // The server could not open the files that a tool creates as root.
        for path in [layout.member.join(MEMBER_LOCK), log.join(WAL_LOCK)] {
            files::copy_owner(&pages, &path);
        }
        let member = MemberFiles {
            pages,
            log,
            _locks: locks,
        };
        let found = layout.inspect();
        if found.lacks_wal_marker()
            && member
                .has_wal_of_restore(found.never_ran())
                .unwrap_or(false)
        {
            found.mark_wal().run()?;
            files::copy_owner(&member.pages, &member.log.join(RESTORED));
        } else {
            found.check_restored()?;
        }
        Ok(member)
    }

    /// Whether the WAL continues a restored page file. The old cluster's WAL may do that too, but only if it reaches back to the
    /// entries that the restored data replaces.
    fn has_wal_of_restore(&self, never_ran: bool) -> Result<bool, Failure> {
        let mut disk = disk()?;
        let wal = self.open_log(&mut disk)?.wal;
        let opened = self.open_pages(&mut disk, &wal)?;
        let restored_index = state(&opened.store, &self.pages)?.digest.since;
        Ok(
            wal.first_index() > restored_index
                && (!never_ran || wal.last_index() == restored_index),
        )
    }

    /// Opens the WAL as the server does at startup, reading and verifying all of it.
    pub fn open_log(&self, disk: &mut FileDisk) -> Result<Recovered, Failure> {
        let opened = open_wal(disk, &self.log).map_err(|error| Failure::at(&self.log, error));
        // Recovery from a crash can create a segment.
        for name in files::names(&self.log)?
            .iter()
            .filter(|name| is_reeve_segment(name))
        {
            files::copy_owner(&self.pages, &self.log.join(name));
        }
        opened?.ok_or_else(|| Failure::at(&self.log, "no WAL found"))
    }

    /// Opens the page file as the server does. Fails unless the WAL continues its newest readable checkpoint.
    pub fn open_pages(&self, disk: &mut FileDisk, wal: &Wal) -> Result<OpenedStore, Failure> {
        recover_page_files(disk, wal, &self.pages)
            .map_err(|error| Failure::at(&self.pages, error))?;
        let source = source(&self.pages)?;
        let opened = Store::open(
            disk,
            &self.pages,
            source,
            &sizes(&self.pages),
            usable_checkpoints(wal),
        );
        opened.map_err(|error| Failure::at(&self.pages, error))
    }
}

/// Loads the store's state (its revision and applied index), reading pages from disk as needed.
pub fn state(store: &Store, path: &Path) -> Result<State, Failure> {
    loop {
        match State::load(store) {
            Ok(state) => return Ok(state),
            Err(PageAccessError::NeedPages(faults)) => {
                let loaded = store.space().load_pages(&faults);
                loaded.map_err(|corruption| Failure::at(path, corruption))?;
            }
            Err(error) => return Err(Failure::at(path, error)),
        }
    }
}

/// Creates a WAL with the records that `append` adds, and seals it as a clean shutdown does.
pub fn create_wal(
    disk: &mut FileDisk,
    path: &Path,
    identity: Identity,
    append: impl FnOnce(&mut Wal) -> Result<(), AppendError>,
) -> Result<(), Failure> {
    let with_path = |error: &dyn std::fmt::Display| Failure::at(path, error);
    let log =
        Wal::open(disk, path, wal_options(path, identity)).map_err(|error| with_path(&error))?;
    let mut wal = log.wal;
    append(&mut wal).map_err(|error| with_path(&error))?;
    wal.seal();
    let mut completions = Vec::new();
    while !wal.is_sealed() {
        wal.pump(disk).map_err(|error| with_path(&error))?;
        disk.wait(&mut completions);
        for completion in completions.drain(..) {
            let result = wal.on_completion(disk, completion);
            result.map_err(|error| with_path(&error))?;
        }
    }
    wal.close(disk);
    Ok(())
}

/// Locks a directory through the lock file `name` in it, as the server does.
pub fn lock(directory: &Path, name: &str, in_use: &str) -> Result<File, Failure> {
    let path = directory.join(name);
    let file = reeve_datadir::lock::open(&path).map_err(|error| Failure::at(&path, error))?;
    reeve_datadir::lock::acquire(file, &path, in_use)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::new_store::NewStore;
    use reeve_engine::pages::create_page_file;
    use reeve_engine::wal::{Record, SnapshotPoint};

    #[test]
    fn an_interrupted_snapshot_installation_is_completed() {
        let data = tempfile::tempdir().unwrap();
        let [snap, wal] = ["member/snap", "member/wal"].map(|name| data.path().join(name));
        let (mut disk, installed) = (disk().unwrap(), snap.join("db.snapshot-2-7"));
        for directory in [&snap, &wal] {
            std::fs::create_dir_all(directory).unwrap();
        }
        for file in [&snap.join("db"), &installed] {
            create_page_file(&mut disk, file, [1, 1]).unwrap();
        }
        NewStore::open(&mut disk, &installed)
            .unwrap()
            .finish((7, 2))
            .unwrap();
        let point = SnapshotPoint {
            index: 7,
            term: 2,
            data: "\x01db.snapshot-2-7".into(),
        };
        let identity = Identity {
            cluster_id: 1,
            member_id: 1,
        };
        create_wal(&mut disk, &wal, identity, |wal| {
            wal.append(Record::SnapshotPoint(point)).map(drop)
        })
        .unwrap();

        let files = MemberFiles::lock(data.path(), None).unwrap();
        let log = files.open_log(&mut disk).unwrap();
        let opened = files.open_pages(&mut disk, &log.wal).unwrap();
        assert_eq!(opened.checkpoint.applied_index, 7);
    }
}
