//! Demanding clients. A member limited to 256 MiB must serve them within that limit, and keep serving an unrelated client (the
//! bystander).
//!
//! The release tier runs each case at its full size, in a cgroup that enforces the limit. That needs root, and `REEVE_BIN` should
//! name an optimized build. The other tiers run a tenth of the load, and only sample the member's memory use.

#![cfg(test)]
// Nothing in a test binary is reachable from outside.
#![allow(unreachable_pub)]

mod cgroup;
mod elections;
mod fixture;
mod gateway;
mod hold_and_wait;
mod large_delete;
mod ranges;
mod requests;
mod results;
mod slow_lists;
mod sorts;
mod v2;
mod watches;

use fixture::Fixture;
use reeve_testing::process::resident_bytes;

#[test]
fn an_idle_member_with_many_reactors_uses_little_memory() {
    let fixture = Fixture::with_flags("idle", &["--reactors=64"]);
    let bytes = resident_bytes(fixture.server.pid());
    fixture.finish();
    assert!(bytes < 64_000_000, "{bytes} bytes");
}
