//! Applies membership changes to the store and to Raft.

use super::Turn;
use super::storage::Storage;
use crate::apply::Pause;
use crate::membership::{CONFIGURATION_KEY, ChangeOutcome, MemberChange, MembersChanged, validate};
use crate::{CommandResult, NodeError};
use reeve_engine::apply::Applied;
use reeve_engine::btree::{Store, TreeId};
use reeve_engine::members::{remove_member, save_member};
use reeve_engine::pages;
use reeve_raft::{ConfigurationChange, Raft};

/// Whether this is the only member.
pub(super) fn is_alone(raft: &Raft) -> bool {
    (raft.configuration().members()).all(|member| member == raft.id())
}

/// Applies the next entry, which is a membership change. Returns what it has to wait for, if anything.
pub(crate) fn change_members(
    raft: &mut Raft,
    storage: &mut Storage,
    turn: &mut Turn,
) -> Result<Option<Pause>, NodeError> {
    let Some(entry) = storage.pipeline.next_entry() else {
        unreachable!("the next entry must be a membership change");
    };
    let index = entry.index;
    let change = ConfigurationChange::from_bytes(&entry.data)
        .map_err(|source| NodeError::UnreadableChange { index, source })?;
    let requested = MemberChange::from_configuration_change(&change)
        .map_err(|source| NodeError::UnreadableChange { index, source })?;
    let validated = validate(
        storage.pipeline.members(),
        raft.configuration(),
        &change,
        &requested,
    );
    if let Ok(validated) = &validated
        && let Err(error) = write(&mut storage.store, requested.member, validated)
    {
        // No in-memory state has changed yet, so the write is simply repeated after the pause.
        return Pause::from_page_error(error).map(Some);
    }
    let outcome = match validated {
        Ok(validated) => {
            storage
                .pipeline
                .note_member(requested.member, validated.record);
            Ok(validated.configuration)
        }
        Err(refusal) => Err(refusal),
    };
    raft.apply_configuration(outcome.is_ok().then_some(&change));
    storage.pipeline.finish_next(CommandResult {
        request: requested.request,
        outcome: match &outcome {
            Ok(_) => Ok(Applied::MembersChanged),
            Err(refusal) => Err(*refusal),
        },
        exceeded_quota: None,
        took_ms: 0,
    });
    turn.members.push(MembersChanged {
        index,
        change: Some(change),
        outcome,
    });
    Ok(None)
}

/// Writes the effect of a change to the store. Idempotent.
pub(super) fn write(
    store: &mut Store,
    member: u64,
    validated: &ChangeOutcome,
) -> pages::Outcome<()> {
    match &validated.record {
        Some(record) => save_member(store, record)?,
        None => remove_member(store, member)?,
    }
    let row = validated.configuration.to_bytes();
    store.insert(TreeId::Members, CONFIGURATION_KEY, &[], Some(&row), true)
}
