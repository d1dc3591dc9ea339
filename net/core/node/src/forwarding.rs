//! Forwards proposals to the leader, and deduplicates them there. A group is the commands that are forwarded in one message.
//!
//! The network may duplicate a message. A command that was appended twice would be applied twice, and could undo another client's
//! write in between. The same would happen if a duplicate of an accepted command were rejected, because the sender proposes
//! rejected commands again. So the leader accepts or rejects only the first copy of each group and silently drops the others.
//!
//! A message is valid only in its sender's term, and a leader that restarts never leads the same term again. It is therefore enough
//! for a leader to remember, in memory, the groups of its current term, and those of earlier terms in case a duplicate arrives
//! late. Nothing has to survive a restart: a connection closes when the process at either end exits, so a restarted member never
//! receives a message that was sent to its previous process.
//!
//! Because a message is valid only in its term, a command forwarded in term T can only become an entry of term T. Once the sender
//! has applied an entry of a later term without seeing the command, the command is certainly lost and may be proposed again.

use crate::AuthStamp;
use crate::proposal::Proposal;
use bytes::Bytes;
use reeve_engine::command::{Command, RequestId};
use reeve_raft::{MemberId, ProposalId};
use std::collections::{BTreeMap, VecDeque};

/// Approximate bytes of commands per message.
const GROUP_BYTES: usize = 1 << 20;

/// A sent group is forgotten after this many election timeouts, because its clients have timed out by then.
const EXPIRY_ELECTION_TIMEOUTS: u32 = 20;

/// Maximum number of ID ranges that a leader tracks per sending process. Large groups travel on a different connection (lane) than
/// small ones, so thousands of small groups may overtake a large one. Their IDs are consecutive, so they need only one range.
const MAX_RANGES: usize = 4096;

/// Processes remembered per sender and term. There are several if a member restarts under the same leader.
const MAX_PROCESSES: usize = 8;

/// Number of terms that are remembered.
const MAX_TERMS: usize = 2;

/// Commands that are forwarded in one message.
#[derive(Debug)]
pub(crate) struct Group {
    /// Identifies the group in a rejection.
    pub(crate) id: ProposalId,
    pub(crate) proposal: Proposal,
}

/// A group that has been sent.
#[derive(Debug)]
struct SentGroup {
    id: ProposalId,
    term: u64,
    tick: u64,
    requests: Vec<RequestId>,
}

/// The sender's side of forwarding.
#[derive(Debug)]
pub(crate) struct Forwarding {
    waiting: Vec<Bytes>,
    /// The waiting commands that have a stamp, and the oldest of their stamps. They get groups of their own, because the leader
    /// refuses a group as a whole.
    stamped: Option<(AuthStamp, Vec<Bytes>)>,
    /// Sent groups, oldest first.
    in_flight: VecDeque<SentGroup>,
    /// Term and tick at which each of this process's unanswered requests was sent, by sequence number.
    unanswered: BTreeMap<u64, (u64, u64)>,
    /// The `RequestId::member` value of this process.
    nonce: u64,
    next: ProposalId,
    ticks: u64,
    timeout_ticks: u64,
}

impl Forwarding {
    /// The upper half of each proposal ID derives from the incarnation, so that a late rejection meant for an earlier process is
    /// ignored.
    pub(crate) fn new(incarnation: u64, nonce: u64, election_ticks: u32) -> Self {
        let incarnation_hash = incarnation.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        Forwarding {
            waiting: Vec::new(),
            stamped: None,
            in_flight: VecDeque::new(),
            unanswered: BTreeMap::new(),
            nonce,
            next: incarnation_hash & !u64::from(u32::MAX) | 1,
            ticks: 0,
            timeout_ticks: u64::from(election_ticks.saturating_mul(EXPIRY_ELECTION_TIMEOUTS)),
        }
    }

    /// Returns an unused proposal ID.
    pub(crate) fn next_id(&mut self) -> ProposalId {
        let id = self.next;
        self.next += 1;
        id
    }

    /// Registers a single request that is sent immediately, in `term`.
    pub(crate) fn register(&mut self, request: RequestId, term: u64) -> ProposalId {
        self.record(vec![request], term)
    }

