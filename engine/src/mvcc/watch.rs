//! Reads historical events from the store, for watchers that start at an old revision or have fallen behind.

use super::events::{Event, encode_event};
use super::history::{changed_key, created_version, decode_revision_row};
use super::key_value::KeyValue;
use super::pieces::{next_change, seek_change};
use super::prefetch::with_blob_prefetch;
use super::revision::Revision;
use super::state::State;
use crate::btree::{Entry, TreeId, View};
use crate::command::Interval;
use crate::pages::Outcome;
use crate::planted::{PlantedBug, is_planted};
use crate::rows::{Budget, Refusal, Step, bad_record};
use std::ops::ControlFlow;

/// With this many revisions left, a scan reads as far ahead as a full scan.
const LONG_SCAN_REVISIONS: i64 = 256;

/// Reads the events of a key range between two main revisions, in order.
///
/// Several watchers can share one scan whose range covers all of theirs. A scan runs in slices (bounded steps), and later slices
/// may use newer views.
#[derive(Debug)]
pub struct WatchScan<'r> {
    interval: Interval<'r>,
    next: Revision,
    last: i64,
    revisions_limit: usize,
    revisions: usize,
    newest: i64,
    message: Vec<u8>,
}

/// The consumer of a scan's events.
pub trait Observer {
    /// Whether changes of this key are wanted. The values of unwanted changes are not read.
    fn wants(&mut self, key: &[u8]) -> bool;

    /// Receives an event. Returning `Break` ends the scan before the next main revision.
    ///
    /// # Errors
    /// On an error, such as a missing page, the scan stops and delivers the same event again when it resumes.
    fn take(&mut self, event: &Event<'_>) -> Outcome<ControlFlow<()>>;

    /// Whether the scan should yield before the next change, even within a revision.
    fn is_slice_full(&self) -> bool {
        false
    }
}

/// An observer that wants every event.
struct AllEventsObserver<'s>(&'s mut dyn FnMut(&Event<'_>));

impl Observer for AllEventsObserver<'_> {
    fn wants(&mut self, _key: &[u8]) -> bool {
        true
    }

    fn take(&mut self, event: &Event<'_>) -> Outcome<ControlFlow<()>> {
        (self.0)(event);
        Ok(ControlFlow::Continue(()))
    }
}

/// The result of a finished scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScanSummary {
    /// The first main revision that was not scanned, where the next scan starts.
    pub next: i64,
    /// The number of main revisions that had events in the key range.
    pub revisions: usize,
}

impl<'r> WatchScan<'r> {
    /// Creates a scan of the main revisions `first..=last`. It ends early once `revisions_limit` main revisions have had events in
    /// the key range, but never in the middle of a revision.
    #[must_use]
    pub fn new(interval: Interval<'r>, first: i64, last: i64, revisions_limit: usize) -> Self {
        Self {
            interval,
            next: Revision::new(first.max(0), 0),
            last,
            revisions_limit: revisions_limit.max(1),
            revisions: 0,
            newest: 0,
            message: Vec::new(),
        }
    }

    /// Skips the changes before `revision`, to resume within a main revision.
    #[must_use]
    pub fn starting_at(mut self, revision: Revision) -> Self {
        self.next = revision;
        self
    }

    /// The main revision at which the scan resumes.
    #[must_use]
    pub fn position(&self) -> i64 {
        self.next.main
    }

