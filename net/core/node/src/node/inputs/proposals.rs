//! The commands and membership changes that this member proposes.

use crate::membership::MemberChange;
use crate::node::Node;
use crate::node::entry_size::check_entry_size;
use crate::node::wal_space::Origin;
use crate::{AuthStamp, ProposalRefusal};
use bytes::Bytes;
use reeve_engine::disk::Disk;
use reeve_raft::{ConfigurationChange, EntryKind};

impl<D: Disk> Node<D> {
    /// Proposes an encoded command. A later turn returns its result under its request ID, once this member has applied it, or
    /// reports its rejection. A follower forwards the command to the leader in the next turn.
    ///
    /// # Errors
    /// [`ProposalRefusal`]; nothing was appended to the Raft log.
    pub fn propose(&mut self, command: Bytes) -> Result<(), ProposalRefusal> {
        check_entry_size(&self.storage.wal, command.len())?;
        if (self.auto_compaction.by_space).holds(&command, &self.storage) {
            return Err(ProposalRefusal::AwaitsRoom);
        }

        if self.raft.is_leader() {
            self.admit_and_propose(command, Origin::Clients)?;
        } else if self.raft.leader().is_none() {
            self.raft.propose(command)?;
        } else {
            self.forwarding.add(command);
        }
        Ok(())
    }

    /// Like [`propose`](Self::propose), but the command is appended only if the auth state has not changed after `stamp`. Returns
    /// false if this member refuses the command, for any reason. A refusal by the leader appears in
    /// [`Turn::refused`](crate::Turn::refused). In both cases, confirm the auth state and authorize the request again.
    #[must_use]
    pub fn propose_stamped(&mut self, command: Bytes, stamp: AuthStamp) -> bool {
        if self.raft.is_leader() {
            return self.leases.appended.accepts(&self.raft, stamp)
                && self.propose(command).is_ok();
        }

        let may_forward = self.raft.leader().is_some()
            && check_entry_size(&self.storage.wal, command.len()).is_ok()
            && !(self.auto_compaction.by_space).holds(&command, &self.storage);
        if may_forward {
            self.forwarding.add_stamped(command, stamp);
        }
        may_forward
    }

    /// Returns the index of the entry.
    pub(in crate::node) fn admit_and_propose(
        &mut self,
        command: Bytes,
        origin: Origin,
    ) -> Result<u64, ProposalRefusal> {
        let (storage, checkpoints) = (&mut self.storage, &mut self.checkpoints);
        let commands = std::slice::from_ref(&command);
        let demand = (self.admission).admit(commands, origin, &self.raft, storage, checkpoints)?;
        let point = self.time_marks.propose(&mut self.raft, command)?;
        self.admission.reserve(point.index, demand);
        Ok(point.index)
    }

    /// Proposes a membership change, on any member. A later turn returns its result under its request ID, once this member has
    /// applied it, or reports that the leader rejected it. The leader rejects a change while an earlier one is unapplied, so retry
    /// shortly. See also [`Turn::members`](crate::Turn::members).
    ///
    /// # Errors
    /// [`ProposalRefusal`]; nothing was appended to the Raft log.
    pub fn change_member(&mut self, change: &MemberChange) -> Result<(), ProposalRefusal> {
        let entry = change.to_configuration_change();
        let bytes = entry.to_bytes();
        check_entry_size(&self.storage.wal, bytes.len())?;
        if self.raft.is_leader() || self.raft.leader().is_none() {
            self.raft.propose_configuration(&entry)?;
            return Ok(());
        }
        let id = self.forwarding.register(change.request, self.raft.term());
        self.raft
            .forward(id, EntryKind::Configuration, vec![bytes])?;
        Ok(())
    }

    /// Like [`change_member`](Self::change_member), but takes a raw Raft configuration change, which needs no member record or
    /// request ID.
    ///
    /// # Errors
    /// [`ProposalRefusal`]; nothing was appended to the Raft log.
    pub fn propose_members(&mut self, change: &ConfigurationChange) -> Result<(), ProposalRefusal> {
        let bytes = change.to_bytes();
        check_entry_size(&self.storage.wal, bytes.len())?;
        if self.raft.is_leader() || self.raft.leader().is_none() {
            self.raft.propose_configuration(change)?;
            return Ok(());
        }
        let id = self.forwarding.next_id();
        self.raft
            .forward(id, EntryKind::Configuration, vec![bytes])?;
        Ok(())
    }
}
