//! The leader marks the first command of each millisecond with its wall clock, so that all members agree on the time of every
//! write. A mark travels inside a command, so it adds no entry and no fsync. See [`TimeMark`].

use bytes::Bytes;
use reeve_engine::command::TimeMark;
use reeve_raft::{Body, LogPoint, Message, ProposeError, Raft, StepError};

/// Every command is proposed through this, or it would get the time of an earlier command.
#[derive(Debug)]
pub(super) struct TimeMarks {
    /// The mark for the next command. Its time is 0 if the host has no wall clock.
    next: TimeMark,
    /// The term and the time of the last proposed mark.
    last: (u64, i64),
    largest_entry: usize,
}

impl TimeMarks {
    pub(super) fn new(largest_entry: usize) -> Self {
        TimeMarks {
            next: TimeMark::default(),
            last: (0, 0),
            largest_entry,
        }
    }

    pub(super) fn set_clock(&mut self, raft: &Raft, time_ms: i64, stepped_from_ms: Option<i64>) {
        self.next.time_ms = time_ms;
        if !raft.is_leader() {
            self.next.stepped_from_ms = 0;
        } else if self.next.stepped_from_ms == 0 {
            self.next.stepped_from_ms = stepped_from_ms.unwrap_or(0);
        }
    }

    /// The wall clock, in milliseconds since the Unix epoch; 0 if the host has none.
    pub(super) fn time_ms(&self) -> i64 {
        self.next.time_ms
    }

    pub(super) fn has_clock(&self) -> bool {
        self.next.time_ms != 0
    }

    /// Whether the clock has stepped, and no mark has recorded that yet.
    pub(super) fn has_step(&self) -> bool {
        self.next.stepped_from_ms != 0
    }

    /// A copy of `command` with a mark, if one is due.
    fn mark(&self, raft: &Raft, command: &[u8], identity: u64) -> Option<Bytes> {
        let is_new = raft.term() != self.last.0 || self.next.time_ms > self.last.1;
        let is_due = is_new || self.has_step() || identity != 0;
        let fits = command.len() + TimeMark::BYTES <= self.largest_entry;
        if !(is_due && fits && self.has_clock() && raft.is_leader()) {
            return None;
        }
        let mark = TimeMark {
            identity,
            ..self.next
        };
        mark.insert_into(command)
    }

    fn note_proposed(&mut self, raft: &Raft) {
        self.last = (raft.term(), self.next.time_ms);
        self.next.stepped_from_ms = 0;
    }

    pub(super) fn propose(
        &mut self,
        raft: &mut Raft,
        command: Bytes,
    ) -> Result<LogPoint, ProposeError> {
        self.propose_with_identity(raft, command, 0)
    }

    pub(super) fn propose_with_identity(
        &mut self,
        raft: &mut Raft,
        command: Bytes,
        identity: u64,
    ) -> Result<LogPoint, ProposeError> {
        let Some(marked) = self.mark(raft, &command, identity) else {
            return raft.propose(command);
        };
        let point = raft.propose(marked)?;
        self.note_proposed(raft);
        Ok(point)
    }

    /// Passes a group of forwarded commands to Raft.
    pub(super) fn step(&mut self, raft: &mut Raft, mut message: Message) -> Result<(), StepError> {
        let mut is_marked = false;
        if let Body::Propose { data, .. } = &mut message.body
            && let Some(first) = data.first_mut()
            && let Some(marked) = self.mark(raft, first, 0)
        {
            (*first, is_marked) = (marked, true);
        }
        let before = raft.last_point().index;
        raft.step(message)?;
        if is_marked && raft.last_point().index > before {
            self.note_proposed(raft);
        }
        Ok(())
    }
}
