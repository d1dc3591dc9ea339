//! Plain HTTP requests over HTTP/2 with TLS, which curl, browsers and Prometheus negotiate by default.

use std::path::Path;
use std::process::Command;

use regex::Regex;

use super::{Fixture, SERVER, certificate_flags, flag, servers, start};
use reeve_testing::programs::Oracle;
use reeve_testing::server::Server;

/// curl's exit code for a timeout. The message depends on the phase of the request.
const CURL_TIMED_OUT: i32 = 28;

/// The curl arguments of each request.
const REQUESTS: [&[&str]; 13] = [
    &["/health"],
    &["-X", "POST", "/health"],
    &["/nothing"],
    &["--head", "/nothing"],
    &["-X", "OPTIONS", "/v3/kv/range"],
    &["//health?exclude=A"],
    &["-d", r#"{"key":"YQ==","value":"Yg=="}"#, "/v3/kv/put"],
    &["-d", r#"{"key":"YQ=="}"#, "/v3/kv/range"],
    &["-d", r#"{"key":"YQ=="}"#, "/v3beta/kv/range"],
    &["/v3/kv/range"],
    &["-d", "{", "/v3/kv/range"],
    &["-d", "{}", "-H", "Grpc-Timeout: 5x", "/v3/kv/range"],
    &["-d", "{}", "-H", "Content-Type: application/grpcx", "/"],
];

/// Runs curl and returns the body, HTTP version, status and content type. Returns `None` if curl is missing.
fn fetch(server: &Server, trust_arguments: &[String], arguments: &[&str]) -> Option<String> {
    let (path, arguments) = arguments.split_last().expect("invalid path");
    let output = Command::new("curl")
        .args(["-sS", "--http2", "--path-as-is", "--max-time", "20"])
        .args(["-w", "\n%{http_version} %{http_code} %{content_type}"])
        .args(trust_arguments)
        .args(arguments)
        .arg(format!("https://{}{path}", server.endpoint()))
        .output()
        .ok()?;
    let error = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(
        output.status.success() || output.status.code() == Some(CURL_TIMED_OUT),
        "{error}"
    );
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let varying_fields = r#"(?i)"(cluster_id|member_id|raft_term)": *"\d+"|date: .*"#;
    let masked = Regex::new(varying_fields).expect("invalid regex");
    let masked = masked.replace_all(&text, "#");
    let masked = masked.replace("proto:\u{a0}", "proto: ");
    // Headers come in any order.
    let mut lines: Vec<&str> = masked.lines().collect();
    lines.sort_unstable();
    Some(format!("\n{}", lines.join("\n")))
}

/// The curl arguments that trust the server's certificate.
fn trust_flags(fixture: &Fixture) -> Vec<String> {
    vec![
        "--cacert".to_owned(),
        fixture.trusted_ca.display().to_string(),
    ]
}

#[test]
fn http_endpoints_are_served_over_http2() {
    let Some(oracle) = Oracle::find("http_endpoints_are_served_over_http2") else {
        return;
    };
    let fixture = Fixture::new();
    let trust_arguments = trust_flags(&fixture);
    let [(_, etcd), (_, under_test)] = servers(&oracle);
    // This is etcd's default, with which every response has the CORS headers.
    let cors = ["--cors=*".to_owned()];
    let [etcd, under_test] =
        [etcd, under_test].map(|program| start(program, &fixture.server, &cors));
    for arguments in REQUESTS {
        let [expected, response] =
            [&etcd, &under_test].map(|server| fetch(server, &trust_arguments, arguments));
        let Some(response) = response else {
            return reeve_testing::skip("HTTP over HTTP/2: curl is not installed");
        };
        assert_eq!(Some(&response), expected.as_ref(), "{arguments:?}");
        assert!(response.contains("\n2 "), "{arguments:?}: {response}");
    }
    send_large_bodies(&under_test, &trust_arguments, fixture.path());
    // A stream continues until curl disconnects.
    let watch = r#"{"create_request":{"key":"YQ=="}}"#;
    // The time limit includes the handshake, so a stall can use up the short one.
    let mut watched = String::new();
    for seconds in ["0.5", "10"] {
        let arguments = ["-N", "-m", seconds, "-d", watch, "/v3/watch"];
        watched = fetch(&under_test, &trust_arguments, &arguments).unwrap_or_default();
        if watched.contains('{') {
            break;
        }
    }
    assert!(watched.contains(r#""created":true"#), "{watched}");
}

/// Sends bodies that are larger than any flow-control window.
fn send_large_bodies(server: &Server, trust_arguments: &[String], folder: &Path) {
    let value = "QUJD".repeat(300_000);
    let file = folder.join("large.json");
    let put = format!(r#"{{"key":"bGFyZ2U=","value":"{value}"}}"#);
    std::fs::write(&file, put).expect("failed to write the file");
    let body = format!("@{}", file.display());
    let put = fetch(server, trust_arguments, &["-d", &body, "/v3/kv/put"]).unwrap_or_default();
    assert!(put.contains("\n2 200 "), "{put}");
    let read = ["-d", r#"{"key":"bGFyZ2U="}"#, "/v3/kv/range"];
    let read = fetch(server, trust_arguments, &read).unwrap_or_default();
    assert!(read.contains(&value), "{} bytes", read.len());
    // curl reports an error if the server does not read its request body.
    std::fs::write(&file, "A".repeat(60_000)).expect("failed to write the file");
    let version = fetch(server, trust_arguments, &["-d", &body, "/version"]).unwrap_or_default();
    assert!(version.contains("\n2 405 "), "{version}");
}

/// The gateway does not authenticate by common name, and returns an error if the client certificate has one.
#[test]
fn the_gateway_rejects_a_certificate_with_a_common_name() {
    let Some(oracle) = Oracle::find("the_gateway_rejects_a_certificate_with_a_common_name") else {
        return;
    };
    let fixture = Fixture::new();
    let root = super::Subject {
        name: "root",
        ..SERVER
    };
    let root = fixture.client("root", root);
    let mut trust_arguments = trust_flags(&fixture);
    for (option, path) in [("--cert", &root.certificate), ("--key", &root.key)] {
        trust_arguments.extend([option.to_owned(), path.display().to_string()]);
    }
    let mut arguments = vec![flag("trusted-ca-file", &fixture.trusted_ca)];
    arguments.push("--client-cert-auth".to_owned());
    for (server_name, program) in servers(&oracle) {
        let server = start(program, &fixture.server, &arguments);
        let range = ["-d", r#"{"key":"YQ=="}"#, "/v3/kv/range"];
        let Some(before) = fetch(&server, &trust_arguments, &range) else {
            return reeve_testing::skip("gateway common names: curl is not installed");
        };
        assert!(before.contains("\n2 200 "), "{server_name}: {before}");
        let etcdctl = reeve_testing::etcdctl::Etcdctl {
            program: oracle.etcdctl(),
            endpoint: format!("https://{}", server.endpoint()),
        };
        for command in [
            "user add root:secret",
            "user grant-role root root",
            "auth enable",
        ] {
            let mut words: Vec<String> = command.split(' ').map(str::to_owned).collect();
            words.push(flag("cacert", &fixture.trusted_ca));
            words.extend(certificate_flags(&root));
            let output = etcdctl.request(&words);
            assert_eq!(output.code, Some(0), "{server_name}: {command}");
        }
        for path in ["/v3/kv/range", "/version"] {
            let response =
                fetch(&server, &trust_arguments, &["-d", "{}", path]).unwrap_or_default();
            let is_refused = response.contains("CommonName of client sending a request");
            assert_eq!(
                is_refused,
                path.starts_with("/v3/"),
                "{server_name}: {response}"
            );
        }
    }
}