    /// Does as much of the work as `budget` allows (one slice), and passes the events to `sink` in order, each exactly once. The
    /// scan is refused if its next revision has been compacted. For `prev_kv`, call [`super::with_previous_pair`].
    ///
    /// # Errors
    /// [`PageAccessError`](crate::pages::PageAccessError) if pages must be loaded first, or if data is corrupt.
    pub fn step<V: View>(
        &mut self,
        view: &V,
        budget: &mut Budget,
        sink: &mut dyn FnMut(&Event<'_>),
    ) -> Outcome<Step<ScanSummary>> {
        self.step_for(view, budget, &mut AllEventsObserver(sink))
    }

    /// Like [`step`](Self::step), but for an observer that can skip changes and end the scan early.
    ///
    /// # Errors
    /// [`PageAccessError`](crate::pages::PageAccessError), from the store or the observer. The scan can then be resumed.
    pub fn step_for<V: View>(
        &mut self,
        view: &V,
        budget: &mut Budget,
        observer: &mut dyn Observer,
    ) -> Outcome<Step<ScanSummary>> {
        let state = State::load(view)?;
        if self.next.main < state.compacted {
            return Ok(Step::Refused(Refusal::Compacted {
                compacted: state.compacted,
            }));
        }
        let last = self.last.min(state.revision);
        let mut cursor = view.cursor(TreeId::Revisions);
        if last.saturating_sub(self.next.main) >= LONG_SCAN_REVISIONS {
            cursor = cursor.for_full_scan();
        }
        let mut entry = seek_change(&mut cursor, self.next)?;
        while let Some(current_entry) = entry {
            let key = &*current_entry.key()?;
            let Some(revision) = Revision::from_key(key) else {
                return bad_record(TreeId::Revisions, key, "the key is not a revision");
            };
            if revision.main > last {
                break;
            }
            let full = self.revisions == self.revisions_limit && revision.main != self.newest;
            if full {
                return Ok(self.summary(revision.main));
            }
            if observer.is_slice_full() || !budget.take() {
                if is_planted(PlantedBug::WatchEventLost) && self.next.sub > 0 {
                    self.next = Revision::new(self.next.main + 1, 0);
                }
                return Ok(Step::Yield);
            }
            let visited = self.visit(view, revision, current_entry.record(), observer);
            visited.map_err(|error| {
                with_blob_prefetch(cursor.clone(), error, &mut |next| {
                    self.wants(next, observer)
                })
            })?;
            self.next = Revision::new(revision.main, revision.sub + 1);
            entry = next_change(&mut cursor)?;
        }
        // If the scan's start revision is in the future, the next scan must start there too and not earlier.
        let next = last.saturating_add(1).max(self.next.main);
        Ok(self.summary(next))
    }

    fn summary(&self, next: i64) -> Step<ScanSummary> {
        Step::Done(ScanSummary {
            next,
            revisions: self.revisions,
        })
    }

    /// Whether the scan will read the value of this change. Returns false for a long key, because that key is stored in the blob,
    /// which may not be in memory.
    fn wants(&self, change: &Entry<'_>, observer: &mut dyn Observer) -> bool {
        let revision = change.key().ok().and_then(|key| Revision::from_key(&key));
        let change =
            revision.and_then(|revision| decode_revision_row(revision, change.record()).ok());
        let key = change.and_then(|change| change.key);
        key.is_some_and(|key| self.interval.contains(key) && observer.wants(key))
    }

    fn visit<'v, V: View>(
        &mut self,
        view: &'v V,
        revision: Revision,
        record: crate::btree::Record<'v>,
        observer: &mut dyn Observer,
    ) -> Outcome<()> {
        let change = decode_revision_row(revision, record)?;
        let key = &*changed_key(view, revision, record, &change)?;
        if !self.interval.contains(key) || !observer.wants(key) {
            return Ok(());
        }
        let value;
        let pair = match created_version(revision, record, &change) {
            Some(version) => {
                value = version.value(view)?;
                KeyValue {
                    value: &value,
                    ..version.key_value(key)
                }
            }
            None => KeyValue {
                key,
                mod_revision: revision.main,
                ..KeyValue::default()
            },
        };
        self.message.clear();
        encode_event(&mut self.message, change.kind, &pair);
        if self.revisions == 0 || self.newest != revision.main {
            self.revisions += 1;
            self.newest = revision.main;
        }
        let flow = observer.take(&Event {
            revision,
            kind: change.kind,
            previous: change.previous,
            key,
            message: &self.message,
        })?;
        if flow.is_break() {
            self.revisions_limit = self.revisions;
        }
        Ok(())
    }
}
