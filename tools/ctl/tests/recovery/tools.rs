//! Runs `reevectl` and `reeveutl`.

use crate::cluster::launch;
use reeve_backup::archive::format_time;
use reeve_testing::command::{Output, Running};
use reeve_testing::programs::built_program;
use reeve_testing::server::{Launch, Log, Server};
use reeve_testing::{etcdctl, process, timeouts, wait};
use rustix::process::Signal;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, UNIX_EPOCH};

pub const TIMEOUT: Duration = Duration::from_secs(90);
const COMMAND_TIMEOUT: Duration = Duration::from_secs(300);

/// Whether the other programs of the workspace have been built.
pub fn has_programs() -> bool {
    built_program("reeve")
        .and(built_program("reeveutl"))
        .is_some()
}

pub fn directory() -> tempfile::TempDir {
    tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap()
}

#[track_caller]
pub fn wait_until(what: &str, mut is_done: impl FnMut() -> bool) {
    wait::until_ok(TIMEOUT, || is_done().then_some(()).ok_or(what));
}

/// A time that is later than everything before this call, and earlier than everything after it.
pub fn now() -> String {
    sleep(Duration::from_millis(3));
    let time = format_time(UNIX_EPOCH.elapsed().unwrap().as_millis() as i64);
    sleep(Duration::from_millis(3));
    time
}

/// A command with a fixed environment. The credentials keep the S3 client from looking for others.
fn command(program: impl AsRef<Path>) -> Command {
    let mut command = Command::new(program.as_ref());
    command.env_clear().stdin(Stdio::null()).envs([
        ("AWS_ACCESS_KEY_ID", "test"),
        ("AWS_SECRET_ACCESS_KEY", "test"),
        ("AWS_EC2_METADATA_DISABLED", "true"),
    ]);
    command
}

/// `REEVE_TOOLS` names a directory with the tools of another release.
fn tool(name: &str) -> PathBuf {
    let built = Path::new(env!("CARGO_BIN_EXE_reevectl")).with_file_name(name);
    std::env::var_os("REEVE_TOOLS").map_or(built, |tools| Path::new(&tools).join(name))
}

pub fn reevectl<'a>(servers: impl IntoIterator<Item = &'a Server>, args: &[&str]) -> Command {
    let endpoints: Vec<String> = servers.into_iter().map(Server::endpoint).collect();
    let mut command = command(tool("reevectl"));
    if !endpoints.is_empty() {
        command.arg(format!("--endpoints={}", endpoints.join(",")));
    }
    command.args(timeouts::client_flags(args)).args(args);
    command
}

pub fn reeveutl(args: &[&str]) -> Command {
    let mut command = command(tool("reeveutl"));
    command.args(args);
    command
}

/// Runs a command to its end. Several commands retry without a limit, so one that does not end fails the test with its output.
#[track_caller]
pub fn output_of(command: &mut Command) -> Output {
    Running::start(command).finish(COMMAND_TIMEOUT)
}

/// Returns stdout followed by stderr.
#[track_caller]
fn run(mut command: Command, should_succeed: bool) -> String {
    let output = output_of(&mut command);
    timeouts::assert_no_timeout(output.code, &output.stderr);
    let text = output.stdout + &output.stderr;
    assert_eq!(
        output.code == Some(0),
        should_succeed,
        "{command:?}:\n{text}"
    );
    text
}

#[track_caller]
pub fn succeeds(command: Command) -> String {
    run(command, true)
}

#[track_caller]
pub fn fails(command: Command) -> String {
    run(command, false)
}

#[track_caller]
pub fn assert_contains(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is not in:\n{text}");
    }
}

/// An archive's location and the flags that every command needs for it.
#[derive(Clone)]
pub struct Archive {
    pub place: String,
    pub flags: Vec<String>,
}

impl Archive {
    pub fn at(directory: &Path) -> Archive {
        Archive {
            place: directory.to_str().unwrap().to_owned(),
            flags: Vec::new(),
        }
    }

    pub fn ctl(&self, subcommand: &[&str], args: &[&str]) -> Command {
        let mut command = reevectl([], subcommand);
        command.arg(&self.place).args(&self.flags).args(args);
        command
    }

    /// The output of `backup status -w json`; empty until the archive has a file.
    pub fn histories(&self) -> Vec<serde_json::Value> {
        let text = output_of(&mut self.ctl(&["backup", "status"], &["-w", "json"])).stdout;
        text.lines()
            .map(|line| serde_json::from_str(line).unwrap())
            .collect()
    }

    pub fn history_ids(&self) -> Vec<String> {
        let id = |history: serde_json::Value| history["history"].as_str().unwrap().to_owned();
        self.histories().into_iter().map(id).collect()
    }

