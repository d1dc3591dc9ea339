//! The journal: the time, user and effect of recently applied entries, for continuous backup and undo. It has a fixed size limit, so
//! no reader can hold the member back. See `docs/decisions/0014-continuous-backup.md`.

mod describe;
mod entries;
mod file;
mod log_clock;
mod saved_ages;
mod timeline;
mod wall_clock;

pub(crate) use wall_clock::{WallClock, system_time_ms};

use crate::metrics::TimedDisk;
use bytes::Bytes;
use entries::Entries;
use file::{JournalFile, Saved};
use log_clock::{LocalTime, LogClock};
use prost::Message as _;
use reeve_api::clock::TOLERANCE_MS;
use reeve_api::journalpb::{Entry, JournalRequest, JournalResponse, RevisionAtResponse};
use reeve_engine::mvcc::State;
use reeve_node::{AppliedEntry, Node};
use saved_ages::{HostTime, SavedAges};
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use timeline::{Change, Sample, Timeline};

/// The size limit on a member that no archiver reads from. It lets an archiver fail over to this member.
const STANDBY_BYTES: usize = 2 << 20;

/// The size limit on a member that an archiver has read from within [`READER_TIMEOUT`]. It lets the archiver restart.
const ACTIVE_BYTES: usize = 16 << 20;
const READER_TIMEOUT: Duration = Duration::from_secs(3600);

/// The timeline is saved when a checkpoint starts, because a restart recovers only later times from the WAL. Saving it at this
/// interval too keeps the frames small, and repeats a save that a slow disk has refused.
const SAVE_INTERVAL: Duration = Duration::from_secs(2);

/// The maximum number of entries in a response.
const MAX_RESPONSE_ENTRIES: u32 = 4096;

/// The journal, shared by the sequencer and the reactors.
#[derive(Debug, Default)]
pub(crate) struct Journal(Mutex<Contents>);

/// When the oldest revision that is not compacted was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct HistoryStart {
    /// By the cluster's clock.
    pub(crate) time_ms: i64,
    pub(crate) age: Duration,
    /// The revision is older still, by an unknown time.
    pub(crate) is_lower_bound: bool,
}

#[derive(Debug, Default)]
struct Contents {
    entries: Entries,
    timeline: Timeline,
    /// The times of some revisions after the timeline's last sample are unknown.
    has_gap: bool,
    clock: LogClock,
    file: Option<JournalFile>,
    saved_at: Option<Instant>,
    /// The ages for the next save, and the revision up to which they reach.
    ages: Option<SavedAges>,
    aged_revision: i64,
    /// [`Node::superseded_checkpoint`] after the last turn.
    superseded_checkpoint: Option<u64>,
    cluster_identity: u64,
    started_ms: i64,
    last_read: Option<Instant>,
    archived_time_ms: i64,
}

fn local_time() -> LocalTime {
    LocalTime {
        system_ms: wall_clock::system_time_ms(),
        instant: Instant::now(),
    }
}

impl Contents {
    fn size_limit(&self) -> usize {
        match self.last_read {
            Some(last_read) if last_read.elapsed() < READER_TIMEOUT => ACTIVE_BYTES,
            _ => STANDBY_BYTES,
        }
    }

    fn set_identity(&mut self, identity: u64) {
        let previous = std::mem::replace(&mut self.cluster_identity, identity);
        if previous != identity {
            // The original of a copy, or the cluster that `--force-new-cluster` left, may have had later writes.
            self.has_gap |= previous != 0;
            if let Some(file) = &mut self.file {
                file.start_over();
            }
        }
    }

    fn add(&mut self, applied: &AppliedEntry, local: LocalTime, trusts_local_time: bool) {
        if let Some(mark) = applied.mark.filter(|mark| mark.identity != 0) {
            self.set_identity(mark.identity);
        }
        let mut entry = describe::entry(applied);
        self.clock
            .stamp(applied, &mut entry, local, trusts_local_time);
        self.push(&entry);
    }

    fn push(&mut self, entry: &Entry) {
        self.entries.push(entry);
        if entry.replayed {
            self.has_gap |= self.timeline.last().map(|last| last.revision) != Some(entry.revision);
            return;
        }
        let index = entry.index;
        if let Some(mut clock) = entry.clock_change {
            if clock.from_ms == 0 {
                clock.from_ms = self.timeline.last().map_or(0, |last| last.time_ms);
            }
            self.timeline.push_change(Change { index, clock });
        }
        self.timeline.push(Sample {
            index,
            time_ms: entry.time_ms,
            revision: entry.revision,
            is_local: !self.clock.has_marks(),
            follows_gap: std::mem::take(&mut self.has_gap),
        });
    }

