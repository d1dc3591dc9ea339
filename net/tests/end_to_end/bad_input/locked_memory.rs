//! Members of one user share what it may lock of memory: one that finds too little left says so and ends.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use reeve_testing::programs::only_for_reeve;
use reeve_testing::server::Launch;
use reeve_testing::{notice, programs, scheduler};

/// So many KiB a user may lock: enough for the rings of one server with two reactors.
const LIMIT_KIB: u32 = 560;
/// Servers of that user. At the latest the last one finds nothing left.
const SERVERS: usize = 8;

#[test]
fn who_finds_no_memory_to_lock_says_so_and_ends() {
    let _permit = scheduler::shared();
    let test = "who_finds_no_memory_to_lock_says_so_and_ends";
    if !only_for_reeve(test) {
        return;
    }
    if !rustix::process::geteuid().is_root() {
        notice(&format!("skipped {test}: needs root"));
        return;
    }
    let place = tempfile::tempdir().expect("a folder");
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
        // A user of its own, so that nobody else has locked anything.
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
        assert!(number > 0, "the first one found nothing either");
        return;
    }
    notice(&format!(
        "{test}: this kernel counts so little that {SERVERS} servers found enough"
    ));
}
