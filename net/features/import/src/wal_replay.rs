//! Applies a member's WAL to its store offline.

use crate::export::write_database;
use crate::member_files::{disk, open_wal, sizes, source};
use crate::new_store::NewStore;
use crate::version::Version;
use reeve_datadir::failure::Failure;
use reeve_engine::apply::Applier;
use reeve_engine::btree::Store;
use reeve_engine::disk::FileDisk;
use reeve_engine::members::{MemberRecord, MemberTable, save_member};
use reeve_engine::mvcc::State;
use reeve_engine::wal::{Replay, Wal, WalError};
use reeve_node::{last_known_others, usable_checkpoints};
use reeve_raft::EntryKind;
use std::path::Path;

/// What a WAL has added to a page file.
#[derive(Clone, Copy, Debug)]
pub struct Replayed {
    /// The revision of the page file's checkpoint.
    pub from_revision: i64,
    /// The revision after the replay.
    pub revision: i64,
    /// The number of replayed entries.
    pub entries: u64,
    /// The number of later entries, which the member did not know to be committed.
    pub unconfirmed_entries: u64,
}

/// Why a WAL cannot be replayed.
#[derive(Debug, thiserror::Error)]
pub enum UnusableWal {
    /// There are no segments.
    #[error("it has no segments")]
    Empty,
    /// The WAL has other IDs or terms, or lacks the entries after the checkpoint.
    #[error("it does not continue the page file")]
    Unrelated,
    /// A checksum is wrong or a segment is missing.
    #[error("it is corrupt, or was changing while it was copied")]
    Corrupt,
}

/// Writes an etcd database with the last checkpoint of a page file and the committed entries that follow it in `wal`. Opening the
/// two may change them, so they should be copies. If the WAL is unusable, nothing is written.
pub fn replay_to_database(
    pages: &Path,
    wal_path: &Path,
    database: &Path,
) -> Result<Result<Replayed, UnusableWal>, Failure> {
    let (mut wal_disk, mut store_disk) = (disk()?, disk()?);
    let mut wal = match open_wal(&mut wal_disk, wal_path) {
        Ok(Some(log)) => log.wal,
        Ok(None) => return Ok(Err(UnusableWal::Empty)),
        Err(WalError::Damaged(_)) => return Ok(Err(UnusableWal::Corrupt)),
        Err(WalError::WrongIdentity { .. }) => return Ok(Err(UnusableWal::Unrelated)),
        Err(error) => return Err(Failure::at(wal_path, error)),
    };
    let opened = Store::open(
        &mut store_disk,
        pages,
        source(pages)?,
        &sizes(pages),
        |_| true,
    );
    let opened = opened.map_err(|error| Failure::at(pages, error))?;
    if !usable_checkpoints(&wal)(&opened.checkpoint) {
        return Ok(Err(UnusableWal::Unrelated));
    }

    let mut store = NewStore::of(&mut store_disk, pages, opened);
    store.keep_checkpoints();
    let before = store.read(State::load)?;
    let members = load_members(&mut store, (&mut wal, &mut wal_disk), wal_path)?;

    // The WAL learns of a commit only with the next entry. A single voter commits whatever is durable.
    let own_id = wal.identity().member_id;
    let is_other_voter = |member: &MemberRecord| member.id != own_id && !member.learner;
    let committed = if members.iter().any(is_other_voter) {
        wal.hard_state().commit
    } else {
        wal.last_index()
    };
    let (applier, _) = replay(&mut store, (&mut wal, &mut wal_disk), committed, wal_path)?;

    write_database(&mut store, database, Version::NEWEST)?;
    let after = applier.state();
    Ok(Ok(Replayed {
        from_revision: before.revision,
        revision: after.revision,
        entries: after.applied_index - before.applied_index,
        unconfirmed_entries: wal.last_index() - after.applied_index,
    }))
}

/// The members in the latest configuration of the Raft log. They are added to the store, because the commands in the WAL name them.
pub(crate) fn load_members(
    store: &mut NewStore<'_>,
    (wal, disk): (&mut Wal, &mut FileDisk),
    wal_path: &Path,
) -> Result<Vec<MemberRecord>, Failure> {
    let applied = store.read(State::load)?.applied_index;
    // No member has the ID 0, so this one is among the others.
    let latest = last_known_others(0, store.read(MemberTable::load)?, applied, wal, disk);
    let latest = latest.map_err(|error| Failure::at(wal_path, error))?;

    for record in &latest {
        store.change(|store| save_member(store, record))?;
    }
    Ok(latest)
}

/// Applies the commands that the store lacks, up to the index `last`. Also returns whether there were membership changes, which it
/// skips.
pub(crate) fn replay(
    store: &mut NewStore<'_>,
    (wal, disk): (&mut Wal, &mut FileDisk),
    last: u64,
    wal_path: &Path,
) -> Result<(Applier, bool), Failure> {
    let mut applier = store.read(Applier::open)?;
    let mut replay = Replay::new(applier.state().applied_index + 1);
    let mut has_membership_change = false;
    loop {
        let batch = replay.next_batch(wal, disk);
        let mut batch = batch.map_err(|error| Failure::at(wal_path, error))?;
        batch.retain(|entry| entry.index <= last);
        if batch.is_empty() {
            store.change(|store| applier.save(store))?;
            return Ok((applier, has_membership_change));
        }

        for entry in batch {
            match EntryKind::from_byte(entry.kind) {
                Some(EntryKind::Command) => {
                    store.apply(&mut applier, (entry.index, entry.term), &entry.data)?;
                }
                Some(kind) => {
                    has_membership_change |= kind == EntryKind::Configuration;
                    applier.skip(entry.index, entry.term);
                }
                None => {
                    let what =
                        "an entry was written by a newer release: use that release's reeveutl";
                    return Err(Failure::at(wal_path, what));
                }
            }
        }
    }
}
