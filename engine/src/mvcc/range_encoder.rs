//! Encodes the key-values of a range for a response whose length must be sent first.
//!
//! The first phase reads only `keys` and the history, and yields the length. The second reads only the values, in pieces of any size,
//! and decompresses them directly into the response.

use super::found::{Found, FoundQueue};
use super::history::{ReadPoint, Version};
use super::key_value::KeyValue;
use super::range_search::{RangeSearch, RangeSummary};
use super::sorted::SortMemory;
use super::sorted_revisions::SortedRevisions;
use super::state::State;
use crate::btree::View;
use crate::command::{RangeRequest, SortTarget};
use crate::pages::Outcome;
use crate::rows::{Budget, Step, put_varint, varint_length};

/// The protobuf tag of `RangeResponse.kvs`.
const KVS: u8 = 2 << 3 | 2;

/// The most key-values that one slice (bounded step) encodes.
const ENCODED_PER_SLICE: usize = 1024;

/// The size limit of the next piece of a response.
#[derive(Clone, Copy, Debug)]
pub struct PieceLimit {
    /// The piece has as many whole key-values as fit in this many bytes.
    pub bytes: usize,
    /// Whether a key-value that exceeds `bytes` alone is cut, and read again for the next piece. Otherwise it is encoded whole.
    pub is_strict: bool,
}

/// One range request. Each slice may use a newer view, as with a [`RangeTask`](super::RangeTask).
#[derive(Debug)]
pub struct RangeEncoder<'r> {
    request: RangeRequest<'r>,
    search: RangeSearch,
    found: FoundQueue,
    /// The search for the key-values after those in `found`, if the first phase has not kept them.
    remainder: Option<Box<RangeSearch>>,
    /// Takes the place of `remainder` in a sorted range, so that it is sorted only once.
    sorted_remainder: Option<SortedRevisions>,
    /// The bytes of the first key-value in `found` that are already encoded.
    offset: usize,
}

impl<'r> RangeEncoder<'r> {
    /// An upper bound on the size of a response without its key-values.
    pub const SUMMARY_BYTES: usize = 64;

    /// Creates an encoder. `total` is the number of keys in the range, if it is known; the keys beyond the limit are then not
    /// counted. A sort by value may hold `sort_value_bytes` of whole values, which it then need not read again.
    #[must_use]
    pub fn new(request: RangeRequest<'r>, total: Option<i64>, sort_value_bytes: usize) -> Self {
        let mut search = RangeSearch::default();
        (search.known_total, search.sort_value_bytes) = (total, sort_value_bytes);
        Self {
            request,
            search,
            found: FoundQueue::default(),
            remainder: None,
            sorted_remainder: None,
            offset: 0,
        }
    }

    /// Answers as if `revision` were the current one, even if the first slice uses a newer view.
    pub fn read_as_of(&mut self, revision: i64) {
        self.search.as_of = Some(revision);
    }

    /// The number of bytes that a key-value takes in the response.
    #[must_use]
    pub fn encoded_length(pair: &KeyValue<'_>) -> u64 {
        let length = pair.encoded_length();
        1 + varint_length(length) as u64 + length
    }

    /// The memory that the encoder holds between the phases, without [`order_memory`](Self::order_memory).
    #[must_use]
    pub fn memory(&self) -> usize {
        let remainder = self.remainder.as_ref().map_or(0, |search| search.memory());
        size_of::<Self>() + self.found.memory() + remainder
    }

    /// The memory for the order of the sorted keys that are not kept.
    #[must_use]
    pub fn order_memory(&self) -> usize {
        self.sorted_remainder
            .as_ref()
            .map_or(0, SortedRevisions::memory)
    }

    /// The memory that a sort holds during the first phase.
    #[must_use]
    pub fn sort_memory(&self) -> SortMemory {
        self.search.sort_memory()
    }

    /// Frees the memory of a sort, which then starts again. The first phase must not have reported a key-value yet.
    pub fn restart_sort(&mut self) {
        self.search.restart_sort();
    }

    /// Keeps no further keys, so that the second phase has to find them again.
    pub fn stop_keeping(&mut self) {
        if self.is_sorted() {
            self.sorted_remainder.get_or_insert_default();
        } else if self.remainder.is_none() {
            self.remainder = Some(Box::new(self.search.remainder()));
        }
    }

    /// Frees all kept keys, unless they would have to be sorted again. Call it between the phases.
    pub fn forget(&mut self) {
        if !self.is_sorted() {
            self.found = FoundQueue::default();
            self.remainder = Some(Box::new(self.search.repetition()));
        }
    }

    fn is_sorted(&self) -> bool {
        self.request.sort_target != SortTarget::Key && !self.request.range_end.is_empty()
    }

