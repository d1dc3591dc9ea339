//! The leader's side of replication: proposals, append messages, responses and the commit index.

use std::sync::Arc;

use bytes::Bytes;

use super::{LeaderState, Raft, Requests};
use crate::config::Config;
use crate::entry::{Entry, EntryKind, LogPoint};
use crate::error::{LogReadError, ProposeError, StepError};
use crate::log::Log;
use crate::message::{Body, Message, Report};
use crate::output::{LogRead, LogReadPurpose, PeerPhase, Role};
use crate::planted::PlantedBug;
use crate::progress::Progress;
use crate::quorum;
use crate::{MemberId, ProposalId};

impl Raft {
    /// Appends a command on the leader and returns its index and term. If an entry of another term is committed at that index, the
    /// command is lost. If the leader changes before any entry is committed at that index, the outcome is unknown.
    ///
    /// # Errors
    /// [`ProposeError`]; nothing was appended.
    pub fn propose(&mut self, data: Bytes) -> Result<LogPoint, ProposeError> {
        self.check_proposal(data.len() as u64 + crate::ENTRY_OVERHEAD)?;
        Ok(self.append(EntryKind::Command, data))
    }

    /// Forwards proposals to the leader, without a delivery guarantee. A rejection appears as `id` in
    /// [`Output::refused`](crate::Output::refused); the application learns of success when it applies the entries.
    ///
    /// # Errors
    /// [`ProposeError::NotLeader`] if this member is the leader (use [`propose`](Self::propose)) or knows no leader.
    pub fn forward(
        &mut self,
        id: ProposalId,
        kind: EntryKind,
        data: Vec<Bytes>,
    ) -> Result<(), ProposeError> {
        match (self.role, self.leader) {
            (Role::Follower, Some(leader)) => {
                self.send(leader, Body::Propose { id, kind, data });
                Ok(())
            }
            (_, leader) => Err(ProposeError::NotLeader { leader }),
        }
    }

    /// Rejects the group of proposals `id` that a member has forwarded, when the application cannot accept it. The message must
    /// then not be passed to [`step`](Self::step).
    pub fn refuse(&mut self, from: MemberId, id: ProposalId) {
        self.send(from, Body::ProposeRefused { id });
    }

    pub(super) fn handle_proposal(
        &mut self,
        from: MemberId,
        id: ProposalId,
        kind: EntryKind,
        data: Vec<Bytes>,
    ) {
        let size = data
            .iter()
            .map(|data| data.len() as u64 + crate::ENTRY_OVERHEAD)
            .sum();
        let is_accepted = self.configuration.contains(from)
            && match kind {
                EntryKind::Configuration => match <[Bytes; 1]>::try_from(data) {
                    Ok([data]) => self.propose_encoded_change(data).is_ok(),
                    Err(_) => false,
                },
                EntryKind::Command | EntryKind::Empty => {
                    let accepted = self.check_proposal(size).is_ok();
                    if accepted {
                        for data in data {
                            self.append(EntryKind::Command, data);
                        }
                    }
                    accepted
                }
            };
        if !is_accepted {
            self.send(from, Body::ProposeRefused { id });
        }
    }

    /// Whether a proposal of `size` bytes may be appended now.
    pub(super) fn check_proposal(&self, size: u64) -> Result<(), ProposeError> {
        if self.role != Role::Leader {
            return Err(ProposeError::NotLeader {
                leader: self.leader,
            });
        }
        if let Some(transfer) = &self.leading.transfer {
            return Err(ProposeError::Transferring { to: transfer.to });
        }
        if self.is_leaving() {
            return Err(ProposeError::Leaving);
        }
        let bytes = self.waiting_bytes();
        let limit = self.config.max_uncommitted_bytes;
        if bytes > 0 && bytes + size > limit {
            return Err(ProposeError::TooManyUncommitted { bytes, limit });
        }
        Ok(())
    }

    /// Bytes of entries that are uncommitted, not delivered to the application, or not yet on this member's disk (a quorum can
    /// commit without it). Entries that were evicted before this member became leader are not counted.
    fn waiting_bytes(&self) -> u64 {
        let last_released = self.apply.applying_index.min(self.writes.durable_index());
        self.log.bytes(last_released + 1, self.log.last_index())
    }

