//! The queue of key-values that a range has found in `keys`, and whose values it has yet to read from `revisions`.

use super::history::{Version, found_in};
use super::key_value::KeyValue;
use super::pieces::with_missing_pieces;
use super::prefetch::{PREFETCH_ROWS, add_prefetch_faults, collect_faults_of, has_enough_faults};
use super::revision::Revision;
use crate::btree::{BATCH_KEYS, TreeId, View, get_batch};
use crate::pages::{Outcome, PageAccessError, prefetch_lines};
use crate::rows::bad_record;
use std::collections::VecDeque;

/// A chunk is full at this many key-values or bytes. Chunks let a long queue grow without copying, and shrink as it is read.
const CHUNK_ENTRIES: usize = if cfg!(test) { 11 } else { 512 };
const CHUNK_BYTES: usize = 32 << 10;

/// After a page fault, no further values are checked for missing pages once this many bytes of them are.
const PREFETCH_BYTES: u64 = 4 << 20;

/// A key-value in the queue. Its value is empty unless the search had it at hand.
#[derive(Clone, Copy, Debug)]
pub(super) struct Found<'a> {
    pub(super) pair: KeyValue<'a>,
    modified: Revision,
}

impl<'a> Found<'a> {
    pub(super) fn new(key: &'a [u8], version: &Version<'a>, is_keys_only: bool) -> Self {
        let mut pair = version.key_value(key);
        if is_keys_only {
            pair.value_length = 0;
        } else {
            pair.value = version.inline_value().unwrap_or_default();
        }
        let modified = version.modified;
        Found { pair, modified }
    }

    /// Whether the value must be read from the store, if only values of up to `max_value_bytes` are wanted.
    pub(super) fn lacks_value(&self, max_value_bytes: u64) -> bool {
        self.pair.value.is_empty() && (1..=max_value_bytes).contains(&self.pair.value_length)
    }
}

/// The callback that receives each key-value, with its version if it [lacks](Found::lacks_value) the value.
pub(super) type Read<'a> = dyn FnMut(&KeyValue<'_>, Option<&Version<'_>>) -> Outcome<()> + 'a;

#[derive(Debug)]
struct Entry {
    modified: Revision,
    create: i64,
    version: i64,
    lease: i64,
    value_length: u64,
    /// The lengths of the key and of the value in the chunk's `bytes`.
    lengths: [u32; 2],
}

#[derive(Debug)]
struct Chunk {
    entries: VecDeque<Entry>,
    bytes: Vec<u8>,
    /// The offset of the first entry's key in `bytes`.
    start: usize,
}

impl Chunk {
    fn memory(&self) -> usize {
        self.entries.capacity() * size_of::<Entry>() + self.bytes.capacity()
    }

    fn iter(&self) -> impl Iterator<Item = Found<'_>> {
        let mut rest = &self.bytes[self.start..];
        self.entries.iter().map(move |entry| {
            let (key, value);
            (key, rest) = rest.split_at(entry.lengths[0] as usize);
            (value, rest) = rest.split_at(entry.lengths[1] as usize);
            let pair = KeyValue {
                key,
                create_revision: entry.create,
                mod_revision: entry.modified.main,
                version: entry.version,
                lease: entry.lease,
                value,
                value_length: entry.value_length,
            };
            let modified = entry.modified;
            Found { pair, modified }
        })
    }
}

/// The queue. It borrows nothing from a view, so any later view can read the values, unless the range's revision is compacted.
#[derive(Debug, Default)]
pub(super) struct FoundQueue {
    /// No chunk is empty.
    chunks: VecDeque<Chunk>,
    /// The memory of all chunks but the last, which may still grow.
    full_bytes: usize,
}