    /// Runs a slice of the first phase, and passes the key and the encoded length of each key-value to `sink`. `state` is that of
    /// `view`.
    ///
    /// # Errors
    /// [`PageAccessError`](crate::pages::PageAccessError) if pages must be loaded first, or if data is corrupt.
    pub fn find<V: View>(
        &mut self,
        view: &V,
        state: &State,
        budget: &mut Budget,
        sink: &mut dyn FnMut(&[u8], usize),
    ) -> Outcome<Step<RangeSummary>> {
        let (request, point) = (&self.request, ReadPoint::of(state));
        let mut keep = |key: &[u8], version: &Version<'_>| {
            let found = Found::new(key, version, request.keys_only);
            sink(key, Self::encoded_length(&found.pair) as usize);
            if let Some(remainder) = &mut self.sorted_remainder {
                remainder.push(version.modified);
            } else if self.remainder.is_none() {
                self.found.push(found);
            }
            Ok(())
        };
        self.search.step(view, request, point, budget, &mut keep)
    }

    /// Runs both phases of a request for a single key, and appends its key-value to `into`. Yields without appending if that would
    /// take more than `max_bytes`.
    ///
    /// # Errors
    /// As for [`find`](Self::find), having appended nothing.
    pub fn encode_key<V: View>(
        request: &RangeRequest<'_>,
        (view, state): (&V, &State),
        max_bytes: usize,
        into: &mut Vec<u8>,
    ) -> Outcome<Step<RangeSummary>> {
        assert!(
            request.range_end.is_empty(),
            "the request must name one key"
        );
        let mut fits = true;
        let mut append = |key: &[u8], version: &Version<'_>| {
            let found = Found::new(key, version, request.keys_only);
            let length = Self::encoded_length(&found.pair) as usize;
            fits = length <= max_bytes;
            if !fits {
                return Ok(());
            }
            // Only a corrupt length can make the reservation fail, and the lookup of the value reports that.
            let _ = into.try_reserve_exact(length.saturating_add(Self::SUMMARY_BYTES));
            let version = found.lacks_value(u64::MAX).then_some(version);
            append_key_value(view, &found.pair, version, into)
        };
        let (point, budget) = (ReadPoint::of(state), &mut Budget::unlimited());
        let step = RangeSearch::default().step(view, request, point, budget, &mut append)?;
        Ok(if fits { step } else { Step::Yield })
    }

    /// Runs a slice of the second phase, which appends the next piece of the response's `kvs` to `into`. The piece may be empty, and
    /// is valid even after an error. `budget` limits the search for keys that were not kept. The task is done if no key-value that
    /// the first phase has found is left to append.
    ///
    /// A key-value that the piece cuts is left in `cut`. The next slice reads that key-value again only if the caller has emptied
    /// `cut`.
    ///
    /// # Errors
    /// As for [`find`](Self::find).
    pub fn encode<V: View>(
        &mut self,
        view: &V,
        state: &State,
        budget: &mut Budget,
        limit: PieceLimit,
        cut: &mut Vec<u8>,
        into: &mut Vec<u8>,
    ) -> Outcome<Step<()>> {
        // Keys that are found again must be read at the revision of the first phase, or the announced length would be wrong.
        let point = ReadPoint::of(state);
        let request = match self.search.pin(&self.request, point) {
            Ok(pinned) => RangeRequest {
                revision: pinned.at,
                ..self.request
            },
            Err(refusal) => return Ok(Step::Refused(refusal)),
        };

        // The kept keys come first in the response, so the others are searched only once the queue is empty.
        if self.found.is_empty()
            && let Some(remainder) = &mut self.remainder
        {
            let step = remainder.step(view, &request, point, budget, &mut |key, version| {
                self.found.push(Found::new(key, version, request.keys_only));
                Ok(())
            })?;
            match step {
                Step::Refused(refusal) => return Ok(Step::Refused(refusal)),
                Step::Yield if self.found.is_empty() => return Ok(Step::Yield),
                Step::Yield | Step::Done(_) => {}
            }
        }
        if self.found.is_empty()
            && let Some(remainder) = &mut self.sorted_remainder
        {
            remainder.refill(view, request.keys_only, budget, &mut self.found)?;
        }

        if self.found.is_empty() {
            return Ok(Step::Done(()));
        }
        self.encode_found(view, limit, cut, into)?;
        Ok(Step::Yield)
    }

    /// Appends the next whole key-values that fit in `limit`, or else a part of the first one.
    fn encode_found(
        &mut self,
        view: &impl View,
        limit: PieceLimit,
        cut: &mut Vec<u8>,
        into: &mut Vec<u8>,
    ) -> Outcome<()> {
        let limits = (ENCODED_PER_SLICE, limit.bytes as u64);
        let size = |found: &Found<'_>| Self::encoded_length(&found.pair);
        let (count, bytes) = self.found.fitting(limits, size);
        if self.offset == 0 && (bytes <= limit.bytes as u64 || !limit.is_strict) {
            // Only a corrupt length can make a reservation fail, and the lookup of the value reports that.
            let _ = into.try_reserve_exact(bytes as usize);
            let mut append = |pair: &KeyValue<'_>, version: Option<&Version<'_>>| {
                append_key_value(view, pair, version, into)
            };
            return self.found.take(view, count, u64::MAX, &mut append);
        }

        // The key-value stays in the queue until its last part is appended, because the caller may empty `cut` between pieces.
        if cut.is_empty() {
            let _ = cut.try_reserve_exact(bytes as usize);
            self.found.peek(view, 1, u64::MAX, &mut |pair, version| {
                append_key_value(view, pair, version, cut)
            })?;
        }

        let mut part = &cut[self.offset..];
        if limit.is_strict {
            part = &part[..part.len().min(limit.bytes)];
        }
        into.extend_from_slice(part);
        self.offset += part.len();
        if self.offset == cut.len() {
            cut.clear();
            self.offset = 0;
            self.found.pop(1);
        }
        Ok(())
    }
}

/// Appends an element of `kvs`, with the value of `version` if there is one. Appends nothing if it fails.
fn append_key_value(
    view: &impl View,
    pair: &KeyValue<'_>,
    version: Option<&Version<'_>>,
    into: &mut Vec<u8>,
) -> Outcome<()> {
    let start = into.len();
    into.push(KVS);
    put_varint(into, pair.encoded_length());
    pair.encode_before_value(into);
    match version {
        Some(version) => {
            let appended = version.append_value(view, into);
            appended.inspect_err(|_| into.truncate(start))?;
        }
        None => into.extend_from_slice(pair.value),
    }
    pair.encode_after_value(into);
    Ok(())
}
