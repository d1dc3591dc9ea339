//! `reeve local`, as a user runs it.

use crate::client::{TIMEOUT, eventually};
use reeve_testing::http1::Http;
use reeve_testing::launch::Process;
use reeve_testing::programs::{Oracle, fetched};
use reeve_testing::server::Log;
use rustix::process::Signal;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use tempfile::TempDir;

struct Local {
    child: Child,
    lines: Receiver<String>,
    /// The output that has been read so far.
    output: String,
    parent: TempDir,
}

fn command(parent: &Path, flags: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_reeve"));
    command
        .args(["local", "--temp-dir"])
        .arg(parent)
        .args(flags);
    command
}

impl Local {
    fn start(flags: &[&str]) -> Local {
        let mut local = Local::spawn(flags);
        local.expect("(also Ctrl-C)");
        local
    }

    fn spawn(flags: &[&str]) -> Local {
        // The printed variables must survive the shell.
        let parent = TempDir::with_prefix("it's $HOME ").unwrap();
        let mut command = command(parent.path(), &[&["--port=0"], flags].concat());
        let command = command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let (sender, lines) = channel();
        let stdout = BufReader::new(child.stdout.take().unwrap());
        std::thread::spawn(move || {
            stdout
                .lines()
                .map_while(Result::ok)
                .try_for_each(|line| sender.send(line))
        });
        let output = String::new();
        Local {
            child,
            lines,
            output,
            parent,
        }
    }

    /// Returns the next line that contains `text`.
    fn expect(&mut self, text: &str) -> String {
        loop {
            let line = self.lines.recv_timeout(TIMEOUT);
            let line =
                line.unwrap_or_else(|error| panic!("{error} for {text:?}:\n{}", self.output));
            self.output += &format!("{line}\n");
            if line.contains(text) {
                return line;
            }
        }
    }

    fn enter(&mut self, line: &str, expected: &str) -> String {
        writeln!(self.child.stdin.as_ref().unwrap(), "{line}").unwrap();
        self.expect(expected)
    }

    fn assert_cleans_up(mut self) {
        let status = eventually("the exit", || self.child.try_wait().unwrap());
        assert_eq!(status.code(), Some(0));
        assert_eq!(self.parent.path().read_dir().unwrap().count(), 0);
    }
}

