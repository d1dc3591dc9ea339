//! Starts, monitors and stops server processes.

use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use crate::launch::{Member, Process, Signal};
use tempfile::TempDir;

use super::command::{has_failed, isolated};
use super::http1::Http;
pub use super::log::Log;
use super::{ports, programs, target, wait};

/// Time limit for a server to become ready.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Time limit for a server to exit.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);

/// A builder for a server's command line and environment.
#[derive(Clone)]
pub struct Launch {
    program: PathBuf,
    data_dir: PathBuf,
    /// The temporary directory, which is removed when the last `Launch` or `Server` that uses it is dropped.
    _temporary: Arc<TempDir>,
    client_scheme: &'static str,
    client_port: u16,
    peer_port: u16,
    membership: Membership,
    arguments: Vec<String>,
    environment: Vec<(String, String)>,
    user: Option<u32>,
    memory_megabytes: Option<u64>,
    cgroup: Option<PathBuf>,
    subcommand: Option<&'static str>,
    /// The value of `--io`. `None` leaves the choice to the server.
    io: Option<String>,
}

/// The flags that describe a server's initial cluster.
#[derive(Clone)]
pub struct Membership {
    pub name: String,
    /// The advertised peer URL.
    pub peer_url: String,
    /// The value of `--initial-cluster`. Empty if the members use discovery.
    pub initial_cluster: String,
}

impl Launch {
    /// Launches `program` with a new data directory and free ports.
    pub fn program(program: PathBuf) -> Launch {
        let temporary = tempfile::Builder::new()
            .prefix("server-")
            .tempdir_in(target::tmp_dir())
            .expect("failed to create a temp dir");
        let peer_port = ports::free();
        let peer_url = format!("http://127.0.0.1:{peer_port}");
        let membership = Membership {
            name: "default".to_string(),
            initial_cluster: format!("default={peer_url}"),
            peer_url,
        };
        Launch {
            program,
            data_dir: temporary.path().join("data"),
            _temporary: Arc::new(temporary),
            client_scheme: "http",
            client_port: ports::free(),
            peer_port,
            membership,
            arguments: Vec::new(),
            environment: Vec::new(),
            user: None,
            memory_megabytes: None,
            cgroup: None,
            subcommand: None,
            io: None,
        }
    }

    /// Launches the server under test.
    pub fn under_test() -> Launch {
        Launch::program(programs::under_test())
    }

    /// Sets `--io`. Ignored for servers other than Reeve.
    pub fn io(mut self, io_backend: &str) -> Launch {
        self.io = Some(io_backend.to_string());
        self
    }

    /// Makes every second member of a cluster use the thread pool for disk I/O, unless `REEVE_IO` is set.
    pub fn io_of_member(self, member: usize) -> Launch {
        match programs::io_backend() {
            None if member % 2 == 1 => self.io("epoll"),
            _ => self,
        }
    }

    /// The effective value of `--io`: the one set on this `Launch`, or else `REEVE_IO`. `None` for servers that lack the flag.
    fn io_backend(&self) -> Option<String> {
        let io_backend = self.io.clone().or_else(programs::io_backend);
        io_backend.filter(|_| self.is_reeve_under_test())
    }

    /// The flag that a variable of the test run asks for. A test's own flag follows it, and so takes precedence.
    fn flag_from(&self, variable: &str, flag: &str) -> Option<String> {
        let value = std::env::var(variable).ok()?;
        self.is_reeve_under_test()
            .then(|| format!("--{flag}={value}"))
    }

    fn is_reeve_under_test(&self) -> bool {
        self.program == programs::under_test() && programs::under_test_is_reeve()
    }

    /// Whether the server is configured to use the thread pool instead of io_uring.
    pub fn has_disk_threads(&self) -> bool {
        self.io_backend().as_deref() == Some("epoll")
    }

    /// Replaces the program.
    pub fn with_program(mut self, program: &Path) -> Launch {
        self.program = program.to_path_buf();
        self
    }

    /// Appends an argument.
    pub fn argument(mut self, argument: impl Into<String>) -> Launch {
        self.arguments.push(argument.into());
        self
    }

    /// Appends arguments.
    pub fn arguments(self, arguments: &[&str]) -> Launch {
        arguments.iter().copied().fold(self, Launch::argument)
    }

