//! Demanding clients. A member limited to 256 MiB must serve them within that limit, and keep serving an unrelated client (the
//! bystander).
//!
//! | variable | effect |
//! | --- | --- |
//! | `REEVE_MEMORY_PERCENT` | size of each case (default: 10); 100 and 1000 are for release builds |
//! | `REEVE_MEMORY_CGROUP` | a memory cgroup (v1 or v2) in which each member gets its own child cgroup |
//! | `REEVE_MEMORY_REACTORS` | the value of `--reactors` (default: 2) |
//! | `REEVE_MEMORY_WAIT_MS` | fail if a bystander's put takes this long; otherwise the time is only printed |

mod elections;
pub mod fixture;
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
