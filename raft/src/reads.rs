//! Reads that wait for their read index (ReadIndex, thesis section 6.4).

use std::collections::VecDeque;

use crate::message::ReadContext;
use crate::output::ReadReady;
use crate::{MemberId, ReadId};

/// Maximum number of heartbeat rounds, or of forwarded groups of reads, in flight. Further reads wait for one of them to end.
pub(crate) const MAX_OPEN_ROUNDS: usize = 8;

/// The origin of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reader {
    Local(ReadId),
    Peer(MemberId, ReadContext),
}

/// A heartbeat round: one exchange of heartbeats that confirms leadership for a batch of reads.
#[derive(Debug)]
pub(crate) struct Round {
    pub(crate) number: u64,
    /// The highest index that any member may have committed when the round began.
    pub(crate) exposed: u64,
    pub(crate) readers: Vec<Reader>,
}

/// Reads that a follower has forwarded to the leader.
#[derive(Debug)]
struct ForwardedReads {
    number: u64,
    age_ticks: u32,
    /// A read index that was not committed when the leader sent it.
    provisional: Option<u64>,
    readers: Vec<Reader>,
}

/// The pending reads of one member, in any role. A read joins only a round or forwarded group that is sent after the read arrived,
/// and a process never reuses the number of a round or group.
#[derive(Debug, Default)]
pub(crate) struct Reads {
    waiting: Vec<Reader>,
    rounds: VecDeque<Round>,
    last_round: u64,
    forwarded: VecDeque<ForwardedReads>,
    last_forwarded: u64,
    pub(crate) ready: Vec<ReadReady>,
}

impl Reads {
    pub(crate) fn add(&mut self, reader: Reader) {
        self.waiting.push(reader);
    }

    /// The number of reads that have no index yet.
    pub(crate) fn len(&self) -> usize {
        let rounds: usize = self.rounds.iter().map(|round| round.readers.len()).sum();
        let forwarded: usize = self.forwarded.iter().map(|group| group.readers.len()).sum();
        self.waiting.len() + rounds + forwarded
    }

    pub(crate) fn has_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub(crate) fn take_waiting(&mut self) -> Vec<Reader> {
        std::mem::take(&mut self.waiting)
    }

    /// The number of the latest round.
    pub(crate) fn last_round(&self) -> u64 {
        self.last_round
    }

    pub(crate) fn can_begin(&self) -> bool {
        self.rounds.len() < MAX_OPEN_ROUNDS
    }

    /// Starts a round for all waiting reads.
    pub(crate) fn begin(&mut self, exposed: u64) {
        self.last_round += 1;
        let readers = std::mem::take(&mut self.waiting);
        self.rounds.push_back(Round {
            number: self.last_round,
            exposed,
            readers,
        });
    }

    pub(crate) fn oldest_round(&self) -> Option<&Round> {
        self.rounds.front()
    }

    /// Ends the oldest round.
    pub(crate) fn finish(&mut self) -> Option<Round> {
        self.rounds.pop_front()
    }

    pub(crate) fn can_forward(&self) -> bool {
        self.has_waiting() && self.forwarded.len() < MAX_OPEN_ROUNDS
    }

    /// Groups all waiting reads under a new number, for forwarding.
    pub(crate) fn forward(&mut self) -> u64 {
        self.last_forwarded += 1;
        let readers = std::mem::take(&mut self.waiting);
        let number = self.last_forwarded;
        self.forwarded.push_back(ForwardedReads {
            number,
            age_ticks: 0,
            provisional: None,
            readers,
        });
        number
    }

    /// Handles the leader's response for a group.
    pub(crate) fn handle_response(&mut self, number: u64, index: u64) {
        let Ok(position) = self
            .forwarded
            .binary_search_by_key(&number, |group| group.number)
        else {
            return;
        };
        let Some(group) = self.forwarded.remove(position) else {
            return;
        };
        for reader in group.readers {
            self.complete_local(reader, index);
        }
    }

    /// Records a provisional read index for a group.
    pub(crate) fn hold_until(&mut self, number: u64, index: u64) {
        let mut groups = self.forwarded.iter_mut();
        if let Some(group) = groups.find(|group| group.number == number) {
            group.provisional.get_or_insert(index);
        }
    }

    /// The number and the provisional index of a group whose index is at most `commit`.
    pub(crate) fn held_up_to(&self, commit: u64) -> Option<(u64, u64)> {
        self.forwarded.iter().find_map(|group| {
            let index = group.provisional.filter(|index| *index <= commit)?;
            Some((group.number, index))
        })
    }

    /// Gives a local reader its index.
    pub(crate) fn complete_local(&mut self, reader: Reader, index: u64) {
        if let Reader::Local(id) = reader {
            self.ready.push(ReadReady { id, index });
        }
    }

    /// Requeues groups that got no response for `limit` ticks. They are forwarded again under a new number.
    pub(crate) fn tick(&mut self, limit: u32) {
        for group in &mut self.forwarded {
            group.age_ticks += 1;
        }
        while self
            .forwarded
            .front()
            .is_some_and(|group| group.age_ticks >= limit)
        {
            let group = self.forwarded.pop_front();
            self.waiting
                .extend(group.into_iter().flat_map(|group| group.readers));
        }
    }

    /// The numbers of the groups that have waited for another `interval` ticks, or that have only a provisional index.
    pub(crate) fn overdue(&self, interval: u32) -> Vec<u64> {
        let groups = self.forwarded.iter();
        let overdue = groups.filter(|group| {
            group.provisional.is_some() || group.age_ticks.is_multiple_of(interval)
        });
        overdue.map(|group| group.number).collect()
    }

    /// Handles a leader change: local reads are requeued, and peers' reads are dropped because the peers retry them.
    pub(crate) fn restart(&mut self) {
        let rounds = self.rounds.drain(..).flat_map(|round| round.readers);
        let forwarded = self.forwarded.drain(..).flat_map(|group| group.readers);
        self.waiting.extend(rounds.chain(forwarded));
        self.waiting
            .retain(|reader| matches!(reader, Reader::Local(_)));
    }
}