    fn record(&mut self, requests: Vec<RequestId>, term: u64) -> ProposalId {
        let (id, tick) = (self.next_id(), self.ticks);
        for request in &requests {
            if request.member == self.nonce {
                self.unanswered.insert(request.sequence, (term, tick));
            }
        }
        self.in_flight.push_back(SentGroup {
            id,
            term,
            tick,
            requests,
        });
        id
    }

    /// Queues a command for the next turn.
    pub(crate) fn add(&mut self, command: Bytes) {
        self.waiting.push(command);
    }

    /// Like [`Self::add`], for a command that the leader must append only if it accepts the stamp.
    pub(crate) fn add_stamped(&mut self, command: Bytes, stamp: AuthStamp) {
        let (oldest, commands) = self.stamped.get_or_insert((stamp, Vec::new()));
        *oldest = stamp.min(*oldest);
        commands.push(command);
    }

    /// Groups the waiting commands, which are sent in `term`.
    pub(crate) fn take_groups(&mut self, term: u64) -> Vec<Group> {
        if self.waiting.is_empty() && self.stamped.is_none() {
            return Vec::new();
        }

        let waiting = std::mem::take(&mut self.waiting);
        let mut groups = self.split(waiting, None, term);
        if let Some((stamp, commands)) = self.stamped.take() {
            groups.extend(self.split(commands, Some(stamp), term));
        }
        groups
    }

    fn split(&mut self, waiting: Vec<Bytes>, stamp: Option<AuthStamp>, term: u64) -> Vec<Group> {
        let mut groups = Vec::new();
        let mut commands = Vec::new();
        let mut bytes = 0;
        for command in waiting {
            bytes += command.len();
            commands.push(command);
            if bytes >= GROUP_BYTES {
                bytes = 0;
                groups.push(self.close(std::mem::take(&mut commands), stamp, term));
            }
        }
        if !commands.is_empty() {
            groups.push(self.close(commands, stamp, term));
        }
        groups
    }

    fn close(&mut self, commands: Vec<Bytes>, stamp: Option<AuthStamp>, term: u64) -> Group {
        let parsed = commands
            .iter()
            .filter_map(|bytes| Command::parse(bytes).ok());
        let requests = parsed.map(|command| command.header.request).collect();
        let id = self.record(requests, term);
        let proposal = Proposal { stamp, commands };
        Group { id, proposal }
    }

    /// Returns the requests of a rejected group; none if the group is unknown or has expired.
    pub(crate) fn refused(&mut self, id: ProposalId) -> Vec<RequestId> {
        let index = self.in_flight.binary_search_by_key(&id, |group| group.id);
        let Some(group) = index.ok().and_then(|index| self.in_flight.remove(index)) else {
            return Vec::new();
        };
        for request in &group.requests {
            self.answered(*request);
        }
        group.requests
    }

    /// Marks the outcome of a request as known.
    pub(crate) fn answered(&mut self, request: RequestId) {
        if request.member == self.nonce {
            self.unanswered.remove(&request.sequence);
        }
    }

    /// Forgets all unanswered requests when a snapshot is installed. Any of them may be among the entries that the snapshot
    /// replaces, so none may be reported as lost.
    pub(crate) fn entries_skipped(&mut self) {
        self.unanswered.clear();
    }

    /// Takes the unanswered requests of terms before `applied_term`.
    pub(crate) fn take_lost(&mut self, applied_term: u64) -> Vec<RequestId> {
        // Forget these groups, so that a late rejection does not cause their requests to be proposed a second time.
        let stale_groups = self
            .in_flight
            .iter()
            .take_while(|group| group.term < applied_term);
        let stale_groups = stale_groups.count();
        if stale_groups == 0 {
            return Vec::new();
        }
        self.in_flight.drain(..stale_groups);
        let member = self.nonce;
        let lost = self
            .unanswered
            .extract_if(.., |_, (term, _)| *term < applied_term);
        lost.map(|(sequence, _)| RequestId { member, sequence })
            .collect()
    }

    /// Advances the clock by one heartbeat interval and expires old groups.
    pub(crate) fn tick(&mut self) {
        self.ticks += 1;
        let oldest = self.ticks.saturating_sub(self.timeout_ticks);
        while self
            .in_flight
            .front()
            .is_some_and(|group| group.tick < oldest)
        {
            self.in_flight.pop_front();
        }
        self.unanswered.retain(|_, (_, tick)| *tick >= oldest);
    }

