//! `lock` and `elect` end with their key, and `lock` ends its command before another client can get the lock.

use crate::servers::{Server, TIMEOUT, command, programs, with_each};
use reeve_testing::command::{Running, Signal};
use reeve_testing::process::signal;
use reeve_testing::wait_until;
use rustix::process::{Pid, kill_process_group};
use std::fs;
use std::os::unix::process::CommandExt as _;
use std::time::Duration;

/// Prints the IDs of the supervisor, the command and a child, which has left both its parent and its session, and ignores SIGTERM.
const STUBBORN: &str = r#"echo $PPID; echo $$
(setsid sh -c 'trap "" TERM; echo $$; exec sleep 300' &)
trap 'echo terminated; exit' TERM
while :; do sleep 0.1; done"#;

/// Runs until the directory `$0` is gone.
const GATED: &str = r#"echo $$; while [ -d "$0" ]; do sleep 0.1; done"#;

/// Prints its ID and then the name of each signal, until the directory `$0` is gone. Exits with the number of signals.
const COUNTING: &str = r#"count=0
trap 'echo TERM; count=$((count + 1))' TERM; trap 'echo INT; count=$((count + 1))' INT
echo $$; while [ -d "$0" ]; do sleep 0.1; done; exit $count"#;

/// Longer than the supervisor takes to pass on a signal, or to signal the children of a command that has ended.
const SIGNAL_TIME: Duration = Duration::from_secs(3);

fn with_one_server(test: impl Fn(&Server)) {
    if let Some(program) = programs().first() {
        test(&Server::start(program));
    }
}

/// Starts `lock` with these arguments and a shell script, and returns the process IDs that the script prints.
fn start<const N: usize>(server: &Server, line: &str, script: &[&str]) -> (Running, [u32; N]) {
    let mut lock = server.command(&Vec::from_iter(line.split(' ')));
    let running = Running::start(lock.args(["--", "sh", "-c"]).args(script).process_group(0));
    let ids = [(); N].map(|()| running.next_stdout_line(|_| true).parse().unwrap());
    (running, ids)
}

/// Signals `reevectl` and then its process group, as `timeout` does.
fn signal_group(lock: &mut Running, signal: Signal) {
    lock.process.signal(signal);
    let group = Pid::from_raw(lock.process.pid().cast_signed()).unwrap();
    kill_process_group(group, signal).unwrap();
}

fn is_running(id: u32) -> bool {
    fs::read_to_string(format!("/proc/{id}/stat")).is_ok_and(|stat| !stat.contains(") Z "))
}

#[track_caller]
fn assert_end(ids: &[u32]) {
    wait_until!(
        TIMEOUT,
        !ids.iter().any(|id| is_running(*id)),
        "still running"
    );
}

#[track_caller]
fn assert_fails(running: &mut Running, text: &str) {
    let output = running.finish(TIMEOUT);
    assert_eq!(output.code, Some(1), "{output:?}");
    assert!(output.stderr.contains(text), "{output:?}");
}

#[test]
fn a_deleted_key_ends_its_holder() {
    with_each(|server, _| {
        let (mut lock, ids) = start::<3>(server, "lock --ttl=600 held/command", &[STUBBORN]);
        let mut holders = [
            ["lock", "held/lock", "--ttl=600"],
            ["elect", "held/election", "v"],
        ]
        .map(|args| Running::start(&mut server.command(&args)));
        for holder in &holders {
            holder.next_stdout_line(|line| line.starts_with("held/"));
        }

        server.ctl("del held/ --prefix");
        lock.next_stdout_line(|line| line == "terminated");
        assert_end(&ids);
        assert_fails(&mut lock, "(the key was deleted): the command was stopped");
        for holder in &mut holders {
            assert_fails(holder, "session expired (the key was deleted)");
        }
    });
}

#[test]
fn an_unreachable_cluster_ends_the_command() {
    with_one_server(|server| {
        let (mut lock, ids) = start::<3>(server, "lock --ttl=6 name", &[STUBBORN]);
        signal(server.process.pid(), Signal::STOP);
        lock.next_stdout_line(|line| line == "terminated");
        assert_end(&ids);
        assert_fails(&mut lock, "(the lease was not renewed in time)");
    });
}

