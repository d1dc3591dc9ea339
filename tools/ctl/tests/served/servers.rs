//! Test helpers that start Reeve and etcd servers and run `reevectl`.

use reeve_testing::{etcdctl, ports, timeouts};
use rustix::process::Signal;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::thread::sleep;
use std::time::{Duration, Instant};

pub const TIMEOUT: Duration = Duration::from_secs(60);

/// A command's output and exit code.
#[derive(Debug)]
pub struct CommandOutput {
    pub stdout: String,
    /// The raw bytes of stdout.
    pub bytes: Vec<u8>,
    pub stderr: String,
    pub code: Option<i32>,
}

/// A command that is unaffected by the test's own environment variables.
pub fn command(program: impl AsRef<std::ffi::OsStr>) -> Command {
    let mut command = Command::new(program);
    for (name, _) in std::env::vars() {
        if name.starts_with("ETCD") {
            command.env_remove(name);
        }
    }
    command
}

/// Runs a command with `input` on stdin.
pub fn run_command(mut command: Command, input: &[u8]) -> CommandOutput {
    let piped = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut process = piped.spawn().unwrap();
    let mut stdin = process.stdin.take().unwrap();
    let input = input.to_owned();
    // The command may exit before it has read all input.
    let writing = std::thread::spawn(move || drop(stdin.write_all(&input)));
    let output = wait_with_output(process, &command);
    writing.join().unwrap();
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    CommandOutput {
        stdout: text(&output.stdout),
        bytes: output.stdout.clone(),
        stderr: text(&output.stderr),
        code: output.status.code(),
    }
}

/// Collects the output of `process`, which runs `command`. On timeout, kills it and panics.
pub fn wait_with_output(process: Child, command: &Command) -> Output {
    let pid = process.id();
    let (sender, receiver) = channel();
    std::thread::spawn(move || drop(sender.send(process.wait_with_output())));
    // Bulk commands send many requests.
    let Ok(output) = receiver.recv_timeout(TIMEOUT * 3) else {
        reeve_testing::process::signal(pid, Signal::KILL);
        panic!("timed out waiting for {command:?} to exit");
    };
    output.unwrap()
}

/// A long-running command; killed when dropped.
pub struct Background {
    process: Child,
    lines: Receiver<String>,
}

impl Background {
    pub fn spawn(mut command: Command) -> Background {
        let mut process = command.stdout(Stdio::piped()).spawn().unwrap();
        let stdout = BufReader::new(process.stdout.take().unwrap());
        let (sender, lines) = channel();
        std::thread::spawn(move || {
            for line in stdout.lines() {
                let _ = sender.send(line.unwrap());
            }
        });
        Background { process, lines }
    }

    /// Consumes stdout up to the next matching line, and returns that line.
    #[track_caller]
    pub fn find_line(&self, is_match: impl Fn(&str) -> bool) -> String {
        let end = Instant::now() + TIMEOUT;
        loop {
            let left = end.saturating_duration_since(Instant::now());
            match self.lines.recv_timeout(left) {
                Ok(line) if is_match(&line) => return line,
                Ok(line) => println!("{line}"),
                Err(RecvTimeoutError::Timeout) => panic!("timed out waiting for a matching line"),
                Err(RecvTimeoutError::Disconnected) => panic!("exited without a matching line"),
            }
        }
    }