    /// Asserts the invariants that hold between turns.
    pub(crate) fn check_invariants(&self) {
        debug_assert!(
            self.waiting.is_empty() && self.stamped.is_none(),
            "a turn must forward or reject all queued commands"
        );
    }
}

/// The leader's side of forwarding: the groups that it received in the terms that it led.
#[derive(Debug, Default)]
pub(crate) struct DedupTable {
    /// The most recent terms in which groups arrived, oldest first.
    terms: VecDeque<(u64, Senders)>,
    /// The groups of this term and earlier ones have been evicted.
    evicted_term: u64,
}

/// The processes of each sender, oldest first, identified by the upper half of the proposal ID.
type Senders = BTreeMap<MemberId, VecDeque<(u64, SeenProposals)>>;

/// The proposal IDs received from one process.
#[derive(Debug, Default)]
struct SeenProposals {
    /// All IDs up to this one count as seen.
    floor: ProposalId,
    /// Contiguous ranges above `floor`, as first and last ID.
    ranges: BTreeMap<ProposalId, ProposalId>,
}

impl DedupTable {
    /// Records a group in `term`, which this member leads, and returns whether it is the first copy. Call once per message.
    pub(crate) fn is_new(&mut self, term: u64, from: MemberId, id: ProposalId) -> bool {
        let is_newest = self.terms.back().is_some_and(|(newest, _)| *newest == term);
        if !is_newest {
            self.terms.push_back((term, Senders::new()));
        }
        while self.terms.len() > MAX_TERMS {
            let oldest = self.terms.pop_front();
            self.evicted_term = oldest.map_or(self.evicted_term, |(term, _)| term);
        }
        let Some((_, senders)) = self.terms.back_mut() else {
            unreachable!("the deduplication table must contain the current term")
        };
        let processes = senders.entry(from).or_default();
        let position = processes.iter().position(|(name, _)| *name == id >> 32);
        let position = position.unwrap_or_else(|| {
            if processes.len() == MAX_PROCESSES {
                processes.pop_front();
            }
            processes.push_back((id >> 32, SeenProposals::default()));
            processes.len() - 1
        });
        processes[position].1.insert(id)
    }

    /// Whether a group may have been accepted in a term that this member does not currently lead. If so, it must not be rejected.
    pub(crate) fn may_be_accepted(&self, term: u64, from: MemberId, id: ProposalId) -> bool {
        if term <= self.evicted_term {
            return true;
        }
        let known = self.terms.iter().find(|(known, _)| *known == term);
        let Some(processes) = known.and_then(|(_, senders)| senders.get(&from)) else {
            return false;
        };
        let process = processes.iter().find(|(name, _)| *name == id >> 32);
        match process {
            Some((_, seen)) => seen.contains(id),
            None => processes.len() == MAX_PROCESSES,
        }
    }
}

impl SeenProposals {
    fn contains(&self, id: ProposalId) -> bool {
        let range = self.ranges.range(..=id).next_back();
        id <= self.floor || range.is_some_and(|(_, last)| id <= *last)
    }