#[test]
fn the_command_of_a_paused_holder_ends_before_the_next_one_starts() {
    with_one_server(|server| {
        let (mut lock, [id]) = start(server, "lock --ttl=8 name", &["echo $$; exec sleep 300"]);
        lock.process.signal(Signal::STOP);
        let process = format!("/proc/{id}");
        let next = server.run(&["lock", "name", "--", "test", "!", "-e", &process]);
        assert_eq!(next.code, Some(0), "{next:?}");

        lock.process.signal(Signal::CONT);
        assert_fails(&mut lock, "the command was stopped");
    });
}

#[test]
fn a_pause_of_five_seconds_does_not_end_the_command() {
    with_one_server(|server| {
        let gate = tempfile::tempdir().unwrap();
        let (mut lock, [_]) = start(server, "lock name", &[GATED, gate.path().to_str().unwrap()]);
        signal(server.process.pid(), Signal::STOP);
        std::thread::sleep(Duration::from_secs(5));
        signal(server.process.pid(), Signal::CONT);

        // Without another renewal, the command would be stopped by then.
        std::thread::sleep(Duration::from_secs(4));
        drop(gate);
        let output = lock.finish(TIMEOUT);
        assert_eq!(output.code, Some(0), "{output:?}");
    });
}

#[test]
fn the_command_ends_if_reevectl_or_its_supervisor_is_killed() {
    with_one_server(|server| {
        let (mut lock, ids) = start::<3>(server, "lock --ttl=600 first", &[STUBBORN]);
        lock.process.kill();
        lock.next_stdout_line(|line| line == "terminated");
        assert_end(&ids);

        let (mut lock, ids) = start::<3>(server, "lock --ttl=600 second", &[STUBBORN]);
        signal(ids[0], Signal::KILL);
        assert_end(&ids);
        assert_fails(&mut lock, "its supervisor process has died");

        let script = "echo $PPID; echo $$; exec sleep 300";
        let (mut lock, ids) = start::<2>(server, "lock --ttl=600 both", &[script]);
        lock.process.signal(Signal::STOP);
        signal(ids[0], Signal::KILL);
        assert_end(&ids);
    });
}

#[test]
fn a_signal_is_passed_on_and_the_lock_is_held_until_the_children_have_ended() {
    with_one_server(|server| {
        let (mut lock, [_, _, child]) = start(server, "lock --ttl=600 name", &[STUBBORN]);
        lock.process.signal(Signal::TERM);
        lock.next_stdout_line(|line| line == "terminated");
        assert_ne!(server.ctl("get name/ --prefix"), "");
        signal(child, Signal::KILL);
        lock.finish(TIMEOUT);
        assert_eq!(server.ctl("get name/ --prefix"), "");

        let script = "trap 'exit 7' INT; echo $$; while :; do sleep 0.1; done";
        let (mut lock, [_]) = start(server, "lock --ttl=600 name", &[script]);
        lock.process.signal(Signal::INT);
        assert_eq!(lock.finish(TIMEOUT).code, Some(7));
    });
}

