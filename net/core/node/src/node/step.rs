//! Entry points for messages from peers, reads and membership requests.

use super::auth_state::{KIND_AUTH_STATE_REQUEST, KIND_AUTH_STATE_RESPONSE};
use super::corruption_check::{
    DigestRequest, DigestResponse, KIND_DIGEST_REQUEST, KIND_DIGEST_RESPONSE, KIND_LEGACY_REPORT,
    KIND_REPORT, Report,
};
use super::leases::{KIND_LEASE_REQUESTS, KIND_LEASE_RESPONSES};
use super::snapshots::{Ack, KIND_ACK, KIND_PART, Part};
use super::{Node, Turn};
use crate::forwarding::Group;
use crate::membership::{MemberChange, is_readable};
use crate::node_message::open;
use crate::{NodeMessageError, ProposalRefusal};
use bytes::Bytes;
use reeve_engine::command::{Command, CommandError};
use reeve_engine::disk::Disk;
use reeve_raft::{
    Body, ConfigurationChange, EntryKind, MemberId, Message, ProposalId, ReadError, ReadId,
    StepError, TransferError,
};

/// Why a peer's message was dropped without effect. The fault is in the peer or the connection, never in this member.
#[derive(Debug, thiserror::Error)]
pub enum StepRefusal {
    /// The message's sender field does not match its connection.
    #[error("message from member {from:x} claims to be from member {named:x}")]
    Sender {
        /// The member that the connection belongs to.
        from: MemberId,
        /// The sender named in the message.
        named: MemberId,
    },
    /// Raft rejected the message as invalid: a correct peer would never send it.
    #[error(transparent)]
    Consensus(#[from] StepError),
    /// A forwarded command cannot be decoded, so no member could apply it.
    #[error("member {from:x} forwarded an invalid command: {source}")]
    Command {
        /// The sender.
        from: MemberId,
        /// The decoding error.
        source: CommandError,
    },
    /// A node message cannot be decoded.
    #[error("member {from:x} sent an invalid node message: {source}")]
    Parcel {
        /// The sender.
        from: MemberId,
        /// The decoding error.
        source: NodeMessageError,
    },
    /// A forwarded membership change cannot be decoded, so no member could apply it.
    #[error("member {from:x} forwarded an invalid membership change")]
    Change {
        /// The sender.
        from: MemberId,
    },
    /// An entry or a forwarded proposal is too large for this member's WAL.
    #[error("member {from:x} sent an entry that does not fit in the WAL: {source}")]
    Size {
        /// The sender.
        from: MemberId,
        /// The size and the limit.
        source: ProposalRefusal,
    },
    /// A Raft snapshot message arrived. Snapshots must be sent as node messages.
    #[error("member {from:x} sent a snapshot as a Raft message instead of as node messages")]
    Snapshot {
        /// The sender.
        from: MemberId,
    },
}

impl<D: Disk> Node<D> {
    /// Handles a Raft message from the member `from`. Messages may be lost, duplicated, delayed or reordered, but a message that
    /// was sent before this member restarted must never be delivered after the restart.
    ///
    /// Entries for which the disk has no space are dropped as if the network had lost them.
    ///
    /// # Errors
    /// [`StepRefusal`]; the message had no effect.
    pub fn step(&mut self, from: MemberId, message: Message) -> Result<(), StepRefusal> {
        if message.from != from {
            let named = message.from;
            return Err(StepRefusal::Sender { from, named });
        }
        self.check_entry_sizes(&message.body)
            .map_err(|source| StepRefusal::Size { from, source })?;
        match &message.body {
            Body::Snapshot { .. } => return Err(StepRefusal::Snapshot { from }),
            Body::Propose { id, kind, data } => {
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
            }
            _ if !self.has_space_for(&message.body) => return Ok(()),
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
            Ok(self.admit_group(message)?)
        } else if matches!(message.body, Body::Append { .. }) {
            let admitted = self.admit_append(message);
            Ok(admitted.map_or(Ok(()), |message| self.raft.step(message))?)
        } else {
            Ok(self.raft.step(message)?)
        }
    }

