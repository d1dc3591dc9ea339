//! Charges the sort of a read for its memory as it allocates it.
//!
//! A sort that finds the `results` pool exhausted frees its memory, waits for its turn and starts again, which happens at most once.
//! It leaves the pool before its response is sent. So it never holds that memory while it waits for other sorts or for its client.

use crate::protocols::grpc::Status;
use crate::runtime::budget::{Charge, UNRESERVED_BYTES, budget};
use crate::services::errors;
use reeve_engine::mvcc::RangeEncoder;

/// An order of up to this size is not charged, so that short sorted ranges work even if all pools are full.
const UNCHARGED_ORDER_BYTES: usize = 1024;

pub(super) enum SortCharge {
    /// The sort grows as far as the pool allows.
    Growing(Charge),
    /// The sort holds nothing, and must [wait for its turn](Self::wait_for_turn).
    Waiting,
    /// The sort has reserved the whole pool, which keeps other large sorts from growing.
    Exclusive(Charge),
    /// The sort is done. The charge is for the order of the keys that the range has not kept.
    Done { _order: Charge },
}

impl SortCharge {
    pub(super) fn new() -> Self {
        SortCharge::Growing(budget().results.charge())
    }

    /// The bytes of whole values that a sort by value may keep, so that it reads each only once.
    pub(super) fn value_allowance() -> usize {
        let pool = &budget().results;
        (pool.limit() / 2)
            .saturating_sub(pool.used())
            .max(UNRESERVED_BYTES)
    }

    /// Charges what the last slice allocated, or restarts the sort. The encoder must not have reported a key-value yet.
    pub(super) fn update(&mut self, encoder: &mut RangeEncoder<'_>) -> Result<(), Status> {
        let memory = encoder.sort_memory();
        if memory.required > budget().sort_limit() {
            return Err(errors::too_many_keys_to_sort());
        }
        let bytes = memory.required + memory.optional;
        if let SortCharge::Exclusive(charge) = self {
            charge.set_exactly(bytes.max(charge.bytes()));
        } else if let SortCharge::Growing(charge) = self
            && !charge.try_resize(bytes)
        {
            encoder.restart_sort();
            *self = SortCharge::Waiting;
        }
        Ok(())
    }

    pub(super) async fn wait_for_turn(&mut self) -> Result<(), Status> {
        if matches!(self, SortCharge::Waiting) {
            let pool = &budget().results;
            *self = SortCharge::Exclusive(pool.reserve_in_time(pool.limit()).await?);
        }
        Ok(())
    }

    /// Leaves the `results` pool. The client decides how long the order is needed, so it takes memory that no request waits for.
    pub(super) fn finish(&mut self, encoder: &RangeEncoder<'_>) -> Result<(), Status> {
        let bytes = encoder.order_memory();
        let pools = [&budget().responses, &budget().watchers];
        let charge = match bytes {
            ..=UNCHARGED_ORDER_BYTES => Some(pools[0].charge()),
            _ => pools.into_iter().find_map(|pool| pool.try_borrow(bytes)),
        };
        let _order = charge.ok_or_else(errors::too_many_sorted_ranges)?;
        *self = SortCharge::Done { _order };
        Ok(())
    }
}