    /// Starts the entries again with the store's position.
    fn restart_at(&mut self, state: &State) {
        let mut entry = Entry {
            index: state.applied_index,
            digest: state.digest.value,
            revision: state.revision,
            ..Entry::default()
        };
        self.clock.inherit(&mut entry, local_time());
        self.entries = Entries::default();
        self.push(&entry);
    }

    /// Restores what an earlier process knew up to the store's position. Later entries are replayed from the WAL.
    fn restore(&mut self, mut saved: Saved, state: &State) {
        let index = state.applied_index;
        let earlier = saved.samples.partition_point(|sample| sample.index < index);
        let (earlier, later) = saved.samples.split_at(earlier);
        earlier
            .iter()
            .for_each(|sample| self.timeline.push(*sample));
        let changes = saved.changes.into_iter();
        for change in changes.filter(|change| change.index <= index) {
            self.timeline.push_change(change);
        }
        if let Some(sample) = later
            .first()
            .filter(|sample| sample.index == index || !sample.follows_gap)
        {
            let term = if sample.is_local {
                0
            } else {
                state.applied_term
            };
            (self.clock, self.has_gap) =
                (LogClock::resume(sample.time_ms, term), sample.follows_gap);
        }
        self.restart_at(state);
        let (mut entries, mut last) = (Entries::default(), None);
        while let Ok(entry) = Entry::decode_length_delimited(&mut saved.entries)
            && entry.index <= index
        {
            entries.push(&entry);
            last = Some((entry.index, entry.digest));
        }
        if last == Some((index, state.digest.value)) {
            // The archiver has not read from this process yet, but the limit must not drop the entries that it needs.
            self.last_read = (entries.allocated_bytes() > STANDBY_BYTES).then(Instant::now);
            self.entries = entries;
            self.clock.stopped_ms = saved.stopped_ms;
        }
    }

    /// `now_ms` is the time of the node's clock.
    fn update_ages(&mut self, node: &Node<TimedDisk>, now_ms: u64) {
        let revision = node.state().revision;
        if self.file.is_some() && std::mem::replace(&mut self.aged_revision, revision) != revision {
            self.ages = Some(SavedAges::new(&node.revision_ages(now_ms), HostTime::now()));
        }
    }

    fn save_if_due(&mut self, now: Instant) {
        if self.saved_at.is_none_or(|at| now >= at + SAVE_INTERVAL) {
            self.save(now);
        }
    }

    fn save_if_checkpoint_started(&mut self, superseded: Option<u64>) {
        let before = std::mem::replace(&mut self.superseded_checkpoint, superseded);
        if superseded.is_some() && superseded != before {
            self.save(Instant::now());
        }
    }

    /// Starts saving the new part of the timeline, if there is one.
    fn save(&mut self, now: Instant) {
        let last_index = self.timeline.last().map_or(0, |last| last.index);
        let unsaved = self
            .file
            .as_ref()
            .map(JournalFile::saved_index)
            .filter(|index| *index < last_index && self.cluster_identity != 0)
            .map(|index| self.saved_after(index));
        if let (Some(unsaved), Some(file)) = (unsaved, &mut self.file) {
            file.save(unsaved);
            self.saved_at = Some(now);
        }
    }

    fn saved_after(&self, index: u64) -> Saved {
        let (samples, changes) = self.timeline.after(index);
        Saved {
            cluster_identity: self.cluster_identity,
            samples,
            changes,
            ages: self.ages.clone(),
            ..Saved::default()
        }
    }
}

impl Journal {
    fn lock(&self) -> MutexGuard<'_, Contents> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Loads the journal's file from the member directory, and keeps it up to date. Call it before the node's first turn.
    pub(crate) fn open_file(&self, member: &Path, node: &mut Node<TimedDisk>) {
        let mut journal = self.lock();
        journal.cluster_identity = node.cluster_identity();
        if journal.cluster_identity != 0 {
            let mut saved = file::load(member, node.cluster_identity());
            journal.ages = saved.ages.take();
            journal.restore(saved, &node.state());
        }
        if let Some(ages) = &journal.ages {
            node.restore_revision_ages(&ages.at(HostTime::now()));
        }
        match JournalFile::start(member) {
            Ok(file) => journal.file = Some(file),
            Err(error) => {
                crate::warn!("failed to start the thread that saves the journal", "error" => error.to_string())
            }
        }
    }