    /// Sets an environment variable, replacing any earlier value.
    pub fn environment(mut self, name: &str, value: &str) -> Launch {
        self.environment.retain(|(known, _)| known != name);
        self.environment.push((name.to_string(), value.to_string()));
        self
    }

    /// Makes Reeve start a checkpoint after 1 MiB of dirty pages, so that a checkpoint is running most of the time and dirty pages
    /// use little memory. Ignored for other servers.
    pub fn small_checkpoints(self) -> Launch {
        if programs::under_test_is_reeve() {
            self.argument("--checkpoint-bytes=1048576")
        } else {
            self
        }
    }

    /// Uses this data directory, which is not removed afterwards.
    pub fn data_dir(mut self, path: impl Into<PathBuf>) -> Launch {
        self.data_dir = path.into();
        self
    }

    /// Sets the client port.
    pub fn client_port(mut self, port: u16) -> Launch {
        self.client_port = port;
        self
    }

    /// Sets the scheme of the client URL. For `https`, the arguments must name a certificate.
    pub fn client_scheme(mut self, scheme: &'static str) -> Launch {
        self.client_scheme = scheme;
        self
    }

    /// Sets the peer port.
    pub fn peer_port(mut self, port: u16) -> Launch {
        self.peer_port = port;
        self
    }

    /// Makes the server a member of this cluster instead of a single-member cluster.
    pub fn membership(mut self, membership: Membership) -> Launch {
        self.membership = membership;
        self
    }

    /// Like [`Launch::membership`], for a member that listens on the port of its advertised peer URL.
    pub fn member(self, name: &str, peer_url: &str, initial_cluster: &str) -> Launch {
        let (_, port) = peer_url.rsplit_once(':').expect("the URL must have a port");
        self.peer_port(port.parse().expect("invalid port"))
            .membership(Membership {
                name: name.to_owned(),
                peer_url: peer_url.to_owned(),
                initial_cluster: initial_cluster.to_owned(),
            })
    }

    /// Runs the server as this user. Requires root.
    pub fn user(mut self, id: u32) -> Launch {
        self.user = Some(id);
        self
    }

    /// Sets the memory limit from which Reeve derives its cache sizes. The kernel does not enforce it.
    pub fn memory(mut self, megabytes: u64) -> Launch {
        self.memory_megabytes = Some(megabytes);
        self
    }

    /// Runs the server in this cgroup, which overrides [`Launch::memory`].
    pub fn cgroup(mut self, directory: &Path) -> Launch {
        self.cgroup = Some(directory.to_owned());
        self
    }

    /// Runs a subcommand instead of the server.
    pub fn subcommand(mut self, name: &'static str) -> Launch {
        self.subcommand = Some(name);
        self
    }

    fn client_url(&self) -> String {
        format!("{}://127.0.0.1:{}", self.client_scheme, self.client_port)
    }

    fn command(&self) -> Command {
        let Membership {
            name,
            peer_url,
            initial_cluster,
        } = self.membership.clone();
        let member = Member {
            name,
            data_dir: self.data_dir.clone(),
            client_urls: self.client_url(),
            listen_peer_url: format!("http://127.0.0.1:{}", self.peer_port),
            peer_url,
            initial_cluster,
        };
        let mut command = match (&self.cgroup, self.memory_megabytes) {
            (None, None) => isolated(&self.program),
            (Some(cgroup), _) => {
                let mut shell = isolated("sh");
                shell.args(["-c", "echo $$ > \"$0\" && exec \"$@\""]);
                shell.arg(cgroup.join("cgroup.procs")).arg(&self.program);
                shell
            }
            (None, Some(megabytes)) => {
                let script = format!("ulimit -m {} && exec \"$0\" \"$@\"", megabytes << 10);
                let mut shell = isolated("sh");
                shell.arg("-c").arg(script).arg(&self.program);
                shell
            }
        };
        command
            .args(self.subcommand)
            .args(member.flags())
            .args(
                self.io_backend()
                    .map(|io_backend| format!("--io={io_backend}")),
            )
            .args(self.flag_from("REEVE_REACTORS", "reactors"))
            .args(self.flag_from("REEVE_FOLLOWER_COMMIT", "follower-commit"))
            .args(&self.arguments);
        command.envs(self.environment.iter().map(|(name, value)| (name, value)));
        if let Some(id) = self.user {
            command.uid(id).gid(id);
        }
        command
    }

