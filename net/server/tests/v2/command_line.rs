//! Runs etcdctl 3.4 and reevectl in v2 mode, each against both Reeve and etcd 3.4, and compares their output.

use crate::servers::{self, etcd_program};
use reeve_testing::certificates::CertificateAuthority;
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

/// rustls's own verifier rejects a CA certificate as a server's certificate, which Go accepts.
#[test]
fn the_v2_client_accepts_the_same_certificates_as_the_v3_client() {
    let Some(reevectl) = built_program("reevectl") else {
        return;
    };
    let (folder, other_folder) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let files = CertificateAuthority::new("self-signed").write_as_leaf(folder.path());
    let port = reeve_testing::ports::free();
    let _server = servers::reeve()
        .client_port(port)
        .argument(format!(
            "--listen-client-urls=http://127.0.0.1:{port},https://127.0.0.1:{port}"
        ))
        .argument(format!("--cert-file={}", files.certificate.display()))
        .argument(format!("--key-file={}", files.key.display()))
        .start();
    let set = |ca_file: &Path| {
        let mut command = Command::new(&reevectl);
        command.env_clear().env("ETCDCTL_API", "2");
        command.args(["--total-timeout=60s", "--timeout=60s", "--no-sync"]);
        command.arg(format!("--endpoints=https://127.0.0.1:{port}"));
        command.arg("--ca-file").arg(ca_file);
        command.args(["set", "/key", "value"]).output().unwrap()
    };
    let accepted = set(&files.certificate);
    assert_eq!(accepted.stdout, b"value\n", "{accepted:?}");
    let rejected = set(&CertificateAuthority::new("other").write(other_folder.path()));
    let message = String::from_utf8_lossy(&rejected.stderr);
    assert!(message.contains("unknown authority"), "{rejected:?}");
}
