//! One range of a response. Its keys are found first, which gives its size. Its values are read afterwards, either at once or as the
//! client receives them.

use super::remaining::MAX_KEY_BYTES;
use super::sort_charge::SortCharge;
use crate::protocols::grpc::{Allowance, Responder, ResponseSlot, Status};
use crate::runtime::budget::{Charge, PartlySent, budget};
use crate::services::estimate::is_sorted;
use crate::services::pinned_read::PinnedRead;
use bytes::Bytes;
use reeve_engine::btree::ReadView;
use reeve_engine::command::RangeRequest;
use reeve_engine::mvcc::{Budget, PieceLimit, RangeEncoder, RangeSummary, State, Step};
use reeve_engine::pages::Outcome;

/// The number of records that are read per slice (one bounded step of a read); fewer if they are large.
pub(super) const RECORDS_PER_SLICE: u32 = 512;

/// A response with several key-values is sent in pieces above this size.
const MAX_BUFFERED_BYTES: usize = 256 << 10;

/// While the memory budget for responses is exhausted, any response above this size is sent in pieces.
const LOW_MEMORY_BUFFERED_BYTES: usize = 4 << 10;

/// A range keeps the keys that it has found in about this much memory, and only while less than a quarter of the budget for
/// responses is used. It finds the remaining keys again when it sends them. That costs a sorted range a lookup per key, so
/// it keeps keys until half of that budget is used.
const MAX_KEPT_BYTES: usize = 4 << 20;

/// Appends the key-value of a single key to `message`. Yields if it must be sent in pieces.
pub(super) fn encode_key(
    request: &RangeRequest<'_>,
    at: (&ReadView<'_>, &State),
    message: &mut Vec<u8>,
) -> Outcome<Step<RangeSummary>> {
    let max_bytes = if budget().responses.is_exhausted() {
        LOW_MEMORY_BUFFERED_BYTES
    } else {
        usize::MAX
    };
    RangeEncoder::encode_key(request, at, max_bytes, message)
}

/// The key-values of a range that have been found so far.
pub(super) struct FoundRange<'r> {
    request: RangeRequest<'r>,
    encoder: RangeEncoder<'r>,
    /// The charge for the kept keys.
    charge: Charge,
    /// The key-value in which the last piece ended.
    cut: PartlySent,
    /// `None` unless the range is sorted.
    sort: Option<SortCharge>,
    /// The number of key-values, and their encoded size.
    pub(super) count: i64,
    pub(super) bytes: usize,
    /// The last key of the response, if the request's limit was reached and the key is short enough to be cached.
    pub(super) last_key: Option<Vec<u8>>,
}

impl<'r> FoundRange<'r> {
    /// `total` is as for [`RangeEncoder::new`].
    pub(super) fn new(request: RangeRequest<'r>, total: Option<i64>) -> Self {
        let sort = is_sorted(&request).then(SortCharge::new);
        let sort_value_bytes = sort.as_ref().map_or(0, |_| SortCharge::value_allowance());
        FoundRange {
            request,
            encoder: RangeEncoder::new(request, total, sort_value_bytes),
            charge: budget().responses.charge(),
            cut: PartlySent::default(),
            sort,
            count: 0,
            bytes: 0,
            last_key: None,
        }
    }

    /// See [`RangeEncoder::read_as_of`].
    pub(super) fn at_revision(mut self, revision: i64) -> Self {
        self.encoder.read_as_of(revision);
        self
    }

    pub(super) fn is_sorted(&self) -> bool {
        self.sort.is_some()
    }

