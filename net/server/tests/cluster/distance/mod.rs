//! Members and clients that are far apart, over real TCP with delay, loss and a rate limit.
//!
//! The tests count bytes and round trips, and print them. `REEVE_BIN` gives the same figures for etcd or an earlier release.

mod snapshots;
mod windows;

use std::time::Duration;

const ROUND_TRIP: Duration = Duration::from_millis(80);
