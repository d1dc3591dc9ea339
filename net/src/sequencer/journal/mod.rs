//! The journal: the time, user and effect of recently applied entries, for continuous backup and undo. It is kept in memory and
//! has a fixed size limit, so no reader can hold the member back. See `docs/decisions/0014-continuous-backup.md`.

mod describe;
mod entries;
mod timeline;

use crate::metrics::TimedDisk;
use entries::Entries;
use reeve_api::journalpb::{Entry, JournalRequest, JournalResponse, RevisionAtResponse};
use reeve_node::Node;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};
use timeline::{Sample, Timeline};

/// The size limit on a member that no archiver reads from. It lets an archiver fail over to this member.
const STANDBY_BYTES: usize = 2 << 20;

/// The size limit on a member that an archiver has read from within [`READER_TIMEOUT`]. It lets the archiver restart.
const ACTIVE_BYTES: usize = 16 << 20;
const READER_TIMEOUT: Duration = Duration::from_secs(3600);

/// The maximum number of entries in a response.
const MAX_RESPONSE_ENTRIES: u32 = 4096;

/// The journal, shared by the sequencer and the reactors.
#[derive(Debug, Default)]
pub(crate) struct Journal(Mutex<Contents>);

#[derive(Debug, Default)]
struct Contents {
    entries: Entries,
    timeline: Timeline,
    started_ms: i64,
    /// The latest time that was used. Times never decrease, even if the system clock does.
    time_ms: i64,
    last_read: Option<Instant>,
    archived_time_ms: i64,
}

impl Contents {
    fn now_ms(&mut self) -> i64 {
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
        let now = i64::try_from(now.unwrap_or_default().as_millis()).unwrap_or(i64::MAX);
        self.time_ms = self.time_ms.max(now);
        self.time_ms
    }

    fn size_limit(&self) -> usize {
        match self.last_read {
            Some(last_read) if last_read.elapsed() < READER_TIMEOUT => ACTIVE_BYTES,
            _ => STANDBY_BYTES,
        }
    }
}

impl Journal {
    fn lock(&self) -> MutexGuard<'_, Contents> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds the entries that the node has applied since the last call. Call it before the first turn, and after each turn before
    /// its replies are sent.
    pub(super) fn record(&self, node: &mut Node<TimedDisk>, has_caught_up: bool) {
        let mut journal = self.lock();
        let (state, time_ms) = (node.state(), journal.now_ms());
        if journal.started_ms == 0 {
            journal.started_ms = time_ms;
        }
        for applied in node.take_applied_entries() {
            let entry = Entry {
                time_ms,
                replayed: !has_caught_up,
                ..describe::entry(&applied)
            };
            journal.entries.push(&entry);
        }
        // At startup and after a snapshot was installed, the journal starts with the store's position.
        if journal.entries.last_index() != Some(state.applied_index) {
            journal.entries = Entries::default();
            journal.entries.push(&Entry {
                index: state.applied_index,
                digest: state.digest.value,
                revision: state.revision,
                time_ms,
                ..Entry::default()
            });
        }
        let limit = journal.size_limit();
        journal.entries.trim(limit);
        journal.timeline.push(Sample {
            time_ms,
            revision: state.revision,
            may_be_stale: !has_caught_up || node.status().leader == 0,
        });
        journal.timeline.compact(state.compacted);
    }

    /// The response to a read, without its header.
    pub(crate) fn read(&self, request: &JournalRequest) -> JournalResponse {
        let mut journal = self.lock();
        journal.last_read = Some(Instant::now());
        journal.archived_time_ms = journal.archived_time_ms.max(request.archived_time_ms);
        let last_index = journal.entries.last_index().unwrap_or(0);
        let start_index = match request.start_index {
            0 => last_index,
            index => index,
        };
        let limit = match request.limit {
            0 => MAX_RESPONSE_ENTRIES,
            limit => limit.min(MAX_RESPONSE_ENTRIES),
        };
        let encoded = journal.entries.read(start_index, limit.into());
        let (time_ms, started_ms) = (journal.now_ms(), journal.started_ms);
        // The sequencer must not wait for the decoding.
        drop(journal);
        JournalResponse {
            header: None,
            entries: encoded.decode(),
            last_index,
            time_ms,
            started_ms,
        }
    }

    /// The response to a lookup by time, without its header.
    pub(crate) fn revision_at(&self, time_ms: i64) -> RevisionAtResponse {
        let journal = self.lock();
        let sample = journal.timeline.at(time_ms);
        RevisionAtResponse {
            header: None,
            revision: sample.map_or(0, |sample| sample.revision),
            may_be_stale: sample.is_some_and(|sample| sample.may_be_stale),
            oldest_time_ms: journal.timeline.oldest_time_ms(),
        }
    }

    /// The time of each revision; 0 if it is unknown.
    pub(crate) fn revision_times(&self, revisions: &[i64]) -> Vec<i64> {
        let journal = self.lock();
        let times = revisions
            .iter()
            .map(|revision| journal.timeline.time_of(*revision));
        times.map(Option::unwrap_or_default).collect()
    }

    /// The latest time up to which an archiver has reported all changes as stored; 0 if none has.
    pub(crate) fn archived_time_ms(&self) -> i64 {
        self.lock().archived_time_ms
    }
}
