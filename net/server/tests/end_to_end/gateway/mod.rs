//! Compares the JSON gateway and the operational endpoints with etcd's. Statuses and bodies must match byte for byte.

mod limits;
mod metrics;
mod requests;
mod streams;

use reeve_testing::http1::{Http, HttpResponse};
use reeve_testing::programs::Oracle;
use reeve_testing::scheduler;
use reeve_testing::server::{Launch, Server, await_reported_versions};
use requests::{Request, SESSIONS, STREAMS};

/// Masks values that differ between servers, and the whitespace that Go's protobuf library randomizes per build.
struct Mask {
    ids: Vec<(String, &'static str)>,
}

impl Mask {
    fn of(server: &Server) -> Mask {
        let mut http = Http::connect(&server.endpoint());
        let response = http.request("POST", "/v3/maintenance/status", &[], "{}");
        let status: serde_json::Value = serde_json::from_str(&response.body).expect("invalid JSON");
        let id = |value: &serde_json::Value| value.as_str().expect("not a string").to_owned();
        let header = &status["header"];
        Mask {
            ids: vec![
                (id(&header["cluster_id"]), "CLUSTER"),
                (id(&header["member_id"]), "MEMBER"),
                (format!(":{}\"", server.client_port()), ":CLIENT\""),
                (format!(":{}\"", server.peer_port()), ":PEER\""),
            ],
        }
    }

    fn apply(&self, text: &str) -> String {
        let mut text = text
            .replace(", \"", ",\"")
            .replace("proto:\u{a0}", "proto: ");
        text = text.replace(", {", ",{");
        if text.starts_with('[') {
            // etcd runs its health checks in arbitrary order.
            let mut lines: Vec<&str> = text.lines().collect();
            lines.sort_unstable();
            text = lines.join("\n");
        }
        for (id, name) in &self.ids {
            text = text.replace(id, name);
        }
        // Raft indexes include internal entries, and sizes depend on the file format.
        for name in [
            "raft_term",
            "raftIndex",
            "raftTerm",
            "raftAppliedIndex",
            "dbSize",
            "dbSizeInUse",
            "hash",
            // etcd sets this shortly after startup.
            "storageVersion",
        ] {
            text = mask_value(&text, &format!("\"{name}\":"));
        }
        text
    }
}

/// Masks the value of the field `name`.
fn mask_value(text: &str, name: &str) -> String {
    let mut parts = text.split(name);
    let mut out = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let end = part.find([',', '}']).unwrap_or(part.len());
        out += &format!("{name}#{}", &part[end..]);
    }
    out
}

/// One of the two servers, and the token of its logged-in user.
struct Side {
    http: Http,
    mask: Mask,
    token: Option<String>,
    endpoint: String,
}

impl Side {
    fn of(server: &Server) -> Side {
        await_reported_versions(&server.endpoint());
        Side {
            http: Http::connect(&server.endpoint()),
            mask: Mask::of(server),
            token: None,
            endpoint: server.endpoint(),
        }
    }

