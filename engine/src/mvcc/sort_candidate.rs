//! A key-value that is being sorted.
//!
//! A sort by value need not hold the values. Each candidate in a sorted run records how many bytes its value shares with the previous
//! one, and keeps a window of the bytes after those. A merge reads two values again only if both the shared lengths and the windows
//! are equal, so a common prefix costs two reads per merge. See Ng and Kakehi, "Merging String Sequences by Longest Common Prefixes".

use super::history::Version;
use super::key_value::KeyValue;
use super::revision::Revision;
use crate::btree::View;
use crate::command::{RangeRequest, SortOrder, SortTarget};
use crate::pages::Outcome;
use crate::rows::Budget;
use std::borrow::Cow;
use std::cmp::Ordering;

/// The size of the window.
const WINDOW_BYTES: usize = 64;

/// The memory of a candidate without its key and value. During a merge it has a place in two runs.
const CANDIDATE_BYTES: usize = 128;
const _: () = assert!(size_of::<Entry>() + 2 * size_of::<Candidate>() <= CANDIDATE_BYTES);

/// The memory without which a key-value cannot be sorted by `target`.
#[must_use]
pub fn sort_bytes(pair: &KeyValue<'_>, target: SortTarget) -> usize {
    let window = pair.value_length.min(WINDOW_BYTES as u64) as usize;
    CANDIDATE_BYTES + pair.key.len() + window * usize::from(target == SortTarget::Value)
}

#[derive(Debug)]
pub(super) struct Candidate {
    /// The lower rank comes first. In a sort by value, it is the negated number of bytes shared with the previous value.
    rank: i64,
    entry: Box<Entry>,
}

#[derive(Debug)]
struct Entry {
    key: Box<[u8]>,
    modified: Revision,
    create: i64,
    version: i64,
    lease: i64,
    value_length: u64,
    /// The whole value or the window, and its offset in the value. It is empty unless the sort is by value.
    kept: Box<[u8]>,
    offset: usize,
}