    /// Returns whether `id` is new.
    fn insert(&mut self, id: ProposalId) -> bool {
        if self.contains(id) {
            return false;
        }
        let before = self.ranges.range(..id).next_back();
        let first = before.filter(|(_, last)| **last + 1 == id);
        let first = first.map_or(id, |(first, _)| *first);
        let after = id.checked_add(1);
        let last = after.and_then(|after| self.ranges.remove(&after));
        self.ranges.insert(first, last.unwrap_or(id));
        while self.ranges.len() > MAX_RANGES {
            let lowest = self.ranges.pop_first();
            self.floor = lowest.map_or(self.floor, |(_, last)| last);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_is_accepted_once_per_term() {
        let mut dedup = DedupTable::default();
        assert!(dedup.is_new(1, 7, 5));
        assert!(!dedup.is_new(1, 7, 5));
        assert!(
            dedup.is_new(1, 7, 4),
            "a reordered group must not count as a duplicate"
        );
        assert!(
            dedup.is_new(1, 8, 5),
            "the same ID from another sender must count as new"
        );
        assert!(
            dedup.is_new(1, 7, 1 << 32 | 5),
            "the same ID from another process must count as new"
        );
        assert!(
            dedup.is_new(2, 7, 5),
            "the same ID in a later term must count as new; Raft rejects stale terms"
        );
    }

    #[test]
    fn a_group_is_accepted_after_any_number_of_later_ones() {
        let mut dedup = DedupTable::default();
        for id in (1..=10 * MAX_RANGES as u64).filter(|id| *id != 7) {
            assert!(dedup.is_new(1, 3, id));
        }
        assert!(dedup.is_new(1, 3, 7));
        for id in 1..=10 * MAX_RANGES as u64 {
            assert!(!dedup.is_new(1, 3, id));
        }
        assert_eq!(dedup.terms[0].1[&3][0].1.ranges.len(), 1);
    }

    #[test]
    fn ids_below_the_floor_count_as_duplicates() {
        let mut dedup = DedupTable::default();
        for id in 1..=MAX_RANGES as u64 + 2 {
            assert!(dedup.is_new(1, 7, 2 * id));
        }
        for id in 1..=4 {
            assert!(!dedup.is_new(1, 7, id), "{id} must count as a duplicate");
        }
        assert!(dedup.is_new(1, 7, 5));
    }

    #[test]
    fn a_group_accepted_in_an_earlier_term_is_not_rejected() {
        let mut dedup = DedupTable::default();
        assert!(
            !dedup.may_be_accepted(1, 7, 1),
            "a member that was never the leader cannot have accepted a group"
        );
        assert!(dedup.is_new(2, 7, 5));
        assert!(dedup.is_new(4, 7, 6));
        assert!(dedup.may_be_accepted(2, 7, 5) && dedup.may_be_accepted(4, 7, 6));
        for (term, from, id) in [(1, 7, 5), (2, 7, 6), (2, 8, 5), (3, 7, 5), (5, 7, 6)] {
            assert!(!dedup.may_be_accepted(term, from, id));
        }
        assert!(dedup.is_new(6, 7, 9));
        assert!(
            dedup.may_be_accepted(2, 7, 6),
            "a group from an evicted term must count as possibly accepted"
        );
        assert!(!dedup.may_be_accepted(3, 7, 6));
    }

    #[test]
    fn memory_per_sender_is_bounded() {
        let mut dedup = DedupTable::default();
        for process in 1..1000 {
            assert!(dedup.is_new(1, 7, process << 32 | 1));
        }
        assert_eq!(dedup.terms[0].1[&7].len(), MAX_PROCESSES);
        assert!(!dedup.is_new(1, 7, 999 << 32 | 1));
        assert!(
            dedup.may_be_accepted(1, 7, 1 << 32 | 1),
            "a group from an evicted term must count as possibly accepted"
        );
    }

    #[test]
    fn a_request_is_reported_lost_once_and_only_if_it_cannot_have_been_applied() {
        let request = |sequence| RequestId {
            member: 3,
            sequence,
        };
        let mut forwarding = Forwarding::new(3, 3, 10);
        forwarding.register(request(1), 4);
        forwarding.entries_skipped();
        let groups = [2, 3, 4].map(|sequence| forwarding.register(request(sequence), 4));
        forwarding.register(request(5), 5);
        forwarding.answered(request(2));
        assert_eq!(forwarding.refused(groups[1]), [request(3)]);
        assert_eq!(forwarding.take_lost(4), []);
        assert_eq!(forwarding.take_lost(5), [request(4)]);
        assert_eq!(forwarding.refused(groups[2]), []);
        assert_eq!(forwarding.take_lost(5), []);
    }

    #[test]
    fn large_commands_are_split_into_groups_that_are_rejected_separately() {
        let mut forwarding = Forwarding::new(3, 3, 10);
        for _ in 0..5 {
            forwarding.add(Bytes::from(vec![0; GROUP_BYTES / 2]));
        }
        let groups = forwarding.take_groups(1);
        let sizes: Vec<_> = groups
            .iter()
            .map(|group| group.proposal.commands.len())
            .collect();
        assert_eq!(sizes, [2, 2, 1]);
        assert!(forwarding.take_groups(1).is_empty());
        assert_eq!(forwarding.in_flight.len(), 3);
        forwarding.refused(groups[1].id);
        assert_eq!(forwarding.in_flight.len(), 2);
        for _ in 0..200 {
            forwarding.tick();
        }
        assert_eq!(forwarding.in_flight.len(), 2);
        forwarding.tick();
        assert_eq!(forwarding.in_flight.len(), 0);
    }
}
