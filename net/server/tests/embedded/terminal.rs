//! `reeve` at a terminal, which `script` of util-linux provides.

use crate::client::eventually;
use reeve_testing::launch::Process;
use reeve_testing::ports;
use reeve_testing::server::Log;
use std::process::Command;

const REEVE: &str = env!("CARGO_BIN_EXE_reeve");

/// The terminal's lines until one contains `last`. The server ends with `script`.
fn screen(name: &str, flags: &str, last: &str) -> Vec<String> {
    let directory = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink(REEVE, directory.path().join(name)).unwrap();
    let mut script = Command::new("script");
    // The hangup of the terminal is not enough, because a test that runs under `nohup` passes on an ignored SIGHUP.
    let command = format!("exec setpriv --pdeathsig=KILL ./{name} {flags}");
    script.args(["-qfec", &command, "/dev/null"]);
    script.env("SHELL", "/bin/sh");
    let (_script, stdout, _) = Process::piped(script.current_dir(directory.path())).unwrap();
    let log = Log::read(stdout);
    eventually(last, || {
        let lines = log.lines_so_far();
        let has_last = lines.iter().any(|line| line.contains(last));
        has_last.then(|| {
            lines
                .iter()
                .map(|line| line.trim_end().to_owned())
                .collect()
        })
    })
}

/// A client URL, and the flags of a server that listens there.
fn server_flags() -> (String, String) {
    let [client, peer] = [(); 2].map(|()| format!("http://127.0.0.1:{}", ports::free()));
    let flags = format!(
        "--listen-client-urls={client} --advertise-client-urls={client} --listen-peer-urls={peer} --unsafe-no-fsync --reactors=1"
    );
    (client, flags)
}

#[test]
fn the_start_is_readable_and_ends_with_a_command_to_try() {
    let (url, flags) = server_flags();
    let lines = screen("reeve", &flags, "put greeting hello");
    let text = lines.join("\n");
    assert!(
        text.contains("Z info  ready to serve client requests"),
        "{text}"
    );
    assert!(!text.contains("\"level\""), "{text}");
    let summary = format!(
        "  Clients:  {url}\n  Console:  {url}/console/\n  Try:      reevectl --endpoints={url} put greeting hello"
    );
    assert!(text.contains(&summary), "{text}");
}

#[test]
fn a_log_setting_or_the_name_etcd_keeps_the_json() {
    for (name, setting) in [("reeve", " --log-level=info"), ("etcd", "")] {
        let flags = server_flags().1 + setting;
        for line in screen(name, &flags, "serving the web console") {
            assert!(line.starts_with("{\"level\""), "{line}");
        }
    }
}

#[test]
fn a_typing_error_gets_a_suggestion() {
    let expected = [
        "Error: flag provided but not defined: -datadir",
        "Did you mean --data-dir?",
        "See `reeve --help`.",
    ];
    assert_eq!(screen("reeve", "--datadir=a", "--help"), expected);
    assert_eq!(
        screen("reeve", "locl", "--help")[1],
        "Did you mean `reeve local`?"
    );
}

#[test]
fn help_and_version_are_commands_too() {
    for (words, text) in [
        (&["help"][..], "--data-dir"),
        (&["help", "local"], "--members"),
        (&["version"], "Reeve Version"),
    ] {
        let output = Command::new(REEVE).args(words).output().unwrap();
        assert!(output.status.success(), "{words:?}");
        assert!(String::from_utf8_lossy(&output.stdout).contains(text));
    }
}