impl Candidate {
    /// A candidate that is in no run yet. In a sort by value, it holds the whole value.
    pub(super) fn new<'v, V: View>(
        view: &'v V,
        request: &RangeRequest<'_>,
        key: &[u8],
        version: &Version<'v>,
    ) -> Outcome<Self> {
        let rank = |number: i64| match request.sort_order {
            SortOrder::Descend => !number,
            _ => number,
        };
        let (rank, kept) = match request.sort_target {
            SortTarget::Version => (rank(version.version), Box::default()),
            SortTarget::Create => (rank(version.create), Box::default()),
            SortTarget::Mod => (rank(version.modified.main), Box::default()),
            SortTarget::Key | SortTarget::Unknown => (0, Box::default()),
            SortTarget::Value => (0, version.value(view)?.into()),
        };
        let entry = Box::new(Entry {
            key: key.into(),
            modified: version.modified,
            create: version.create,
            version: version.version,
            lease: version.lease,
            value_length: version.value_length(),
            kept,
            offset: 0,
        });
        Ok(Candidate { rank, entry })
    }

    /// The key-value, with an empty value unless the candidate holds all of it.
    pub(super) fn pair(&self) -> KeyValue<'_> {
        let entry = &*self.entry;
        let is_whole = entry.kept.len() as u64 == entry.value_length;
        KeyValue {
            key: &entry.key,
            create_revision: entry.create,
            mod_revision: entry.modified.main,
            version: entry.version,
            lease: entry.lease,
            value: if is_whole { &entry.kept } else { &[] },
            value_length: entry.value_length,
        }
    }

    pub(super) fn version(&self) -> Version<'_> {
        Version::of_pair(self.entry.modified, &self.pair())
    }

    /// The memory that [`keep_only_window`](Self::keep_only_window) would free.
    pub(super) fn optional_bytes(&self) -> usize {
        self.entry.kept.len().saturating_sub(WINDOW_BYTES)
    }

    /// Frees the rest of a whole value.
    pub(super) fn keep_only_window(&mut self) {
        if self.optional_bytes() > 0 {
            self.entry.offset = self.shared();
            self.entry.kept = window(&self.entry.kept, self.entry.offset);
        }
    }

    /// Turns new candidates into a run.
    pub(super) fn sort(run: &mut [Self], request: &RangeRequest<'_>) {
        run.sort_unstable_by(|a, b| {
            let by_rest = || a.order(b, a.entry.kept.cmp(&b.entry.kept), request);
            a.rank.cmp(&b.rank).then_with(by_rest)
        });
        if request.sort_target == SortTarget::Value {
            for index in 1..run.len() {
                let shared = common_prefix(&run[index - 1].entry.kept, &run[index].entry.kept);
                run[index].set_shared(shared);
            }
        }
    }

    /// Compares the heads of two runs that are being merged. The caller must move the earlier one to the merged run, because the
    /// later one now refers to it as its previous value.
    pub(super) fn precedes(
        &mut self,
        other: &mut Self,
        view: &impl View,
        request: &RangeRequest<'_>,
        budget: &mut Budget,
    ) -> Outcome<bool> {
        if self.rank != other.rank {
            return Ok(self.rank < other.rank);
        }
        if request.sort_target != SortTarget::Value {
            return Ok(self.entry.key < other.entry.key);
        }
        let start = self.shared();
        let mut shared = start + common_prefix(self.kept_from(start), other.kept_from(start));
        budget.take_bytes((shared - start) as u64);
        let (ascending, windows) = if self.knows_byte(shared) && other.knows_byte(shared) {
            let byte = |candidate: &Self| candidate.kept_from(shared).first().copied();
            (byte(self).cmp(&byte(other)), [None, None])
        } else {
            let values = [self.value(view)?, other.value(view)?];
            budget.take_bytes((values[0].len() + values[1].len()) as u64);
            shared = common_prefix(&values[0], &values[1]);
            let ascending = values[0].get(shared).cmp(&values[1].get(shared));
            (ascending, values.map(|value| Some(window(&value, shared))))
        };
        let is_first = self.order(other, ascending, request).is_lt();
        let [own_window, other_window] = windows;
        let (later, window) = if is_first {
            (other, other_window)
        } else {
            (self, own_window)
        };
        later.set_shared(shared);
        if let Some(window) = window.filter(|_| later.optional_bytes() == 0) {
            later.entry.kept = window;
            later.entry.offset = shared;
        }
        Ok(is_first)
    }

    /// The order in the response, given the ascending order of the values.
    fn order(&self, other: &Self, ascending: Ordering, request: &RangeRequest<'_>) -> Ordering {
        let order = match request.sort_order {
            SortOrder::Descend => ascending.reverse(),
            _ => ascending,
        };
        order.then_with(|| self.entry.key.cmp(&other.entry.key))
    }

    fn shared(&self) -> usize {
        self.rank.unsigned_abs() as usize
    }

    fn set_shared(&mut self, bytes: usize) {
        self.rank = -(bytes as i64);
    }

    /// The kept bytes from this offset of the value on.
    fn kept_from(&self, offset: usize) -> &[u8] {
        let start = offset.checked_sub(self.entry.offset);
        let kept = start.and_then(|start| self.entry.kept.get(start..));
        kept.unwrap_or_default()
    }

    /// Whether the byte at this offset is kept, or the value ends before it.
    fn knows_byte(&self, offset: usize) -> bool {
        offset as u64 >= self.entry.value_length || !self.kept_from(offset).is_empty()
    }

    fn value<'a>(&'a self, view: &'a impl View) -> Outcome<Cow<'a, [u8]>> {
        self.version().value(view)
    }
}

fn window(value: &[u8], offset: usize) -> Box<[u8]> {
    let rest = value.get(offset..).unwrap_or_default();
    rest[..rest.len().min(WINDOW_BYTES)].into()
}

fn common_prefix(a: &[u8], b: &[u8]) -> usize {
    let blocks = a.as_chunks::<16>().0.iter().zip(b.as_chunks::<16>().0);
    let start = 16 * blocks.take_while(|(a, b)| a == b).count();
    let bytes = a[start..].iter().zip(&b[start..]);
    start + bytes.take_while(|(a, b)| a == b).count()
}
