//! Twin runs in the surroundings of scripts: a terminal without a person, a pipe whose reader ends, and a start before the cluster.

use super::commands::TIMEOUT;
use super::find_etcdctl;
use super::site::{Product, Site};
use crate::cluster::Store;
use crate::tools::{assert_contains, directory, reevectl};
use reeve_api::etcdserverpb::{self as pb, kv_methods, request_op::Request};
use reeve_testing::command::{Process, Running, Signal, isolated, run};
use reeve_testing::server::Server;
use reeve_testing::tier::{self, Tier};
use std::io::{BufRead as _, BufReader};
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::mpsc::channel;
use std::time::Duration;

/// The programs under test, as a script finds them.
struct Programs {
    etcdctl: PathBuf,
    /// `reevectl` under the name `etcdctl`.
    alias: PathBuf,
    reevectl: PathBuf,
    directory: tempfile::TempDir,
}

impl Programs {
    fn new(etcdctl: &Path) -> Programs {
        let directory = directory();
        let reevectl = PathBuf::from(reevectl([], &[]).get_program());
        let alias = directory.path().join("etcdctl");
        std::os::unix::fs::symlink(&reevectl, &alias).unwrap();
        Programs {
            etcdctl: etcdctl.to_owned(),
            alias,
            reevectl,
            directory,
        }
    }
}

/// Sets the connection through the environment, so that `line` can be any command.
fn connected(site: &Site, program: impl AsRef<Path>) -> Command {
    let mut command = isolated(program.as_ref());
    command
        .env("ETCDCTL_ENDPOINTS", site.control_endpoints().join(","))
        .envs([
            ("ETCDCTL_USER", "root:secret"),
            ("ETCDCTL_DIAL_TIMEOUT", "30s"),
            ("ETCDCTL_COMMAND_TIMEOUT", "30s"),
        ]);
    command
}

fn command(site: &Site, program: &Path, line: &str) -> Command {
    let mut command = connected(site, program);
    command.args(line.split(' '));
    command
}

fn count(store: &Store, prefix: &str) -> usize {
    let kvs = store.range(0).kvs.into_iter();
    kvs.filter(|kv| kv.key.starts_with(prefix.as_bytes()))
        .count()
}

/// Starts a command at a terminal of 80 columns, whose input stays open.
fn at_terminal(site: &Site, program: &Path, line: &str) -> Running {
    let line = format!(
        "stty cols 80 rows 24; exec setpriv --pdeathsig=KILL '{}' {line}",
        program.display()
    );
    let mut script = connected(site, "script");
    script
        .args(["-qfec", &line, "/dev/null"])
        .env("SHELL", "/bin/sh");
    Running::with_stdin(&mut script)
}

/// Puts enough keys under `many/` for a prompt.
fn put_many(store: &Store) {
    let puts = (0..101).map(|number| pb::RequestOp {
        request: Some(Request::RequestPut(pb::PutRequest {
            key: format!("many/{number}").into(),
            ..Default::default()
        })),
    });
    let request = pb::TxnRequest {
        success: puts.collect(),
        ..Default::default()
    };
    store.call::<()>(kv_methods::TXN, &request);
}

fn check_terminal(site: &Site, programs: &Programs) {
    let store = Store::new(&site.members[0]);
    for program in [&programs.etcdctl, &programs.alias] {
        put_many(&store);
        let output = at_terminal(site, program, "del many/ --prefix").finish(TIMEOUT);
        assert_eq!(output.stdout.lines().last(), Some("101"), "{output:?}");

        let output = at_terminal(site, program, "endpoint status -w table").finish(TIMEOUT);
        assert_contains(&output.stdout, &["│ IS LEADER │"]);
    }

    put_many(&store);
    for (answer, code, left) in [("n\n", 1, 101), ("y\n", 0, 0)] {
        let mut prompting = at_terminal(site, &programs.reevectl, "del many/ --prefix");
        prompting.feed(answer.as_bytes());
        let output = prompting.finish(TIMEOUT);
        assert_contains(&output.stdout, &["101 keys will be deleted"]);
        assert_eq!((output.code, count(&store, "many/")), (Some(code), left));
    }
}

