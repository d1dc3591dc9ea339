//! Requests with the headers of a web browser, on every listener. The console's tests repeat the main cases in Chromium.

use std::process::Command;
use std::time::Duration;

use reeve_testing::command::Running;
use reeve_testing::http1::Http;
use reeve_testing::programs::{only_for_reeve, under_test};
use reeve_testing::server::Launch;
use reeve_testing::{ports, scheduler, wait_until};

const FOREIGN: &str = "Origin: https://page.example";
const REBOUND: &str = "Host: page.example:1|Origin: http://page.example:1";
const REBOUND_GET: &str = "Host: page.example:1|User-Agent: Mozilla/5.0";
const GUARD: &str = "X-Reeve-Console: 1";
const WEBSOCKET: &str = "Connection: Upgrade|Upgrade: websocket|Sec-WebSocket-Version: 13|Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==";

/// The headers of a page that calls its own origin.
fn page_at(name: &str) -> String {
    format!("Host: {name}:1|Origin: http://{name}:1")
}

/// `request` is a method and a path, and `headers` are separated by bars.
#[track_caller]
fn assert_status(endpoint: &str, request: &str, headers: &str, status: u16) -> String {
    let (method, path) = request.split_once(' ').expect("no path");
    let headers: Vec<&str> = headers.split_terminator('|').collect();
    let body = if method == "POST" {
        r#"{"key":"YQ=="}"#
    } else {
        ""
    };
    let response = Http::connect(endpoint).request(method, path, &headers, body);
    assert_eq!(
        response.status, status,
        "{request} {headers:?}: {response:?}"
    );
    response.body
}

#[test]
fn a_member_refuses_foreign_pages_and_serves_other_clients() {
    let _permit = scheduler::shared();
    if !only_for_reeve("a_member_refuses_foreign_pages_and_serves_other_clients") {
        return;
    }
    let metrics = format!("127.0.0.1:{}", ports::free());
    let server = Launch::under_test()
        .arguments(&[
            "--enable-v2",
            "--advertise-client-urls=http://db.example:2379",
        ])
        .argument(format!("--listen-metrics-urls=http://{metrics}"))
        .start();
    let (client, peer) = (
        server.endpoint(),
        format!("127.0.0.1:{}", server.peer_port()),
    );

    for request in [
        "POST /v3/kv/put",
        "OPTIONS /v3/kv/put",
        "PUT /v2/keys/a",
        "GET /v2/keys/",
    ] {
        assert!(assert_status(&client, request, FOREIGN, 403).contains("--cors"));
        assert!(assert_status(&client, request, REBOUND, 421).contains("--browser-hosts"));
    }
    assert_status(
        &client,
        "GET /v3/watch",
        &format!("{WEBSOCKET}|{FOREIGN}"),
        403,
    );
    assert_status(&client, "GET /v2/keys/", "Sec-Fetch-Site: cross-site", 403);
    assert_status(&client, "GET /v2/keys/", REBOUND_GET, 421);
    assert_status(&client, "GET /console/", REBOUND_GET, 421);
    assert_status(&metrics, "GET /metrics", FOREIGN, 403);
    assert_status(&client, "GET /debug/vars", REBOUND_GET, 421);
    assert_status(&peer, "POST /members/promote/1", FOREIGN, 401);
    assert_status(&peer, "GET /members", REBOUND_GET, 401);
    let stored = assert_status(&client, "POST /v3/kv/range", "", 200);
    assert!(!stored.contains("kvs"), "{stored}");

    for headers in [
        "Host: any.example",
        "Origin: http://localhost",
        "Host: 192.0.2.1:8|Origin: http://192.0.2.1:8",
        "Host: db.example:1|Origin: http://db.example:1",
        "Host: backend|Origin: https://proxy.example|Sec-Fetch-Site: same-origin",
    ] {
        assert_status(&client, "POST /v3/kv/put", headers, 200);
    }
    assert_status(
        &client,
        "GET /console/",
        "Host: proxy.example|Sec-Fetch-Site: none",
        200,
    );
    assert_status(&client, "GET /health", REBOUND_GET, 200);
    assert_status(&client, "GET /metrics", REBOUND_GET, 200);
    assert_status(&metrics, "GET /metrics", REBOUND_GET, 200);
    assert_status(&peer, "GET /members", "Host: any.example", 200);
}

