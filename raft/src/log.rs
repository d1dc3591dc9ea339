//! The in-memory Raft log: the terms of all entries, and the data of the recent ones.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::entry::{Entry, LogPoint};

/// An entry with the cumulative size of all entries up to it, so that the size of any range is one subtraction.
#[derive(Debug)]
struct Slot {
    entry: Entry,
    end: u64,
}

/// The entries from `start` (exclusive) to the last one. A run is a range of consecutive entries with the same term. The runs give
/// the term of every entry, even after the oldest entries were evicted from memory.
#[derive(Debug)]
pub(crate) struct Log {
    start: LogPoint,
    /// First point of each run of equal terms above `start`.
    runs: VecDeque<LogPoint>,
    memory: VecDeque<Slot>,
    /// Index of the first slot; one past the last entry if there is none.
    first_in_memory: u64,
    /// The first index that was not yet delivered to the application for writing.
    unwritten: u64,
}

impl Log {
    /// A log recovered from disk. The arguments have been validated.
    pub(crate) fn recovered(start: LogPoint, terms: Vec<LogPoint>, entries: Vec<Entry>) -> Self {
        let first = entries.first().map_or(start.index + 1, |entry| entry.index);
        let mut log = Self {
            start,
            runs: terms.into(),
            memory: VecDeque::with_capacity(entries.len()),
            first_in_memory: first,
            unwritten: first,
        };
        for entry in entries {
            log.push(entry);
        }
        log.unwritten = log.last_index() + 1;
        log
    }

    pub(crate) fn start(&self) -> LogPoint {
        self.start
    }

    pub(crate) fn first_in_memory(&self) -> u64 {
        self.first_in_memory
    }

    pub(crate) fn last_index(&self) -> u64 {
        self.first_in_memory + self.memory.len() as u64 - 1
    }

    pub(crate) fn last(&self) -> LogPoint {
        LogPoint {
            index: self.last_index(),
            term: self.runs.back().map_or(self.start.term, |run| run.term),
        }
    }

    /// The term at `index`; `None` if the index is before the start point or after the last entry.
    pub(crate) fn term(&self, index: u64) -> Option<u64> {
        if index < self.start.index || index > self.last_index() {
            return None;
        }
        Some(match self.runs.back() {
            Some(run) if run.index <= index => run.term,
            _ => match self
                .runs
                .partition_point(|run| run.index <= index)
                .checked_sub(1)
            {
                Some(position) => self.runs[position].term,
                None => self.start.term,
            },
        })
    }

    /// The last point at or below `index` whose term is at most `term`; the start point if none.
    pub(crate) fn last_with_term_up_to(&self, index: u64, term: u64) -> LogPoint {
        let index = index.min(self.last_index());
        if index <= self.start.index {
            return self.start;
        }
        let mut end = index;
        let below = self.runs.partition_point(|run| run.index <= index);
        for run in self.runs.range(..below).rev() {
            if run.term <= term {
                return LogPoint {
                    index: end,
                    term: run.term,
                };
            }
            end = run.index - 1;
        }
        self.start
    }

    /// Adds the next entry.
    pub(crate) fn push(&mut self, entry: Entry) {
        let last = self.last();
        assert!(
            entry.index == last.index + 1,
            "entries must be appended without gaps"
        );
        assert!(entry.term >= last.term, "entry terms must not decrease");
        if self.runs.back().is_none_or(|run| run.term != entry.term) {
            self.runs.push_back(entry.point());
        }
        let end = self.memory.back().map_or(0, |slot| slot.end) + entry.size();
        self.memory.push_back(Slot { entry, end });
    }

    /// Drops `index` and everything after it.
    pub(crate) fn truncate(&mut self, index: u64) {
        assert!(
            index > self.start.index,
            "cannot truncate compacted entries"
        );
        self.memory
            .truncate(index.saturating_sub(self.first_in_memory) as usize);
        self.first_in_memory = self.first_in_memory.min(index);
        while self.runs.back().is_some_and(|run| run.index >= index) {
            self.runs.pop_back();
        }
        self.unwritten = self.unwritten.min(index);
    }

    /// Discards everything and restarts the log after a snapshot.
    pub(crate) fn reset(&mut self, start: LogPoint) {
        self.start = start;
        self.runs.clear();
        self.memory.clear();
        self.first_in_memory = start.index + 1;
        self.unwritten = self.first_in_memory;
    }

