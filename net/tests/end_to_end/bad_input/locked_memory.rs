//! All processes of a user share one locked memory limit. A server that exceeds it must exit with a clear error.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use reeve_testing::programs::only_for_reeve;
use reeve_testing::server::Launch;
use reeve_testing::{notice, programs, scheduler};

/// The limit, which is enough for the io_uring rings of one server with two reactors.
const LIMIT_KIB: u32 = 560;
/// The maximum number of servers to start. One of them must exceed the limit.
const SERVERS: usize = 8;

#[test]
fn exceeding_the_memlock_limit_is_a_clear_startup_error() {
    let _permit = scheduler::shared();
    let test = "exceeding_the_memlock_limit_is_a_clear_startup_error";
    if !only_for_reeve(test) {
        return;
    }
    if !rustix::process::geteuid().is_root() {
        notice(&format!("skipped {test}: needs root"));
        return;
    }
    let place = tempfile::tempdir().expect("a directory");
    let open = || fs::Permissions::from_mode(0o777);
    fs::set_permissions(place.path(), open()).expect("permissions");
    let program = place.path().join("server");
    fs::copy(programs::under_test(), &program).expect("the program is copied");
    let limited = place.path().join("limited");
    let script = format!(
        "#!/bin/sh\nulimit -l {LIMIT_KIB}\nexec {} \"$@\"\n",
        program.display()
    );
    fs::write(&limited, script).expect("a script");
    fs::set_permissions(&limited, open()).expect("permissions");
    let mut serving = Vec::new();
    for number in 0..SERVERS {
        let data = place.path().join(number.to_string());
        // Use a dedicated user, so that no other process counts against the limit.
        let launch = Launch::program(limited.clone())
            .data_dir(data)
            .user(64_321)
            .argument("--reactors=2");
        let mut server = launch.spawn();
        if server.becomes_ready() {
            serving.push(server);
            continue;
        }
        let refusal = server.refusal();
        assert_eq!(refusal.code, Some(1), "{}", refusal.stderr);
        for wanted in ["ulimit -l", "2 reactors", "processes of this user"] {
            assert!(refusal.stderr.contains(wanted), "{}", refusal.stderr);
        }
        assert!(number > 0, "even the first server hit the limit");
        return;
    }
    notice(&format!(
        "{test}: on this kernel, all {SERVERS} servers fit within the locked memory limit"
    ));
}