#[test]
fn private_names_and_websocket_libraries_pass_the_check_of_host() {
    let _permit = scheduler::shared();
    if !only_for_reeve("private_names_and_websocket_libraries_pass_the_check_of_host") {
        return;
    }
    let server = Launch::under_test().argument("--enable-v2").start();
    let client = server.endpoint();
    let handshake = format!("{WEBSOCKET}|User-Agent: Mozilla/5.0");

    for name in [
        "db",
        "db.team.svc",
        "db.team.svc.cluster.local",
        "db.corp.internal",
    ] {
        let page = page_at(name);
        assert_status(&client, "POST /v3/kv/put", &page, 200);
        assert_status(&client, "GET /v2/keys/", &page, 200);
        assert_status(
            &client,
            "GET /v3/watch",
            &format!("{handshake}|{page}"),
            101,
        );

        let foreign = format!("Origin: http://{name}:1");
        assert_status(&client, "POST /v3/kv/put", &foreign, 403);
    }

    // A Service's name with only its namespace looks like a public name.
    let page = page_at("db.team");
    assert_status(
        &client,
        "GET /v3/watch",
        &format!("{WEBSOCKET}|{page}"),
        101,
    );
    assert_status(
        &client,
        "GET /v3/watch",
        &format!("{handshake}|{page}"),
        421,
    );
}

#[test]
fn a_console_call_may_come_through_a_proxy_that_changes_host() {
    let _permit = scheduler::shared();
    if !only_for_reeve("a_console_call_may_come_through_a_proxy_that_changes_host") {
        return;
    }
    let launch = Launch::under_test().argument("--enable-v2");
    let server = launch
        .environment("ETCD_BROWSER_HOSTS", "listed.example")
        .start();
    let (client, call) = (server.endpoint(), "POST /console/api/v3/kv/range");

    for (headers, status) in [
        ("Origin: http://192.0.2.1:8", 200),
        ("Origin: http://listed.example", 200),
        ("Origin: https://proxy.example", 200),
        ("Host: proxy|Origin: http://proxy:8", 200),
        (REBOUND, 421),
        ("Host: page.example|Origin: http://proxy:8", 421),
        ("Origin: http://page.example:8", 421),
        ("Origin: null", 403),
    ] {
        assert_status(&client, call, &format!("{GUARD}|{headers}"), status);
    }

    let origin = "Origin: http://192.0.2.1:8";
    assert_status(&client, call, origin, 403);
    for request in [
        "OPTIONS /console/api/settings",
        "POST /v3/kv/put",
        "POST /v2/keys/a",
    ] {
        let text = assert_status(&client, request, &format!("{GUARD}|{origin}"), 403);
        assert!(text.contains("--cors"), "{text}");
    }
}

#[test]
fn flags_and_authentication_allow_more() {
    let _permit = scheduler::shared();
    if !only_for_reeve("flags_and_authentication_allow_more") {
        return;
    }
    for flags in [
        [
            "--cors=https://page.example:443",
            "--host-whitelist=page.example",
        ],
        ["--cors=*", "--host-whitelist=*"],
    ] {
        let server = Launch::under_test().arguments(&flags).start();
        for headers in [FOREIGN, REBOUND, ""] {
            assert_status(&server.endpoint(), "POST /v3/kv/put", headers, 200);
        }
    }

    let launch = Launch::under_test().environment("REEVE_ROOT_PASSWORD", "secret");
    let server = launch.argument("--bcrypt-cost=4").start();
    assert_status(&server.endpoint(), "GET /console/", REBOUND_GET, 200);
    let proxied = format!("{GUARD}|Origin: http://proxy.example");
    assert_status(
        &server.endpoint(),
        "POST /console/api/settings",
        &proxied,
        200,
    );
    assert_status(
        &server.endpoint(),
        "POST /v3/auth/authenticate",
        FOREIGN,
        403,
    );
}

