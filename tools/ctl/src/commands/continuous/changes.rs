//! Reads changes from one member. Its journal says when and by whom each entry was written, and a watch supplies the keys.

use super::members::Source;
use super::{Archiver, Interruption};
use crate::commands::watch;
use crate::failure::describe_status;
use crate::output::print_stderr;
use bytes::Bytes;
use prost::Message as _;
use reeve_api::etcdserverpb::WatchCreateRequest;
use reeve_api::journalpb::{ClockChange, Entry, JournalRequest, JournalResponse};
use reeve_api::mvccpb::Event;
use reeve_backup::archive::{Change, Position, Tail, describe_step};
use reeve_client::WatchStream;
use std::collections::VecDeque;
use std::time::Duration;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

/// A block ends after this many bytes of changes.
const BLOCK_BYTES: usize = 4 << 20;

/// Events are read ahead of the journal up to this size, so that a compaction rarely overtakes the watch.
const READ_AHEAD_BYTES: usize = 64 << 20;

/// A larger revision cannot be archived as a change. A new history with a new snapshot starts after it.
const MAX_REVISION_BYTES: usize = 1 << 30;

/// How long the watch may be silent while the journal has later revisions.
const WATCH_TIMEOUT: Duration = Duration::from_secs(15);

/// On an idle cluster, the archive's end advances this often.
pub(super) const IDLE_INTERVAL_MS: i64 = 5000;

/// A watch on all keys.
struct Events {
    stream: WatchStream,
    buffer: VecDeque<Event>,
    buffered_bytes: usize,
    /// All events up to this revision have been received.
    complete_revision: i64,
}

fn revision_of(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}

fn size_of_event(event: &Event) -> usize {
    size_of::<Event>()
        + event
            .kv
            .as_ref()
            .map_or(0, |kv| kv.key.len() + kv.value.len())
}

impl Events {
    /// Buffers one response. This is cancel-safe.
    async fn receive(&mut self) -> Result<(), Interruption> {
        let response = self.stream.next().await;
        let response = response.map_err(|status| {
            Interruption::Failed(format!("the watch failed: {}", describe_status(&status)))
        })?;
        if response.compact_revision != 0 {
            return Err(Interruption::Gap(
                "the changes after it were compacted before they were archived".to_owned(),
            ));
        }
        if response.canceled {
            return Err(Interruption::Failed(watch::reason(&response)));
        }
        if let Some(last) = response.events.last() {
            self.complete_revision = revision_of(last) - i64::from(response.fragment);
        }
        self.buffered_bytes += response.events.iter().map(size_of_event).sum::<usize>();
        self.buffer.extend(response.events);
        Ok(())
    }

    /// Waits until `deadline` and buffers what arrives meanwhile.
    async fn read_ahead(&mut self, deadline: Instant) -> Result<(), Interruption> {
        while self.buffered_bytes < READ_AHEAD_BYTES && Instant::now() < deadline {
            timeout_at(deadline, self.receive())
                .await
                .unwrap_or(Ok(()))?;
        }
        sleep_until(deadline).await;
        Ok(())
    }

    /// The events of the next revision.
    async fn take(&mut self, revision: i64) -> Result<Vec<Event>, Interruption> {
        while self.complete_revision < revision {
            if self.buffered_bytes > MAX_REVISION_BYTES {
                return Err(Interruption::Gap(format!(
                    "revision {revision} is larger than 1 GiB"
                )));
            }
            let received = timeout(WATCH_TIMEOUT, self.receive()).await;
            received.map_err(|_| Interruption::Failed("the watch timed out".to_owned()))??;
        }
        let count = self
            .buffer
            .iter()
            .take_while(|event| revision_of(event) <= revision)
            .count();
        let events: Vec<Event> = self.buffer.drain(..count).collect();
        self.buffered_bytes -= events.iter().map(size_of_event).sum::<usize>();
        Ok(events)
    }
}

/// The changes of the next block.
struct Batch {
    start: Tail,
    end: Position,
    changes: Vec<Change>,
    bytes: usize,
    clock_change: Option<ClockChange>,
}

impl Batch {
    fn new(start: Tail) -> Self {
        Batch {
            start,
            end: start.position,
            changes: Vec::new(),
            bytes: 0,
            clock_change: None,
        }
    }

    async fn add(&mut self, entry: Entry, events: &mut Events) -> Result<(), Interruption> {
        let mut end = Position::after(&entry);
        if entry.replayed {
            // The time is only an upper bound.
            end.time_ms = self.end.time_ms;
        }
        let has_events = entry.revision > self.end.revision;
        let change = Change {
            events: if has_events {
                events.take(entry.revision).await?
            } else {
                Vec::new()
            },
            // Block headers have the digest, which would not compress.
            entry: Entry {
                digest: 0,
                clock_change: None,
                ..entry
            },
        };
        if !change.matches_hash() {
            let revision = end.revision;
            return Err(Interruption::Gap(format!(
                "the watch's events of revision {revision} do not match the member's hash"
            )));
        }
        if has_events || change.entry.effect.is_some() {
            self.bytes += change.encoded_len();
            self.changes.push(change);
        }
        self.end = end;
        Ok(())
    }
}

