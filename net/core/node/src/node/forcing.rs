//! The entries with which a member continues from a log that may have lost its tail: after `--force-new-cluster`, or as a copy.
//!
//! The lost tail may have reset lease checkpoints, so all of them are reset. The resets are ordinary entries, which are written
//! together with the removals of the other members. They are therefore durable before the flag is spent, and later members apply them.

use super::forced_jump::{self, ForcedJump};
use super::internal_commands::InternalCommands;
use super::recovery::{load_leases, recover_log};
use super::version::CLUSTER_VERSION;
use crate::prefetch::with_pages;
use crate::{NodeError, membership};
use bytes::Bytes;
use reeve_engine::btree::Store;
use reeve_engine::command::{LeaseCheckpoint, MAX_LEASE_CHECKPOINTS};
use reeve_engine::disk::Disk;
use reeve_engine::jump::Jump;
use reeve_engine::lease::LessorOptions;
use reeve_engine::members::MemberTable;
use reeve_engine::mvcc::State;
use reeve_engine::wal::{Entry as LogEntry, HardState, Record, Replay, Wal};
use reeve_raft::{Entry, EntryKind, Recovered};
use std::collections::BTreeSet;

/// Durably removes all other members, like [`NodeOptions::force_new_cluster`](crate::NodeOptions::force_new_cluster), and makes
/// [`Node::start`](super::Node::start) raise the revision. Changes nothing if an interrupted start has done this
/// already, or if the log is empty. Blocks.
///
/// # Errors
/// [`NodeError`].
pub fn force_with_jump(
    jump: Jump,
    wal: &mut Wal,
    store: &Store,
    disk: &mut impl Disk,
) -> Result<(), NodeError> {
    let Some(mut recovered) = extensible_log(wal, store, disk)? else {
        return Ok(());
    };

    // These records form one group commit, so a crash leaves all of them or none. If the resets overflow it, the flag is still
    // unspent after a crash, and the next start appends the rest.
    force_new_cluster(&mut recovered, wal, store, disk)?;
    forced_jump::record(jump, recovered.hard_state.term + 1, wal, disk)
}

/// Whether a forced cluster would remove other voters, which may have committed writes that this member lacks. Blocks.
///
/// # Errors
/// [`NodeError`].
pub fn has_other_voters(
    wal: &mut Wal,
    store: &Store,
    disk: &mut impl Disk,
) -> Result<bool, NodeError> {
    let state = with_pages(store.space(), || State::load(store))?;
    let table = with_pages(store.space(), || MemberTable::load(store))?;
    let own_id = wal.identity().member_id;
    let others = membership::last_known_others(own_id, table, state.applied_index, wal, disk)?;

    // A store that was just imported from etcd lists the other voters as learners.
    let is_new_import = wal.last_index() == state.digest.since;
    Ok(others.iter().any(|member| !member.learner || is_new_import))
}

/// Durably resets the lease checkpoints of a member whose files may be a copy, unless it has peers. Blocks.
///
/// # Errors
/// [`NodeError`].
pub fn reset_copied_checkpoints(
    wal: &mut Wal,
    store: &Store,
    disk: &mut impl Disk,
) -> Result<(), NodeError> {
    let Some(mut recovered) = extensible_log(wal, store, disk)? else {
        return Ok(());
    };
    if !member_changes(&recovered, wal, store, disk)?.is_empty() {
        return Ok(());
    }

    let last_index = wal.last_index();
    force_new_cluster(&mut recovered, wal, store, disk)?;
    if wal.last_index() > last_index {
        forced_jump::flush(wal, disk)?;
    }
    Ok(())
}

/// The recovered log, unless it is empty or ends with a jump entry, which must stay the last one.
fn extensible_log(
    wal: &mut Wal,
    store: &Store,
    disk: &mut impl Disk,
) -> Result<Option<Recovered>, NodeError> {
    let recovered = recover_log(wal, disk, store, 0)?;
    let is_extensible = wal.last_index() > 0 && ForcedJump::pending(wal, &recovered).is_none();
    Ok(is_extensible.then_some(recovered))
}

/// Appends the removals of all other members, and the resets of all lease checkpoints.
pub(super) fn force_new_cluster(
    recovered: &mut Recovered,
    wal: &mut Wal,
    store: &Store,
    disk: &mut impl Disk,
) -> Result<(), NodeError> {
    let resets = checkpoint_resets(recovered.applied, wal, store, disk)?;
    let changes = member_changes(recovered, wal, store, disk)?;
    append_committed(EntryKind::Configuration, changes, recovered, wal)?;
    append_committed(EntryKind::Command, resets, recovered, wal)
}

/// Appends the entries in a new term, if there are any. These and all earlier entries are marked committed, because the earlier ones
/// may have been acknowledged to a client.
fn append_committed(
    kind: EntryKind,
    entries: Vec<Bytes>,
    recovered: &mut Recovered,
    wal: &mut Wal,
) -> Result<(), NodeError> {
    if entries.is_empty() {
        return Ok(());
    }

    // The term comes first, because many entries can span several group commits.
    let (term, vote) = (recovered.hard_state.term + 1, wal.identity().member_id);
    let commit = recovered.hard_state.commit;
    wal.append(Record::HardState(HardState { term, vote, commit }))?;
    for data in entries {
        let index = wal.last_index() + 1;
        wal.append(Record::Entry(LogEntry {
            index,
            term,
            kind: kind.to_byte(),
            data: data.clone(),
        }))?;
        recovered.entries.push(Entry {
            index,
            term,
            kind,
            data,
        });
    }

    let commit = wal.last_index();
    recovered.hard_state.term = term;
    recovered.hard_state.vote = Some(vote);
    recovered.hard_state.commit = commit;
    wal.append(Record::HardState(HardState { term, vote, commit }))?;
    Ok(())
}

fn member_changes(
    recovered: &Recovered,
    wal: &mut Wal,
    store: &Store,
    disk: &mut impl Disk,
) -> Result<Vec<Bytes>, NodeError> {
    let table = with_pages(store.space(), || MemberTable::load(store))?;
    membership::changes_to_be_alone(wal.identity().member_id, &table, recovered, wal, disk)
}

/// The commands that reset the checkpoints in the store and in the entries after `applied`. A cluster that has never written a
/// checkpoint gets none, so it keeps its command format.
fn checkpoint_resets(
    applied: u64,
    wal: &mut Wal,
    store: &Store,
    disk: &mut impl Disk,
) -> Result<Vec<Bytes>, NodeError> {
    let lessor = load_leases(LessorOptions::default(), store)?;
    let has_checkpoint = |id: &i64| lessor.stored_checkpoint(*id).is_some();
    let mut ids: BTreeSet<i64> = lessor.ids().filter(has_checkpoint).collect();

    let mut replay = Replay::new(applied + 1);
    loop {
        let batch = replay.next_batch(wal, disk)?;
        if batch.is_empty() {
            break;
        }
        let commands = (batch.iter()).filter(|entry| entry.kind == EntryKind::Command.to_byte());
        for checkpoint in commands.flat_map(|entry| LeaseCheckpoint::all_in(&entry.data)) {
            if checkpoint.seconds > 0 {
                ids.insert(checkpoint.id);
            } else {
                ids.remove(&checkpoint.id);
            }
        }
    }

    let resets: Vec<_> = ids.into_iter().map(LeaseCheckpoint::reset).collect();
    let mut commands = InternalCommands::default();
    let encode = |batch| commands.encode_lease_checkpoints(CLUSTER_VERSION, batch);
    Ok(resets.chunks(MAX_LEASE_CHECKPOINTS).map(encode).collect())
}
