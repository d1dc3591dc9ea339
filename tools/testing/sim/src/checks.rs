//! Invariants that are checked throughout a run: Raft's safety properties, replica equality and the memory limit.

use super::{SimResult, finding};
use reeve_engine::mvcc::State;
use reeve_raft::{Body, MemberId, Message, Raft, Role};
use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

/// The cluster-wide state observed so far, against which each member is checked.
#[derive(Debug, Default)]
pub(crate) struct Checks {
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
}

impl Checks {
    /// Election safety (Raft paper, figure 3), and leader completeness.
    pub(crate) fn leader(&mut self, raft: &Raft) -> SimResult<bool> {
        if raft.role() != Role::Leader {
            return Ok(false);
        }
        let (term, id) = (raft.term(), raft.id());
        let is_new = !self.leaders.contains_key(&term);
        let known = *self.leaders.entry(term).or_insert(id);
        if known != id {
            return Err(finding!("term {term} has two leaders, {known} and {id}"));
        }
        for (index, (entry_term, seen)) in &self.committed {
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
    pub(crate) fn sent(&mut self, message: &Message) -> SimResult {
        let Body::Append {
            previous, entries, ..
        } = &message.body
        else {
            return Ok(());
        };
        let mut before = previous.term;
        for entry in entries.iter() {
            let mut hasher = DefaultHasher::new();
            (entry.kind, &entry.data).hash(&mut hasher);
            let fingerprint = (hasher.finish(), before);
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

    /// State machine safety: only one entry is ever committed at each index. This member's entries up to index `checked_index` were
    /// checked earlier.
    pub(crate) fn committed(&mut self, raft: &Raft, checked_index: u64) -> SimResult {
        let first = checked_index.max(raft.start_point().index) + 1;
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
    pub(crate) fn state(&mut self, id: MemberId, state: State) -> SimResult {
        let known = *self.states.entry(state.applied_index).or_insert(state);
        if known == state {
            return Ok(());
        }
        Err(finding!(
            "member {id} has state {state:?}, but another member had {known:?}"
        ))
    }

    /// Stores with the same applied index have the same hash. Returns whether another member's hash was available for comparison.
    pub(crate) fn hash(&mut self, id: MemberId, applied: u64, hash: u32) -> SimResult<bool> {
        let (known, first) = *self.hashes.entry(applied).or_insert((hash, id));
        if known != hash {
            return Err(finding!(
                "the stores of {id} and {first} differ at applied index {applied}"
            ));
        }
        Ok(first != id)
    }

    /// A follower keeps its in-memory entries within the limit, however far its applied index lags.
    pub(crate) fn memory(&self, raft: &Raft) -> SimResult {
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

    /// Highest index that any member knows to be committed.
    pub(crate) fn committed_index(&self) -> u64 {
        self.committed
            .last_key_value()
            .map_or(0, |(index, _)| *index)
    }
}
