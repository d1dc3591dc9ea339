//! Accounts for the requests of calls that may stay open indefinitely.
//!
//! Such a call must not hold memory in the `serving` pool or wait for memory, because the request that would end the wait may need
//! that memory too. Like a watcher, it is charged to the `watchers` pool, and rejected if it does not fit.

use super::call::CallTransport;
use super::status::Status;
use crate::runtime::budget::{Charge, budget};
use std::rc::Rc;

/// Data up to this size is not charged, so ordinary locks, elections and snapshots work even if watchers have filled the pool.
pub(super) const UNCHARGED_BYTES: usize = 1024;

/// Charges `copies` copies of `bytes` bytes that a call keeps until it ends.
pub(crate) fn charge_retained(bytes: usize, copies: usize) -> Result<Charge, Status> {
    let pool = &budget().watchers;
    if bytes <= UNCHARGED_BYTES {
        return Ok(pool.charge());
    }
    pool.try_reserve(bytes * copies).ok_or_else(too_many)
}

/// Charges the request of a call that has turned out to take long. Such requests never take the last of the watchers' memory.
pub(super) fn charge_parked(bytes: usize) -> Result<Charge, Status> {
    let pool = &budget().watchers;
    if bytes <= UNCHARGED_BYTES {
        return Ok(pool.charge());
    }
    pool.try_borrow(bytes).ok_or_else(too_many)
}

fn too_many() -> Status {
    let text = "etcdserver: too many long-running requests for the memory limit";
    Status::unavailable(text)
}

/// Counts a unary request against the `serving` pool until this is dropped.
pub(crate) struct ServingCharge {
    pub(super) transport: Option<Rc<dyn CallTransport>>,
    pub(super) bytes: usize,
}

impl Drop for ServingCharge {
    fn drop(&mut self) {
        if let Some(transport) = &self.transport {
            transport.release_request(self.bytes);
        }
    }
}