    /// Handles a node message (a peer message outside Raft) from the member `from`.
    ///
    /// # Errors
    /// [`StepRefusal`]; the node message had no effect.
    pub fn step_node_message(&mut self, from: MemberId, bytes: &Bytes) -> Result<(), StepRefusal> {
        let refuse = |source| StepRefusal::Parcel { from, source };
        let (kind, body) = open(bytes).map_err(refuse)?;
        match kind {
            KIND_PART => match Part::decode(body.clone()) {
                Ok(part) => self.handle_snapshot_part(from, part),
                Err(source) => {
                    self.handle_unreadable_part(from, &body);
                    return Err(refuse(source));
                }
            },
            KIND_ACK => self.handle_snapshot_ack(from, Ack::decode(body).map_err(refuse)?),
            KIND_LEASE_REQUESTS => self
                .lease_requests
                .handle_requests(&self.raft, from, &body)
                .map_err(refuse)?,
            KIND_LEASE_RESPONSES => self
                .lease_requests
                .handle_responses(&body)
                .map_err(refuse)?,
            KIND_AUTH_STATE_REQUEST => self.auth_confirmations.handle_request(&self.raft, from),
            KIND_AUTH_STATE_RESPONSE => self
                .auth_confirmations
                .handle_response(&body)
                .map_err(refuse)?,
            KIND_DIGEST_REQUEST => {
                self.handle_digest_request(from, &DigestRequest::decode(body).map_err(refuse)?)
            }
            KIND_DIGEST_RESPONSE => {
                self.handle_digest_response(from, &DigestResponse::decode(body).map_err(refuse)?)
            }
            KIND_LEGACY_REPORT => {
                self.handle_report(from, &Report::decode_legacy(body).map_err(refuse)?);
            }
            KIND_REPORT => self.handle_report(from, &Report::decode(body).map_err(refuse)?),
            kind => return Err(refuse(NodeMessageError::Kind(kind))),
        }
        Ok(())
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

    /// Forwards the queued proposals to the leader.
    pub(crate) fn forward_waiting(&mut self, turn: &mut Turn) {
        for Group { id, commands } in self.forwarding.take_groups(self.raft.term()) {
            let forwarded = self.raft.forward(id, EntryKind::Command, commands);
            if forwarded.is_err() {
                turn.refused.extend(self.forwarding.refused(id));
            }
        }
    }

    /// Reports forwarded requests that were lost in a leader change, so that the host proposes them again instead of letting their
    /// clients time out. Call it only after the results of all applied entries have been returned.
    pub(super) fn report_lost_requests(&mut self, turn: &mut Turn) {
        let applied_term = self.pipeline.applier().state().applied_term;
        let lost = self.forwarding.take_lost(applied_term);
        turn.retry_proposals_if(!lost.is_empty());
        turn.refused.extend(lost);
    }

    /// Requests a linearizable read. The ID appears in [`Turn::reads`] once the published root may serve it. It never appears if no
    /// leader is reachable, so the host must time the read out. IDs must be below 2^63.
    ///
    /// # Errors
    /// Too many reads are pending.
    pub fn read(&mut self, id: ReadId) -> Result<(), ReadError> {
        self.raft.read_index(id)
    }

    /// Proposes a membership change, on any member. A later turn returns its result under its request ID, once this member has
    /// applied it, or reports that the leader rejected it. The leader rejects a change while an earlier one is unapplied, so retry
    /// shortly. See also [`Turn::members`].
    ///
    /// # Errors
    /// [`ProposalRefusal`]; nothing was appended to the Raft log.
    pub fn change_member(&mut self, change: &MemberChange) -> Result<(), ProposalRefusal> {
        let entry = change.to_configuration_change();
        let bytes = entry.to_bytes();
        self.check_entry_size(bytes.len())?;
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
        self.check_entry_size(bytes.len())?;
        if self.raft.is_leader() || self.raft.leader().is_none() {
            self.raft.propose_configuration(change)?;
            return Ok(());
        }
        let id = self.forwarding.next_id();
        self.raft
            .forward(id, EntryKind::Configuration, vec![bytes])?;
        Ok(())
    }

    /// Transfers leadership to another voter.
    ///
    /// # Errors
    /// [`TransferError`].
    pub fn transfer_leadership(&mut self, to: MemberId) -> Result<(), TransferError> {
        self.raft.transfer_leadership(to)
    }

    /// Reports that the connection to a member is down, so messages in flight may be lost.
    pub fn peer_unreachable(&mut self, peer: MemberId) {
        self.raft.peer_unreachable(peer);
        self.outgoing.link_lost(peer, &self.options.snapshots);
    }

    /// Reports that a member's connections have closed and a new connection was refused. If that member is the leader, an election
    /// starts at once: see [`Raft::peer_down`](reeve_raft::Raft::peer_down).
    pub fn peer_down(&mut self, peer: MemberId) {
        self.raft.peer_down(peer);
    }

    /// The Raft state machine, for inspection.
    #[must_use]
    pub fn consensus(&self) -> &reeve_raft::Raft {
        &self.raft
    }
}