    fn response(&mut self, request: &Request) -> (u16, String, Option<String>) {
        let Request(method, path, body) = request;
        let mut headers = vec!["Content-Type: application/json".to_owned()];
        headers.extend(
            self.token
                .iter()
                .map(|token| format!("Authorization: {token}")),
        );
        let headers: Vec<&str> = headers.iter().map(String::as_str).collect();
        let response = self.http.request(method, path, &headers, body);
        if response.header("connection") == Some("close") {
            self.http = Http::connect(&self.endpoint);
        }
        if path.ends_with("authenticate") && response.status == 200 {
            let parsed: serde_json::Value =
                serde_json::from_str(&response.body).expect("invalid JSON");
            self.token = parsed["token"].as_str().map(str::to_owned);
            return (200, String::new(), None);
        }
        let kind = response.header("content-type").map(str::to_owned);
        let mut body = self.mask.apply(&response.body);
        if path.ends_with("timetolive") {
            // The lease has a TTL of 100 s. The remaining TTL is 99 s, or less after a stall.
            for seconds in 85..100 {
                body = body.replace(&format!(r#""TTL":"{seconds}""#), r#""TTL":REMAINING"#);
            }
        }
        (response.status, body, kind)
    }
}

#[test]
fn responses_match_etcd() {
    let _permit = scheduler::shared();
    let Some(oracle) = Oracle::find("gateway::responses_match_etcd") else {
        return;
    };
    for (name, requests) in SESSIONS {
        let launches = [Launch::program(oracle.etcd()), Launch::under_test()];
        let mut servers = launches.map(Launch::start);
        let [mut etcd, mut under_test] = servers.each_ref().map(Side::of);
        let mut differences = Vec::new();
        for request in *requests {
            let (expected, actual) = (etcd.response(request), under_test.response(request));
            if expected != actual {
                differences.push(format!(
                    "{request:?}\n  etcd:       {expected:?}\n  under test: {actual:?}"
                ));
            }
        }
        assert!(
            differences.is_empty(),
            "{name}: {}\n{}",
            differences.join("\n"),
            servers[1].printed()
        );
    }
}

#[test]
fn every_path_is_compared() {
    let sessions = SESSIONS.iter().flat_map(|(_, requests)| *requests);
    let tested_paths: Vec<&str> = sessions.chain(STREAMS).map(|request| request.1).collect();
    for (path, _) in reeve_net::GATEWAY_ROUTES {
        // The snapshot tests cover this path, because no two servers produce the same file.
        if *path != "maintenance/snapshot" {
            assert!(tested_paths.contains(&&*format!("/v3/{path}")), "{path}");
        }
    }
}

fn start_and_connect() -> (Server, Http) {
    let server = Launch::under_test().start();
    let http = Http::connect(&server.endpoint());
    (server, http)
}

#[test]
fn headers_reach_the_method() {
    let _permit = scheduler::shared();
    let (_server, mut http) = start_and_connect();
    let mut timeout = |value: &str| {
        let header = format!("Grpc-Timeout: {value}");
        http.request("POST", "/v3/kv/range", &[&header], r#"{"key":"YQ"}"#)
    };
    assert_eq!(timeout("60S").status, 200);
    let HttpResponse { status, body, .. } = timeout("1x");
    assert_eq!(
        (status, &*body),
        (400, r#"{"code":3,"message":"invalid grpc-timeout: 1x"}"#)
    );
}

#[test]
fn large_responses_are_chunked_and_complete() {
    let _permit = scheduler::shared();
    let (_server, mut http) = start_and_connect();
    let value = "A".repeat(1_000_000);
    for key in ["YQ==", "Yg==", "Yw==", "ZA=="] {
        let put = format!(r#"{{"key":"{key}","value":"{value}"}}"#);
        assert_eq!(http.request("POST", "/v3/kv/put", &[], &put).status, 200);
    }
    let response = http.request(
        "POST",
        "/v3/kv/range",
        &[],
        r#"{"key":"YQ==","range_end":"eg=="}"#,
    );
    assert_eq!(response.status, 200);
    let parsed: serde_json::Value = serde_json::from_str(&response.body).expect("invalid JSON");
    assert_eq!(parsed["count"], "4");
    let values = parsed["kvs"].as_array().expect("not a JSON array").iter();
    assert!(
        values
            .map(|pair| &pair["value"])
            .all(|actual| *actual == *value)
    );
    // The connection is still usable.
    assert_eq!(http.request("GET", "/version", &[], "").status, 200);
}

#[test]
fn chunked_bodies_and_expect_continue() {
    let _permit = scheduler::shared();
    let (_server, mut http) = start_and_connect();
    let head = "POST /v3/kv/put HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n";
    let body = "8\r\n{\"key\":\"\r\n7;x=y\r\nYQ==\"} \r\n0\r\nTrailer: x\r\n\r\n";
    assert!(http.send(format!("{head}{body}").as_bytes()));
    assert_eq!(http.response("POST").status, 200);
    let head =
        "POST /v3/kv/put HTTP/1.1\r\nHost: a\r\nContent-Length: 14\r\nExpect: 100-continue\r\n\r\n";
    assert!(http.send(head.as_bytes()));
    assert_eq!(http.head().status, 100);
    assert!(http.send(b"{\"key\":\"Yg==\"}"));
    assert_eq!(http.response("POST").status, 200);
    let all = http.request(
        "POST",
        "/v3/kv/range",
        &[],
        r#"{"key":"AA==","range_end":"AA==","count_only":true}"#,
    );
    assert!(all.body.ends_with(r#""count":"2"}"#), "{}", all.body);
}

/// Covers HTTP/1.0 keep-alive, as in `ab -k`, and absolute request URLs, as sent to a proxy.
#[test]
fn http_1_0_and_absolute_urls_are_handled_as_in_etcd() {
    let _permit = scheduler::shared();
    let Some(oracle) = Oracle::find("http_1_0_and_absolute_urls_are_handled_as_in_etcd") else {
        return;
    };
    let requests: [(&str, &[u8]); 5] = [
        ("GET", b"GET /health HTTP/1.0\r\nConnection: keep-alive\r\n\r\n"),
        ("HEAD", b"HEAD /nothing HTTP/1.0\r\nConnection: keep-alive\r\n\r\n"),
        ("POST", b"POST http://a.example/v3/kv/range HTTP/1.1\r\nHost: a\r\nContent-Length: 14\r\n\r\n{\"key\":\"YQ==\"}"),
        ("GET", b"GET http://a.example HTTP/1.1\r\nHost: a\r\n\r\n"),
        ("GET", b"GET /health HTTP/1.0\r\n\r\n"),
    ];
    let responses = [Launch::program(oracle.etcd()), Launch::under_test()].map(|launch| {
        let server = launch.start();
        let mask = Mask::of(&server);
        // All requests use one connection, which only the last one closes.
        let mut http = Http::connect(&server.endpoint());
        let responses = requests.map(|(method, bytes)| {
            assert!(http.send(bytes), "{method}");
            let response = http.response(method);
            let header = |name| response.header(name).map(str::to_owned);
            let headers = ["content-type", "grpc-metadata-content-type"].map(header);
            let is_keep_alive = response.header("connection") == Some("keep-alive");
            (
                response.status,
                is_keep_alive,
                headers,
                mask.apply(&response.body),
            )
        });
        assert!(!http.fill_buffer(), "the connection is still open");
        responses
    });
    for ((_, bytes), [etcd, under_test]) in requests.iter().zip(pairs(responses)) {
        assert_eq!(under_test, etcd, "{}", String::from_utf8_lossy(bytes));
    }
}

fn pairs<T, const N: usize>([one, other]: [[T; N]; 2]) -> impl Iterator<Item = [T; 2]> {
    one.into_iter().zip(other).map(|(one, other)| [one, other])
}
