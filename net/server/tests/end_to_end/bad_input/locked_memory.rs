//! Some kernels charge io_uring to the locked memory limit, which all processes of a user share. A server must start without any.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use super::startup::install_program;
use reeve_testing::programs::only_for_reeve;
use reeve_testing::server::Launch;
use reeve_testing::{programs, scheduler};

#[test]
fn a_server_needs_no_locked_memory() {
    let _permit = scheduler::shared();
    let test = "a_server_needs_no_locked_memory";
    if !only_for_reeve(test) {
        return;
    }
    if !rustix::process::geteuid().is_root() {
        reeve_testing::skip(&format!("{test}: needs root"));
        return;
    }
    let temp_dir = tempfile::tempdir().expect("failed to create a temp dir");
    let world_writable = fs::Permissions::from_mode(0o777);
    fs::set_permissions(temp_dir.path(), world_writable).expect("chmod failed");
    let program = temp_dir.path().join("server");
    install_program(&programs::under_test(), &program);
    let limited = temp_dir.path().join("limited");
    let script = format!("ulimit -l 0\nexec {} \"$@\"", program.display());
    programs::write_script(&limited, &script);
    // The limit does not apply to root.
    let launch = Launch::program(limited)
        .data_dir(temp_dir.path().join("data"))
        .user(64_321);
    let mut server = launch.spawn();
    assert!(server.wait_until_ready(), "{}", server.printed());
}