#[test]
fn a_name_for_browsers_restricts_no_other_client() {
    let _permit = scheduler::shared();
    if !only_for_reeve("a_name_for_browsers_restricts_no_other_client") {
        return;
    }
    let launch = Launch::under_test().argument("--browser-hosts=page.example");
    let server = launch.start();
    let client = server.endpoint();

    assert_status(&client, "POST /v3/kv/put", REBOUND, 200);
    for request in ["POST /v3/kv/put", "GET /metrics", "GET /health"] {
        assert_status(&client, request, "Host: other.example", 200);
    }
    assert_status(&client, "POST /v3/kv/put", &page_at("other.example"), 421);
}

#[test]
fn a_whitelist_applies_to_every_client_name_and_path() {
    let _permit = scheduler::shared();
    if !only_for_reeve("a_whitelist_applies_to_every_client_name_and_path") {
        return;
    }
    let flags = ["--host-whitelist=a.example", "--browser-hosts=b.example"];
    let server = Launch::under_test().arguments(&flags).start();
    let client = server.endpoint();

    for request in ["POST /v3/kv/put", "GET /metrics", "GET /health"] {
        assert_status(&client, request, "Host: a.example", 200);
        for name in ["b.example", "unlisted", "db.team.svc"] {
            let text = assert_status(&client, request, &format!("Host: {name}"), 421);
            assert!(text.contains("--host-whitelist"), "{text}");
        }
    }
}

#[test]
fn a_refusal_is_short_text_and_is_logged_once() {
    let _permit = scheduler::shared();
    if !only_for_reeve("a_refusal_is_short_text_and_is_logged_once") {
        return;
    }
    let mut server = Launch::under_test().start();
    let (client, peer) = (
        server.endpoint(),
        format!("127.0.0.1:{}", server.peer_port()),
    );

    for _ in 0..5 {
        assert_status(&client, "POST /v3/kv/put", FOREIGN, 403);
        assert_status(&client, "GET /console/", REBOUND_GET, 421);
        assert_status(&client, "POST /v3/kv/put", "Host: served.example", 200);
    }
    let long = "a.".repeat(1000);
    for header in [format!("Origin: http://{long}"), format!("Host: {long}")] {
        let headers = [&header, "User-Agent: Mozilla/5.0"];
        let response = Http::connect(&client).request("GET", "/console/", &headers, "");
        assert_eq!(
            response.header("content-type"),
            Some("text/plain; charset=utf-8")
        );
        assert!(
            response.status > 400 && response.body.len() < 500,
            "{response:?}"
        );
    }

    // The log is written in order, so this line comes last.
    assert_status(&peer, "GET /members", REBOUND_GET, 401);
    wait_until!(
        Duration::from_secs(60),
        server.printed().contains("does not serve web browsers"),
        "the last refusal is not logged"
    );
    let log = server.printed();
    assert_eq!(log.matches("refused an HTTP request").count(), 5, "{log}");
    assert!(
        log.contains("page.example") && log.contains("Mozilla/5.0"),
        "{log}"
    );
}

#[test]
fn the_grpc_proxy_refuses_foreign_pages() {
    let _permit = scheduler::shared();
    if !only_for_reeve("the_grpc_proxy_refuses_foreign_pages") {
        return;
    }
    let (server, address) = (
        Launch::under_test().start(),
        format!("127.0.0.1:{}", ports::free()),
    );
    let mut command = Command::new(under_test());
    command.args(["grpc-proxy", "start", "--host-whitelist=listed.example"]);
    command.args(["--listen-addr", &address, "--endpoints", &server.endpoint()]);
    let proxy = Running::start(&mut command);
    proxy.wait_for_log("started gRPC proxy");

    for (headers, status) in [(FOREIGN, 403), (REBOUND, 421)] {
        let headers = format!("{headers}|Content-Type: application/grpc");
        assert_status(&address, "POST /etcdserverpb.KV/Put", &headers, status);
    }
    proxy.wait_for_log("to --cors");
    proxy.wait_for_log("to --browser-hosts");

    for request in ["GET /metrics", "GET /proxy/metrics"] {
        assert_status(&address, request, REBOUND_GET, 200);
    }
    for name in ["listed.example", "db", "db.team.svc"] {
        assert_status(&address, "GET /unknown", &page_at(name), 404);
    }
    assert_status(&address, "GET /unknown", "Host: any.example", 404);
}
