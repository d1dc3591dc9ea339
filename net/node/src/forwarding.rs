//! Commands on their way to the leader, and the leader's guard against taking one twice.
//!
//! A network may repeat a message. A forwarded command that were appended twice would be carried out twice, and between
//! the two another client's write may lie that would be undone. So would one be that is appended and then, when it comes
//! again, refused: whoever is refused proposes again. Hence each group has one fate: the first copy is taken or refused,
//! and all others are dropped without a word.
//!
//! A message is of use only in its sender's term, and a member leads a term at most once, without a restart in between; so
//! it is enough that a leader remembers what it was sent in its present term, in memory, and in the terms before for
//! copies that come late. Copies that come after a restart need no memory, because links end with the process at either
//! end: what was sent to one process of a member does not reach the next.
//!
//! For the same reason a command that was forwarded in term T can only become an entry of term T. Once the sender has applied
//! an entry of a later term without having seen the command, the command is lost for certain and may be proposed again.

use bytes::Bytes;
use reeve_engine::command::{Command, RequestId};
use reeve_raft::{MemberId, ProposalId};
use std::collections::{BTreeMap, VecDeque};

/// Bytes of commands in one message, about.
const GROUP_BYTES: usize = 1 << 20;

/// A refusal that takes longer than so many election timeouts is not passed on: nobody waits any more.
const EXPIRY_ELECTION_TIMEOUTS: u32 = 20;

/// Stretches of groups that a leader tells apart for one process of a sender. Large groups go another way than small ones,
/// so that thousands may overtake one; but they do so in a row, and each row is one stretch.
const MAX_RANGES: usize = 4096;

/// Processes of one sender that are remembered in a term: restarts of a member while the same leader leads.
const PROCESSES: usize = 8;

/// Terms that are remembered.
const TERMS: usize = 2;

/// What leaves as one message.
#[derive(Debug)]
pub(crate) struct Group {
    /// Comes back in a refusal.
    pub(crate) id: ProposalId,
    /// The commands.
    pub(crate) commands: Vec<Bytes>,
}

/// A group that has been sent.
#[derive(Debug)]
struct SentGroup {
    id: ProposalId,
    term: u64,
    tick: u64,
    requests: Vec<RequestId>,
}

/// Commands that another member is to propose. See the module.
#[derive(Debug)]
pub(crate) struct Forwarding {
    waiting: Vec<Bytes>,
    /// Oldest first.
    open: VecDeque<SentGroup>,
    /// Term and tick at which each of this process's unanswered requests was sent, by sequence number.
    unanswered: BTreeMap<u64, (u64, u64)>,
    /// The member part of this process's request ids.
    nonce: u64,
    next: ProposalId,
    ticks: u64,
    timeout_ticks: u64,
}

impl Forwarding {
    /// Ids begin with a part that follows from the incarnation, so that a late refusal of what an earlier process has
    /// sent is not taken for one of this process.
    pub(crate) fn new(incarnation: u64, nonce: u64, election_ticks: u32) -> Self {
        let mixed = incarnation.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        Forwarding {
            waiting: Vec::new(),
            open: VecDeque::new(),
            unanswered: BTreeMap::new(),
            nonce,
            next: mixed & !u64::from(u32::MAX) | 1,
            ticks: 0,
            timeout_ticks: u64::from(election_ticks.saturating_mul(EXPIRY_ELECTION_TIMEOUTS)),
        }
    }

    /// An id that this process has not used.
    pub(crate) fn next_id(&mut self) -> ProposalId {
        let id = self.next;
        self.next += 1;
        id
    }

    /// An id for one request that is sent at once, in `term`.
    pub(crate) fn open(&mut self, request: RequestId, term: u64) -> ProposalId {
        self.record(vec![request], term)
    }

    fn record(&mut self, requests: Vec<RequestId>, term: u64) -> ProposalId {
        let (id, tick) = (self.next_id(), self.ticks);
        for request in &requests {
            if request.member == self.nonce {
                self.unanswered.insert(request.sequence, (term, tick));
            }
        }
        self.open.push_back(SentGroup {
            id,
            term,
            tick,
            requests,
        });
        id
    }

