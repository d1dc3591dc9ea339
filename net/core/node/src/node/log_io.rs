//! Executes Raft's writes to the WAL and its reads from the WAL.

use super::snapshots::Incoming;
use super::storage::Storage;
use crate::NodeError;
use crate::writes::Writes;
use reeve_engine::disk::Disk;
use reeve_engine::wal::{
    Entry as LogEntry, HardState as LogHardState, Lookup, ReadError, Record, Ticket, Wal,
};
use reeve_raft::{Entry, EntryKind, LogReadPurpose, Output, Raft};

#[derive(Debug, Default)]
pub(super) struct LogIo {
    writes: Writes,
    /// WAL reads in flight, and their purposes.
    reads: Vec<(Ticket, LogReadPurpose)>,
}

impl LogIo {
    /// Reports the writes that have become durable to Raft.
    pub(super) fn report_durable(&mut self, raft: &mut Raft, wal: &Wal) {
        if let Some(number) = self.writes.take_durable(wal.durable_position()) {
            raft.persisted(number);
        }
    }

    /// Reads from the WAL the entries that Raft no longer has in memory.
    pub(super) fn start_reads(
        &mut self,
        output: &mut Output,
        raft: &mut Raft,
        wal: &mut Wal,
        disk: &mut impl Disk,
    ) -> Result<(), NodeError> {
        for read in std::mem::take(&mut output.log_reads) {
            let (from, to) = (read.first, read.last + 1);
            let bytes = usize::try_from(read.max_bytes).unwrap_or(usize::MAX);
            match wal.entries(from, to, bytes) {
                Lookup::Ready(entries) => pass_entries_to_raft(raft, read.purpose, entries)?,
                Lookup::OnDisk => {
                    let ticket = wal.read(disk, from, to, bytes)?;
                    self.reads.push((ticket, read.purpose));
                }
                Lookup::Truncated => raft.entries_unavailable(read.purpose),
            }
        }
        Ok(())
    }

    pub(crate) fn read_back(
        &mut self,
        raft: &mut Raft,
        ticket: Ticket,
        entries: Result<Vec<LogEntry>, ReadError>,
    ) -> Result<(), NodeError> {
        let position = self.reads.iter().position(|(open, _)| *open == ticket);
        let Some(position) = position else {
            return Ok(());
        };
        let (_, purpose) = self.reads.swap_remove(position);
        if let Err(ReadError::Truncated { .. }) = entries {
            // The WAL was truncated during the read, so the peer gets a snapshot instead.
            raft.entries_unavailable(purpose);
            return Ok(());
        }
        pass_entries_to_raft(raft, purpose, entries?)
    }

    /// Appends Raft's writes to the WAL, and starts a group commit if none is in flight.
    pub(super) fn write(
        &mut self,
        output: &mut Output,
        storage: &mut Storage,
        incoming: &mut Incoming,
        disk: &mut impl Disk,
    ) -> Result<(), NodeError> {
        let Some(number) = output.write else {
            return Ok(());
        };

        let (wal, mut position) = (&mut storage.wal, None);
        if let Some(state) = output.hard_state {
            let record = LogHardState {
                term: state.term,
                vote: state.vote.unwrap_or(0),
                commit: state.commit,
            };
            position = Some(wal.append(Record::HardState(record))?);
        }
        if let Some(point) = output.install.take() {
            position = Some(incoming.install(wal, &point)?);
        }
        for entry in output.entries.drain(..) {
            (storage.prefetcher).inspect(&storage.store, &entry, storage.pipeline.nonce());
            let record = LogEntry {
                index: entry.index,
                term: entry.term,
                kind: entry.kind.to_byte(),
                data: entry.data,
            };
            position = Some(wal.append(Record::Entry(record))?);
        }

        // Records become durable in order, so the whole write is durable once its last record is.
        let Some(position) = position else {
            unreachable!("a Raft write must hold a hard state, a snapshot or entries");
        };
        self.writes.push(number, position);
        wal.pump(disk)?;
        Ok(())
    }
}

fn pass_entries_to_raft(
    raft: &mut Raft,
    purpose: LogReadPurpose,
    entries: Vec<LogEntry>,
) -> Result<(), NodeError> {
    let entries: Result<Vec<_>, _> = entries.into_iter().map(consensus_entry).collect();
    Ok(raft.entries_read(purpose, entries?)?)
}

/// Converts a WAL entry into a Raft entry.
pub(crate) fn consensus_entry(entry: reeve_engine::wal::Entry) -> Result<Entry, NodeError> {
    let Some(kind) = EntryKind::from_byte(entry.kind) else {
        return Err(NodeError::UnknownEntry {
            index: entry.index,
            kind: entry.kind,
        });
    };
    Ok(Entry {
        term: entry.term,
        index: entry.index,
        kind,
        data: entry.data,
    })
}
