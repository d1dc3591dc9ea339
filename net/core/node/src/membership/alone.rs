//! `--force-new-cluster`: after a permanent loss of quorum, one member continues alone with its own data.

use super::change::{MemberAction, MemberChange};
use crate::NodeError;
use bytes::Bytes;
use reeve_engine::command::RequestId;
use reeve_engine::disk::Disk;
use reeve_engine::members::{MemberRecord, MemberTable};
use reeve_engine::wal::{Replay, Wal};
use reeve_raft::{ChangeKind, ConfigurationChange, EntryKind, MemberId, Recovered};
use std::collections::BTreeSet;

/// The configuration entries that leave this member as the only voter. Empty if no other member is in `table` or in the unapplied log.
///
/// # Errors
/// [`NodeError`].
pub(crate) fn changes_to_be_alone(
    own_id: MemberId,
    table: &MemberTable,
    recovered: &Recovered,
    wal: &mut Wal,
    disk: &mut impl Disk,
) -> Result<Vec<Bytes>, NodeError> {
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
        return Ok(Vec::new());
    }

    let promotion = is_learner.then_some((own_id, MemberAction::Promote));
    let removals = others.into_iter().map(|id| (id, MemberAction::Remove));
    let encode = |(member, action)| {
        let change = MemberChange {
            member,
            request: RequestId::default(),
            action,
        };
        change.to_configuration_change().to_bytes()
    };
    Ok(promotion.into_iter().chain(removals).map(encode).collect())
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