    /// Finds the key-values in up to `records` further records, and passes the encoded size of each to `found`.
    pub(super) fn find(
        &mut self,
        (view, state): (&ReadView<'_>, &State),
        records: u32,
        mut found: impl FnMut(usize),
    ) -> Outcome<Step<RangeSummary>> {
        if !self.may_keep_keys() {
            self.encoder.stop_keeping();
        }
        let mut add = |key: &[u8], length: usize| {
            self.count += 1;
            self.bytes = self.bytes.saturating_add(length);
            if self.count == self.request.limit && key.len() <= MAX_KEY_BYTES {
                self.last_key = Some(key.to_vec());
            }
            found(length);
        };
        self.encoder
            .find(view, state, &mut Budget::new(records), &mut add)
    }

    fn may_keep_keys(&self) -> bool {
        let pool = &budget().responses;
        if self.is_sorted() {
            return pool.used() < pool.limit() / 2;
        }
        self.request.range_end.is_empty()
            || self.charge.bytes() < MAX_KEPT_BYTES && pool.used() < pool.limit() / 4
    }

    /// Like [`find`](Self::find), for one slice of a long read. Returns `None` unless that was the last.
    pub(super) async fn find_slice(
        &mut self,
        read: &PinnedRead,
        found: impl FnMut(usize),
    ) -> Result<Option<RangeSummary>, Status> {
        if let Some(sort) = &mut self.sort {
            sort.wait_for_turn().await?;
        }
        let step = read.view_with_state(|at| self.find(at, RECORDS_PER_SLICE, found));
        self.count_memory();
        match &mut self.sort {
            Some(sort) if matches!(step, Ok(Step::Done(_))) => sort.finish(&self.encoder)?,
            // A sort only shrinks once it reports key-values.
            Some(sort) if self.count == 0 => sort.update(&mut self.encoder)?,
            _ => {}
        }
        read.finish_slice(step).await
    }

    /// Finds all key-values. A sort that waits for memory gives up its `slot` until it is done, so that the other reads of its
    /// connection continue.
    pub(super) async fn find_all(
        &mut self,
        read: &PinnedRead,
        responder: &Responder,
        slot: &mut Option<ResponseSlot>,
    ) -> Result<RangeSummary, Status> {
        loop {
            if responder.is_closed() {
                return Err(Status::canceled());
            }
            if let Some(sort @ SortCharge::Waiting) = &mut self.sort {
                *slot = None;
                responder.wait_for(sort.wait_for_turn()).await?;
            }
            if let Some(summary) = self.find_slice(read, |_| {}).await? {
                if slot.is_none() {
                    *slot = Some(responder.response_slot().await?);
                }
                return Ok(summary);
            }
        }
    }

    /// See [`RangeEncoder::forget`].
    pub(super) fn forget(&mut self) {
        self.encoder.forget();
        self.last_key = None;
        self.count_memory();
    }

    fn count_memory(&mut self) {
        self.charge.set_exactly(self.encoder.memory());
    }

    /// Whether to encode the key-values at once, if `held` bytes of the same response are already in memory.
    pub(super) fn fits_in_memory(&self, held: usize) -> bool {
        let total = held.saturating_add(self.bytes);
        let is_small = total <= MAX_BUFFERED_BYTES || self.count == 1 && held < MAX_BUFFERED_BYTES;
        self.count == 0
            || total <= LOW_MEMORY_BUFFERED_BYTES
            || is_small && !budget().responses.is_exhausted()
    }

    /// Appends further key-values to `message`, which must hold the earlier ones and nothing else. Is done when it holds all.
    pub(super) fn encode(
        &mut self,
        (view, state): (&ReadView<'_>, &State),
        message: &mut Vec<u8>,
    ) -> Outcome<Step<()>> {
        let limit = PieceLimit {
            bytes: self.bytes.saturating_sub(message.len()),
            is_strict: false,
        };
        // Also reserve space for the summary, which would otherwise double the buffer.
        let _ = message.try_reserve_exact(limit.bytes.saturating_add(RangeEncoder::SUMMARY_BYTES));
        if limit.bytes == 0 {
            return Ok(Step::Done(()));
        }
        let units = &mut Budget::new(RECORDS_PER_SLICE);
        let cut = &mut Vec::new();
        Ok(
            match self
                .encoder
                .encode(view, state, units, limit, cut, message)?
            {
                Step::Yield if message.len() == self.bytes => Step::Done(()),
                step => step,
            },
        )
    }

    /// Encodes all key-values.
    pub(super) async fn encode_all(&mut self, read: &PinnedRead) -> Result<Vec<u8>, Status> {
        let (mut message, mut charge) = (Vec::new(), budget().responses.charge());
        charge.set(self.bytes);
        loop {
            let step = read.view_with_state(|at| self.encode(at, &mut message));
            match read.finish_slice(step).await? {
                Some(()) if message.len() == self.bytes => return Ok(message),
                Some(()) => return Err(range_changed_error()),
                None => {}
            }
        }
    }

    /// Encodes the next piece, of up to `missing` bytes, which must end between two key-values. The piece is empty if this slice
    /// of the read found no key-values.
    pub(super) async fn next_piece(
        &mut self,
        read: &PinnedRead,
        allowance: Allowance,
        missing: usize,
    ) -> Result<Bytes, Status> {
        let limit = PieceLimit {
            bytes: allowance.bytes.min(missing),
            is_strict: allowance.is_strict,
        };
        let units = &mut Budget::new((allowance.bytes / Budget::BYTES_PER_UNIT) as u32);
        let mut piece = Vec::new();
        let mut cut = self.cut.take();
        let step = read.view_with_state(|(view, state)| {
            self.encoder
                .encode(view, state, units, limit, &mut cut, &mut piece)
        });
        self.cut = budget().keep_partly_sent(cut);
        self.count_memory();

        // A page fault can end a piece early.
        piece.shrink_to_fit();
        let piece = budget().responses.count(piece);
        // The caller yields before the next slice.
        let is_done = !matches!(step, Ok(Step::Yield)) && read.finish_slice(step).await?.is_some();
        if is_done || piece.len() > missing {
            return Err(range_changed_error());
        }
        Ok(piece)
    }
}

fn range_changed_error() -> Status {
    Status::internal("the range differs from its measured size")
}