impl Drop for Local {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[test]
fn etcdctl_uses_a_tls_cluster_through_a_failover() {
    let Some(oracle) = Oracle::find("etcdctl_uses_a_tls_cluster_through_a_failover") else {
        return;
    };
    let mut local = Local::start(&["--members", "3", "--tls"]);
    assert_eq!(
        local.output.matches("/console/").count(),
        3,
        "{}",
        local.output
    );
    let exports = local
        .output
        .lines()
        .filter(|line| line.starts_with("export ETCDCTL_"));
    let script = exports.collect::<Vec<_>>().join("\n") + "\nexec \"$0\" \"$@\"";
    assert_eq!(script.matches("https://127.0.0.1:").count(), 3, "{script}");
    let etcdctl = |arguments: &[&str]| {
        eventually("etcdctl", || {
            let mut shell = Command::new("sh");
            let output = shell
                .args(["-c", &script])
                .arg(oracle.etcdctl())
                .args(arguments)
                .output()
                .unwrap();
            output
                .status
                .success()
                .then(|| String::from_utf8(output.stdout).unwrap())
        })
    };
    etcdctl(&["put", "before", "1"]);
    let stopped = local.enter("stop leader", ": stopped");
    let name = stopped.split(':').next().unwrap();
    local.expect(": leader");
    etcdctl(&["put", "during", "2"]);
    local.enter(&format!("start {name}"), &format!("{name}: follower"));
    assert_eq!(etcdctl(&["get", "a", "z"]), "before\n1\nduring\n2\n");
    reeve_testing::process::signal(local.child.id(), Signal::INT);
    local.assert_cleans_up();
}

#[test]
fn the_variables_replace_those_of_an_earlier_cluster() {
    let local = Local::start(&["--members=1"]);
    let output = Command::new("sh")
        .args(["-c", ". ./*/env && echo ${ETCDCTL_CACERT-unset}"])
        .current_dir(local.parent.path())
        .env("ETCDCTL_CACERT", "deleted.crt")
        .output()
        .unwrap();
    assert_eq!(output.stdout, b"unset\n");
}

#[test]
fn a_plaintext_request_to_a_tls_port_is_told_to_use_https() {
    let local = Local::start(&["--members=1", "--tls"]);
    let address = local.output.split("https://").nth(1).unwrap();
    let address = address.split_whitespace().next().unwrap();
    let response = Http::connect(address).request("GET", "/console/", &[], "");
    assert_eq!(response.status, 400);
    assert!(response.body.ends_with("Use https://.\n"));
}

#[test]
fn the_recipes_use_a_tls_cluster_through_its_variables() {
    let built = [
        "go-recipes/discovery",
        "node-recipes/dist/discovery.js",
        "python-suites/bin/python",
        "rust/debug/discovery",
    ];
    let [Some(go), Some(node), Some(python), Some(rust)] =
        built.map(|path| fetched(&format!("clients/{path}")))
    else {
        return;
    };
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../recipes/python/discovery.py");
    let local = Local::start(&["--members=1", "--tls"]);
    let programs = [
        ("go", vec![go]),
        ("node", vec!["node".into(), node]),
        ("python", vec![python, script]),
        ("rust", vec![rust]),
    ];
    let programs = programs.map(|(language, words)| {
        let mut shell = Command::new("sh");
        shell.args(["-c", ". ./*/env && exec \"$@\"", "sh"]);
        shell.args(words).args([language, "host:1"]);
        let (process, stdout, stderr) =
            Process::piped(shell.current_dir(local.parent.path())).unwrap();
        (process, Log::read(stdout), Log::read(stderr))
    });
    let all = "instances: go=host:1 node=host:1 python=host:1 rust=host:1\n";
    for (_, stdout, stderr) in &programs {
        reeve_testing::wait::until_ok(TIMEOUT, || {
            let text = stdout.lines_so_far().concat() + &stderr.lines_so_far().concat();
            if text.contains(all) {
                Ok(())
            } else {
                Err(text)
            }
        });
    }
}

#[test]
fn mistyped_commands_change_nothing() {
    let mut local = Local::start(&["--members=1"]);
    local.enter("stop m2", "There is no member \"m2\"");
    local.enter("start 1", "m1 is already running");
    local.enter(&format!("{}quit", "x".repeat(256)), "Unknown command");
    local.enter("kill m1", "There is no quorum");
    local.enter("stop leader", "There is no leader");
    local.enter("restart m1", "m1: leader");
    local.enter("quit", "Stopping");
    local.assert_cleans_up();
}

#[test]
fn every_stop_signal_cleans_up() {
    for signal in [Signal::TERM, Signal::HUP] {
        let mut local = Local::start(&["--members=1"]);
        drop(local.child.stdin.take());
        // Under nohup, the child would inherit an ignored SIGHUP and keep running.
        let status = std::fs::read_to_string(format!("/proc/{}/status", local.child.id())).unwrap();
        let ignored = status
            .lines()
            .find_map(|line| line.strip_prefix("SigIgn:"))
            .unwrap();
        let ignores_hangups = u64::from_str_radix(ignored.trim(), 16).unwrap() & 1 == 1;
        let signal = if ignores_hangups {
            Signal::TERM
        } else {
            signal
        };
        reeve_testing::process::signal(local.child.id(), signal);
        local.assert_cleans_up();
    }
}

#[test]
fn bad_input_gets_an_error_and_leaves_no_files() {
    let parent = tempfile::tempdir().unwrap();
    let holder = TcpListener::bind("127.0.0.1:0").unwrap();
    let busy = format!("--port={}", holder.local_addr().unwrap().port());
    let (usable, missing) = (parent.path(), &*parent.path().join("missing"));
    for (directory, flags, code, expected) in [
        (usable, &["--tls", &busy][..], 1, "already in use"),
        (missing, &["--port=0"], 1, "--temp-dir"),
        (usable, &["--members=0"], 2, "--members"),
        (usable, &["--port=65531"], 2, "at most 65530"),
        (
            usable,
            &["--port=0", "--", "--listen-metrics-urls=http://127.0.0.1:0"],
            2,
            "cannot be set",
        ),
        (
            usable,
            &["--port=0", "--", "--no-such-flag"],
            2,
            "not defined",
        ),
    ] {
        let output = command(directory, flags).output().unwrap();
        let stderr = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(code), "{stderr}");
        assert!(stderr.contains(expected), "{stderr}");
        assert_eq!(parent.path().read_dir().unwrap().count(), 0);
    }
}

#[test]
fn a_signal_stops_a_cluster_that_never_becomes_ready() {
    let local = Local::spawn(&["--members=3", "--tls", "--", "--peer-cert-allowed-cn=other"]);
    eventually("the directory", || {
        local.parent.path().read_dir().unwrap().next()?.ok()
    });
    let pid = rustix::process::Pid::from_child(&local.child);
    rustix::process::kill_process(pid, Signal::TERM).unwrap();
    local.assert_cleans_up();
}
