//! Locates the server under test and the oracle, which is the etcd build that tests compare with.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use super::{skip, target};

/// The server under test: `REEVE_BIN`, or the `reeve` that Cargo built with this test. Setting `REEVE_BIN` to etcd validates the
/// tests themselves.
pub fn under_test() -> PathBuf {
    if let Ok(path) = std::env::var("REEVE_BIN") {
        return PathBuf::from(path);
    }
    target::profile_dir().join("reeve")
}

/// Writes an executable shell script, in a child process. If this process wrote it, another test's child could inherit the
/// descriptor, and running the script would fail with `ETXTBSY`.
pub fn write_script(path: &Path, commands: &str) {
    let write = r#"printf '#!/bin/sh\n%s\n' "$1" >"$0" && chmod 755 "$0""#;
    let mut shell = Command::new("sh");
    shell.args(["-c", write]).arg(path).arg(commands);
    assert!(shell.status().expect("failed to run sh").success());
}

/// The value of `--io` for servers under test, if `REEVE_IO` sets one.
pub fn io_backend() -> Option<String> {
    std::env::var("REEVE_IO").ok()
}

/// Whether the server under test is Reeve rather than etcd, according to its `--version` output.
pub fn under_test_is_reeve() -> bool {
    static ANSWER: OnceLock<bool> = OnceLock::new();
    *ANSWER.get_or_init(|| {
        let output = Command::new(under_test())
            .arg("--version")
            .output()
            .expect("failed to run the server");
        String::from_utf8_lossy(&output.stdout)
            .to_lowercase()
            .contains("reeve")
    })
}

/// Guards tests of Reeve-specific behavior. Prints a skip notice and returns `false` for any other server.
pub fn only_for_reeve(test: &str) -> bool {
    let reeve = under_test_is_reeve();
    if !reeve {
        skip(&format!("{test}: the server under test is not reeve"));
    }
    reeve
}

/// Finds a file in Cargo's target directory that `.ci/run build_oracle` builds. Skips the test if it is missing.
pub fn fetched(path: &str) -> Option<PathBuf> {
    let step = if path.starts_with("released/") {
        "release_upgrades"
    } else {
        "build_oracle"
    };
    let cause = format!("a test that needs target/{path}: `.ci/run {step}` builds it");
    existing(target::subdirectory(path), &cause)
}

/// Finds a program of this workspace in `target/debug`. Skips the test if it is missing.
pub fn built_program(name: &str) -> Option<PathBuf> {
    let cause = format!("a test that needs {name}: `cargo build --bin {name}` builds it");
    existing(target::subdirectory("debug").join(name), &cause)
}

fn existing(file: PathBuf, cause: &str) -> Option<PathBuf> {
    if !file.is_file() {
        skip(cause);
        return None;
    }
    Some(file)
}

/// The directory with etcd, etcdctl and the other programs that `perf/etcd/build` builds.
pub struct Oracle {
    folder: PathBuf,
}

impl Oracle {
    /// Finds the oracle. If it is missing, skips the test.
    pub fn find(test: &str) -> Option<Oracle> {
        let folder = match std::env::var("REEVE_ORACLE") {
            Ok(path) => PathBuf::from(path),
            Err(_) => target::subdirectory("oracle"),
        };
        if folder.join("etcd").is_file() && folder.join("etcdctl").is_file() {
            return Some(Oracle { folder });
        }
        let text = format!("{test}: no etcd to compare with; perf/etcd/build builds it (needs Go)");
        skip(&text);
        None
    }

    pub fn etcd(&self) -> PathBuf {
        self.folder.join("etcd")
    }

    pub fn etcdctl(&self) -> PathBuf {
        self.folder.join("etcdctl")
    }

    /// The path of etcdutl.
    pub fn etcdutl(&self) -> PathBuf {
        self.folder.join("etcdutl")
    }

    /// The path of h2spec, the HTTP/2 conformance tester, if it was built.
    pub fn h2spec(&self) -> Option<PathBuf> {
        existing(
            self.folder.join("h2spec"),
            "h2spec: perf/etcd/build builds it",
        )
    }
}
