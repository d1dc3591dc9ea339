//! Collects the applied entries for the host's journal.

use bytes::Bytes;
use reeve_engine::apply::{Applier, ApplyTask};
use reeve_engine::command::TimeMark;

/// A Raft entry that was applied.
#[derive(Clone, Debug)]
pub struct AppliedEntry {
    /// The Raft index of the entry.
    pub index: u64,
    /// The Raft term of the entry.
    pub term: u64,
    /// Whether the entry holds a command. Only commands have marks.
    pub is_command: bool,
    /// The time mark of the command, if it has one.
    pub mark: Option<TimeMark>,
    /// The state digest after the entry.
    pub digest: u64,
    /// The store's revision after the entry.
    pub revision: i64,
    /// A hash of the changes that the entry has made to keys.
    pub key_changes_hash: u64,
    /// The user of a command that succeeded.
    pub user: Bytes,
    /// A command that succeeded and can change more than keys. Parsing every put again would slow down the sequencer.
    pub command: Option<Bytes>,
}

/// The entries that the host has not taken yet. Nothing is collected for a host that never takes any.
#[derive(Debug, Default)]
pub(crate) struct AppliedEntries(Option<Vec<AppliedEntry>>);

impl AppliedEntries {
    /// Records the entry that `applier` has just finished. `command` is its command, if it has one.
    pub(crate) fn record(
        &mut self,
        applier: &mut Applier,
        command: Option<&ApplyTask>,
        has_succeeded: bool,
    ) {
        let key_changes_hash = applier.take_key_changes_hash();
        if let Some(entries) = &mut self.0 {
            let (state, task) = (applier.state(), command.filter(|_| has_succeeded));
            entries.push(AppliedEntry {
                index: state.applied_index,
                term: state.applied_term,
                is_command: command.is_some(),
                mark: command.and_then(ApplyTask::time_mark),
                digest: state.digest.value,
                revision: state.revision,
                key_changes_hash,
                user: task.map(ApplyTask::user).cloned().unwrap_or_default(),
                command: task.and_then(ApplyTask::command_unless_kv).cloned(),
            });
        }
    }

    pub(crate) fn take(&mut self) -> std::vec::Drain<'_, AppliedEntry> {
        self.0.get_or_insert_default().drain(..)
    }
}