impl FoundQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.chunks.is_empty()
    }

    /// The allocated memory in bytes.
    pub(super) fn memory(&self) -> usize {
        self.full_bytes + self.chunks.back().map_or(0, Chunk::memory)
    }

    pub(super) fn push(&mut self, Found { pair, modified }: Found<'_>) {
        let used = |chunk: &Chunk| (chunk.entries.len(), chunk.bytes.len());
        let (entries, bytes) = self.chunks.back().map_or((0, 0), used);
        let length = pair.key.len() + pair.value.len();
        if self.is_empty() || entries >= CHUNK_ENTRIES || bytes + length > CHUNK_BYTES {
            self.full_bytes = self.memory();
            self.chunks.push_back(Chunk {
                entries: VecDeque::with_capacity(entries),
                bytes: Vec::with_capacity((bytes + bytes / 4).min(CHUNK_BYTES).max(length)),
                start: 0,
            });
        }
        let Some(chunk) = self.chunks.back_mut() else {
            unreachable!("the queue must have a chunk");
        };
        chunk.bytes.extend_from_slice(pair.key);
        chunk.bytes.extend_from_slice(pair.value);
        chunk.entries.push_back(Entry {
            modified,
            create: pair.create_revision,
            version: pair.version,
            lease: pair.lease,
            value_length: pair.value_length,
            lengths: [pair.key.len() as u32, pair.value.len() as u32],
        });
    }

    /// Removes the first `count` key-values.
    pub(super) fn pop(&mut self, count: usize) {
        for _ in 0..count {
            let Some(chunk) = self.chunks.front_mut() else {
                return;
            };
            if let Some(Entry { lengths, .. }) = chunk.entries.pop_front() {
                chunk.start += lengths[0] as usize + lengths[1] as usize;
            }
            if chunk.entries.is_empty() {
                self.full_bytes = self.full_bytes.saturating_sub(chunk.memory());
                self.chunks.pop_front();
            }
        }
    }

    fn iter(&self) -> impl Iterator<Item = Found<'_>> {
        self.chunks.iter().flat_map(Chunk::iter)
    }

    /// The number and total `size` of the first key-values that stay within both limits. The first one may exceed `max_bytes`.
    pub(super) fn fitting(
        &self,
        (max_count, max_bytes): (usize, u64),
        size: impl Fn(&Found<'_>) -> u64,
    ) -> (usize, u64) {
        let (mut count, mut bytes) = (0, 0_u64);
        for found in self.iter().take(max_count) {
            let total = bytes.saturating_add(size(&found));
            if count > 0 && total > max_bytes {
                break;
            }
            (count, bytes) = (count + 1, total);
        }
        (count, bytes)
    }

    /// Passes the first `count` key-values to `read`, and removes those for which it succeeds.
    pub(super) fn take(
        &mut self,
        view: &impl View,
        count: usize,
        max_value_bytes: u64,
        read: &mut Read<'_>,
    ) -> Outcome<()> {
        for first in (0..count).step_by(BATCH_KEYS) {
            let (batch, mut taken) = ((count - first).min(BATCH_KEYS), 0);
            let outcome = self.peek(view, batch, max_value_bytes, &mut |pair, version| {
                read(pair, version).map(|()| taken += 1)
            });
            self.pop(taken);
            outcome.map_err(|error| self.with_prefetch(view, max_value_bytes, error))?;
        }
        Ok(())
    }

    /// Passes the first `count` key-values to `read`.
    pub(super) fn peek(
        &self,
        view: &impl View,
        count: usize,
        max_value_bytes: u64,
        read: &mut Read<'_>,
    ) -> Outcome<()> {
        let mut versions = self.versions(view, count, max_value_bytes).into_iter();
        for found in self.iter().take(count) {
            let version = found.lacks_value(max_value_bytes).then(|| versions.next());
            read(&found.pair, version.flatten().transpose()?.as_ref())?;
        }
        Ok(())
    }

    /// Looks up the versions of those among the first `count` key-values that lack their value.
    fn versions<'v>(
        &self,
        view: &'v impl View,
        count: usize,
        max_value_bytes: u64,
    ) -> Vec<Outcome<Version<'v>>> {
        let mut wanted = Vec::with_capacity(count);
        let first = self.iter().take(count);
        let lacking = first.filter(|found| found.lacks_value(max_value_bytes));
        wanted.extend(lacking.map(|found| (found.modified, found.pair.value_length)));
        let mut versions = Vec::with_capacity(wanted.len());
        let key_of = |&(revision, _): &(Revision, u64)| revision.key();
        get_batch(
            view,
            TreeId::Revisions,
            &wanted,
            key_of,
            |&(revision, length), record| {
                let record = record.map_err(|error| with_missing_pieces(view, revision, error));
                versions.push(record.and_then(|record| {
                    let blob = record.and_then(|record| record.blob_in_leaf());
                    prefetch_lines(blob.unwrap_or_default());
                    let version = found_in(revision, record)?;
                    if version.value_length() != length {
                        let what = "the length of its value differs from that in the key's row";
                        return bad_record(TreeId::Revisions, &revision.key(), what);
                    }
                    Ok(version)
                }));
            },
        );
        versions
    }

    /// Adds the missing pages of the next values to `error`, so that all are loaded together.
    fn with_prefetch(
        &self,
        view: &impl View,
        max_value_bytes: u64,
        error: PageAccessError,
    ) -> PageAccessError {
        add_prefetch_faults(error, |faults| {
            let limits = (PREFETCH_ROWS as usize, PREFETCH_BYTES);
            let (count, _) = self.fitting(limits, |found| found.pair.value_length);
            for version in self.versions(view, count, max_value_bytes) {
                collect_faults_of(version.and_then(|version| version.stored(view)), faults);
                if has_enough_faults(faults) {
                    return;
                }
            }
        })
    }
}