    /// Takes a command that leaves with the next turn.
    pub(crate) fn add(&mut self, command: Bytes) {
        self.waiting.push(command);
    }

    /// Groups the waiting commands, which are sent in `term`.
    pub(crate) fn take_groups(&mut self, term: u64) -> Vec<Group> {
        let mut groups = Vec::new();
        let mut commands = Vec::new();
        let mut bytes = 0;
        for command in std::mem::take(&mut self.waiting) {
            bytes += command.len();
            commands.push(command);
            if bytes >= GROUP_BYTES {
                bytes = 0;
                groups.push(self.close(std::mem::take(&mut commands), term));
            }
        }
        if !commands.is_empty() {
            groups.push(self.close(commands, term));
        }
        groups
    }

    fn close(&mut self, commands: Vec<Bytes>, term: u64) -> Group {
        let parsed = commands
            .iter()
            .filter_map(|bytes| Command::parse(bytes).ok());
        let requests = parsed.map(|command| command.header.request).collect();
        let id = self.record(requests, term);
        Group { id, commands }
    }

    /// The requests of a group that was refused; none if it is not known (any more).
    pub(crate) fn refused(&mut self, id: ProposalId) -> Vec<RequestId> {
        let index = self.open.binary_search_by_key(&id, |group| group.id);
        let Some(group) = index.ok().and_then(|index| self.open.remove(index)) else {
            return Vec::new();
        };
        for request in &group.requests {
            self.answered(*request);
        }
        group.requests
    }

    /// The outcome of a request is known.
    pub(crate) fn answered(&mut self, request: RequestId) {
        if request.member == self.nonce {
            self.unanswered.remove(&request.sequence);
        }
    }

    /// A snapshot replaces entries that this member has not applied. Any unanswered request may be among them.
    pub(crate) fn entries_skipped(&mut self) {
        self.unanswered.clear();
    }

    /// Takes the unanswered requests of terms before `applied_term`.
    pub(crate) fn take_lost(&mut self, applied_term: u64) -> Vec<RequestId> {
        // A late refusal of these groups must not have their requests proposed a second time.
        let ended = self
            .open
            .iter()
            .take_while(|group| group.term < applied_term);
        let ended = ended.count();
        if ended == 0 {
            return Vec::new();
        }
        self.open.drain(..ended);
        let member = self.nonce;
        let lost = self
            .unanswered
            .extract_if(.., |_, (term, _)| *term < applied_term);
        lost.map(|(sequence, _)| RequestId { member, sequence })
            .collect()
    }

    /// A heartbeat interval has passed.
    pub(crate) fn tick(&mut self) {
        self.ticks += 1;
        let oldest = self.ticks.saturating_sub(self.timeout_ticks);
        while self.open.front().is_some_and(|group| group.tick < oldest) {
            self.open.pop_front();
        }
        self.unanswered.retain(|_, (_, tick)| *tick >= oldest);
    }
}

/// What this member was sent in the terms that it has led. See the module.
#[derive(Debug, Default)]
pub(crate) struct DedupTable {
    /// The last terms in which something was sent, oldest first.
    terms: VecDeque<(u64, Senders)>,
    /// What was sent in this term and before it is forgotten.
    forgotten: u64,
}

/// The processes of each sender, oldest first, by the part of the id that names them.
type Senders = BTreeMap<MemberId, VecDeque<(u64, Seen)>>;

/// Groups of one process.
#[derive(Debug, Default)]
struct Seen {
    /// Everything up to here counts as seen.
    floor: ProposalId,
    /// Stretches without a gap above it: first and last.
    ranges: BTreeMap<ProposalId, ProposalId>,
}

impl DedupTable {
    /// Whether a group is sent for the first time in this term, which this member leads. Asked once for each message.
    pub(crate) fn is_new(&mut self, term: u64, from: MemberId, id: ProposalId) -> bool {
        let is_newest = self.terms.back().is_some_and(|(newest, _)| *newest == term);
        if !is_newest {
            self.terms.push_back((term, Senders::new()));
        }
        while self.terms.len() > TERMS {
            let oldest = self.terms.pop_front();
            self.forgotten = oldest.map_or(self.forgotten, |(term, _)| term);
        }
        let Some((_, senders)) = self.terms.back_mut() else {
            unreachable!("a term was just inserted")
        };
        let processes = senders.entry(from).or_default();
        let place = processes.iter().position(|(name, _)| *name == id >> 32);
        let place = place.unwrap_or_else(|| {
            if processes.len() == PROCESSES {
                processes.pop_front();
            }
            processes.push_back((id >> 32, Seen::default()));
            processes.len() - 1
        });
        processes[place].1.insert(id)
    }

