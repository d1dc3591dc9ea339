//! Locates the server under test and the oracle, which is the etcd build that tests compare with.

use std::path::PathBuf;
use std::process::Command;
use std::sync::OnceLock;

use super::{notice, target};

/// The server under test: `REEVE_BIN`, or the `reeve` that Cargo built with this test. Setting `REEVE_BIN` to etcd validates the
/// tests themselves.
pub fn under_test() -> PathBuf {
    if let Ok(path) = std::env::var("REEVE_BIN") {
        return PathBuf::from(path);
    }
    target::profile_dir().join("reeve")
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
        notice(&format!(
            "skipped {test}: the server under test is not reeve"
        ));
    }
    reeve
}

/// Finds a program of this workspace in `target/debug`. A missing program skips the test, or fails it if `REEVE_REQUIRE_ORACLE` is
/// set.
pub fn built_program(name: &str) -> Option<PathBuf> {
    let program = target::subdirectory("debug").join(name);
    if program.is_file() {
        return Some(program);
    }
    let text = format!("no {name}; cargo build --bin {name} makes it");
    assert!(std::env::var("REEVE_REQUIRE_ORACLE").is_err(), "{text}");
    notice(&text);
    None
}

/// The directory with etcd, etcdctl and the other programs that `perf/etcd/build` builds.
pub struct Oracle {
    folder: PathBuf,
}

impl Oracle {
    /// Finds the oracle. If it is missing, prints a skip notice, or panics if `REEVE_REQUIRE_ORACLE` is set.
    pub fn find(test: &str) -> Option<Oracle> {
        let folder = match std::env::var("REEVE_ORACLE") {
            Ok(path) => PathBuf::from(path),
            Err(_) => target::subdirectory("oracle"),
        };
        if folder.join("etcd").is_file() && folder.join("etcdctl").is_file() {
            return Some(Oracle { folder });
        }
        let text = format!(
            "skipped {test}: no etcd to compare with; perf/etcd/build builds it (needs Go)"
        );
        assert!(std::env::var("REEVE_REQUIRE_ORACLE").is_err(), "{text}");
        notice(&text);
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
        let program = self.folder.join("h2spec");
        if program.is_file() {
            return Some(program);
        }
        let text = "no h2spec; perf/etcd/build builds it (needs Go)";
        assert!(std::env::var("REEVE_REQUIRE_ORACLE").is_err(), "{text}");
        notice(text);
        None
    }
}
