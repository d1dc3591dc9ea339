//! Leases, which delete their attached keys unless a client keeps them alive.
//!
//! Leases and their attachments are durable and replicated: applying a command writes them as rows of two small trees (`rows`).
//! Only the leader decides when a lease expires, using an in-memory [`Lessor`] that is passed the time and reads no clock. Expiry
//! itself changes nothing. The leader proposes a revocation, which takes effect once it is committed.

mod deadlines;
mod lessor;
mod rows;

#[cfg(test)]
mod lessor_test;

pub use lessor::{Lessor, LessorLoad, LessorOptions, Renewal};
pub(crate) use rows::lease_key;
pub use rows::{LeaseKeysTask, LeaseRow, lease_row_key, load_lease, save_lease};

/// The maximum TTL in seconds (about 285 years).
pub const MAX_TTL: i64 = 9_000_000_000;

/// The TTL in seconds that is reported for a lease without a deadline. It is etcd's longest duration, 2^63 - 1 nanoseconds.
pub(crate) const FOREVER_SECONDS: i64 = 9_223_372_036;

/// The minimum TTL that a server grants, in seconds. It is 1.5 election timeouts, counted in whole heartbeat intervals and rounded
/// up to a second. That is 2 s with the default settings (100 ms and 1,000 ms).
#[must_use]
pub fn minimum_ttl(heartbeat_ms: u64, election_ms: u64) -> i64 {
    let ticks = election_ms / heartbeat_ms.max(1);
    let minimum_ms = (3 * ticks / 2).saturating_mul(heartbeat_ms);
    i64::try_from(minimum_ms.div_ceil(1000)).unwrap_or(MAX_TTL)
}

/// The TTL to propose when a client asks for `ttl` seconds. A TTL above [`MAX_TTL`] is refused when it is applied.
#[must_use]
pub fn clamp_ttl(ttl: i64, minimum: i64) -> i64 {
    ttl.max(minimum)
}
