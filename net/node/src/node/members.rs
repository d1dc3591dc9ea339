//! Changes of the members, from the log into the store.

use super::{Node, Turn};
use crate::apply::Pause;
use crate::membership::{CONFIGURATION_KEY, ChangeOutcome, MemberChange, MembersChanged, validate};
use crate::{CommandResult, NodeError};
use reeve_engine::apply::Applied;
use reeve_engine::btree::{Store, TreeId};
use reeve_engine::disk::Disk;
use reeve_engine::members::{MemberTable, remove_member, save_member};
use reeve_engine::pages;
use reeve_raft::{ConfigurationChange, ConfigurationState};

impl<D: Disk> Node<D> {
    /// Voters and learners, as of the applied entries. Empty on a member that joins and has not heard of the others yet.
    #[must_use]
    pub fn members(&self) -> &ConfigurationState {
        self.raft.configuration()
    }

    /// The members with their names and addresses, the ids that were removed, and the cluster version, as of the applied
    /// entries. Changes are told in [`Turn::members`], but for names, client URLs and version.
    #[must_use]
    pub fn member_records(&self) -> &MemberTable {
        self.pipeline.members()
    }

    /// Whether this member was removed from the cluster. It has no part in it any more, and its log is of no use.
    #[must_use]
    pub fn is_removed(&self) -> bool {
        let removed = &self.member_records().removed;
        removed.contains(&self.options.member_id)
    }

    /// Applies the next entry, which changes the members. Answers what that has to wait for, if anything.
    pub(crate) fn change_members(&mut self, turn: &mut Turn) -> Result<Option<Pause>, NodeError> {
        let Some(entry) = self.pipeline.next_entry() else {
            unreachable!("the pipeline has paused before a configuration entry");
        };
        let index = entry.index;
        let change = ConfigurationChange::from_bytes(&entry.data)
            .map_err(|source| NodeError::UnreadableChange { index, source })?;
        let requested = MemberChange::from_configuration_change(&change)
            .map_err(|source| NodeError::UnreadableChange { index, source })?;
        let validated = validate(
            self.pipeline.members(),
            self.raft.configuration(),
            &change,
            &requested,
        );
        if let Ok(validated) = &validated
            && let Err(stop) = write(&mut self.store, requested.member, validated)
        {
            // Nothing was noted yet: the same is written again when the pages are there.
            return Pause::from_stop(stop).map(Some);
        }
        let outcome = match validated {
            Ok(validated) => {
                self.pipeline
                    .note_member(requested.member, validated.record);
                Ok(validated.configuration)
            }
            Err(refusal) => Err(refusal),
        };
        self.raft
            .apply_configuration(outcome.is_ok().then_some(&change));
        self.pipeline.finish_next(CommandResult {
            request: requested.request,
            outcome: match &outcome {
                Ok(_) => Ok(Applied::MembersChanged),
                Err(refusal) => Err(*refusal),
            },
            took_ms: 0,
        });
        turn.members.push(MembersChanged {
            index,
            change: Some(change),
            outcome,
        });
        Ok(None)
    }
}

/// Writes what a change comes to. May be repeated.
fn write(store: &mut Store, member: u64, validated: &ChangeOutcome) -> pages::Outcome<()> {
    match &validated.record {
        Some(record) => save_member(store, record)?,
        None => remove_member(store, member)?,
    }
    let row = validated.configuration.to_bytes();
    store.insert(TreeId::Members, CONFIGURATION_KEY, &[], Some(&row), true)
}