#[test]
fn each_stop_reaches_the_command_once() {
    with_one_server(|server| {
        let gate = tempfile::tempdir().unwrap();
        let path = gate.path().to_str().unwrap();
        let stop = |name: &str, script: &[&str], signal| {
            let (mut lock, [_]) = start(server, &format!("lock --ttl=600 {name}"), script);
            // A shell counts two signals as one unless it has handled the first.
            lock.process.signal(Signal::STOP);
            signal_group(&mut lock, signal);
            if name != "detached" {
                lock.next_stdout_line(|_| true);
            }
            lock.process.signal(Signal::CONT);
            lock
        };
        let detached = [r#"exec setsid sh -c "$1" "$0""#, path, COUNTING];
        let mut locks = [
            stop("terminated", &[COUNTING, path], Signal::TERM),
            stop("interrupted", &[COUNTING, path], Signal::INT),
            stop("detached", &detached, Signal::TERM),
        ];
        locks[2].next_stdout_line(|line| line == "TERM");
        std::thread::sleep(SIGNAL_TIME);

        // The first stop does not hide a second one.
        locks[0].process.signal(Signal::TERM);
        locks[0].next_stdout_line(|line| line == "TERM");
        drop(gate);
        let counts = locks.each_mut().map(|lock| lock.finish(TIMEOUT).code);
        assert_eq!(counts, [Some(2), Some(1), Some(1)]);
    });
}

#[test]
fn a_stop_of_the_group_reaches_each_child_once() {
    reeve_testing::tier::require!(Ci);
    with_one_server(|server| {
        let gate = tempfile::tempdir().unwrap();
        let path = gate.path().to_str().unwrap();
        // The shell dies at once, as it does in front of a program that cleans up.
        let line = r#"setsid sh -c 'echo $$; exec sleep 300' & sh -c "$1" "$0" & wait"#;
        let (mut lock, ids) = start::<2>(server, "lock --ttl=600 name", &[line, path, COUNTING]);
        signal_group(&mut lock, Signal::TERM);

        // The child in its own session needs a signal from the supervisor.
        wait_until!(TIMEOUT, !ids.into_iter().all(is_running), "both run");
        std::thread::sleep(SIGNAL_TIME);
        assert_ne!(server.ctl("get name/ --prefix"), "");
        drop(gate);
        assert_eq!(lock.finish(TIMEOUT).stdout.matches("TERM").count(), 1);

        // A background job ignores Ctrl-C.
        let line = "(echo $$; exec sleep 300) & wait";
        let (mut lock, [_]) = start(server, "lock --ttl=600 name", &[line]);
        signal_group(&mut lock, Signal::INT);
        lock.finish(TIMEOUT);
    });
}

#[test]
fn a_script_that_traps_a_stop_finishes_its_step() {
    with_one_server(|server| {
        let gate = tempfile::tempdir().unwrap();
        let line = r#"trap 'echo trapped' TERM; sleep 300 & echo $!
sh -c "$1" "$0" & wait $!; wait $!; echo "the step got $? signals""#;
        let script = [line, gate.path().to_str().unwrap(), COUNTING];
        let (mut lock, ids) = start::<2>(server, "lock --ttl=600 name", &script);
        lock.process.signal(Signal::TERM);
        lock.next_stdout_line(|line| line == "trapped");
        std::thread::sleep(SIGNAL_TIME);
        assert!(ids.into_iter().all(is_running));

        // What the script then leaves behind is ended.
        drop(gate);
        let output = lock.finish(TIMEOUT);
        assert!(output.stdout.contains("got 0 signals"), "{output:?}");
        assert!(!ids.into_iter().any(is_running));
    });
}

#[test]
fn only_a_command_that_has_finished_leaves_its_children_running() {
    with_one_server(|server| {
        for (end, survives) in [("exit", true), ("kill -9 $$", false)] {
            let script = format!("sleep 300 >/dev/null 2>&1 & echo $!; {end}");
            let (mut lock, [daemon]) = start(server, "lock --ttl=600 name", &[&script]);
            lock.finish(TIMEOUT);
            assert_eq!(is_running(daemon), survives, "{end}");
            if survives {
                signal(daemon, Signal::KILL);
            }
        }
    });
}

#[test]
fn a_flag_lets_the_command_run_on() {
    with_one_server(|server| {
        let gate = tempfile::tempdir().unwrap();
        let script = [GATED, gate.path().to_str().unwrap()];
        let (mut lock, [id]) = start(server, "lock --keep-running --ttl=600 name", &script);
        server.ctl("del name/ --prefix");
        lock.wait_for_log("running without the lock");
        assert!(is_running(id));

        drop(gate);
        assert_fails(&mut lock, "Error: session expired (the key was deleted)\n");
    });
}

#[test]
fn the_command_can_prompt_on_the_terminal_and_gets_ctrl_c() {
    with_one_server(|server| {
        let terminal =
            "import os, pty, sys; sys.exit(os.waitstatus_to_exitcode(pty.spawn(sys.argv[1:])))";
        let script = r#"trap 'exit 7' INT; echo password; read -r word </dev/tty; echo "got $word"
while :; do sleep 0.1; done"#;
        let lock = server.command(&["lock", "--ttl=600", "name", "--", "sh", "-c", script]);
        let mut session = Running::with_stdin(
            command("python3")
                .args(["-c", terminal])
                .arg(lock.get_program())
                .args(lock.get_args()),
        );

        session.next_stdout_line(|line| line.starts_with("password"));
        session.feed(b"secret\n");
        session.next_stdout_line(|line| line.starts_with("got secret"));
        session.feed(b"\x03");
        assert_eq!(session.finish(TIMEOUT).code, Some(7));
        assert_eq!(server.ctl("get name/ --prefix"), "");
    });
}