/// Starts a command, reads some lines as `head` does, and closes the pipe.
fn with_closed_pipe(mut command: Command, lines: usize) -> Process {
    command.stdout(Stdio::piped()).stderr(Stdio::null());
    let mut child = command.stdin(Stdio::null()).spawn().unwrap();
    let stdout = child.stdout.take().unwrap();
    let process = Process::from(child);

    let (sender, read) = channel();
    std::thread::spawn(move || {
        let count = BufReader::new(stdout).lines().take(lines).count();
        sender.send(count)
    });
    assert_eq!(read.recv_timeout(TIMEOUT), Ok(lines), "{command:?}");
    process
}

/// The exit code, as a shell reports it.
fn shell_code(process: &mut Process) -> Option<i32> {
    let status = process.wait(TIMEOUT)?;
    status.code().or(status.signal().map(|signal| 128 + signal))
}

fn check_closed_pipe(site: &Site, programs: &Programs) {
    let store = Store::new(&site.members[0]);
    let start = |program: &Path, line: &str| with_closed_pipe(command(site, program, line), 1);
    let watch = format!("watch piped --rev={}", store.put("piped", "1"));

    // etcdctl notices the closed pipe only with its next write.
    let mut control = start(&programs.etcdctl, &watch);
    let mut leader = Running::start(&mut command(
        site,
        &programs.etcdctl,
        "elect observed value",
    ));
    leader.next_stdout_line(|_| true);
    let keep_alive = format!("lease keep-alive {:x}", store.grant(3600));
    for program in [&programs.alias, &programs.reevectl] {
        for line in [
            &watch,
            &keep_alive,
            "top --interval=100ms",
            "elect -l observed",
            "elect held value",
        ] {
            assert_eq!(shell_code(&mut start(program, line)), Some(141), "{line}");
        }
        assert_eq!(count(&store, "held/"), 0);
    }
    store.put("piped", "2");
    assert_eq!(shell_code(&mut control), Some(141));
    leader.process.signal(Signal::TERM);

    // A script can read the lock's key and value, and go on under the lock.
    let holders = [
        (&programs.etcdctl, "lock --ttl=60 kept/a"),
        (&programs.alias, "lock --ttl=60 kept/b"),
        (&programs.reevectl, "lock --ttl=60 kept/c"),
    ];
    let holders = holders.map(|(program, line)| with_closed_pipe(command(site, program, line), 2));
    // A waiter whose key can reach no reader leaves the queue.
    let mut waiter = with_closed_pipe(command(site, &programs.reevectl, "lock kept/c"), 0);
    assert_eq!(shell_code(&mut waiter), Some(141));
    assert_eq!(count(&store, "kept/"), 3);
    for mut holder in holders {
        holder.signal(Signal::TERM);
        assert_eq!(shell_code(&mut holder), Some(0));
    }

    // Work with side effects is completed although nothing ever reads its output.
    for (line, created) in [
        ("lock held touch ran", "ran"),
        ("snapshot save saved", "saved"),
        ("backup backups", "backups"),
    ] {
        let mut command = connected(site, &programs.reevectl);
        let writer = std::io::pipe().unwrap().1;
        command
            .args(line.split(' '))
            .current_dir(&programs.directory);
        command
            .stdin(Stdio::null())
            .stderr(writer.try_clone().unwrap())
            .stdout(writer);
        assert_eq!(
            shell_code(&mut command.spawn().unwrap().into()),
            Some(0),
            "{line}"
        );
        assert!(programs.directory.path().join(created).exists(), "{line}");
    }
}

/// The command of a watch gets an empty stdin, although that of the watch stays open.
fn check_stdin(site: &Site, programs: &Programs) {
    let revision = Store::new(&site.members[0]).put("read", "1");
    for program in [&programs.etcdctl, &programs.alias] {
        let mut command = command(
            site,
            program,
            &format!("watch read --rev={revision} -- sh -c"),
        );
        Running::with_stdin(command.arg("cat; echo ended"))
            .next_stdout_line(|line| line == "ended");
    }
}