    /// Adds the entries that the node has applied since the last call. Call it before the first turn, and after each turn before
    /// its replies are sent.
    pub(crate) fn record(&self, node: &mut Node<TimedDisk>, has_caught_up: bool) {
        let mut journal = self.lock();
        let (state, identity) = (node.state(), node.cluster_identity());
        if journal.started_ms == 0 {
            journal.started_ms = wall_clock::system_time_ms();
        }
        // A cluster has an identity only if all its members write marks.
        let (trusts_local_time, mut local) = (has_caught_up && identity == 0, None);
        for applied in node.take_applied_entries() {
            let local = *local.get_or_insert_with(local_time);
            journal.add(&applied, local, trusts_local_time);
        }
        // A snapshot can bring a new identity too.
        journal.set_identity(identity);
        // This is the case at startup, and after a snapshot was installed.
        if journal.entries.last_index() != Some(state.applied_index) {
            journal.clock = LogClock::default();
            journal.restart_at(&state);
        }
        let limit = journal.size_limit();
        journal.entries.trim(limit);
        journal.timeline.compact(state.compacted);
        journal.save_if_checkpoint_started(node.superseded_checkpoint());
    }

    /// Starts saving the new part of the timeline, if that is due. Call it on every tick.
    pub(crate) fn save(&self, node: &Node<TimedDisk>, now_ms: u64) {
        let mut journal = self.lock();
        journal.update_ages(node, now_ms);
        journal.save_if_due(Instant::now());
    }

    /// Saves the whole journal, so that an archiver can continue after the restart. Call it after the node's last turn.
    pub(crate) fn close(&self, node: &mut Node<TimedDisk>, has_caught_up: bool, now_ms: u64) {
        self.record(node, has_caught_up);
        let mut journal = self.lock();
        journal.update_ages(node, now_ms);
        let saved = Saved {
            entries: journal.entries.to_bytes(),
            stopped_ms: journal.clock.reached_ms(local_time()),
            ..journal.saved_after(0)
        };
        let file = journal.file.take();
        drop(journal);
        if let Some(file) = file.filter(|_| saved.cluster_identity != 0) {
            file.finish(saved);
        }
    }

    /// The latest time that the cluster's clock is known to have shown; 0 if there is none.
    fn reached_ms(&self) -> i64 {
        self.lock().clock.reached_ms(local_time())
    }

    /// Whether the caller should propose a command, because its mark will tell this member the cluster's time.
    pub(crate) fn take_needs_mark(&self) -> bool {
        self.lock().clock.take_needs_mark(local_time())
    }

    /// The response to a read that arrived at `arrived`, without its header.
    pub(crate) fn read(&self, request: &JournalRequest, arrived: Instant) -> JournalResponse {
        let mut journal = self.lock();
        let local = local_time();
        let now_ms = journal.clock.now_ms(local);
        journal.last_read = Some(local.instant);
        // A time in the future was reported before the clock stepped back.
        let is_outdated = journal.archived_time_ms > now_ms.saturating_add(TOLERANCE_MS);
        if request.archived_time_ms
            > if is_outdated {
                0
            } else {
                journal.archived_time_ms
            }
        {
            journal.archived_time_ms = request.archived_time_ms;
        }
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
        let (started_ms, cluster_identity) = (journal.started_ms, journal.cluster_identity);
        // The sequencer must not wait for the decoding.
        drop(journal);
        JournalResponse {
            header: None,
            entries: encoded.decode(),
            last_index,
            time_ms: now_ms - local.instant.duration_since(arrived).as_millis() as i64,
            started_ms,
            cluster_identity,
        }
    }

