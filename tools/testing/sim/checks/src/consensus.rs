//! Checks the members of one cluster from the inside: Raft's safety properties, equal replicas and Raft's memory limit.

use crate::Violation;
use reeve_engine::mvcc::State;
use reeve_raft::{Body, MemberId, Message, Raft, Role};
use std::collections::BTreeMap;
use xxhash_rust::xxh3::xxh3_64_with_seed;

type Checked<T = ()> = Result<T, Violation>;

macro_rules! finding {
    ($($text:tt)*) => { Violation::Consensus(format!($($text)*)) };
}

/// The cluster-wide state observed so far, against which each member is checked.
#[derive(Debug, Default)]
pub struct Consensus {
    /// Leader of each term.
    leaders: BTreeMap<u64, MemberId>,
    /// For every entry ever sent, by index and term: its hash and the term of the preceding entry.
    entries: BTreeMap<(u64, u64), (u64, u64)>,
    /// For each committed index: the entry's term, and the lowest term in which any member saw it committed.
    committed: BTreeMap<u64, (u64, u64)>,
    /// The store's state at each applied index.
    states: BTreeMap<u64, State>,
    /// Hashes of stores by applied index.
    hashes: BTreeMap<u64, (u32, MemberId)>,
    /// The commit index up to which each member's entries have been checked.
    checked: BTreeMap<MemberId, u64>,
    /// The term and the candidate of the last vote that each member has sent.
    votes: BTreeMap<MemberId, (u64, MemberId)>,
}

impl Consensus {
    /// Checks a member and the messages that it is about to send. Returns whether it has just become the leader.
    ///
    /// # Errors
    /// An invariant does not hold.
    pub fn observe(&mut self, raft: &Raft, state: State, messages: &[Message]) -> Checked<bool> {
        self.remembers_vote(raft)?;
        messages.iter().try_for_each(|message| self.sent(message))?;
        self.committed(raft)?;
        if raft.applied_index() == state.applied_index {
            self.state(raft.id(), state)?;
        }
        Self::memory(raft)?;
        self.leader(raft)
    }

    /// A vote is durable before it is sent.
    fn remembers_vote(&self, raft: &Raft) -> Checked {
        let (id, hard) = (raft.id(), raft.hard_state());
        match self.votes.get(&id) {
            Some(&(term, to))
                if hard.term <= term && (hard.term, hard.vote) != (term, Some(to)) =>
            {
                Err(finding!(
                    "{id} has forgotten its vote for {to} in term {term}"
                ))
            }
            _ => Ok(()),
        }
    }

    /// Election safety (Raft paper, figure 3), and leader completeness.
    fn leader(&mut self, raft: &Raft) -> Checked<bool> {
        if raft.role() != Role::Leader {
            return Ok(false);
        }
        let (term, id) = (raft.term(), raft.id());
        let is_new = !self.leaders.contains_key(&term);
        let known = *self.leaders.entry(term).or_insert(id);
        if known != id {
            return Err(finding!("term {term} has two leaders, {known} and {id}"));
        }
        for (index, (entry_term, seen)) in self.committed.iter().take_while(|_| is_new) {
            let before = *seen < term && *index > raft.start_point().index;
            if before && raft.term_at(*index) != Some(*entry_term) {
                return Err(finding!(
                    "leader {id} of term {term} lacks the committed entry {index} of term {entry_term}"
                ));
            }
        }
        Ok(is_new)
    }

    /// Log matching: entries with the same index and term are identical, regardless of the sender, and so are their predecessors.
    fn sent(&mut self, message: &Message) -> Checked {
        if matches!(message.body, Body::VoteResponse { granted: true }) {
            self.votes.insert(message.from, (message.term, message.to));
        }
        let Body::Append {
            previous, entries, ..
        } = &message.body
        else {
            return Ok(());
        };
        let mut before = previous.term;
        for entry in entries.iter() {
            let fingerprint = (xxh3_64_with_seed(&entry.data, entry.kind as u64), before);
            let known = *self
                .entries
                .entry((entry.index, entry.term))
                .or_insert(fingerprint);
            if known != fingerprint {
                return Err(finding!(
                    "two different entries at {:?}, one from {}",
                    entry.point(),
                    message.from
                ));
            }
            before = entry.term;
        }
        Ok(())
    }

    /// State machine safety: only one entry is ever committed at each index.
    fn committed(&mut self, raft: &Raft) -> Checked {
        let checked = self.checked.insert(raft.id(), raft.commit_index());
        let first = checked.unwrap_or(0).max(raft.start_point().index) + 1;
        for index in first..=raft.commit_index() {
            let Some(term) = raft.term_at(index) else {
                return Err(finding!("{} lacks its committed entry {index}", raft.id()));
            };
            let known = self.committed.entry(index).or_insert((term, raft.term()));
            known.1 = known.1.min(raft.term());
            if known.0 != term {
                return Err(finding!(
                    "{} commits an entry of term {term} at {index}, but one of term {} is committed",
                    raft.id(),
                    known.0
                ));
            }
        }
        Ok(())
    }

    /// All members go through the same states.
    fn state(&mut self, id: MemberId, state: State) -> Checked {
        let known = *self.states.entry(state.applied_index).or_insert(state);
        if known == state {
            return Ok(());
        }
        Err(finding!(
            "member {id} has state {state:?}, but another member had {known:?}"
        ))
    }

    /// Stores with the same applied index have the same hash. Returns whether another member's hash was available for comparison.
    ///
    /// # Errors
    /// The stores differ.
    pub fn hash(&mut self, id: MemberId, applied: u64, hash: u32) -> Checked<bool> {
        let (known, first) = *self.hashes.entry(applied).or_insert((hash, id));
        if known != hash {
            return Err(finding!(
                "the stores of {id} and {first} differ at applied index {applied}"
            ));
        }
        Ok(first != id)
    }

    /// A follower keeps its in-memory entries within the limit, however far its applied index lags.
    fn memory(raft: &Raft) -> Checked {
        let durable_commit_index = raft.commit_index().min(raft.durable_index());
        let (first, bytes) = (raft.first_in_memory(), raft.bytes_in_memory());
        if raft.is_leader() || bytes <= raft.config().memory_bytes || first > durable_commit_index {
            return Ok(());
        }
        Err(finding!(
            "{} holds {bytes} bytes of entries from {first} on, although all up to {durable_commit_index} could have been evicted",
            raft.id()
        ))
    }
}