    /// The last point that the newest history can restore.
    pub fn end(&self) -> Option<(i64, String)> {
        let histories = self.histories();
        let last = &histories.last()?["restorable"].as_array()?.last()?["last"];
        Some((
            last["revision"].as_i64()?,
            last["time"].as_str()?.to_owned(),
        ))
    }

    #[track_caller]
    pub fn wait_for(&self, revision: i64) {
        wait_until("the archive to reach a revision", || {
            self.end().is_some_and(|(end, _)| end >= revision)
        });
    }

    /// The files with this extension, oldest first.
    pub fn files(&self, extension: &str) -> Vec<PathBuf> {
        let paths = std::fs::read_dir(&self.place)
            .unwrap()
            .map(|entry| entry.unwrap().path());
        let mut paths: Vec<PathBuf> = paths
            .filter(|path| path.extension().is_some_and(|own| own == extension))
            .collect();
        paths.sort();
        paths
    }

    /// A restore that keeps the revision and the history, so that they can be compared with the original's.
    pub fn restore_command(&self, launch: &Launch, args: &[&str]) -> Command {
        self.recovery_command(launch, &[&["--bump-revision=0"], args].concat())
    }

    /// A restore with the defaults.
    pub fn recovery_command(&self, launch: &Launch, args: &[&str]) -> Command {
        let membership = launch.cluster_config();
        let mut command = reeveutl(&["snapshot", "restore", &self.place]);
        command
            .arg(format!("--data-dir={}", launch.folder().display()))
            .arg(format!("--name={}", membership.name))
            .arg(format!("--initial-cluster={}", membership.initial_cluster))
            .arg(format!(
                "--initial-advertise-peer-urls={}",
                membership.peer_url
            ))
            .args(&self.flags)
            .args(args);
        command
    }

    /// Restores a server, and returns it with the restore's output.
    #[track_caller]
    pub fn restore(&self, args: &[&str]) -> (Server, String) {
        let launch = launch();
        let output = succeeds(self.restore_command(&launch, args));
        (launch.start(), output)
    }

    /// Returns the error of a restore, which must not leave a member behind.
    #[track_caller]
    pub fn refusal(&self, args: &[&str]) -> String {
        let launch = launch();
        let output = fails(self.restore_command(&launch, args));
        assert_eq!(
            std::fs::read_dir(launch.folder()).map_or(0, Iterator::count),
            0
        );
        output
    }
}

/// `backup --continuous`; killed when dropped.
pub struct Archiver {
    process: Child,
    stdout: Log,
    stderr: Log,
}

impl Archiver {
    /// Starts an archiver that stores changes sooner than by default.
    pub fn start<'a>(
        servers: impl IntoIterator<Item = &'a Server>,
        archive: &Archive,
        args: &[&str],
    ) -> Archiver {
        Archiver::with_defaults(
            servers,
            archive,
            &[&["--flush-interval=100ms"], args].concat(),
        )
    }

    pub fn with_defaults<'a>(
        servers: impl IntoIterator<Item = &'a Server>,
        archive: &Archive,
        args: &[&str],
    ) -> Archiver {
        Archiver::with_program(&tool("reevectl"), servers, archive, args)
    }

    pub fn with_program<'a>(
        program: &Path,
        servers: impl IntoIterator<Item = &'a Server>,
        archive: &Archive,
        args: &[&str],
    ) -> Archiver {
        let mut command = command(program);
        command
            .args(reevectl(servers, &["backup", "--continuous", "--user=root:secret"]).get_args());
        command.arg(&archive.place).args(&archive.flags).args(args);
        Archiver::spawn(command)
    }

    pub fn spawn(mut command: Command) -> Archiver {
        let mut process = command
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        Archiver {
            stdout: Log::read(process.stdout.take().unwrap()),
            stderr: Log::read(process.stderr.take().unwrap()),
            process,
        }
    }

    pub fn output(&self) -> String {
        self.stdout.lines_so_far().concat() + &self.stderr.lines_so_far().concat()
    }

    #[track_caller]
    pub fn wait_for_output(&self, text: &str) {
        wait_until(text, || self.output().contains(text));
    }

    pub fn signal(&self, signal: Signal) {
        process::signal(self.process.id(), signal);
    }

    /// Sends SIGTERM, after which the archive holds every acknowledged write.
    pub fn stop(self) {
        self.signal(Signal::TERM);
        self.assert_exits_with(0);
    }

    pub fn assert_exits_with(mut self, code: i32) {
        let status = etcdctl::wait(&mut self.process, TIMEOUT);
        assert_eq!(status.and_then(|status| status.code()), Some(code));
    }
}

impl Drop for Archiver {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
        if std::thread::panicking() {
            println!("archiver:\n{}", self.output());
        }
    }
}