    /// Moves the start up to `index`, which is in the log.
    pub(crate) fn compact(&mut self, index: u64) {
        let Some(term) = self.term(index) else { return };
        self.start = LogPoint { index, term };
        while let Some(run) = self.runs.front().copied() {
            let run_end = self
                .runs
                .get(1)
                .map_or(self.last_index(), |next| next.index - 1);
            if run_end <= index {
                self.runs.pop_front();
                continue;
            }
            if run.index <= index {
                self.runs[0] = LogPoint {
                    index: index + 1,
                    term: run.term,
                };
            }
            break;
        }
        while self.first_in_memory <= index && self.memory.pop_front().is_some() {
            self.first_in_memory += 1;
        }
        self.first_in_memory = self.first_in_memory.max(index + 1);
    }

    /// Evicts the oldest entries, none above `up_to`, until at most `bound` bytes remain.
    pub(crate) fn evict(&mut self, up_to: u64, bound: u64) {
        let Some(end) = self.memory.back().map(|slot| slot.end) else {
            return;
        };
        while let Some(slot) = self.memory.front() {
            let bytes = end - slot.end + slot.entry.size();
            if bytes <= bound || slot.entry.index > up_to {
                return;
            }
            self.memory.pop_front();
            self.first_in_memory += 1;
        }
    }

    /// Frees the unused capacity for entries, if that is most of it.
    pub(crate) fn shrink_memory(&mut self) {
        if self.memory.len() < self.memory.capacity() / 8 {
            self.memory.shrink_to(2 * self.memory.len());
        }
    }

    fn slot(&self, index: u64) -> Option<&Slot> {
        self.memory
            .get(index.checked_sub(self.first_in_memory)? as usize)
    }

    /// Bytes of those entries in `first..=last` that are in memory.
    pub(crate) fn bytes(&self, first: u64, last: u64) -> u64 {
        let Some(end) = self.slot(last.min(self.last_index())) else {
            return 0;
        };
        let Some(begin) = self.slot(first.max(self.first_in_memory)) else {
            return 0;
        };
        (end.end + begin.entry.size()).saturating_sub(begin.end)
    }

    /// The last index of a batch that begins at `first` (which is in memory), ends at or before `last` and has at most `max_bytes`.
    /// The first entry is always included, whatever its size.
    pub(crate) fn batch_end(&self, first: u64, last: u64, max_bytes: u64) -> u64 {
        let last = last.min(self.last_index());
        let Some(begin) = self.slot(first) else {
            return first;
        };
        let limit = (begin.end - begin.entry.size()).saturating_add(max_bytes);
        if self.slot(last).is_some_and(|slot| slot.end <= limit) {
            return last;
        }
        let slots_within_limit = self.memory.partition_point(|slot| slot.end <= limit) as u64;
        (self.first_in_memory + slots_within_limit)
            .saturating_sub(1)
            .clamp(first, last)
    }

    fn entries(&self, first: u64, last: u64) -> impl ExactSizeIterator<Item = &Entry> {
        assert!(
            first >= self.first_in_memory && last <= self.last_index(),
            "the entries must be in memory"
        );
        let begin = (first - self.first_in_memory) as usize;
        let end = (last + 1 - self.first_in_memory) as usize;
        self.memory
            .range(begin..end.max(begin))
            .map(|slot| &slot.entry)
    }

    /// Returns the entries `first..=last`, which must be in memory, as a slice that several messages can share.
    pub(crate) fn shared_entries(&self, first: u64, last: u64) -> Arc<[Entry]> {
        self.entries(first, last).cloned().collect()
    }

    /// Copies the entries `first..=last`, which are in memory, to the end of `into`.
    pub(crate) fn copy(&self, first: u64, last: u64, into: &mut Vec<Entry>) {
        into.extend(self.entries(first, last).cloned());
    }

    /// Copies the entries that the application has yet to write, and marks them as delivered.
    pub(crate) fn take_unwritten(&mut self, into: &mut Vec<Entry>) {
        let (first, last) = (self.unwritten, self.last_index());
        if first <= last {
            self.copy(first, last, into);
            self.unwritten = last + 1;
        }
    }
}
