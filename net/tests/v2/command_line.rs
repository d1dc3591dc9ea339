//! Runs etcdctl 3.4 and reevectl in v2 mode, each against both Reeve and etcd 3.4, and compares their output.

use crate::servers::{self, etcd_program};
use reeve_testing::programs::built_program;
use reeve_testing::server::Launch;
use regex::Regex;
use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};

const COMMANDS: &str = "set /a/key one
    set /a/key two --swap-with-value one
    set /a/key three --swap-with-value one
    set /a/key three --swap-with-index 1
    set --ttl 1000 /a/é?# <&>
    set /stdin
    set -- /dash -x
    set
    get /stdin
    get /a/key --quorum
    get /a
    get /missing
    -o extended get /a/é?#
    -o json set /a/key four
    mk /a/key again
    mk /a/new value
    mk --in-order /queue job
    update /a/new changed
    update /missing value
    mkdir /a/dir
    mkdir /a/dir
    -o json setdir /a/other --ttl 1000
    -o extended updatedir /a/other --ttl 2000
    ls --sort
    ls --sort -p -r /
    ls /a/key
    -o json ls --sort /a
    watch --after-index 1 /a/key
    watch --after-index 1 -r /queue
    rm /a
    rmdir /a
    rmdir /a/dir
    rm /a/new --with-value wrong
    rm /a/new --with-value changed
    -o extended rm /dash
    rm /a/key
    rm -r /a
    ls --sort
    member list
    cluster-health";

/// The exit code and output of each command, without indexes, times, IDs and ports.
fn transcript(program: &Path, server: Launch) -> Vec<String> {
    let server = server.start();
    let varying = Regex::new(r"[0-9a-f]{12,}|\d[\d.:TZ-]*").unwrap();
    let run = |line: &str| {
        let mut command = Command::new(program);
        command.env_clear().env("ETCDCTL_API", "2");
        command.args(["--total-timeout", "60s", "--timeout", "60s", "--endpoints"]);
        command.arg(format!("http://{}", server.endpoint()));
        command.args(line.split_whitespace()).stdin(Stdio::piped());
        let child = command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = child.spawn().unwrap();
        // Most commands exit without reading stdin.
        let _ = child.stdin.take().unwrap().write_all(b"two\nlines");
        let output = child.wait_with_output().unwrap();
        let [stdout, stderr] =
            [output.stdout, output.stderr].map(|text| String::from_utf8(text).unwrap());
        let (code, message) = stderr.split_once(" (").unwrap_or((&stderr, ""));
        let (stdout, message) = (
            varying.replace_all(&stdout, "N"),
            varying.replace_all(message, "N"),
        );
        format!("{line}: {} {stdout:?} {code:?} {message:?}", output.status)
    };
    COMMANDS.lines().map(run).collect()
}

#[test]
fn both_clients_print_the_same_for_both_servers() {
    let (Some(etcdctl), Some(reevectl)) = (etcd_program("etcdctl"), built_program("reevectl"))
    else {
        return;
    };
    let etcd = || servers::etcd().unwrap();
    let expected = transcript(&etcdctl, etcd());
    assert!(expected[0].contains(r#"0 "one\n""#), "{}", expected[0]);
    for (client, server) in [
        (&etcdctl, servers::reeve()),
        (&reevectl, servers::reeve()),
        (&reevectl, etcd()),
    ] {
        for (actual, expected) in transcript(client, server).iter().zip(&expected) {
            assert_eq!(actual, expected, "{}", client.display());
        }
    }
}