    /// Whether a group may have been taken in a term that this member does not lead (any more), so that it must not be
    /// refused.
    pub(crate) fn may_be_accepted(&self, term: u64, from: MemberId, id: ProposalId) -> bool {
        if term <= self.forgotten {
            return true;
        }
        let known = self.terms.iter().find(|(known, _)| *known == term);
        let Some(processes) = known.and_then(|(_, senders)| senders.get(&from)) else {
            return false;
        };
        let process = processes.iter().find(|(name, _)| *name == id >> 32);
        match process {
            Some((_, seen)) => seen.contains(id),
            None => processes.len() == PROCESSES,
        }
    }
}

impl Seen {
    fn contains(&self, id: ProposalId) -> bool {
        let range = self.ranges.range(..=id).next_back();
        id <= self.floor || range.is_some_and(|(_, last)| id <= *last)
    }

    /// Whether it was not there before.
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
            "a reordered group is not a duplicate"
        );
        assert!(dedup.is_new(1, 8, 5), "another sender's");
        assert!(dedup.is_new(1, 7, 1 << 32 | 5), "another process's");
        assert!(dedup.is_new(2, 7, 5), "Raft rejects it by its term");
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
            assert!(!dedup.is_new(1, 7, id), "{id} is below the floor");
        }
        assert!(dedup.is_new(1, 7, 5));
    }

    #[test]
    fn a_group_accepted_in_an_earlier_term_is_not_rejected() {
        let mut dedup = DedupTable::default();
        assert!(!dedup.may_be_accepted(1, 7, 1), "it was never the leader");
        assert!(dedup.is_new(2, 7, 5));
        assert!(dedup.is_new(4, 7, 6));
        assert!(dedup.may_be_accepted(2, 7, 5) && dedup.may_be_accepted(4, 7, 6));
        for (term, from, id) in [(1, 7, 5), (2, 7, 6), (2, 8, 5), (3, 7, 5), (5, 7, 6)] {
            assert!(!dedup.may_be_accepted(term, from, id));
        }
        assert!(dedup.is_new(6, 7, 9));
        assert!(dedup.may_be_accepted(2, 7, 6), "the history was evicted");
        assert!(!dedup.may_be_accepted(3, 7, 6));
    }

    #[test]
    fn memory_per_sender_is_bounded() {
        let mut dedup = DedupTable::default();
        for process in 1..1000 {
            assert!(dedup.is_new(1, 7, process << 32 | 1));
        }
        assert_eq!(dedup.terms[0].1[&7].len(), PROCESSES);
        assert!(!dedup.is_new(1, 7, 999 << 32 | 1));
        assert!(
            dedup.may_be_accepted(1, 7, 1 << 32 | 1),
            "the history was evicted"
        );
    }

    #[test]
    fn a_request_is_lost_once_and_only_if_it_cannot_have_been_applied() {
        let request = |sequence| RequestId {
            member: 3,
            sequence,
        };
        let mut forwarding = Forwarding::new(3, 3, 10);
        forwarding.open(request(1), 4);
        forwarding.entries_skipped();
        let groups = [2, 3, 4].map(|sequence| forwarding.open(request(sequence), 4));
        forwarding.open(request(5), 5);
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
        let sizes: Vec<_> = groups.iter().map(|group| group.commands.len()).collect();
        assert_eq!(sizes, [2, 2, 1]);
        assert!(forwarding.take_groups(1).is_empty());
        assert_eq!(forwarding.open.len(), 3);
        forwarding.refused(groups[1].id);
        assert_eq!(forwarding.open.len(), 2);
        for _ in 0..200 {
            forwarding.tick();
        }
        assert_eq!(forwarding.open.len(), 2);
        forwarding.tick();
        assert_eq!(forwarding.open.len(), 0);
    }
}
