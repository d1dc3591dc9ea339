//! The safety invariants of Raft (Raft paper, figure 3) and of reads.

use std::collections::BTreeMap;

use reeve_raft::{Entry, LogPoint, MemberId, Raft, Role};

use crate::support::{Disk, Machine};

/// The global history, against which every member is checked.
#[derive(Default)]
pub(crate) struct Checks {
    /// Leader of each term.
    leaders: BTreeMap<u64, MemberId>,
    /// Every entry that any log has ever held, by index and term, with the term of the preceding entry.
    entries: BTreeMap<(u64, u64), (Entry, u64)>,
    /// Committed entries by index, with the lowest term in which a member saw each as committed.
    committed: BTreeMap<u64, (LogPoint, u64)>,
    /// The state machine's hash at each index.
    states: BTreeMap<u64, u64>,
    /// The highest commit index of any member. Its entries may not have been delivered yet.
    commit_index: u64,
    /// By term, the index of each configuration that its leader has used, with the voters.
    voters: BTreeMap<u64, Vec<(u64, Vec<MemberId>)>>,
}

impl Checks {
    /// Highest index that any member knows to be committed.
    pub(crate) fn committed_index(&self) -> u64 {
        self.committed
            .last_key_value()
            .map_or(0, |(index, _)| *index)
    }

    /// Records a member's commit index, and a leader's voters.
    pub(crate) fn observe(&mut self, raft: &Raft) {
        self.commit_index = self.commit_index.max(raft.commit_index());
        if raft.is_leader() {
            let known = self.voters.entry(raft.term()).or_default();
            let voters = raft.configuration().voters();
            if known.last().is_none_or(|(_, last)| last != voters) {
                known.push((raft.applied_index(), voters.to_vec()));
            }
        }
    }

    /// A read index covers `floor`, which was committed when the read began. It is also committed itself, because an election could
    /// otherwise lose it, and the read would never be served.
    pub(crate) fn read_index(&self, id: MemberId, index: u64, floor: u64) -> Result<(), String> {
        if index < floor {
            return Err(format!(
                "{id} may read at {index}, but {floor} was committed"
            ));
        }
        if index > self.commit_index {
            return Err(format!("{id} has the uncommitted read index {index}"));
        }
        Ok(())
    }

    /// An entry that a follower has committed on an offer is durable on a majority of the voters that its leader counts for it.
    pub(crate) fn durable_when_offered<'a>(
        &self,
        raft: &Raft,
        point: LogPoint,
        disk: impl Fn(MemberId) -> &'a Disk,
    ) -> Result<(), String> {
        let mut known = self.voters[&raft.term()].iter().rev();
        let (_, voters) = known
            .find(|(since, _)| *since < point.index)
            .unwrap_or(&self.voters[&raft.term()][0]);
        check_majority(raft, point, voters, disk)
    }

    /// Election safety, and leader completeness.
    pub(crate) fn leader(&mut self, raft: &Raft) -> Result<(), String> {
        if raft.role() != Role::Leader {
            return Ok(());
        }
        let (term, id) = (raft.term(), raft.id());
        let known = *self.leaders.entry(term).or_insert(id);
        if known != id {
            return Err(format!("term {term} has two leaders, {known} and {id}"));
        }
        for (point, seen) in self.committed.values() {
            let before = *seen < term && point.index > raft.start_point().index;
            if before && raft.term_at(point.index) != Some(point.term) {
                return Err(format!(
                    "leader {id} of term {term} lacks committed {point:?}"
                ));
            }
        }
        Ok(())
    }

    /// Log matching: entries with the same index and term are identical in all logs, and so are all entries before them.
    pub(crate) fn appended(&mut self, raft: &Raft, entries: &[Entry]) -> Result<(), String> {
        for entry in entries {
            let before = raft.term_at(entry.index - 1).unwrap_or(0);
            let key = (entry.index, entry.term);
            let (known, known_before) = self
                .entries
                .entry(key)
                .or_insert_with(|| (entry.clone(), before));
            if known != entry {
                return Err(format!("two different entries at {:?}", entry.point()));
            }
            if *known_before != before && entry.index - 1 > raft.start_point().index {
                return Err(format!("logs differ before {:?}", entry.point()));
            }
        }
        Ok(())
    }

    /// State machine safety: all members commit the same entry at each index.
    pub(crate) fn committed(&mut self, raft: &Raft, entries: &[Entry]) -> Result<(), String> {
        for entry in entries {
            let known = self
                .committed
                .entry(entry.index)
                .or_insert((entry.point(), raft.term()));
            known.1 = known.1.min(raft.term());
            if known.0 != entry.point() {
                let id = raft.id();
                return Err(format!(
                    "{id} commits {:?}, but {:?} was committed before",
                    entry.point(),
                    known.0
                ));
            }
            let key = (entry.index, entry.term);
            if self
                .entries
                .get(&key)
                .is_none_or(|(known, _)| known != entry)
            {
                return Err(format!(
                    "{:?} was committed, but no log ever held this entry",
                    entry.point()
                ));
            }
        }
        Ok(())
    }

    /// Entries that a leader has newly committed are durable on a majority.
    pub(crate) fn durable<'a>(
        &self,
        raft: &Raft,
        point: LogPoint,
        disk: impl Fn(MemberId) -> &'a Disk,
    ) -> Result<(), String> {
        check_majority(raft, point, raft.configuration().voters(), disk)
    }

    /// All members go through the same states.
    pub(crate) fn applied(&mut self, id: MemberId, machine: &Machine) -> Result<(), String> {
        let known = *self
            .states
            .entry(machine.applied.index)
            .or_insert(machine.digest);
        if known != machine.digest {
            return Err(format!("{id} differs after applying {:?}", machine.applied));
        }
        Ok(())
    }
}

fn check_majority<'a>(
    raft: &Raft,
    point: LogPoint,
    voters: &[MemberId],
    disk: impl Fn(MemberId) -> &'a Disk,
) -> Result<(), String> {
    let holders = voters
        .iter()
        .filter(|&&voter| disk(voter).holds(point))
        .count();
    if holders <= voters.len() / 2 {
        let (role, id) = (raft.role(), raft.id());
        return Err(format!(
            "{role} {id} commits {point:?}, durable on {holders} of {voters:?}"
        ));
    }
    Ok(())
}
