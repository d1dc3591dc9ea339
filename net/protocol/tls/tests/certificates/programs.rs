//! Runs Reeve's and etcd's programs.

use reeve_testing::launch::Member;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// The timeout of every wait in these tests.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Vendor {
    Etcd,
    Reeve,
}

#[derive(Clone, Debug)]
pub(crate) struct Program {
    pub(crate) vendor: Vendor,
    pub(crate) path: PathBuf,
}

pub(crate) use reeve_tier::skip;

/// Finds the named programs, skipping those that have not been built. If `REEVE_BIN` is set, Reeve's programs are looked up in the
/// same directory as that file.
pub(crate) fn programs(names: &[&str]) -> Vec<Program> {
    let variable = |name| std::env::var_os(name).map(PathBuf::from);
    let oracle = Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("oracle");
    let oracle = variable("REEVE_ORACLE").unwrap_or(oracle);
    let dependencies = std::env::current_exe()
        .unwrap()
        .parent()
        .unwrap()
        .to_owned();
    let sibling = variable("REEVE_BIN").unwrap_or(dependencies);
    let find = |name: &&str| {
        let (vendor, path) = if name.starts_with("reeve") {
            (Vendor::Reeve, sibling.with_file_name(name))
        } else {
            (Vendor::Etcd, oracle.join(name))
        };
        if !path.is_file() {
            skip(&format!("{} has not been built", path.display()));
            return None;
        }
        Some(Program { vendor, path })
    };
    names.iter().filter_map(find).collect()
}

pub(crate) fn free_port() -> u16 {
    reeve_testing::launch::free_port().unwrap()
}

/// The flags of a single-member cluster with the member `m0`. They end with `--initial-cluster`, so the caller can append more
/// members.
pub(crate) fn member_flags(client_urls: &str, peer_url: &str) -> String {
    let flags = Member::alone("m0", "data", client_urls, peer_url).flags();
    format!(
        "--heartbeat-interval=50 --election-timeout=500 {}",
        flags.join(" ")
    )
}

/// A running program in a directory of its own. It is killed when dropped.
pub(crate) struct Process {
    child: reeve_testing::launch::Process,
    pub(crate) directory: TempDir,
}

impl Program {
    pub(crate) fn spawn(&self, arguments: &str) -> Process {
        Process::spawn(Command::new(&self.path).args(arguments.split_whitespace()))
    }

    /// Runs the program to its end; returns whether it succeeded, and its output.
    pub(crate) fn run(&self, arguments: &str) -> (bool, String) {
        let mut process = self.spawn(arguments);
        (
            process.wait_for(Process::try_exit_success),
            process.output(),
        )
    }
}

impl Process {
    pub(crate) fn spawn(command: &mut Command) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let output = File::create(directory.path().join("output")).unwrap();
        command.current_dir(&directory);
        let child = reeve_testing::launch::Process::logging_to(command, output).unwrap();
        Process { child, directory }
    }

    pub(crate) fn output(&self) -> String {
        String::from_utf8_lossy(&fs::read(self.directory.path().join("output")).unwrap())
            .into_owned()
    }

    /// Whether the program exited successfully; `None` while it is running.
    pub(crate) fn try_exit_success(&mut self) -> Option<bool> {
        self.child.exit_status().map(|status| status.success())
    }

    /// Polls until `condition` returns a value. Panics if the program exits first.
    pub(crate) fn wait_for<T>(&mut self, mut condition: impl FnMut(&mut Self) -> Option<T>) -> T {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let has_exited = self.try_exit_success().is_some();
            if let Some(value) = condition(self) {
                return value;
            }
            assert!(!has_exited, "exited; output:\n{}", self.output());
            assert!(
                Instant::now() < deadline,
                "timed out; output:\n{}",
                self.output()
            );
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    /// Waits until `is_ready` returns true. Returns false if the program exits first.
    pub(crate) fn starts(&mut self, is_ready: impl Fn() -> bool) -> bool {
        self.wait_for(|process| {
            process
                .try_exit_success()
                .map(|_| false)
                .or_else(|| is_ready().then_some(true))
        })
    }

    /// Adds a failure if the output contains a raw rustls error instead of Go's message.
    pub(crate) fn check_wording(&self, failures: &mut Vec<String>) {
        const RUSTLS_ERRORS: [&str; 5] = [
            "invalid peer certificate",
            "received fatal alert",
            "Other(",
            "OtherError",
            "Context {",
        ];
        let output = self.output();
        let raw = output
            .lines()
            .filter(|line| RUSTLS_ERRORS.iter().any(|text| line.contains(text)));
        failures.extend(raw.take(1).map(|line| format!("raw error text: {line}")));
    }
}

#[track_caller]
pub(crate) fn assert_none(failures: &[String]) {
    assert!(
        failures.is_empty(),
        "{} failures:\n{}",
        failures.len(),
        failures.join("\n")
    );
}
