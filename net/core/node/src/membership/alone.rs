//! `--force-new-cluster`: after a permanent loss of quorum, one member continues alone with its own data.

use super::change::{MemberAction, MemberChange};
use crate::NodeError;
use reeve_engine::command::RequestId;
use reeve_engine::disk::Disk;
use reeve_engine::members::{MemberRecord, MemberTable};
use reeve_engine::wal::{Entry as LogEntry, HardState, Record, Replay, Wal};
use reeve_raft::{ChangeKind, ConfigurationChange, Entry, EntryKind, MemberId, Recovered};
use std::collections::BTreeSet;

/// Removes all other members by appending removal entries in a new term. These and all earlier entries are marked committed,
/// because the earlier ones may have been acknowledged to a client. Does nothing if there is no other member.
///
/// # Errors
/// [`NodeError`].
pub(crate) fn force_new_cluster(
    own_id: MemberId,
    table: &MemberTable,
    recovered: &mut Recovered,
    wal: &mut Wal,
    disk: &mut impl Disk,
) -> Result<(), NodeError> {
    let configuration = &recovered.configuration;
    let mut others: BTreeSet<MemberId> = configuration.members().collect();
    others.extend(table.members.keys());
    let mut is_learner = configuration.is_learner(own_id);
    for_each_change(wal, disk, recovered.applied + 1, |change| {
        others.insert(change.member);
        is_learner |= change.member == own_id && change.kind == ChangeKind::AddLearner;
    })?;
    others.remove(&own_id);
    if others.is_empty() {
        return Ok(());
    }
    let promotion = is_learner.then_some((own_id, MemberAction::Promote));
    let removals = others.into_iter().map(|id| (id, MemberAction::Remove));
    let term = recovered.hard_state.term + 1;
    let mut index = wal.last_index();
    for (member, action) in promotion.into_iter().chain(removals) {
        index += 1;
        let change = MemberChange {
            member,
            request: RequestId::default(),
            action,
        };
        recovered.entries.push(Entry {
            index,
            term,
            kind: EntryKind::Configuration,
            data: change.to_configuration_change().to_bytes(),
        });
        if let Some(entry) = recovered.entries.last() {
            wal.append(Record::Entry(LogEntry {
                index,
                term,
                kind: entry.kind.to_byte(),
                data: entry.data.clone(),
            }))?;
        }
    }
    recovered.hard_state.term = term;
    recovered.hard_state.vote = Some(own_id);
    recovered.hard_state.commit = index;
    wal.append(Record::HardState(HardState {
        term,
        vote: own_id,
        commit: index,
    }))?;
    Ok(())
}

/// The peers of `own_id` in the latest configuration in the Raft log, committed or not. They may have entries that this member
/// missed. `table` is the membership at index `applied`.
///
/// # Errors
/// [`NodeError`].
pub fn last_known_others(
    own_id: MemberId,
    mut table: MemberTable,
    applied: u64,
    wal: &mut Wal,
    disk: &mut impl Disk,
) -> Result<Vec<MemberRecord>, NodeError> {
    let members = &mut table.members;
    for_each_change(wal, disk, applied + 1, |change| {
        // An invalid change is rejected when it is applied.
        let Ok(change) = MemberChange::from_configuration_change(change) else {
            return;
        };
        match change.action {
            MemberAction::Add { record, .. } => {
                members.insert(change.member, record);
            }
            MemberAction::Remove => {
                members.remove(&change.member);
            }
            MemberAction::Update { peer_urls } => {
                if let Some(member) = members.get_mut(&change.member) {
                    member.peer_urls = peer_urls;
                }
            }
            MemberAction::Promote => {
                if let Some(member) = members.get_mut(&change.member) {
                    member.learner = false;
                }
            }
        }
    })?;
    members.remove(&own_id);
    Ok(table.members.into_values().collect())
}

/// Calls `visit` for each membership change in the WAL from index `first` on.
fn for_each_change(
    wal: &mut Wal,
    disk: &mut dyn Disk,
    first: u64,
    mut visit: impl FnMut(&ConfigurationChange),
) -> Result<(), NodeError> {
    let mut replay = Replay::new(first);
    loop {
        let batch = replay.next_batch(wal, disk)?;
        if batch.is_empty() {
            return Ok(());
        }
        for entry in batch {
            let index = entry.index;
            if entry.kind == EntryKind::Configuration.to_byte() {
                let change = ConfigurationChange::from_bytes(&entry.data);
                visit(&change.map_err(|source| NodeError::UnreadableChange { index, source })?);
            }
        }
    }
}