    /// Appends an entry of the current term.
    pub(super) fn append(&mut self, kind: EntryKind, data: Bytes) -> LogPoint {
        assert!(self.role == Role::Leader, "only a leader may append");
        let entry = Entry {
            term: self.hard.term,
            index: self.log.last_index() + 1,
            kind,
            data,
        };
        let point = entry.point();
        self.apply.appended(&entry);
        self.log.push(entry);
        point
    }

    /// Whether an entry of the leader's own term is committed, so that its commit index covers everything that earlier leaders
    /// committed.
    pub(super) fn is_term_committed(&self) -> bool {
        self.role == Role::Leader && self.hard.commit >= self.leading.term_start
    }

    /// Commits the entries that are durable on a majority, provided that the last of them is of the current term (Raft paper,
    /// section 5.4.2). This member's disk counts like any other (thesis, section 10.2.1).
    pub(super) fn advance_commit(&mut self) {
        let LeaderState {
            progress, scratch, ..
        } = &mut self.leading;
        scratch.clear();
        for voter in self.configuration.voters() {
            scratch.push(match progress.get(voter) {
                Some(progress) => progress.matched,
                None if *voter == self.config.id => self.writes.durable_index(),
                None => unreachable!("the leader has no progress for a voter"),
            });
        }
        // A removed leader is not a voter, so it does not count itself.
        let agreed = quorum::quorum_value(scratch);
        let own_term = self.log.term(agreed) == Some(self.hard.term);
        if own_term || self.planted(PlantedBug::CommitOfOldTerm) {
            self.commit_to(agreed);
        }
    }

    pub(super) fn handle_acknowledgement(
        &mut self,
        from: MemberId,
        index: u64,
    ) -> Result<(), StepError> {
        if index > self.log.last_index() {
            return Err(StepError::Malformed {
                from,
                what: "acknowledged index is beyond the log",
            });
        }
        let start = self.log.start().index;
        let Some(progress) = self.leading.progress.get_mut(&from) else {
            return Ok(());
        };
        if progress.acknowledged(index, start) {
            self.advance_commit();
            self.continue_transfer();
        }
        Ok(())
    }

    pub(super) fn handle_rejection(&mut self, from: MemberId, previous: u64, hint: LogPoint) {
        let agreed = self.log.last_with_term_up_to(hint.index, hint.term).index;
        if let Some(progress) = self.leading.progress.get_mut(&from) {
            progress.rejected(previous, agreed);
        }
    }

    pub(super) fn handle_heartbeat_response(
        &mut self,
        from: MemberId,
        round: u64,
        commit: u64,
        matched: u64,
        report: Report,
    ) {
        let round = round.min(self.reads.last_round());
        let Some(progress) = self.leading.progress.get_mut(&from) else {
            return;
        };
        progress.resume(matched, self.log.last_index());
        progress.sent_commit = progress.sent_commit.min(commit);
        progress.known_commit = progress.known_commit.max(commit);
        progress.round = progress.round.max(round);

        self.handle_report(from, (report == Report::Given).then_some(round), commit);
        self.confirm_rounds();
        self.finish_leaving();
    }

    /// Reports that the connection to a peer is down, so messages in flight may be lost.
    pub fn peer_unreachable(&mut self, peer: MemberId) {
        if let Some(progress) = self.leading.progress.get_mut(&peer)
            && progress.phase() == PeerPhase::Replicate
        {
            progress.probe(progress.matched + 1);
            progress.wait();
        }
    }

    pub(super) fn send_heartbeats(&mut self) {
        let (from, term) = (self.config.id, self.hard.term);
        let peers = self.leading.progress.keys();
        let body = Body::Heartbeat {
            round: self.reads.last_round(),
            wants_report: self.wants_reports(),
        };
        self.outbox.extend(peers.map(|&to| Message {
            from,
            to,
            term,
            body: body.clone(),
        }));
    }

