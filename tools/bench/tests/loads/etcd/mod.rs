//! Runs the etcd that `perf/etcd/build` builds, for tests.

#![allow(dead_code, clippy::unwrap_used, clippy::print_stdout)]

use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::Duration;

use reeve_bench::client::Client;
use reeve_bench::target::{Target, TlsFiles};
use reeve_testing::{assert_success, ports, timeouts};

/// An etcd process in a temporary directory, killed on drop.
pub(crate) struct Etcd {
    process: Child,
    programs: PathBuf,
    /// Host and port for clients.
    pub(crate) endpoint: String,
    /// Holds the data directory and the test's other files.
    folder: tempfile::TempDir,
}

/// The directory with etcd's binaries. If they are missing, prints a skip message and returns `None`, or fails if
/// `REEVE_REQUIRE_ORACLE=1` is set.
fn programs(test: &str) -> Option<PathBuf> {
    let folder = match std::env::var("REEVE_ORACLE") {
        Ok(path) => PathBuf::from(path),
        Err(_) => Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("oracle"),
    };
    if folder.join("etcd").is_file() {
        return Some(folder);
    }
    let text = format!("skipped {test}: there is no etcd; build it with perf/etcd/build");
    assert!(std::env::var("REEVE_REQUIRE_ORACLE").is_err(), "{text}");
    println!("{text}");
    None
}

impl Etcd {
    /// Starts etcd and waits until it is ready. Returns `None` if etcd has not been built.
    pub(crate) fn start(test: &str) -> Option<Self> {
        let folder = tempfile::tempdir().unwrap();
        Self::start_with(test, folder, "http", &[], &TlsFiles::default())
    }

    /// Like [`Etcd::start`], with data in `folder`, extra `flags`, and a client listener that uses `scheme`. The readiness check
    /// connects with `tls`.
    pub(crate) fn start_with(
        test: &str,
        folder: tempfile::TempDir,
        scheme: &str,
        flags: &[&str],
        tls: &TlsFiles,
    ) -> Option<Self> {
        let programs = programs(test)?;
        let [client, peer] = [(); 2].map(|()| format!("127.0.0.1:{}", ports::free()));
        let (client_url, peer_url) = (format!("{scheme}://{client}"), format!("http://{peer}"));
        let process = Command::new(programs.join("etcd"))
            .arg("--data-dir")
            .arg(folder.path().join("data"))
            .args(["--listen-client-urls", &client_url])
            .args(["--advertise-client-urls", &client_url])
            .args(["--listen-peer-urls", &peer_url])
            .args(["--initial-advertise-peer-urls", &peer_url])
            .args(["--initial-cluster", &format!("default={peer_url}")])
            .args(["--log-level", "fatal"])
            .args(flags)
            .spawn()
            .unwrap();
        let etcd = Self {
            process,
            programs,
            endpoint: client,
            folder,
        };
        etcd.wait(&client_url, tls);
        Some(etcd)
    }

    /// Waits until etcd serves requests.
    fn wait(&self, url: &str, tls: &TlsFiles) {
        let timeout = Duration::from_secs(5);
        let target = Target::new(&[url.to_owned()], tls, timeout).unwrap();
        for _ in 0..600 {
            let client = Client::connect(&target, &target.endpoints[0], timeout);
            if client.is_ok_and(|mut client| client.count(b"x", b"").is_ok()) {
                return;
            }
            std::thread::sleep(Duration::from_millis(100));
        }
        panic!("timed out: etcd did not become ready");
    }

    /// Runs etcdctl.
    pub(crate) fn control(&self, arguments: &[&str]) {
        let output = Command::new(self.programs.join("etcdctl"))
            .args(["--dial-timeout=60s", "--command-timeout=60s"])
            .args(arguments)
            .output()
            .unwrap();
        let errors = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_success!(output.status.code(), "etcdctl {arguments:?}: {errors}");
    }

    /// The temporary directory.
    pub(crate) fn folder(&self) -> &Path {
        self.folder.path()
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        timeouts::report_crash(&mut self.process);
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
