//! Test helpers that start Reeve and etcd servers and run `reevectl`.

pub use reeve_testing::command::{Output as CommandOutput, isolated as command};
use reeve_testing::server::{self, Launch};
use reeve_testing::{ports, timeouts, wait_until};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

pub const TIMEOUT: Duration = Duration::from_secs(60);

/// Runs a command with `input` on stdin.
pub fn run_command(mut command: Command, input: &[u8]) -> CommandOutput {
    // Bulk commands send many requests.
    reeve_testing::command::run(&mut command, input, TIMEOUT * 3)
}

/// A server binary.
#[derive(Clone, Debug)]
pub struct Program {
    pub name: &'static str,
    path: PathBuf,
}

impl Program {
    /// The settings of a member. It is the only one unless `cluster` lists others.
    pub fn member(&self, name: &str, peer: &str, cluster: &str) -> Launch {
        Launch::program(self.path.clone())
            .member(name, peer, cluster)
            .argument("--bcrypt-cost=4")
            // Otherwise members can be added only after the others have been connected for five seconds.
            .argument("--strict-reconfig-check=false")
    }

    fn single_member(&self) -> Launch {
        let peer = free_url();
        self.member("m1", &peer, &format!("m1={peer}"))
    }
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
    let text = format!("the comparison with {name}: binary not found");
    reeve_testing::skip(&text);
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
    pub process: server::Server,
    pub client: String,
    /// The CA certificate, if the server uses TLS.
    ca: Option<PathBuf>,
}

/// Runs a test against each kind of server in turn.
pub fn with_each(test: impl Fn(&Server, &Program)) {
    for program in programs() {
        println!("with {}", program.name);
        let server = Server::start(&program);
        test(&server, &program);
    }
}

impl From<server::Server> for Server {
    fn from(process: server::Server) -> Self {
        Server {
            client: process.client_url(),
            process,
            ca: None,
        }
    }
}

impl Server {
    /// Starts a single-member cluster and waits until it is ready.
    pub fn start(program: &Program) -> Server {
        let server = Server::spawn(program.single_member());
        server.wait();
        server
    }

    /// Like [`Server::start`], with TLS using a certificate signed by the given CA.
    pub fn start_with_tls(program: &Program, ca: &Path, certificate: &Path, key: &Path) -> Server {
        let launch = program
            .single_member()
            .client_scheme("https")
            .argument(format!("--cert-file={}", certificate.display()))
            .argument(format!("--key-file={}", key.display()));
        let mut server = Server::spawn(launch);
        server.ca = Some(ca.to_owned());
        server.wait();
        server
    }

    /// Starts a server without waiting for it.
    pub fn spawn(launch: Launch) -> Server {
        Server::from(launch.spawn())
    }

    /// Waits until the server is ready.
    pub fn wait(&self) {
        let check = || run_command(self.command(&["endpoint", "health"]), b"");
        wait_until!(
            TIMEOUT,
            check().code == Some(0),
            "the server did not become ready"
        );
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
