//! Clients that ask for much: a member with 256 MiB serves them within that memory, and goes on serving a bystander.
//!
//! | variable | effect |
//! | --- | --- |
//! | `REEVE_MEMORY_PERCENT` | size of each case; 10 unless set, 100 and 1000 are for release builds |
//! | `REEVE_MEMORY_CGROUP` | a directory of the memory controller (v1 or v2) below which each member gets a real cgroup |
//! | `REEVE_MEMORY_REACTORS` | the value of `--reactors`; 2 unless set |
//! | `REEVE_MEMORY_WAIT_MS` | fail if a put of the bystander takes this long; otherwise the time is only printed |

mod ranges;
mod requests;
mod scene;
mod watches;

use reeve_testing::process::resident_bytes;
use scene::Scene;

#[test]
fn an_idle_member_with_many_reactors_takes_little() {
    let scene = Scene::with_reactors("idle", 64);
    let bytes = resident_bytes(scene.server.pid());
    scene.finish();
    assert!(bytes < 64_000_000, "{bytes} bytes");
}