    /// Starts the process without waiting for it to become ready.
    pub fn spawn(self) -> Server {
        let (process, stdout, stderr) = Process::piped(&mut self.command())
            .unwrap_or_else(|error| panic!("{}: {error}", self.program.display()));
        Server {
            process,
            stdout: Log::read(stdout),
            stderr: Log::read(stderr),
            launch: self,
        }
    }

    /// Starts the server and waits until it logs that it is ready.
    pub fn start_serving(self) -> Server {
        let server = self.spawn();
        let ready = server.wait_until_ready();
        assert!(
            ready,
            "timed out: {} did not become ready:\n{}",
            server.launch.program.display(),
            server.stderr.lines_so_far().concat()
        );
        server
    }

    /// Like [`Launch::start_serving`], but also waits for a new single-member etcd to set its versions, which can take seconds.
    pub fn start(self) -> Server {
        let server = self.start_serving();
        // A cluster decides its version only once all members run.
        if server
            .launch
            .membership
            .initial_cluster
            .matches('=')
            .count()
            == 1
        {
            server.wait_for_etcd_versions();
        }
        server
    }

    /// Starts a server that is expected to fail at startup, and waits for it to exit.
    pub fn run_until_exit(self) -> Exit {
        self.spawn().wait_for_exit()
    }

    /// The initial cluster configuration.
    pub fn cluster_config(&self) -> Membership {
        self.membership.clone()
    }

    /// The peer port.
    pub fn peer_listen_port(&self) -> u16 {
        self.peer_port
    }

    /// The data directory.
    pub fn folder(&self) -> &Path {
        &self.data_dir
    }
}

/// The exit code of a server whose data needs repair before it can start again.
pub const EXIT_CORRUPT: Option<i32> = Some(65);

/// The exit code and stderr of a server that exited by itself.
#[derive(Debug)]
pub struct Exit {
    pub code: Option<i32>,
    pub stderr: String,
}

