//! Applies membership changes to the store and to Raft.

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
    /// The voters and learners as of the applied index. Empty on a joining member until it has applied the first entries or a
    /// snapshot.
    #[must_use]
    pub fn members(&self) -> &ConfigurationState {
        self.raft.configuration()
    }

    /// The member records, the removed IDs and the cluster version, as of the applied index. [`Turn::members`] reports all changes
    /// except those to names, client URLs and the version.
    #[must_use]
    pub fn member_records(&self) -> &MemberTable {
        self.pipeline.members()
    }

    /// Whether this is the only member.
    #[must_use]
    pub fn is_alone(&self) -> bool {
        let own = self.options.member_id;
        let configuration = self.raft.configuration();
        configuration.members().all(|member| member == own)
    }

    /// Whether this member was removed from the cluster. If so, it can no longer take part in the cluster and its data is obsolete.
    #[must_use]
    pub fn is_removed(&self) -> bool {
        let removed = &self.member_records().removed;
        removed.contains(&self.options.member_id)
    }

    /// Applies the next entry, which is a membership change. Returns what it has to wait for, if anything.
    pub(crate) fn change_members(&mut self, turn: &mut Turn) -> Result<Option<Pause>, NodeError> {
        let Some(entry) = self.pipeline.next_entry() else {
            unreachable!("the next entry must be a membership change");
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
            && let Err(error) = write(&mut self.store, requested.member, validated)
        {
            // No in-memory state has changed yet, so the write is simply repeated after the pause.
            return Pause::from_page_error(error).map(Some);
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

/// Writes the effect of a change to the store. Idempotent.
fn write(store: &mut Store, member: u64, validated: &ChangeOutcome) -> pages::Outcome<()> {
    match &validated.record {
        Some(record) => save_member(store, record)?,
        None => remove_member(store, member)?,
    }
    let row = validated.configuration.to_bytes();
    store.insert(TreeId::Members, CONFIGURATION_KEY, &[], Some(&row), true)
}