    /// CheckQuorum: whether a majority has responded since the last call.
    pub(super) fn quorum_is_active(&mut self) -> bool {
        let progress = &mut self.leading.progress;
        let own_id = self.config.id;
        let active = quorum::tally(self.configuration.voters().iter().map(|voter| {
            Some(*voter == own_id || progress.get(voter).is_some_and(|progress| progress.active))
        }));
        for progress in progress.values_mut() {
            // Reads would have to wait for a silent peer's reports, or for the fsync of each entry that it was offered.
            progress.takes_offers &= progress.active;
            progress.was_active = std::mem::take(&mut progress.active);
        }
        self.leading.last_at_checks = [self.leading.last_at_checks[1], self.log.last_index()];
        active == quorum::Tally::Won
    }

    /// Sends each peer as many entries as its in-flight limit allows.
    pub(super) fn replicate(&mut self) {
        assert!(
            self.writes.is_term_durable(),
            "a leader's term must be durable before it sends"
        );
        let mut sender = Sender {
            config: &self.config,
            log: &self.log,
            term: self.hard.term,
            commit: self.hard.commit,
            outbox: &mut self.outbox,
            requests: &mut self.requests,
            last_batch: None,
        };
        for (&peer, progress) in &mut self.leading.progress {
            sender.replicate_to(peer, progress);
        }
    }

    /// Accepts entries that the application read back from its log. There may be fewer than requested, but the first must be
    /// present. Entries that are no longer needed are dropped.
    ///
    /// # Errors
    /// [`LogReadError`] if they do not match this log, which means that the application's log is corrupt.
    pub fn entries_read(
        &mut self,
        purpose: LogReadPurpose,
        entries: Vec<Entry>,
    ) -> Result<(), LogReadError> {
        let first = entries.first().map_or(0, |entry| entry.index);
        for (entry, index) in entries.iter().zip(first..) {
            let mut pending = self.apply.configurations.iter();
            let hides_change = entry.kind != EntryKind::Configuration
                && pending.any(|change| change.index == index);
            let differs =
                hides_change || self.log.term(index).is_some_and(|term| term != entry.term);
            // Entries that were read for applying were committed when they were requested, so they must match. Entries that were
            // read for a peer may have been overwritten since, even by entries that are now committed.
            let must_match = purpose == LogReadPurpose::Apply && index <= self.hard.commit;
            if entry.index != index || differs && must_match {
                return Err(LogReadError { index });
            }
            if differs {
                // The entries are requested again if they are still needed.
                self.drop_log_read(purpose);
                return Ok(());
            }
        }
        match purpose {
            LogReadPurpose::Apply => self.handle_entries_to_apply(entries),
            LogReadPurpose::Peer(peer) => self.send_entries_read(peer, entries),
        }
        Ok(())
    }

    fn drop_log_read(&mut self, purpose: LogReadPurpose) {
        match purpose {
            LogReadPurpose::Apply => self.apply.is_reading_log = false,
            LogReadPurpose::Peer(peer) => {
                if let Some(progress) = self.leading.progress.get_mut(&peer) {
                    progress.is_reading_log = false;
                }
            }
        }
    }

    fn send_entries_read(&mut self, peer: MemberId, entries: Vec<Entry>) {
        let Some(progress) = self.leading.progress.get_mut(&peer) else {
            return;
        };
        if !std::mem::take(&mut progress.is_reading_log) {
            return;
        }
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else {
            return;
        };
        if first.index != progress.next || last.index > self.log.last_index() {
            return;
        }
        let Some(term) = self.log.term(first.index - 1) else {
            return;
        };
        let previous = LogPoint {
            index: first.index - 1,
            term,
        };
        let last = last.index;
        let bytes = entries.iter().map(Entry::size).sum();
        let commit = self.hard.commit;
        progress.sent(last, bytes);
        progress.sent_commit = progress.sent_commit.max(commit.min(last));
        self.send(
            peer,
            Body::Append {
                previous,
                entries: entries.into(),
                commit,
            },
        );
    }