/// Waits until `/version` reports the final storage version, which follows the cluster version. etcd logs it before the transaction
/// that stores it has ended, so [`Server::wait_for_etcd_versions`] is not enough for a test that reads it.
pub fn await_reported_versions(endpoint: &str) {
    wait::until_ok(START_TIMEOUT, || {
        let mut http = Http::connect(endpoint);
        let body = http.request("GET", "/version", &[], "").body;
        let is_final = body.contains(r#""storage":"3.7.0""#);
        is_final.then_some(()).ok_or(body)
    });
}

/// A running server; dropping it kills it.
pub struct Server {
    process: Process,
    pub stdout: Log,
    pub stderr: Log,
    launch: Launch,
}

impl Server {
    /// Waits until the server logs that it is ready. Returns `false` if it exits or times out.
    pub fn wait_until_ready(&self) -> bool {
        let ready = |line: &String| {
            line.contains("ready to serve client requests") && !line.contains("not ready")
        };
        self.stderr
            .wait(START_TIMEOUT, |lines| lines.iter().any(ready))
    }

    /// Waits until a member of a new etcd 3.7 cluster has set its cluster version and storage version. Returns at once for any other
    /// server. etcd sets them after it is ready, and 4 s later if it was elected before its first backend commit.
    pub fn wait_for_etcd_versions(&self) {
        let fields = [
            r#""caller":"embed/etcd.go:"#,
            r#""etcd-version":"3.7."#,
            r#""member-initialized":false"#,
            r#""initial-cluster-state":"new""#,
        ];
        let is_new_etcd = |line: &String| fields.iter().all(|field| line.contains(field));
        if !self.stderr.lines_so_far().iter().any(is_new_etcd) {
            return;
        }
        let is_set = |line: &String| line.contains(r#""new-storage-version":"3.7.0""#);
        let has_versions = |lines: &[String]| lines.iter().any(is_set);
        assert!(
            self.stderr.wait(START_TIMEOUT, has_versions),
            "timed out: etcd did not set its storage version"
        );
    }

    /// Waits for the server to exit by itself. Panics if it keeps running.
    pub fn wait_for_exit(&mut self) -> Exit {
        let status = self.process.wait(STOP_TIMEOUT);
        let exit = Exit {
            code: status.and_then(|status| status.code()),
            stderr: self.stderr.finished(),
        };
        assert!(
            status.is_some(),
            "the server is still running:\n{}",
            exit.stderr
        );
        exit
    }

    /// The output so far without info lines, plus the exit status if there is one. For assertion messages.
    pub fn printed(&mut self) -> String {
        let lines = self
            .stdout
            .lines_so_far()
            .into_iter()
            .chain(self.stderr.lines_so_far());
        let mut text: String = lines
            .filter(|line| !line.contains(r#""level":"info""#))
            .collect();
        if let Some(status) = self.process.exit_status() {
            text.push_str(&format!("The server exited: {status}\n"));
        }
        text
    }

    pub fn pid(&self) -> u32 {
        self.process.pid()
    }

    pub fn client_port(&self) -> u16 {
        self.launch.client_port
    }

    pub fn peer_port(&self) -> u16 {
        self.launch.peer_port
    }

    /// The member's name.
    pub fn name(&self) -> &str {
        &self.launch.membership.name
    }

    pub fn data_dir(&self) -> &Path {
        &self.launch.data_dir
    }

    /// The client endpoint, as `127.0.0.1:port`.
    pub fn endpoint(&self) -> String {
        format!("127.0.0.1:{}", self.launch.client_port)
    }

    pub fn client_url(&self) -> String {
        self.launch.client_url()
    }

    /// The value of a counter or gauge without labels.
    pub fn metric(&self, name: &str) -> u64 {
        let response = Http::connect(&self.endpoint()).request("GET", "/metrics", &[], "");
        let mut samples = response.body.lines();
        let value = samples.find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        let value = value.unwrap_or_else(|| panic!("there is no metric {name}"));
        value.parse::<f64>().expect("a metric must be a number") as u64
    }

    /// Whether the process still runs.
    pub fn is_running(&mut self) -> bool {
        self.process.exit_status().is_none()
    }

    /// Shuts the server down gracefully (SIGTERM).
    pub fn terminate(&mut self) {
        self.stop_with_signal(Signal::TERM);
    }

    /// Sends a signal that must stop the server, and returns the exit status.
    pub fn stop_with_signal(&mut self, signal: Signal) -> ExitStatus {
        self.process.signal(signal);
        self.process.wait(STOP_TIMEOUT).unwrap_or_else(|| {
            panic!(
                "timed out: {signal:?} did not stop the server:\n{}",
                self.printed()
            )
        })
    }

    /// Kills the server (SIGKILL).
    pub fn kill(&mut self) {
        self.process.kill();
    }

    /// Restarts a stopped server with the same ports and data.
    pub fn restart(&mut self) {
        assert!(
            !self.is_running(),
            "a server must have exited before it is restarted"
        );
        *self = self.launch.clone().start();
    }

    /// A copy of this server's launch configuration.
    pub fn launch(&self) -> Launch {
        self.launch.clone()
    }

    /// Asserts that every log line is JSON with etcd's keys, and that none has level error or higher.
    pub fn assert_log_is_clean(&self) {
        for line in self.stderr.lines_so_far() {
            let value: serde_json::Value = serde_json::from_str(&line)
                .unwrap_or_else(|error| panic!("not a JSON line: {error}: {line}"));
            for key in ["level", "ts", "caller", "msg"] {
                assert!(value.get(key).is_some(), "no {key} in {line}");
            }
            let level = value["level"].as_str().unwrap_or("");
            // etcd logs this error during a normal shutdown.
            let normal = value["msg"] == "setting up serving from embedded etcd failed.";
            assert!(
                matches!(level, "debug" | "info" | "warn") || normal,
                "{line}"
            );
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // The clients of a crashed server only time out, which hides the cause.
        if thread::panicking() {
            let status = self.process.exit_status();
            let has_panicked = self
                .stderr
                .lines_so_far()
                .iter()
                .any(|line| line.contains(" panicked at "));
            if has_panicked || status.is_some_and(has_failed) {
                let printed = self.printed();
                eprintln!("server failed: {}\n{printed}", self.name());
            }
        }
    }
}
