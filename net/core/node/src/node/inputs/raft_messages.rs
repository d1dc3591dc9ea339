//! Raft messages from peers, including the proposals that they forward.

use super::StepRefusal;
use crate::membership::is_readable;
use crate::node::Node;
use crate::node::entry_size::check_entry_sizes;
use crate::node::full_disk::has_space_for;
use crate::proposal::Proposal;
use reeve_engine::command::Command;
use reeve_engine::disk::Disk;
use reeve_raft::{Body, EntryKind, MemberId, Message, ProposalId, StepError};

impl<D: Disk> Node<D> {
    /// Handles a Raft message from the member `from`. Messages may be lost, duplicated, delayed or reordered, but a message that
    /// was sent before this member restarted must never be delivered after the restart.
    ///
    /// Entries for which the disk has no space are dropped as if the network had lost them.
    ///
    /// # Errors
    /// [`StepRefusal`]; the message had no effect.
    pub fn step(&mut self, from: MemberId, mut message: Message) -> Result<(), StepRefusal> {
        if message.from != from {
            let named = message.from;
            return Err(StepRefusal::Sender { from, named });
        }

        check_entry_sizes(&self.storage.wal, &message.body)
            .map_err(|source| StepRefusal::Size { from, source })?;

        self.progress.delivery.note_message(&self.raft, &message);
        self.leases.answering.note_message(&self.raft, from);

        match &mut message.body {
            Body::Snapshot { .. } => return Err(StepRefusal::Snapshot { from }),
            Body::Propose { id, kind, data } => {
                let Proposal { stamp, commands } = Proposal::decode(std::mem::take(data));
                *data = commands;
                if *kind == EntryKind::Command {
                    let unreadable = data.iter().find_map(|data| Command::parse(data).err());
                    if let Some(source) = unreadable {
                        return Err(StepRefusal::Command { from, source });
                    }
                }
                if *kind == EntryKind::Configuration && !data.iter().all(is_readable) {
                    return Err(StepRefusal::Change { from });
                }

                if self.is_duplicate(message.term, from, *id) {
                    return Ok(());
                }
                if stamp.is_some_and(|stamp| !self.leases.appended.accepts(&self.raft, stamp)) {
                    self.raft.refuse(from, *id);
                    return Ok(());
                }
            }
            body if !has_space_for(&self.storage, body) => return Ok(()),
            _ => {}
        }

        let holds_commands = matches!(
            message.body,
            Body::Propose {
                kind: EntryKind::Command,
                ..
            }
        );
        if holds_commands {
            Ok(self.step_group(message)?)
        } else if matches!(message.body, Body::Append { .. }) {
            Ok((self.admission).step_append(message, &mut self.raft, &mut self.storage)?)
        } else {
            Ok(self.raft.step(message)?)
        }
    }

    /// Whether a forwarded group may have been accepted or rejected before. If so, it must be dropped silently.
    fn is_duplicate(&mut self, term: u64, from: MemberId, id: ProposalId) -> bool {
        let leads = self.raft.is_leader() && term == self.raft.term();
        // Groups from non-members are never accepted, so they need no tracking. A removed member never rejoins.
        let is_member = self.raft.configuration().contains(from);
        let is_duplicate = if leads && is_member {
            !self.dedup.is_new(term, from, id)
        } else {
            self.dedup.may_be_accepted(term, from, id)
        };
        is_duplicate && !self.options.planted.accepts_duplicates()
    }

    /// Proposes a group of forwarded commands if they are admitted.
    pub(in crate::node) fn step_group(&mut self, message: Message) -> Result<(), StepError> {
        let (raft, storage) = (&mut self.raft, &mut self.storage);
        let admitted = (self.admission).admit_group(message, raft, storage, &mut self.checkpoints);
        let Some((message, demand)) = admitted else {
            return Ok(());
        };
        let before = self.raft.last_point().index;
        self.time_marks.step(&mut self.raft, message)?;
        let last = self.raft.last_point().index;
        if last > before {
            self.admission.reserve(last, demand);
        }
        Ok(())
    }
}