    /// Reports that the application cannot read the entries back. A peer that needs them gets a snapshot.
    pub fn entries_unavailable(&mut self, purpose: LogReadPurpose) {
        match purpose {
            LogReadPurpose::Apply => self.apply.is_reading_log = false,
            LogReadPurpose::Peer(peer) => {
                if let Some(progress) = self.leading.progress.get_mut(&peer)
                    && progress.is_reading_log
                {
                    progress.need_snapshot();
                    self.requests.snapshots_needed.push(peer);
                }
            }
        }
    }
}

/// The parts of the leader's state that sending needs.
struct Sender<'a> {
    config: &'a Config,
    log: &'a Log,
    term: u64,
    commit: u64,
    outbox: &'a mut Vec<Message>,
    requests: &'a mut Requests,
    /// The last batch and its first index. Peers at the same index share it.
    last_batch: Option<(u64, Arc<[Entry]>)>,
}

impl Sender<'_> {
    fn replicate_to(&mut self, peer: MemberId, progress: &mut Progress) {
        let last = self.log.last_index();
        if progress.next <= self.log.start().index {
            // The peer needs a snapshot even if its in-flight window is full, because the next entry for it has been compacted.
            if progress.is_reachable() {
                progress.need_snapshot();
                self.requests.snapshots_needed.push(peer);
            }
            return;
        }
        while !progress.is_paused(self.config.inflight_bytes) {
            let probing = progress.phase() == PeerPhase::Probe;
            if progress.next > last && !probing {
                break;
            }
            if progress.has_probed() {
                self.send(peer, progress, Arc::default());
            } else if progress.next < self.log.first_in_memory() {
                self.request_log_read(peer, progress);
            } else {
                self.send_batch(peer, progress);
            }
        }
        if progress.phase() == PeerPhase::Replicate {
            if progress.is_append_due {
                self.send(peer, progress, Arc::default());
            }
            self.send_commit(peer, progress);
        }
    }

    /// Sends the commit index, if it has advanced and no append message carried it.
    fn send_commit(&mut self, peer: MemberId, progress: &mut Progress) {
        let index = self.commit.min(progress.next - 1);
        if index <= progress.sent_commit {
            return;
        }
        if let Some(term) = self.log.term(index) {
            progress.sent_commit = index;
            let body = Body::Commit {
                point: LogPoint { index, term },
            };
            self.outbox.push(Message {
                from: self.config.id,
                to: peer,
                term: self.term,
                body,
            });
        }
    }

    fn request_log_read(&mut self, peer: MemberId, progress: &mut Progress) {
        progress.is_reading_log = true;
        self.requests.log_reads.push(LogRead {
            purpose: LogReadPurpose::Peer(peer),
            first: progress.next,
            last: self.log.first_in_memory() - 1,
            max_bytes: self.config.max_append_bytes,
        });
    }

    fn send_batch(&mut self, peer: MemberId, progress: &mut Progress) {
        let (first, last) = (progress.next, self.log.last_index());
        let entries = match &self.last_batch {
            _ if first > last => Arc::default(),
            Some((at, batch)) if *at == first => Arc::clone(batch),
            _ => {
                let end = self
                    .log
                    .batch_end(first, last, self.config.max_append_bytes);
                let batch = self.log.shared_entries(first, end);
                self.last_batch = Some((first, Arc::clone(&batch)));
                batch
            }
        };
        self.send(peer, progress, entries);
    }

    fn send(&mut self, peer: MemberId, progress: &mut Progress, entries: Arc<[Entry]>) {
        let index = progress.next - 1;
        let Some(term) = self.log.term(index) else {
            unreachable!("the entry before a batch must be in the log");
        };
        let last = index + entries.len() as u64;
        let bytes = self.log.bytes(index + 1, last);
        progress.sent(last, if entries.is_empty() { 0 } else { bytes });
        progress.sent_commit = progress.sent_commit.max(self.commit.min(last));
        progress.is_append_due = false;
        let previous = LogPoint { index, term };
        let body = Body::Append {
            previous,
            entries,
            commit: self.commit,
        };
        self.outbox.push(Message {
            from: self.config.id,
            to: peer,
            term: self.term,
            body,
        });
    }
}
