//! Locations in Cargo's target directory.
//!
//! Cargo sets `CARGO_BIN_EXE_*` and `CARGO_TARGET_TMPDIR` only when it compiles an integration test, not a library. This module
//! derives the same paths from the path of the running test, which is `target/PROFILE/deps/NAME-HASH`.

use std::path::PathBuf;

fn test_executable() -> PathBuf {
    std::env::current_exe().expect("cannot locate the test executable")
}

/// `target/PROFILE`, which holds the programs built with this test.
pub(crate) fn profile_dir() -> PathBuf {
    let executable = test_executable();
    let directory = executable.ancestors().nth(2);
    directory
        .expect("the test must be in target/PROFILE/deps")
        .to_owned()
}

/// The subdirectory `target/NAME`.
pub(crate) fn subdirectory(name: &str) -> PathBuf {
    profile_dir().with_file_name(name)
}

/// `target/tmp`, created if necessary. Unlike `/tmp`, it is rarely a tmpfs.
pub(crate) fn tmp_dir() -> PathBuf {
    let directory = subdirectory("tmp");
    std::fs::create_dir_all(&directory).expect("mkdir failed");
    directory
}
