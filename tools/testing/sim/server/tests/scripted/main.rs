//! Tests of time and protocol in a cluster of whole servers, in virtual time. `reeve_server_sim::Script` explains the method.

#![allow(clippy::unwrap_used, reason = "a test's failure is a panic")]

mod copies;
mod elections;
mod faults;
mod forced;
mod impostors;
mod leases;
mod lost_disks;
mod membership;
mod planted;
mod ranks;
mod snapshots;
mod tokens;
