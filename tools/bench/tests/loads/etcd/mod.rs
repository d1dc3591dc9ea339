//! Runs the etcd that `perf/etcd/build` builds, for tests.

use std::path::Path;
use std::process::Command;

use reeve_testing::assert_success;
use reeve_testing::programs::Oracle;
use reeve_testing::server::{Launch, Server};

/// An etcd process in a temporary directory, killed on drop.
pub(crate) struct Etcd {
    _process: Server,
    oracle: Oracle,
    /// Host and port for clients.
    pub(crate) endpoint: String,
    /// Holds the data directory and the test's other files.
    folder: tempfile::TempDir,
}

impl Etcd {
    /// Starts etcd and waits until it is ready. Returns `None` if etcd has not been built.
    pub(crate) fn start(test: &str) -> Option<Self> {
        Self::start_with(test, tempfile::tempdir().unwrap(), "http", &[])
    }

    /// Like [`Etcd::start`], with data in `folder`, extra `flags`, and a client listener that uses `scheme`.
    pub(crate) fn start_with(
        test: &str,
        folder: tempfile::TempDir,
        scheme: &'static str,
        flags: &[&str],
    ) -> Option<Self> {
        let oracle = Oracle::find(test)?;
        let process = Launch::program(oracle.etcd())
            .data_dir(folder.path().join("data"))
            .client_scheme(scheme)
            .arguments(flags)
            .start_serving();
        Some(Self {
            endpoint: process.endpoint(),
            _process: process,
            oracle,
            folder,
        })
    }

    /// Runs etcdctl.
    pub(crate) fn control(&self, arguments: &[&str]) {
        let output = Command::new(self.oracle.etcdctl())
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
