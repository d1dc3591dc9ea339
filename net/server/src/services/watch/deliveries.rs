//! Buffers events for delivery to many watchers. Each event is stored once, or twice if only some watchers want `prev_kv`.

use super::index::WatcherNumber;
use super::numbered::IdMap;
use super::response::{EventBuffer, Layout, Part, event_length};
use super::watcher::WatchOptions;
use crate::runtime::budget::budget;
use bytes::Bytes;
use reeve_engine::mvcc::{Event, Revision};
use std::collections::VecDeque;
use std::ops::Range;

/// The size limit of a message with events of several revisions. Many clients accept at most 4 MiB.
const MESSAGE_BYTES: usize = 1 << 20;

/// While the memory budget for responses is exhausted, no more than this many bytes of events are gathered at a time.
pub(super) const LOW_MEMORY_BYTES: usize = 64 * 1024;

/// The events for one watcher.
pub(super) struct Batch {
    /// The events' positions in the shared buffer. Adjacent ranges are merged, so there is usually only one.
    ranges: VecDeque<Range<usize>>,
    prev_kv: bool,
    pub(super) layout: Layout,
    pub(super) count: u64,
    /// The number of main revisions that the events belong to.
    revisions: usize,
    pub(super) first: Revision,
}

/// The events for a set of watchers.
pub(super) struct Deliveries {
    by_watcher: IdMap<WatcherNumber, Batch>,
    /// The events encoded without `prev_kv` (index 0) and with it (index 1).
    buffers: [EventBuffer; 2],
    /// The last event in each buffer.
    last: [Option<(Revision, Range<usize>)>; 2],
    /// The number of ranges in all batches, not counting the first of each.
    extra_ranges: usize,
    most_revisions: usize,
    fragment_bytes: usize,
    /// The events did not fit in the memory budget, so only their sizes are recorded.
    has_overflowed: bool,
}

impl Deliveries {
    /// Creates an empty set. Watchers that accept fragments get messages of at most `fragment_bytes`.
    pub(super) fn new(fragment_bytes: usize) -> Self {
        Deliveries {
            by_watcher: IdMap::default(),
            buffers: Default::default(),
            last: [None, None],
            extra_ranges: 0,
            most_revisions: 0,
            fragment_bytes,
            has_overflowed: false,
        }
    }

    /// The memory used by the events.
    pub(super) fn bytes(&self) -> usize {
        let events: usize = self.buffers.iter().map(EventBuffer::len).sum();
        events + self.extra_ranges * size_of::<Range<usize>>()
    }

    pub(super) fn watchers(&self) -> usize {
        self.by_watcher.len()
    }

    /// The largest number of main revisions among the events of one watcher.
    pub(super) fn most_revisions(&self) -> usize {
        self.most_revisions
    }

    pub(super) fn has_overflowed(&self) -> bool {
        self.has_overflowed
    }

    /// Frees the buffered events if they are large and the memory budget is exhausted. From then on, only event sizes are recorded.
    pub(super) fn check_budget(&mut self) {
        let pool = &budget().responses;
        let ranges = self.extra_ranges * size_of::<Range<usize>>();
        if self.bytes() > LOW_MEMORY_BYTES && pool.used() + ranges >= pool.limit() {
            self.has_overflowed = true;
            self.buffers = Default::default();
            self.extra_ranges = 0;
            self.by_watcher
                .values_mut()
                .for_each(|batch| batch.ranges = VecDeque::new());
        }
    }

    /// Adds an event for a watcher. `previous` is the event's encoded `prev_kv` field; it may be empty if no watcher wants it.
    pub(super) fn add(
        &mut self,
        number: WatcherNumber,
        options: WatchOptions,
        event: &Event<'_>,
        previous: &[u8],
    ) {
        let previous = if options.prev_kv { previous } else { &[] };
        let batch = self.by_watcher.entry(number).or_insert_with(|| Batch {
            ranges: VecDeque::new(),
            prev_kv: options.prev_kv,
            layout: Layout::default(),
            count: 0,
            revisions: 0,
            first: event.revision,
        });
        batch.revisions += usize::from(batch.layout.revision != event.revision.main);
        self.most_revisions = self.most_revisions.max(batch.revisions);
        let fragment_bytes = options.fragment.then_some(self.fragment_bytes);
        let length = event_length(event.message, previous);
        batch
            .layout
            .push(event.revision.main, length, MESSAGE_BYTES, fragment_bytes);
        batch.count += 1;
        if self.has_overflowed {
            return;
        }
        let form = usize::from(options.prev_kv);
        let range = match &self.last[form] {
            Some((revision, range)) if *revision == event.revision => range.clone(),
            _ => self.buffers[form].push(event.message, previous),
        };
        self.last[form] = Some((event.revision, range.clone()));
        match batch.ranges.back_mut() {
            Some(last) if last.end == range.start => last.end = range.end,
            last => {
                self.extra_ranges += usize::from(last.is_some());
                batch.ranges.push_back(range);
            }
        }
    }

    /// Seals the buffers and returns the batches.
    pub(super) fn finish(&mut self) -> IdMap<WatcherNumber, Batch> {
        self.buffers.iter_mut().for_each(EventBuffer::seal);
        std::mem::take(&mut self.by_watcher)
    }

    /// Calls `send` for each message of a batch returned by [`Deliveries::finish`]. Must not be used after an overflow.
    pub(super) fn messages(&self, batch: Batch, mut send: impl FnMut(Part, &[Bytes])) {
        let (mut ranges, mut pieces) = (batch.ranges, Vec::new());
        for part in batch.layout.parts() {
            let mut missing = part.bytes;
            while missing > 0
                && let Some(range) = ranges.pop_front()
            {
                let end = range.end.min(range.start + missing);
                self.buffers[usize::from(batch.prev_kv)].share(range.start..end, &mut pieces);
                missing -= end - range.start;
                if end < range.end {
                    ranges.push_front(end..range.end);
                }
            }
            send(part, &pieces);
            pieces.clear();
        }
    }
}