impl Archiver {
    /// The change of the cluster's clock at an entry, if a restore to a time must know about it. That clock now shows `now_ms`.
    fn clock_change_at(&self, entry: &Entry, now_ms: i64) -> Option<ClockChange> {
        let mut change = entry.clock_change?;
        change.to_ms = entry.time_ms;
        if !change.is_measured {
            // The previous clock was seen to run on while the cluster was idle.
            change.from_ms = change.from_ms.max(self.idle_until_ms.get());
            // It also ran on after the last reading. This estimate is too rough to show a step, so it only lengthens one.
            if let Some((read_ms, read_at)) = self.clock_reading.get().filter(|_| change.is_step())
            {
                let age_ms = now_ms.saturating_sub(entry.time_ms).max(0);
                let elapsed_ms = read_at.elapsed().as_millis() as i64 - age_ms;
                change.from_ms = change.from_ms.max(read_ms.saturating_add(elapsed_ms));
            }
        }
        change.is_significant().then_some(change)
    }

    fn append(&self, batch: Batch) -> Result<Tail, Interruption> {
        self.writer
            .append(batch.start, batch.end, batch.changes, batch.clock_change)?;
        let tail = Tail {
            position: batch.end,
            ..batch.start
        };
        self.tail.set(Some(tail));
        let end = (batch.end.index, batch.end.digest);
        self.known_entries.borrow_mut().insert(end);
        Ok(tail)
    }

    /// Records that nothing has changed between `tail` and `time_ms`.
    pub(super) fn append_idle(&self, tail: Tail, time_ms: i64) -> Result<Tail, Interruption> {
        let mut batch = Batch::new(tail);
        batch.end.time_ms = batch.end.time_ms.max(time_ms);
        self.append(batch)
    }

    /// Archives changes from `source`. Returns when the archiver stops, the queue is full, or another history should continue.
    pub(super) async fn read_changes(&self, source: Source) -> Result<(), Interruption> {
        let Some(mut tail) = self.tail.get() else {
            return Ok(());
        };
        let mut events = self.watch_after(source, tail.position.revision).await?;
        while !self.writer.is_full()
            && self.rival.get().is_none()
            && self.abandoned.get() != Some(tail.history)
        {
            let (is_last, next_read) =
                (self.is_stopping.get(), Instant::now() + self.flush_interval);
            let request = JournalRequest {
                start_index: tail.position.index,
                limit: 0,
                archived_time_ms: self.archived_time_ms(),
                gap_after_revision: self.unreported_gap.get(),
            };
            let response = self.members.read_from(source, &request).await?;
            self.unreported_gap.set(0);
            if response.entries.first().map(|entry| entry.digest) != Some(tail.position.digest) {
                let name = self.members.name(source.endpoint);
                return Err(Interruption::Failed(format!(
                    "{name} no longer has the next changes"
                )));
            }
            let last_index = response.last_index;
            tail = self.archive(tail, response, &mut events, is_last).await?;
            if tail.position.index < last_index {
                continue;
            }
            if is_last {
                self.has_finished.set(true);
                break;
            }
            events.read_ahead(next_read).await?;
        }
        Ok(())
    }

    async fn watch_after(&self, source: Source, revision: i64) -> Result<Events, Interruption> {
        let request = WatchCreateRequest {
            key: Bytes::from_static(&[0]),
            range_end: Bytes::from_static(&[0]),
            start_revision: revision + 1,
            fragment: true,
            ..WatchCreateRequest::default()
        };
        let stream =
            WatchStream::create(self.members.client(source.endpoint).inner(), request).await;
        Ok(Events {
            stream: stream.map_err(|status| self.members.failure(source.endpoint, &status))?,
            buffer: VecDeque::new(),
            buffered_bytes: 0,
            complete_revision: revision,
        })
    }

    /// Queues the entries of a response, whose first entry is the one at `tail`. Returns the new tail.
    async fn archive(
        &self,
        tail: Tail,
        response: JournalResponse,
        events: &mut Events,
        is_last: bool,
    ) -> Result<Tail, Interruption> {
        let (mut batch, mut result) = (Batch::new(tail), Ok(()));
        // An entry without a mark, such as a new leader's first, repeats the time of the last mark, however long ago that was.
        let mut mark_ms = response.entries.first().map(|entry| entry.time_ms);
        let idle_until_ms = &self.idle_until_ms;
        idle_until_ms.update(|ms| ms.max(tail.position.time_ms));
        for entry in response.entries.into_iter().skip(1) {
            let clock_change = self.clock_change_at(&entry, response.time_ms);
            let is_marked = !entry.replayed
                && (mark_ms.replace(entry.time_ms) != Some(entry.time_ms)
                    || entry.clock_change.is_some());
            if batch.bytes >= BLOCK_BYTES
                || (clock_change.is_some() && batch.end != batch.start.position)
            {
                batch = Batch::new(self.append(batch)?);
            }
            result = batch.add(entry, events).await;
            if is_marked && result.is_ok() {
                idle_until_ms.set(batch.end.time_ms);
            }
            if let Some(change) = clock_change.filter(|_| result.is_ok()) {
                if change.is_step() {
                    print_stderr(&format!(
                        "Warning: {} at revision {}",
                        describe_step(&change),
                        batch.end.revision
                    ));
                }
                self.clock_reading.set(None);
                batch.clock_change = clock_change;
                batch = Batch::new(self.append(batch)?);
            }
            if result.is_err() || self.writer.is_full() {
                break;
            }
        }
        let (start, end) = (batch.start, &mut batch.end);
        if end.index == response.last_index {
            end.time_ms = end.time_ms.max(response.time_ms - 1);
            if response.time_ms > idle_until_ms.get() {
                idle_until_ms.set(end.time_ms);
                self.clock_reading.set(Some((end.time_ms, Instant::now())));
            }
        }
        let idle_interval_ms = if is_last { 1 } else { IDLE_INTERVAL_MS };
        let is_due = end.index > start.position.index
            || end.time_ms - start.position.time_ms >= idle_interval_ms;
        let tail = if is_due { self.append(batch)? } else { start };
        result.map(|()| tail)
    }
}
