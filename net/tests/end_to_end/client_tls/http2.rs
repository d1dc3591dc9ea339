//! What is no gRPC may come over HTTP/2 where TLS is spoken: curl, browsers and Prometheus choose it by themselves.

use std::path::Path;
use std::process::Command;

use regex::Regex;

use super::{SERVER, Scene, flag, servers, shows, start};
use reeve_testing::notice;
use reeve_testing::programs::Oracle;
use reeve_testing::server::Server;

/// How curl asks, and for what.
const ASKED: [&[&str]; 13] = [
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

/// What curl makes of it: body, version of HTTP, status, kind of content. `None` without curl.
fn ask(server: &Server, shown: &[String], arguments: &[&str]) -> Option<String> {
    let (path, arguments) = arguments.split_last().expect("a path");
    let output = Command::new("curl")
        .args(["-sS", "--http2", "--path-as-is", "--max-time", "20"])
        .args(["-w", "\n%{http_version} %{http_code} %{content_type}"])
        .args(shown)
        .args(arguments)
        .arg(format!("https://{}{path}", server.endpoint()))
        .output()
        .ok()?;
    let error = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(
        output.status.success() || error.contains("timed out"),
        "{error}"
    );
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let differing = r#"(?i)"(cluster_id|member_id|raft_term)": *"\d+"|date: .*"#;
    let masked = Regex::new(differing).expect("a pattern");
    let masked = masked.replace_all(&text, "#");
    let masked = masked.replace("proto:\u{a0}", "proto: ");
    // Headers come in any order.
    let mut lines: Vec<&str> = masked.lines().collect();
    lines.sort_unstable();
    Some(format!("\n{}", lines.join("\n")))
}

/// The server's certificate, as curl is told to believe it.
fn believing(scene: &Scene) -> Vec<String> {
    vec!["--cacert".to_owned(), scene.believed.display().to_string()]
}

#[test]
fn http_comes_over_http2_as_well() {
    let Some(oracle) = Oracle::find("HTTP over HTTP/2") else {
        return;
    };
    let scene = Scene::new();
    let shown = believing(&scene);
    let [(_, etcd), (_, own)] = servers(&oracle);
    let [etcd, own] = [etcd, own].map(|program| start(program, &scene.server, &[]));
    for arguments in ASKED {
        let [expected, answer] = [&etcd, &own].map(|server| ask(server, &shown, arguments));
        let Some(answer) = answer else {
            return notice("HTTP over HTTP/2 is not tried: there is no curl");
        };
        assert_eq!(Some(&answer), expected.as_ref(), "{arguments:?}");
        assert!(answer.contains("\n2 "), "{arguments:?}: {answer}");
    }
    large(&own, &shown, scene.path());
    // A stream goes on until curl has enough.
    let watch = r#"{"create_request":{"key":"YQ=="}}"#;
    let watched = ask(&own, &shown, &["-N", "-m", "0.5", "-d", watch, "/v3/watch"]);
    let watched = watched.unwrap_or_default();
    assert!(watched.contains(r#""created":true"#), "{watched}");
}

/// Bodies that are larger than any window.
fn large(server: &Server, shown: &[String], folder: &Path) {
    let value = "QUJD".repeat(300_000);
    let file = folder.join("large.json");
    let put = format!(r#"{{"key":"bGFyZ2U=","value":"{value}"}}"#);
    std::fs::write(&file, put).expect("it is written");
    let body = format!("@{}", file.display());
    let put = ask(server, shown, &["-d", &body, "/v3/kv/put"]).unwrap_or_default();
    assert!(put.contains("\n2 200 "), "{put}");
    let read = ["-d", r#"{"key":"bGFyZ2U="}"#, "/v3/kv/range"];
    let read = ask(server, shown, &read).unwrap_or_default();
    assert!(read.contains(&value), "{} bytes", read.len());
    // curl takes it for a fault if its body is not wanted.
    std::fs::write(&file, "A".repeat(60_000)).expect("it is written");
    let version = ask(server, shown, &["-d", &body, "/version"]).unwrap_or_default();
    assert!(version.contains("\n2 405 "), "{version}");
}

/// Behind the gateway a certificate names nobody, and who shows one that does is told so.
#[test]
fn a_name_in_a_certificate_is_refused_by_the_gateway() {
    let Some(oracle) = Oracle::find("names and the gateway") else {
        return;
    };
    let scene = Scene::new();
    let root = super::Subject {
        name: "root",
        ..SERVER
    };
    let root = scene.client("root", root);
    let mut shown = believing(&scene);
    for (option, path) in [("--cert", &root.certificate), ("--key", &root.key)] {
        shown.extend([option.to_owned(), path.display().to_string()]);
    }
    let mut arguments = vec![flag("trusted-ca-file", &scene.believed)];
    arguments.push("--client-cert-auth".to_owned());
    for (which, program) in servers(&oracle) {
        let server = start(program, &scene.server, &arguments);
        let range = ["-d", r#"{"key":"YQ=="}"#, "/v3/kv/range"];
        let Some(before) = ask(&server, &shown, &range) else {
            return notice("names and the gateway are not tried: there is no curl");
        };
        assert!(before.contains("\n2 200 "), "{which}: {before}");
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
            words.push(flag("cacert", &scene.believed));
            words.extend(shows(&root));
            let done = etcdctl.run(&words, "");
            assert_eq!(done.code, Some(0), "{which}: {command}");
        }
        for path in ["/v3/kv/range", "/version"] {
            let answer = ask(&server, &shown, &["-d", "{}", path]).unwrap_or_default();
            let is_refused = answer.contains("CommonName of client sending a request");
            assert_eq!(is_refused, path.starts_with("/v3/"), "{which}: {answer}");
        }
    }
}