fn check_start_before_cluster(site: &mut Site, programs: &Programs) {
    let store = Store::new(&site.members[0]);
    // `history` has a key of its own, because etcd's proxy can merge a watch of the same key with one that ends as compacted.
    store.put("early", "value");
    let watch = format!("watch watched --rev={}", store.put("watched", "value"));
    let keep_alive = format!("lease keep-alive {:x}", store.grant(3600));
    let destination = site.destination.endpoint();
    let mirror = format!("make-mirror {destination} --prefix=early --dest-user=root:secret");
    site.members.iter_mut().for_each(Server::kill);
    site.destination.kill();

    let start = |program: &Path, line: &str| {
        Running::start(command(site, program, line).env("ETCDCTL_COMMAND_TIMEOUT", "3s"))
    };
    // etcdctl waits only for a connection, which the proxy accepts at once.
    let control = site
        .proxy
        .is_none()
        .then(|| start(&programs.etcdctl, "lock --ttl=60 late/control echo held"));
    let subjects = [
        ("lock --ttl=60 late/lock echo held", "held"),
        ("elect late/election value", "value"),
        (&watch, "PUT"),
        (&keep_alive, "keepalived"),
        (&format!("{mirror} --report-interval=100ms"), "1"),
        ("export early", "value"),
        ("du early", "KEYS"),
        ("history early", "revision"),
    ];
    let subjects = subjects.map(|(line, expected)| (start(&programs.alias, line), expected));

    // Other commands keep their deadline.
    let others = [
        "get early",
        "put early lost",
        &format!("{keep_alive} --once"),
    ];
    for mut other in others.map(|line| start(&programs.alias, line)) {
        let output = other.finish(TIMEOUT);
        assert_ne!(output.code, Some(0), "{output:?}");
    }
    for (subject, _) in &subjects {
        subject.wait_for_log("waiting for the server");
    }

    site.start_again();
    if let Some(control) = control {
        control.next_stdout_line(|line| line == "held");
    }
    for (subject, expected) in &subjects {
        subject.next_stdout_line(|line| line.contains(expected));
    }
}

fn check_wrong_password(site: &Site, programs: &Programs) {
    for line in ["lock name", "watch key", "lease keep-alive 1", "export"] {
        let mut command = command(site, &programs.alias, line);
        let output = run(command.env("ETCDCTL_USER", "root:wrong"), b"", TIMEOUT);
        assert_eq!(output.code, Some(2), "{line}: {output:?}");
        assert_contains(&output.stderr, &["authentication failed"]);
    }
}

pub fn check_all(site: &mut Site, etcdctl: &Path) {
    let programs = Programs::new(etcdctl);
    check_terminal(site, &programs);
    check_closed_pipe(site, &programs);
    check_stdin(site, &programs);
    if site.proxy.is_none() {
        check_wrong_password(site, &programs);
    }
    check_start_before_cluster(site, &programs);
}

#[test]
fn reevectl_behaves_as_etcdctl_in_a_script() {
    let Some(etcdctl) = find_etcdctl() else {
        return;
    };
    let mut site = Site::start(Product::Reeve, Duration::from_secs(3600));
    check_all(&mut site, &etcdctl);
}

#[test]
fn an_unanswered_prompt_fails() {
    let Some(etcdctl) = find_etcdctl().filter(|_| tier::includes(Tier::Release)) else {
        return;
    };
    let site = Site::start(Product::Reeve, Duration::from_secs(3600));
    let store = Store::new(&site.members[0]);
    put_many(&store);

    let programs = Programs::new(&etcdctl);
    let output = at_terminal(&site, &programs.reevectl, "del many/ --prefix").finish(TIMEOUT * 3);
    assert_contains(&output.stdout, &["no answer within a minute", "--yes"]);
    assert_eq!((output.code, count(&store, "many/")), (Some(1), 101));
}
