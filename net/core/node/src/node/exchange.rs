//! Executes Raft's output: WAL writes, messages, log reads and committed entries.

use super::recovery::consensus_entry;
use crate::NodeError;
use crate::node::{Node, Turn};
use reeve_engine::disk::Disk;
use reeve_engine::wal::{
    Entry as LogEntry, HardState as LogHardState, Lookup, ReadError, Record, Ticket,
};
use reeve_raft::{Body, Leadership, LogReadPurpose, Role};

impl<D: Disk> Node<D> {
    /// Drains Raft and executes its output until there is none left.
    pub(crate) fn exchange(&mut self, now_ms: u64, turn: &mut Turn) -> Result<(), NodeError> {
        self.forward_waiting(turn);
        loop {
            self.raft.drain(&mut self.output);
            if self.output.is_empty() {
                self.snapshot_refused();
                self.wal_space.note_appended(&self.wal);
                return Ok(());
            }
            // Messages may be sent before this output's write is durable, because Raft holds back the messages that must wait.
            // Raft's snapshot messages are dropped, because the first part of a snapshot transfer carries the same information.
            let messages = self.output.messages.drain(..);
            let messages =
                messages.filter(|message| !matches!(message.body, Body::Snapshot { .. }));
            turn.messages.extend(messages);
            self.write()?;
            self.pipeline.queue(self.output.committed.drain(..));
            self.start_log_reads()?;
            self.auth_confirmations.take_from(&mut self.output.reads);
            self.lease_requests.take_from(&mut self.output.reads);
            self.reads.await_index(self.output.reads.drain(..));
            for id in self.output.refused.drain(..) {
                turn.refused.extend(self.forwarding.refused(id));
            }
            for peer in self.output.snapshots_needed.drain(..) {
                self.outgoing.enqueue(peer);
            }
            if let Some(leadership) = self.output.leadership {
                self.follow_leadership(leadership, now_ms);
                turn.work_left |= self.lease_requests.has_unsent();
                turn.leadership = Some(leadership);
            }
        }
    }

    fn follow_leadership(&mut self, leadership: Leadership, now_ms: u64) {
        self.lease_requests.restart();
        self.expiry.restart();
        match leadership.role {
            Role::Leader if !self.lessor.is_primary() => {
                self.lessor.promote(self.options.election_ms, now_ms);
            }
            Role::Leader => {}
            _ if self.options.planted.lets_old_leaders_expire() => {}
            _ => self.lessor.demote(),
        }
    }

    /// Reads from the WAL the entries that Raft no longer has in memory.
    fn start_log_reads(&mut self) -> Result<(), NodeError> {
        for read in std::mem::take(&mut self.output.log_reads) {
            let (from, to) = (read.first, read.last + 1);
            let bytes = usize::try_from(read.max_bytes).unwrap_or(usize::MAX);
            match self.wal.entries(from, to, bytes) {
                Lookup::Ready(entries) => self.pass_entries_to_raft(read.purpose, entries)?,
                Lookup::OnDisk => {
                    let ticket = self.wal.read(&mut self.disk, from, to, bytes)?;
                    self.log_reads.push((ticket, read.purpose));
                }
                Lookup::Truncated => self.raft.entries_unavailable(read.purpose),
            }
        }
        Ok(())
    }

    pub(crate) fn read_back(
        &mut self,
        ticket: Ticket,
        entries: Result<Vec<LogEntry>, ReadError>,
    ) -> Result<(), NodeError> {
        let position = self.log_reads.iter().position(|(open, _)| *open == ticket);
        let Some(position) = position else {
            return Ok(());
        };
        let (_, purpose) = self.log_reads.swap_remove(position);
        if let Err(ReadError::Truncated { .. }) = entries {
            // The WAL was truncated during the read, so the peer gets a snapshot instead.
            self.raft.entries_unavailable(purpose);
            return Ok(());
        }
        self.pass_entries_to_raft(purpose, entries?)
    }

    fn pass_entries_to_raft(
        &mut self,
        purpose: LogReadPurpose,
        entries: Vec<LogEntry>,
    ) -> Result<(), NodeError> {
        let entries: Result<Vec<_>, _> = entries.into_iter().map(consensus_entry).collect();
        Ok(self.raft.entries_read(purpose, entries?)?)
    }

    /// Appends Raft's writes to the WAL, and starts a group commit if none is in flight.
    fn write(&mut self) -> Result<(), NodeError> {
        let Some(number) = self.output.write else {
            return Ok(());
        };
        let mut position = None;
        if let Some(state) = self.output.hard_state {
            let record = LogHardState {
                term: state.term,
                vote: state.vote.unwrap_or(0),
                commit: state.commit,
            };
            position = Some(self.wal.append(Record::HardState(record))?);
        }
        if let Some(point) = self.output.install.take() {
            position = Some(self.log_snapshot(&point)?);
        }
        for entry in self.output.entries.drain(..) {
            self.prefetcher.inspect(&self.store, &entry);
            let record = LogEntry {
                index: entry.index,
                term: entry.term,
                kind: entry.kind.to_byte(),
                data: entry.data,
            };
            position = Some(self.wal.append(Record::Entry(record))?);
        }
        let Some(position) = position else {
            unreachable!("a Raft write must hold a hard state, a snapshot or entries");
        };
        self.writes.push(number, position);
        self.wal.pump(&mut self.disk)?;
        Ok(())
    }
}
