//! Tests of `reevectl` without a server. Its sessions are compared with etcdctl's in `net/server/tests/end_to_end/session`.
#![allow(clippy::unwrap_used)]

use reeve_testing::command::{Running, Signal, isolated};
use std::ffi::OsStr;
use std::net::{Shutdown, TcpListener};
use std::os::unix::ffi::OsStrExt as _;
use std::process::{Command, Output};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

/// Only detects hangs.
const TIMEOUT: Duration = Duration::from_secs(120);

fn run(args: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_reevectl"));
    command.args(args).output().unwrap()
}

#[test]
fn an_unknown_command_gets_useful_suggestions() {
    for (word, suggestion) in [("status", "'endpoint status'"), ("wacth", "'watch'")] {
        let message = String::from_utf8(run(&[word]).stderr).unwrap();
        assert!(
            message.contains(suggestion) && !message.contains("'t'"),
            "{message}"
        );
    }
}

#[test]
fn invalid_arguments_exit_with_etcdctls_codes() {
    for (args, code, text) in [
        (&["get"][..], 128, "get command needs one argument"),
        (&["get", "a", "--order=x"], 4, "bad sort order x"),
        (&["--order", "x", "get", "a"], 4, "bad sort order x"),
        (&["put"], 128, "put command needs 1 argument"),
        (&["lease", "revoke", "xyz"], 128, "bad lease ID arg"),
        (&["get", "a", "-w", "yaml"], 4, "unsupported output format"),
        // The last occurrence of a flag wins.
        (
            &["-w=json", "get", "a", "-w=json", "-w=yaml"],
            4,
            "unsupported output format",
        ),
        (
            &["get", "a", "--cert=c"],
            128,
            "KeyFile and CertFile must both be present[key: , cert: c]",
        ),
        (&["get", "a", "--nonsense"], 1, "--nonsense"),
        (&["nonsense"], 1, "nonsense"),
    ] {
        let output = run(args);
        assert_eq!(output.status.code(), Some(code), "{args:?}");
        let message = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(message.contains(text), "{args:?}: {message}");
    }
    let version = run(&["version"]);
    assert!(
        version
            .stdout
            .starts_with(b"etcdctl version: 3.7.5\nAPI version: 3.7\n")
    );
}

#[test]
fn non_utf8_text_arguments_are_rejected() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_reevectl"));
    let output = command
        .args(["user", "delete"])
        .arg(OsStr::from_bytes(b"a\xff"))
        .output();
    let output = output.unwrap();
    assert_eq!(output.status.code(), Some(128));
    let message = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(message.contains("is not valid UTF-8"), "{message}");
}

#[test]
fn snapshot_save_honors_the_command_timeout() {
    // This listener never accepts.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let file = std::env::temp_dir().join(format!("reevectl-{}", std::process::id()));
    let args = ["--command-timeout=100ms", "--endpoints", &address];
    let save = ["snapshot", "save", file.to_str().unwrap()];
    let output = run(&[&args[..], &save].concat());
    assert_eq!(output.status.code(), Some(5));
    assert!(!file.exists() && !file.with_extension("part").exists());
}

#[test]
fn commands_on_the_whole_store_have_no_default_timeout() {
    use std::io::Write as _;
    const EMPTY_SETTINGS: [u8; 9] = [0, 0, 0, 4, 0, 0, 0, 0, 0];
    // This server sends only its HTTP/2 preface, so a command without a timeout ends when its keepalive fails.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        let mut open = Vec::new();
        for mut stream in listener.incoming().flatten() {
            stream.write_all(&EMPTY_SETTINGS).unwrap();
            open.push(stream);
        }
    });
    std::thread::scope(|scope| {
        for (command, times_out) in [
            ("defrag", false),
            ("endpoint hashkv", false),
            ("compaction --physical 1", false),
            ("compaction 1", true),
            ("defrag --command-timeout=5s", true),
        ] {
            scope.spawn(move || {
                let line = format!("{command} --endpoints={address} --dial-timeout=5s");
                let output = run(&Vec::from_iter(line.split(' ')));
                let message = String::from_utf8_lossy(&output.stderr);
                assert!(!output.status.success(), "{command}");
                assert_eq!(
                    message.contains("deadline exceeded"),
                    times_out,
                    "{command}: {message}"
                );
            });
        }
    });
}

#[test]
fn the_first_endpoint_is_chosen_at_random() {
    // Neither listener responds, and the command times out before it tries the other endpoint.
    let listeners = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let addresses = listeners.each_ref().map(|listener| {
        listener.set_nonblocking(true).unwrap();
        listener.local_addr().unwrap().to_string()
    });
    let endpoints = format!("--endpoints={}", addresses.join(","));
    let mut was_dialed = [false; 2];
    for _ in 0..60 {
        run(&["get", "a", &endpoints, "--command-timeout=100ms"]);
        for (was_dialed, listener) in was_dialed.iter_mut().zip(&listeners) {
            *was_dialed |= listener.accept().is_ok();
        }
        if was_dialed == [true; 2] {
            return;
        }
    }
    panic!("{was_dialed:?}");
}

