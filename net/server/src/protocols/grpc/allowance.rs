//! Sizes the next piece of a large response according to the memory budget.

use super::call::{CallId, CallTransport, Disconnected};
use crate::runtime::budget::budget;
use crate::runtime::reactor::yield_to_requests;
use std::future::poll_fn;

/// A sink accepts more data while fewer than this many bytes are unsent.
pub(super) const SINK_HIGH_WATER: usize = 64 * 1024;

/// The size of a piece while the response budget is not exhausted.
const PIECE_BYTES: usize = 256 * 1024;

/// The bounds on the size of a piece while the budget is exhausted.
const LOW_MEMORY_PIECE_BYTES: std::ops::RangeInclusive<usize> = 4 * 1024..=64 * 1024;

/// The size of the next piece of a response.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Allowance {
    pub(crate) bytes: usize,
    /// Whether the memory budget is exhausted. `bytes` is then based on the client's flow-control window, and the rest of a larger
    /// value may only be cached instead of being buffered. That way, a client that does not read cannot hold memory that
    /// other clients need.
    pub(crate) is_strict: bool,
}

impl Allowance {
    /// Waits until fewer than `threshold` bytes of the call are unsent, yields to other requests, and returns the size of the next
    /// piece.
    pub(super) async fn wait(
        transport: &dyn CallTransport,
        call: CallId,
        threshold: usize,
    ) -> Result<Self, Disconnected> {
        poll_fn(|cx| transport.poll_unsent_below(call, threshold, cx)).await?;
        yield_to_requests().await;
        if !budget().responses.is_exhausted() {
            return Ok(Allowance {
                bytes: PIECE_BYTES,
                is_strict: false,
            });
        }
        poll_fn(|cx| transport.poll_capacity(call, cx)).await?;
        // Many calls may have been woken together. Yield and check again, because the first ones may use up the capacity.
        yield_to_requests().await;
        let capacity = poll_fn(|cx| transport.poll_capacity(call, cx)).await?;
        Ok(Allowance {
            bytes: capacity.clamp(
                *LOW_MEMORY_PIECE_BYTES.start(),
                *LOW_MEMORY_PIECE_BYTES.end(),
            ),
            is_strict: true,
        })
    }
}
