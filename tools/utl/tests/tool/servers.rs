//! Test helpers that run the servers and tools as processes.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

pub use reeve_testing::command::Output as CommandOutput;
use reeve_testing::command::{Running, Signal, isolated};
use reeve_testing::server::{self, Launch};
use reeve_testing::{ports, timeouts, wait};

pub const TIMEOUT: Duration = Duration::from_secs(120);

fn run(command: &mut Command) -> CommandOutput {
    command.output().expect("the program must start").into()
}

pub fn reeveutl(arguments: &[&str]) -> CommandOutput {
    let output = start_reeveutl(arguments).finish(TIMEOUT);
    timeouts::assert_no_timeout(output.code, &output.stderr);
    output
}

pub fn start_reeveutl(arguments: &[&str]) -> Running {
    Running::start(isolated(env!("CARGO_BIN_EXE_reeveutl")).args(arguments))
}

/// Sends SIGINT to a command and waits for it to exit.
pub fn interrupt(mut command: Running) -> CommandOutput {
    command.process.signal(Signal::INT);
    let output = command.finish(TIMEOUT);
    timeouts::assert_no_timeout(output.code, &output.stderr);
    output
}

/// The binaries of etcd and its tools, and the Reeve server built with these tests.
pub struct Oracle {
    folder: PathBuf,
    reeve: PathBuf,
}

impl Oracle {
    /// Finds the binaries. If one is missing, prints a skip notice and returns `None`, or panics if skipping is not allowed.
    pub fn find() -> Option<Oracle> {
        let own = Path::new(env!("CARGO_BIN_EXE_reeveutl"));
        let sibling = own.with_file_name("reeve");
        let reeve = std::env::var_os("REEVE_BIN").map_or(sibling, PathBuf::from);
        let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("oracle");
        let folder = std::env::var_os("REEVE_ORACLE").map_or(folder, PathBuf::from);
        if reeve.is_file() && folder.join("etcdutl").is_file() {
            return Some(Oracle { folder, reeve });
        }
        let text = "the comparison with etcd: reeve or etcd is missing; build them with cargo build --bin reeve and perf/etcd/build";
        reeve_testing::skip(text);
        None
    }

    /// Starts etcd's gRPC proxy in front of `server`, and returns it with its URL.
    pub fn grpc_proxy(&self, server: &Server, data: &Path) -> (Running, String) {
        let address = format!("127.0.0.1:{}", ports::free());
        let proxy = Running::start(
            isolated(self.folder.join("etcd"))
                .args(["grpc-proxy", "start", "--endpoints", server.url()])
                .args(["--listen-addr", &address, "--data-dir"])
                .arg(data),
        );
        (proxy, format!("http://{address}"))
    }

    pub fn utl(&self, arguments: &[&str]) -> CommandOutput {
        run(isolated(self.folder.join("etcdutl")).args(arguments))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Program {
    Etcd,
    Reeve,
}

/// A URL with an unused port.
pub fn free_url() -> String {
    format!("http://127.0.0.1:{}", ports::free())
}

/// A running server; killed when dropped.
pub struct Server {
    pub process: server::Server,
    etcdctl: PathBuf,
    client: String,
}

impl Server {
    /// Starts a single-member cluster and waits until it is ready.
    pub fn start(oracle: &Oracle, program: Program, data: &Path) -> Server {
        let peer = free_url();
        let cluster = format!("default={peer}");
        let mut server = Server::spawn(oracle, program, data, "default", &peer, &cluster, "new");
        server.wait();
        server.process.wait_for_etcd_versions();
        server
    }

    /// Starts a member of a cluster.
    pub fn spawn(
        oracle: &Oracle,
        program: Program,
        data: &Path,
        name: &str,
        peer: &str,
        cluster: &str,
        state: &str,
    ) -> Server {
        let program = match program {
            Program::Etcd => oracle.folder.join("etcd"),
            Program::Reeve => oracle.reeve.clone(),
        };
        let process = Launch::program(program)
            .data_dir(data)
            .member(name, peer, cluster)
            .argument(format!("--initial-cluster-state={state}"))
            .argument("--bcrypt-cost=4")
            // Otherwise members can be added only after the others have been connected for five seconds.
            .argument("--strict-reconfig-check=false")
            .spawn();
        Server {
            client: process.client_url(),
            process,
            etcdctl: oracle.folder.join("etcdctl"),
        }
    }

    /// Waits until the server is ready.
    pub fn wait(&mut self) {
        // With authentication enabled, the health check needs credentials.
        let checks = ["endpoint health", "--user=root:root endpoint health"];
        wait::until_ok(TIMEOUT, || {
            if checks
                .iter()
                .any(|check| self.etcdctl_output(&[], check).code == Some(0))
            {
                return Ok(());
            }
            assert!(self.process.is_running(), "{}", self.process.printed());
            Err("the server did not become ready")
        });
    }

    fn etcdctl_output(&self, flags: &[&str], command: &str) -> CommandOutput {
        let endpoint = format!("--endpoints={}", self.client);
        run(isolated(&self.etcdctl)
            .arg(endpoint)
            .args(flags)
            .args(command.split(' ')))
    }

    /// Runs etcdctl, asserts success and returns stdout.
    pub fn ctl(&self, command: &str) -> String {
        let response = self.etcdctl_output(&timeouts::CLIENT_FLAGS, command);
        timeouts::assert_no_timeout(response.code, &response.stderr);
        assert_eq!(response.code, Some(0), "{command}: {}", response.stderr);
        response.stdout
    }

    /// Runs etcdctl, asserts failure and returns its error output.
    pub fn fails(&self, command: &str) -> String {
        let response = self.etcdctl_output(&timeouts::CLIENT_FLAGS, command);
        timeouts::assert_no_timeout(response.code, &response.stderr);
        assert_ne!(response.code, Some(0), "{command}");
        response.stderr
    }

    /// The client URL.
    pub fn url(&self) -> &str {
        &self.client
    }

    /// Kills the server if it is still running, and restarts it with additional flags.
    pub fn restart(&mut self, flags: &[&str]) {
        self.process.kill();
        self.process = self.process.launch().arguments(flags).spawn();
        self.wait();
    }
}