    /// Waits for the command to exit.
    pub fn finish(mut self) -> ExitStatus {
        etcdctl::wait(&mut self.process, TIMEOUT)
            .unwrap_or_else(|| panic!("timed out waiting for the command to exit"))
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// A server binary.
#[derive(Clone, Debug)]
pub struct Program {
    pub name: &'static str,
    path: PathBuf,
}

/// A binary of this workspace, in the same directory as the one under test.
pub fn workspace_binary(name: &str) -> Option<PathBuf> {
    if_exists(
        name,
        Path::new(env!("CARGO_BIN_EXE_reevectl")).with_file_name(name),
    )
}

/// An etcd binary, if `perf/etcd/build` has built it.
pub fn oracle(name: &str) -> Option<PathBuf> {
    let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("oracle");
    let directory = std::env::var_os("REEVE_ORACLE").map_or(directory, PathBuf::from);
    if_exists(name, directory.join(name))
}

fn if_exists(name: &str, path: PathBuf) -> Option<PathBuf> {
    if path.is_file() {
        return Some(path);
    }
    let text = format!("skipped with {name}: binary not found");
    assert!(std::env::var("REEVE_REQUIRE_ORACLE").is_err(), "{text}");
    println!("{text}");
    None
}

/// The Reeve and etcd server binaries.
pub fn programs() -> Vec<Program> {
    let reeve = match std::env::var_os("REEVE_BIN") {
        Some(path) => if_exists("reeve", path.into()),
        None => workspace_binary("reeve"),
    };
    let programs = [("reeve", reeve), ("etcd", oracle("etcd"))].into_iter();
    let found = programs.filter_map(|(name, path)| Some(Program { name, path: path? }));
    found.collect()
}

/// A URL with an unused port.
pub fn free_url() -> String {
    format!("http://127.0.0.1:{}", ports::free())
}

/// A running server; killed when dropped.
pub struct Server {
    process: Child,
    pub client: String,
    /// The CA certificate, if the server uses TLS.
    ca: Option<PathBuf>,
    _data: tempfile::TempDir,
}

/// Runs a test against each kind of server in turn.
pub fn with_each(test: impl Fn(&Server, &Program)) {
    for program in programs() {
        println!("with {}", program.name);
        let server = Server::start(&program, &[]);
        test(&server, &program);
    }
}

impl Server {
    /// Starts a single-member cluster and waits until it is ready.
    pub fn start(program: &Program, flags: &[&str]) -> Server {
        let peer = free_url();
        let cluster = format!("m1={peer}");
        let server = Server::spawn(program, "m1", &peer, &cluster, flags);
        server.wait();
        server
    }

    /// Like [`Server::start`], with TLS using a certificate signed by the given CA.
    pub fn start_with_tls(program: &Program, ca: &Path, certificate: &Path, key: &Path) -> Server {
        let peer = free_url();
        let flags = [("cert", certificate), ("key", key)];
        let flags = flags.map(|(name, path)| format!("--{name}-file={}", path.display()));
        let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
        let client = free_url().replace("http", "https");
        let mut server =
            Server::spawn_at(program, client, "m1", &peer, &format!("m1={peer}"), &flags);
        server.ca = Some(ca.to_owned());
        server.wait();
        server
    }

    /// Starts a member of a cluster.
    pub fn spawn(
        program: &Program,
        name: &str,
        peer: &str,
        cluster: &str,
        flags: &[&str],
    ) -> Server {
        Server::spawn_at(program, free_url(), name, peer, cluster, flags)
    }

    fn spawn_at(
        program: &Program,
        client: String,
        name: &str,
        peer: &str,
        cluster: &str,
        flags: &[&str],
    ) -> Server {
        let data = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let process = command(&program.path)
            .arg(format!("--data-dir={}", data.path().join("data").display()))
            .arg(format!("--listen-client-urls={client}"))
            .arg(format!("--advertise-client-urls={client}"))
            .arg(format!("--listen-peer-urls={peer}"))
            .arg(format!("--initial-advertise-peer-urls={peer}"))
            .arg(format!("--name={name}"))
            .arg(format!("--initial-cluster={cluster}"))
            .arg("--bcrypt-cost=4")
            // Otherwise members can be added only after the others have been connected for five seconds.
            .arg("--strict-reconfig-check=false")
            .args(flags)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        Server {
            process,
            client,
            ca: None,
            _data: data,
        }
    }

    /// Waits until the server is ready.
    pub fn wait(&self) {
        let end = Instant::now() + TIMEOUT;
        while run_command(self.command(&["endpoint", "health"]), b"").code != Some(0) {
            assert!(
                Instant::now() < end,
                "timed out: the server did not become ready"
            );
            sleep(Duration::from_millis(20));
        }
    }

    /// Waits for etcd's storage version, which it sets after its cluster version and up to 8 s after it is ready.
    pub fn wait_for_etcd_versions(&self) {
        let end = Instant::now() + TIMEOUT;
        let version = r#""StorageVersion" : "3.7."#;
        while !self.ctl("endpoint status -w fields").contains(version) {
            assert!(Instant::now() < end, "timed out waiting for {version}");
            sleep(Duration::from_millis(50));
        }
    }

    /// A `reevectl` command for this server.
    pub fn command(&self, args: &[&str]) -> Command {
        let mut command = command(env!("CARGO_BIN_EXE_reevectl"));
        command
            .arg(format!("--endpoints={}", self.client))
            .args(timeouts::client_flags(args))
            .args(args);
        if let Some(ca) = &self.ca {
            command.env("ETCDCTL_CACERT", ca);
        }
        command
    }

    /// Runs `reevectl`. Panics if it times out.
    pub fn run(&self, args: &[&str]) -> CommandOutput {
        self.run_with_stdin(args, b"")
    }

    /// Runs `reevectl` with `input` on stdin. Panics if it times out.
    pub fn run_with_stdin(&self, args: &[&str], input: &[u8]) -> CommandOutput {
        let output = run_command(self.command(args), input);
        timeouts::assert_no_timeout(output.code, &output.stderr);
        output
    }

    /// Runs `reevectl` with space-separated arguments, asserts success and returns stdout.
    pub fn ctl(&self, args: &str) -> String {
        let response = self.run(&args.split(' ').collect::<Vec<_>>());
        assert_eq!(response.code, Some(0), "{args}: {response:?}");
        response.stdout
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        timeouts::report_crash(&mut self.process);
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