#[test]
fn man_pages_and_completion_cover_all_commands() {
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let pages = directory.path().join("man1");
    let written = run(&["man-pages", pages.to_str().unwrap()]);
    assert!(written.status.success(), "{written:?}");
    let page = std::fs::read_to_string(pages.join("reevectl-member-replace.1")).unwrap();
    assert!(page.contains("reevectl member replace m1 m4"), "{page}");
    assert!(pages.join("reevectl.1").exists() && pages.join("reevectl-get.1").exists());
    let help = run(&["member", "replace", "--help"]);
    assert!(String::from_utf8_lossy(&help.stdout).contains("Example:\n  reevectl member replace"));
    for shell in ["bash", "zsh", "fish"] {
        let script = String::from_utf8(run(&["completion", shell]).stdout).unwrap();
        for word in ["doctor", "dry-run", "replace", "ttl"] {
            assert!(script.contains(word), "{shell} {word}");
        }
    }
    let refused = run(&["man-pages", "/dev/null/pages"]);
    assert_eq!(refused.status.code(), Some(6));
}

#[test]
fn connections_go_through_the_proxy_in_the_environment() {
    use std::io::{BufRead as _, BufReader, Write as _};
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let proxy = std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        let lines = BufReader::new(&stream).lines().map(Result::unwrap);
        let request: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
        stream.write_all(b"HTTP/1.1 403 Denied\r\n\r\n").unwrap();
        request
    });
    let output = Command::new(env!("CARGO_BIN_EXE_reevectl"))
        .env_clear()
        .env("https_proxy", format!("http://{address}"))
        .env("NO_PROXY", "other.invalid")
        .env("ETCDCTL_ENDPOINTS", r#""http://db.invalid:2379""#)
        .args(["--dial-timeout=60s", "--command-timeout=60s", "get", "a"])
        .output()
        .unwrap();
    let message = String::from_utf8_lossy(&output.stderr).to_lowercase();
    assert!(message.contains("403 denied"), "{message}");
    assert_eq!(proxy.join().unwrap()[0], "CONNECT db.invalid:2379 HTTP/1.1");
}

/// Closes each connection without a response, as a TCP forwarder does while its backend is down. Returns its address, and a
/// message for each connection.
fn closing_server() -> (String, Receiver<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let (sender, dials) = channel();
    std::thread::spawn(move || {
        for mut socket in listener.incoming().map_while(Result::ok) {
            let _ = sender.send(());
            let _ = socket.shutdown(Shutdown::Write);
            let _ = std::io::copy(&mut socket, &mut std::io::sink());
        }
    });
    (address, dials)
}

#[test]
fn a_long_command_waits_for_a_server_that_closes_connections() {
    for (scheme, hint) in [
        ("https", "the server may not use TLS"),
        ("http", "the server may require TLS"),
    ] {
        let (address, _) = closing_server();
        let watch = Running::start(
            isolated(env!("CARGO_BIN_EXE_reevectl"))
                .arg(format!("--endpoints={scheme}://{address}"))
                .args(["--insecure-skip-tls-verify", "--command-timeout=1s"])
                .args(["watch", "key"]),
        );
        watch.next_stderr_line(|line| line.contains(hint) && line.contains("waiting for"));
    }
}

#[test]
fn the_delay_between_dials_grows() {
    let (address, dials) = closing_server();
    let output = run(&["--endpoints", &address, "--command-timeout=2s", "get", "k"]);
    assert!(!output.status.success());
    let count = dials.try_iter().count();
    assert!(count <= 8, "{count} dials");
}

#[test]
fn signals_end_process_1_of_a_container() {
    let probe = Command::new("unshare").args(["-pf", "true"]).output();
    if !probe.is_ok_and(|output| output.status.success()) {
        return reeve_testing::skip("signals to process 1: cannot create a PID namespace");
    }

    for (line, signal, code) in [
        ("watch key", Signal::TERM, 143),
        ("lease keep-alive 1", Signal::INT, 130),
        ("lock name true", Signal::TERM, 143),
    ] {
        let (address, dials) = closing_server();
        let mut container = Running::start(
            isolated("unshare")
                .args(["-pf", "--kill-child", env!("CARGO_BIN_EXE_reevectl")])
                .args(["--endpoints", &address])
                .args(line.split(' ')),
        );
        dials.recv_timeout(TIMEOUT).unwrap();

        let id = container.process.pid();
        let child = std::fs::read_to_string(format!("/proc/{id}/task/{id}/children")).unwrap();
        reeve_testing::process::signal(child.trim().parse().unwrap(), signal);
        assert_eq!(container.finish(TIMEOUT).code, Some(code), "{line}");
    }
}
