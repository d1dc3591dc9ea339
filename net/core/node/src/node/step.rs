//! Entry points for messages from peers, proposals, reads and membership requests.

use super::Node;
use super::auth_state::{KIND_AUTH_STATE_REQUEST, KIND_AUTH_STATE_RESPONSE};
use super::corruption_check::{
    DigestRequest, DigestResponse, KIND_DIGEST_REQUEST, KIND_DIGEST_RESPONSE, KIND_LEGACY_REPORT,
    KIND_REPORT, Report,
};
use super::entry_size::{check_entry_size, check_entry_sizes};
use super::full_disk::has_space_for;
use super::leases::{
    KIND_LEASE_REQUESTS, KIND_LEASE_RESPONSES, KIND_STAMP_REFUSALS, KIND_STAMPED_LEASE_REQUESTS,
    LeaseRequest, TooManyLeaseRequests,
};
use super::progress::{
    KIND_DELIVERY_QUERY, KIND_DELIVERY_REPORT, KIND_RANK_QUERY, KIND_RANK_REPORT,
    KIND_TRANSFER_NOTICE,
};
use super::snapshots::{Ack, KIND_ACK, KIND_PART, KIND_PROBE_REPORT, Part, ProbeReport};
use super::wal_space::Origin;
use crate::membership::{MemberChange, is_readable};
use crate::node_message::open;
use crate::{AuthStamp, NodeMessageError, ProposalRefusal};
use bytes::Bytes;
use reeve_engine::command::{Command, CommandError, LEASE_CHECKPOINT_FORMAT};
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
    pub fn step(&mut self, from: MemberId, mut message: Message) -> Result<(), StepRefusal> {
        if message.from != from {
            let named = message.from;
            return Err(StepRefusal::Sender { from, named });
        }
        check_entry_sizes(&self.storage.wal, &message.body)
            .map_err(|source| StepRefusal::Size { from, source })?;
        self.progress.delivery.note_message(&self.raft, &message);
        self.leases.requests.note_message(&self.raft, from);
        self.defer_entries_after_jump(&mut message);
        match &mut message.body {
            Body::Snapshot { .. } => return Err(StepRefusal::Snapshot { from }),
            Body::Propose { id, kind, data } => {
                let stamp = AuthStamp::take_from(data);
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

    /// Reports that part of a large message has arrived from a member, so that a slow link is not mistaken for a broken one.
    #[doc(hidden)]
    pub fn message_is_arriving(&mut self, from: MemberId) {
        self.progress.delivery.note_arrival(&self.raft, from);
    }

    /// Reports the number of page loads that the host has completed, if any further one is outstanding. Call it before each tick.
    #[doc(hidden)]
    pub fn report_page_loads(&mut self, completed: Option<u64>) {
        self.progress.page_loads = completed;
    }

    /// Reports which peers the host is connected to. Call it before each tick.
    #[doc(hidden)]
    pub fn report_connections(&mut self, is_connected: impl Fn(MemberId) -> bool) {
        let raft = &self.raft;
        let voters = raft.configuration().voters().iter().copied();
        let others = voters.filter(|id| *id != raft.id() && Some(*id) != raft.leader());
        let unreachable: Vec<MemberId> = others.filter(|id| !is_connected(*id)).collect();
        self.progress.delivery.unreachable_voters = unreachable.len();
        self.progress.ranks.host.unreachable_voters = unreachable;
    }

    /// Reports whether the host is still reading the store into the page cache. Call it before each tick.
    #[doc(hidden)]
    pub fn report_warm_up(&mut self, is_warming_up: bool) {
        self.progress.ranks.host.is_warming_up = is_warming_up;
    }

    /// Reports that the host has begun to shut down. In a cluster with leader ranks, this member then declines the leadership.
    #[doc(hidden)]
    pub fn report_shutdown(&mut self) {
        self.progress.ranks.begin_shutdown(&mut self.raft);
    }

    /// Handles a node message (a peer message outside Raft) from the member `from`.
    ///
    /// # Errors
    /// [`StepRefusal`]; the node message had no effect.
    pub fn step_node_message(&mut self, from: MemberId, bytes: &Bytes) -> Result<(), StepRefusal> {
        let handled = self.dispatch_node_message(from, bytes);
        handled.map_err(|source| StepRefusal::Parcel { from, source })
    }

    fn dispatch_node_message(
        &mut self,
        from: MemberId,
        bytes: &Bytes,
    ) -> Result<(), NodeMessageError> {
        let (raft, storage) = (&mut self.raft, &self.storage);
        let (checks, pipeline) = (&mut self.corruption_checks, &storage.pipeline);
        let delivery = &mut self.progress.delivery;
        let (kind, body) = open(bytes)?;
        match kind {
            KIND_PART => {
                let part = Part::decode(body.clone())
                    .inspect_err(|_| self.incoming.handle_unreadable_part(from, &body))?;
                delivery.note_arrival(raft, from);
                (self.incoming).handle_part(from, part, raft, storage, &self.options);
            }
            KIND_ACK => {
                let ack = Ack::decode(body)?;
                delivery.note_parts(from, ack.accepted_parts);
                self.outgoing.handle_ack(raft, from, ack);
            }
            KIND_PROBE_REPORT => self
                .outgoing
                .handle_report(from, ProbeReport::decode(&body)?),
            KIND_DELIVERY_QUERY => delivery.handle_query(raft, from, &body),
            KIND_DELIVERY_REPORT => delivery.handle_report(from),
            KIND_RANK_QUERY | KIND_RANK_REPORT | KIND_TRANSFER_NOTICE => {
                (self.progress.ranks).handle_message(raft, from, kind, &body)?;
            }
            KIND_LEASE_REQUESTS | KIND_STAMPED_LEASE_REQUESTS => {
                let appended = &self.leases.appended;
                (self.leases.requests).handle_requests(raft, appended, from, kind, &body)?;
            }
            KIND_STAMP_REFUSALS => self.leases.requests.handle_refusals(&body)?,
            KIND_LEASE_RESPONSES => self.leases.requests.handle_responses(&body)?,
            KIND_AUTH_STATE_REQUEST => self.reads.auth.handle_request(raft, from),
            KIND_AUTH_STATE_RESPONSE => self.reads.auth.handle_response(&body)?,
            KIND_DIGEST_REQUEST => {
                checks.handle_digest_request(raft, from, &DigestRequest::decode(body)?)
            }
            KIND_DIGEST_RESPONSE => {
                checks.handle_digest_response(raft, from, &DigestResponse::decode(body)?)
            }
            KIND_LEGACY_REPORT => {
                checks.handle_report(raft, pipeline, from, &Report::decode_legacy(body)?)
            }
            KIND_REPORT => checks.handle_report(raft, pipeline, from, &Report::decode(body)?),
            kind => return Err(NodeMessageError::Kind(kind)),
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

    /// Proposes an encoded command. A later turn returns its result under its request ID, once this member has applied it, or
    /// reports its rejection. A follower forwards the command to the leader in the next turn.
    ///
    /// # Errors
    /// [`ProposalRefusal`]; nothing was appended to the Raft log.
    pub fn propose(&mut self, command: Bytes) -> Result<(), ProposalRefusal> {
        check_entry_size(&self.storage.wal, command.len())?;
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
    /// [`Turn::refused`](super::Turn::refused). In both cases, confirm the auth state and authorize the request again.
    #[doc(hidden)]
    #[must_use]
    pub fn propose_stamped(&mut self, command: Bytes, stamp: AuthStamp) -> bool {
        if self.raft.is_leader() {
            return self.leases.appended.accepts(&self.raft, stamp)
                && self.propose(command).is_ok();
        }

        let may_forward = self.raft.leader().is_some()
            && self.leases.requests.may_send_stamps(&self.raft)
            && check_entry_size(&self.storage.wal, command.len()).is_ok();
        if may_forward {
            self.forwarding.add_stamped(command, stamp);
        }
        may_forward
    }

    /// Returns the index of the entry.
    fn admit_and_propose(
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

    /// Proposes a group of forwarded commands if they are admitted.
    pub(super) fn step_group(&mut self, message: Message) -> Result<(), StepError> {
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

    /// Proposes a batch of revokes for expired leases. Call it after an `exchange`, so that all grants and revocations in the log
    /// are known.
    pub(super) fn expire_leases(&mut self, now_ms: u64, turn: &mut super::Turn) {
        for id in self.leases.take_expired(self.raft.applied_index(), now_ms) {
            // A revoke names only the ID, so it would end the new lease.
            if self.leases.appended.may_replace(&self.raft, id) {
                self.leases.revoke_rejected(id, true, now_ms);
                continue;
            }

            turn.work_left = true;
            let command = self.leases.encode_revoke(id, self.raft.term());
            match self.admit_and_propose(command.clone(), Origin::Expiry) {
                Ok(index) => self.leases.revoke_proposed(index),
                Err(ProposalRefusal::Consensus(_))
                    if self.options.planted.lets_old_leaders_expire() =>
                {
                    self.forwarding.add(command);
                }
                Err(refusal) => {
                    let is_transient =
                        refusal == ProposalRefusal::AwaitsRoom && !self.storage.is_disk_full();
                    self.leases.revoke_rejected(id, is_transient, now_ms);
                }
            }
        }
    }

    /// Proposes a batch of lease checkpoints. Call it after an `exchange`, so that all grants and revocations in the log are known.
    pub(super) fn checkpoint_leases(&mut self, now_ms: u64, turn: &mut super::Turn) {
        if self.agreed_format() < LEASE_CHECKPOINT_FORMAT {
            return;
        }
        let may_scan = !self.storage.is_disk_full();
        if let Some((command, batch)) = self.leases.due_checkpoints(&self.raft, may_scan, now_ms) {
            // After a rejection, whatever ends its cause starts another turn.
            let Ok(index) = self.admit_and_propose(command, Origin::Expiry) else {
                return;
            };
            self.leases.checkpoints.note_proposed(index, &batch);
            turn.work_left = true;
        }
        turn.work_left |= may_scan && self.leases.checkpoints.can_scan(now_ms);
    }

    /// Submits a lease request. The response appears in [`Turn::lease_responses`](super::Turn::lease_responses) under `host_request_id`. There is no response if
    /// no leader is reachable or the revoke of an expired lease cannot be committed, so the host must time the request out.
    ///
    /// # Errors
    /// Too many requests are pending.
    pub fn submit_lease_request(
        &mut self,
        host_request_id: u64,
        request: LeaseRequest,
    ) -> Result<(), TooManyLeaseRequests> {
        self.submit_stamped_lease_request(host_request_id, request, None)
    }

    /// Like [`submit_lease_request`](Self::submit_lease_request), but the request is served only if the auth state has not changed
    /// after `stamp`. Otherwise its ID appears in [`take_refused_lease_requests`](Self::take_refused_lease_requests).
    ///
    /// # Errors
    /// Too many requests are pending.
    #[doc(hidden)]
    pub fn submit_stamped_lease_request(
        &mut self,
        host_request_id: u64,
        request: LeaseRequest,
        stamp: Option<AuthStamp>,
    ) -> Result<(), TooManyLeaseRequests> {
        self.leases.requests.submit(host_request_id, request, stamp)
    }

    /// Withdraws the pending lease requests whose IDs are no longer awaited, so that a client that has given up renews nothing.
    pub fn retain_lease_requests(&mut self, is_awaited: impl Fn(u64) -> bool) {
        self.leases.requests.retain(is_awaited);
    }

    /// Takes the IDs of the lease requests that were refused for their stamps. Call it after each turn.
    #[doc(hidden)]
    pub fn take_refused_lease_requests(&mut self) -> Vec<u64> {
        self.leases.requests.take_refused()
    }

    /// Like [`read`](Self::read), but `id` is returned as soon as the published root is known to contain every change to users,
    /// roles and the auth-enabled flag that was committed before this call. Keys and leases may still be stale.
    ///
    /// # Errors
    /// Too many reads are already pending.
    pub fn confirm_auth_state(&mut self, id: ReadId) -> Result<(), ReadError> {
        self.raft.read_index(id)?;
        self.reads.auth.add(id);
        Ok(())
    }

    /// Requests a linearizable read. The ID appears in [`Turn::reads`](super::Turn::reads) once the published root may serve it. It never appears if no
    /// leader is reachable, so the host must time the read out. IDs must be below 2^63.
    ///
    /// # Errors
    /// Too many reads are pending.
    pub fn read(&mut self, id: ReadId) -> Result<(), ReadError> {
        self.raft.read_index(id)
    }

    /// Proposes a membership change, on any member. A later turn returns its result under its request ID, once this member has
    /// applied it, or reports that the leader rejected it. The leader rejects a change while an earlier one is unapplied, so retry
    /// shortly. See also [`Turn::members`](super::Turn::members).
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

    /// Transfers leadership to another voter, which keeps it for ten minutes even if a voter has a better leader rank.
    ///
    /// # Errors
    /// [`TransferError`].
    pub fn transfer_leadership(&mut self, to: MemberId) -> Result<(), TransferError> {
        self.progress.ranks.transfer_on_request(&mut self.raft, to)
    }

    /// Reports that the connection to a member is down, so messages in flight may be lost.
    pub fn peer_unreachable(&mut self, peer: MemberId) {
        self.raft.peer_unreachable(peer);
        self.outgoing.link_lost(peer);
    }

    /// Reports that a member's connections have closed and a new connection was refused. If that member is the leader, an election
    /// starts at once: see [`Raft::peer_down`](reeve_raft::Raft::peer_down).
    pub fn peer_down(&mut self, peer: MemberId) {
        self.raft.peer_down(peer);
    }
}
