//! Fills a simulated disk from a snapshot file, with the steps of a plain `reeveutl snapshot restore`.

use super::directory::Files;
use super::disk::{MAX_FILE_BYTES, PAGES, open_wal, store_sizes};
use crate::options::Options;
use reeve_engine::btree::Store;
use reeve_engine::disk::{Access, Disk, FileDisk};
use reeve_engine::jump::JumpState;
use reeve_engine::pages::{MappedSource, create_page_file};
use reeve_engine::wal::Identity;
use reeve_import::contents::import_database;
use reeve_import::new_store::NewStore;
use reeve_import::snapshot_file::SnapshotFile;
use reeve_import::{lineage, restored_term};
use reeve_node::{MemberRecord, RestoredMembers};
use reeve_simulated_disk::SimulatedDevice;
use std::error::Error;
use std::path::Path;
use std::{fs, thread};

const CLUSTER_ID: u64 = 1;

/// The files of the member with this ID in a cluster of `members`, and the snapshot's revision.
pub(crate) fn restore_disk(
    snapshot: &[u8],
    member_id: u64,
    members: &[MemberRecord],
    options: &Options,
) -> Result<(Files, i64), Box<dyn Error>> {
    let members = RestoredMembers::new(members.to_vec())?;
    let identity = Identity {
        cluster_id: CLUSTER_ID,
        member_id,
    };

    // The import needs real files. On another thread, it uses neither the run's clock nor its random numbers.
    let import = || page_file(snapshot, &members, identity, options).map_err(|e| e.to_string());
    let imported = thread::scope(|scope| scope.spawn(import).join());
    let (pages, revision) = imported.map_err(|_| "the import has panicked")??;

    let device = SimulatedDevice::new();
    device.write_file(Path::new(PAGES), &pages);
    create_wal(&mut device.attach(), &members, identity, options)?;
    let others = Vec::new();
    Ok((Files { device, others }, revision))
}

/// The bytes of the restored page file, and its revision. They do not depend on the host, because the sizes are the run's.
fn page_file(
    snapshot: &[u8],
    members: &RestoredMembers,
    identity: Identity,
    options: &Options,
) -> Result<(Vec<u8>, i64), Box<dyn Error>> {
    let directory = tempfile::tempdir()?;
    let [input, pages] = ["snapshot", "pages"].map(|name| directory.path().join(name));
    fs::write(&input, snapshot)?;
    let file = SnapshotFile::open(&input)?;

    let mut disk = FileDisk::new(Access::Threads)?;
    create_page_file(&mut disk, &pages, [identity.cluster_id, identity.member_id])?;
    let source = Box::new(MappedSource::open(&pages, MAX_FILE_BYTES)?);
    let opened = Store::open(&mut disk, &pages, source, &store_sizes(options), |_| true)?;
    let mut store = NewStore::of(&mut disk, &pages, opened);

    let imported = import_database(&file, &mut store, members, 0, &mut |_| {})?;
    store.change(|store| JumpState::Due.save(store))?;
    lineage::inherit(&mut store, &file, lineage::read(&file)?)?;
    store.finish(members.applied())?;
    Ok((fs::read(&pages)?, imported.revision))
}

fn create_wal(
    disk: &mut impl Disk,
    members: &RestoredMembers,
    identity: Identity,
    options: &Options,
) -> Result<(), Box<dyn Error>> {
    let mut wal = open_wal(disk, options, identity, 0)?.wal;
    members.initialize_wal_in_term(&mut wal, restored_term())?;
    wal.seal();

    let mut completions = Vec::new();
    while !wal.is_sealed() {
        wal.pump(disk)?;
        disk.wait(&mut completions);
        for completion in completions.drain(..) {
            wal.on_completion(disk, completion)?;
        }
    }
    wal.close(disk);
    Ok(())
}