    /// The response to a lookup by time, without its header.
    pub(crate) fn revision_at(&self, time_ms: i64) -> RevisionAtResponse {
        let journal = self.lock();
        let mut response = RevisionAtResponse {
            oldest_time_ms: journal.timeline.oldest_time_ms(),
            now_ms: journal.clock.now_ms(local_time()),
            ..RevisionAtResponse::default()
        };
        // A time that the cluster's clock has not reached must not select the latest revision.
        let has_come = time_ms <= response.now_ms.saturating_add(TOLERANCE_MS);
        let mut moments = journal.timeline.at(time_ms);
        moments.retain(|(_, next)| has_come || next.is_some());
        moments.dedup_by_key(|(sample, _)| sample.revision);
        match moments[..] {
            [(_, Some(next))] if next.follows_gap => {}
            [(_, None)] if journal.has_gap => {}
            [(sample, next)] => {
                response.revision = sample.revision;
                // Without marks, a member that was cut off applies the next entry late.
                response.may_be_stale = next.is_some_and(|next| next.is_local);
            }
            _ => response.candidates = moments.iter().map(|(sample, _)| sample.revision).collect(),
        }
        response
    }

    /// The time of each revision; 0 if it is unknown.
    pub(crate) fn revision_times(&self, revisions: &[i64]) -> Vec<i64> {
        let journal = self.lock();
        let times = revisions
            .iter()
            .map(|revision| journal.timeline.time_of(*revision));
        times.map(Option::unwrap_or_default).collect()
    }

    /// `None` if nothing was written, or if no time is known.
    pub(crate) fn history_start(&self, compacted: i64) -> Option<HistoryStart> {
        let journal = self.lock();
        // Revision 1 is the empty store.
        let (time_ms, is_lower_bound) = journal.timeline.latest_time_of(compacted.max(2))?;
        let age_ms = journal.clock.now_ms(local_time()).saturating_sub(time_ms);
        Some(HistoryStart {
            time_ms,
            age: Duration::from_millis(age_ms.max(0).cast_unsigned()),
            is_lower_bound,
        })
    }

    /// The user who wrote each revision; empty if there was none, or the entry is no longer in the journal.
    pub(crate) fn revision_users(&self, revisions: &[i64]) -> Vec<Bytes> {
        // The sequencer must not wait for the decoding.
        let encoded = self.lock().entries.around(revisions);
        let users = encoded.users();
        let user = |revision| users.get(revision).cloned().unwrap_or_default();
        revisions.iter().map(user).collect()
    }

    pub(crate) fn cluster_identity(&self) -> u64 {
        self.lock().cluster_identity
    }

    /// The latest time up to which an archiver has reported all changes as stored; 0 if none has.
    pub(crate) fn archived_time_ms(&self) -> i64 {
        self.lock().archived_time_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use reeve_engine::command::TimeMark;

    /// Applies entries in one turn. Each has a Raft index, which is also its revision, a time and a new identity.
    fn journal_of(entries: &[(u64, i64, u64)]) -> Journal {
        let journal = Journal::default();
        for &(index, time_ms, identity) in entries {
            let applied = AppliedEntry {
                index,
                term: 1,
                is_command: true,
                mark: Some(TimeMark {
                    time_ms,
                    stepped_from_ms: 0,
                    identity,
                }),
                digest: 0,
                revision: index.cast_signed(),
                key_changes_hash: 0,
                user: Bytes::new(),
                command: None,
            };
            journal.lock().add(&applied, local_time(), false);
        }
        journal
    }

    #[test]
    fn the_timeline_is_saved_at_checkpoints_instead_of_at_every_tick() {
        let member = tempfile::tempdir().unwrap();
        let journal = journal_of(&[(1, 1000, 7)]);
        let journal = &mut *journal.lock();
        journal.file = Some(JournalFile::start(member.path()).unwrap());
        let start = Instant::now();

        let mut saved_indexes = Vec::new();
        for index in 2..40_u32 {
            let revision = i64::from(index);
            journal.push(&Entry {
                index: index.into(),
                revision,
                time_ms: 1000 + 100 * revision,
                ..Entry::default()
            });
            if index < 30 {
                journal.save_if_due(start + Duration::from_millis(100) * index);
            }
            journal.save_if_checkpoint_started((index >= 35).then_some(1));
            saved_indexes.extend(journal.file.as_ref().map(JournalFile::saved_index));
        }
        saved_indexes.dedup();
        assert_eq!(saved_indexes, [2, 22, 35]);
    }

    #[test]
    fn the_time_before_a_new_identity_has_no_revision() {
        let journal = journal_of(&[(1, 1000, 7), (2, 2000, 0), (3, 9000, 8), (4, 9500, 0)]);
        let revisions = [1500, 5000, 9200].map(|time_ms| journal.revision_at(time_ms).revision);
        assert_eq!(revisions, [1, 0, 3]);
    }
}
