//! What a limit holds back, and what it never does.

use super::{Site, list_request, watch_over_websocket, watch_request};
use crate::servers::{TIMEOUT, run_command};
use prost::Message as _;
use reeve_api::etcdserverpb::{self as pb, lease_methods};
use reeve_api::health::health_methods;
use reeve_testing::command::{Running, isolated};
use reeve_testing::grpc::Client;
use reeve_testing::http1::Http;
use reeve_testing::watch::WatchStream;
use reeve_testing::{ports, programs, wait_until};
use serde_json::json;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use tonic::Code;

/// Renews a lease on a new stream, and returns its TTL.
async fn renew(mut client: Client, id: i64) -> i64 {
    let request = pb::LeaseKeepAliveRequest { id }.encode_to_vec().into();
    let stream = client.stream_raw(lease_methods::LEASE_KEEP_ALIVE, tokio_stream::once(request));
    let response = stream.await.unwrap().message().await.unwrap().unwrap();
    pb::LeaseKeepAliveResponse::decode(response).unwrap().ttl
}

#[test]
fn renewals_logins_health_checks_and_the_operator_pass_a_full_queue() {
    let site = Site::start(1, &["--max-concurrent-streams=20"]).with_users(&["app"]);
    let mut client = site.connect(0, "app");
    let grant = pb::LeaseGrantRequest {
        id: 0xabc,
        ttl: 600,
    }
    .encode_to_vec();
    let granted = client.call_raw(lease_methods::LEASE_GRANT, grant.into());
    site.runtime.block_on(granted).unwrap();

    site.ctl("client limit --address=127.0.0.1 --requests=0");
    let (path, request) = list_request("/a/");
    site.repeat(&client, 10, path, request);
    site.await_waiting(10);
    let refused = site.put(&client, "/refused").unwrap_err();
    assert_eq!(refused.code(), Code::Unavailable);
    assert!(
        refused
            .message()
            .contains("address 127.0.0.1 is limited to 0 requests/s"),
        "{refused}"
    );

    let token = site.token(0, "app");
    let renewal = renew(site.anonymous(0).with("token", token), 0xabc);
    assert_eq!(site.runtime.block_on(renewal), 600);
    assert_eq!(site.runtime.block_on(renew(client.clone(), 0xabc)), 600);
    let check = client.call_raw(health_methods::CHECK, Default::default());
    site.runtime.block_on(check).unwrap();
    site.ctl("endpoint health");
    site.runtime
        .block_on(client.get(b"/registry/health"))
        .unwrap();
    site.runtime
        .block_on(client.get(b"/app/wealth"))
        .unwrap_err();
    assert_eq!(site.http(0).request("GET", "/health", &[], "").status, 200);

    // Both renewers are remembered, although the first has disconnected.
    let renewers = site.json("client list --interval=100ms --lease=abc")["connections"].clone();
    assert_eq!(
        [&renewers[0]["users"][0], &renewers[1]["users"][0]],
        ["app", "app"]
    );
    assert_eq!(
        site.json("client list --interval=100ms --lease=abd")["connections"],
        json!([])
    );
    let shown = site.ctl("client show --name=app");
    assert!(shown.contains("0000000000000abc  600s"), "{shown}");

    site.ctl("client close --name=app --yes");
    site.await_waiting(0);
    site.ctl("client unlimit --all");
    assert!(
        site.ctl("lease timetolive abc")
            .contains("granted with TTL(600s)")
    );
    assert_eq!(site.ctl("get /refused"), "");
}

#[test]
fn a_request_fails_unexecuted_at_its_deadline_and_a_limit_ends_by_itself() {
    let site = Site::start(1, &[]).with_users(&["app", "other"]);
    site.ctl("client limit --name=app --requests=0");
    site.put(&site.connect(0, "other"), "/b").unwrap();

    let token = site.token(0, "app");
    let headers = [&*format!("Authorization: {token}"), "Grpc-Timeout: 2S"];
    let over_http = || {
        let response = site
            .http(0)
            .request("POST", "/v3/kv/put", &headers, r#"{"key":"L2E="}"#);
        response.body
    };
    let over_grpc = || {
        let put =
            site.members[0].command(&["--user=app:pw", "--command-timeout=2s", "put", "/a", "1"]);
        run_command(put, b"").stderr
    };
    // A stall of the host can use up the margin before the deadline.
    let names_limit = |text: String| text.contains("is limited to 0 requests/s");
    wait_until!(TIMEOUT, names_limit(over_http()), "{}", over_http());
    wait_until!(TIMEOUT, names_limit(over_grpc()), "{}", over_grpc());
    assert!(site.json("client limits")["limits"][0]["refused"].as_u64() >= Some(2));

    let mut socket = site.http(0);
    watch_over_websocket(&mut socket, &token, r#"{"create_request":{"key":"L2E="}}"#);
    site.await_waiting(1);
    assert_eq!(
        site.members[0]
            .process
            .metric("etcd_debugging_mvcc_watcher_total"),
        0
    );

    site.ctl("client limit --name=app --requests=0 --for=1s");
    site.await_log(0, &["client limit expired"]);
    site.first_connection("client list --interval=100ms --watching=/a", |first| {
        first["user_agent"] == "socket"
    });
    assert_eq!(site.ctl("get /a"), "");
}

#[test]
fn a_limit_on_bytes_paces_responses_and_the_events_of_open_watches() {
    let site = Site::start(1, &[]).with_users(&["app", "writer"]);
    let (mut client, writer) = (site.connect(0, "app"), site.connect(0, "writer"));
    let mut watch = site
        .runtime
        .block_on(WatchStream::begin(&mut client, watch_request("/big/")));

    site.ctl("client limit --name=app --bytes=0");
    site.fill(&writer, "/big/", 2);
    site.first_connection("client list --interval=100ms --sort=lag", |first| {
        first["lag"] == 2
    });

    // A client that does not read is reported after 3 s. This one is not to blame.
    std::thread::sleep(Duration::from_secs(4));
    let member = &site.members[0].process;
    assert_eq!(member.metric("reeve_lagging_watch_streams"), 0);

    let started_at = Instant::now();
    site.ctl("client limit --name=app --bytes=400kB");
    let mut events = 0;
    while events < 2 {
        events += site.runtime.block_on(watch.next()).response.events.len();
    }
    let (path, request) = list_request("/big/");
    let lists = site.repeat(&client, 10, path, request);
    wait_until!(TIMEOUT, lists.load(Relaxed) >= 4, "the client was stopped");
    let (count, seconds) = (lists.load(Relaxed), started_at.elapsed().as_secs_f64());
    assert!(
        count as f64 <= 2.0 + 2.0 * seconds,
        "{count} lists in {seconds} s"
    );
}

#[test]
fn a_limited_proxy_stays_healthy_and_doctor_does_not_take_it_for_a_cluster() {
    let site = Site::start(1, &[]);
    let address = format!("127.0.0.1:{}", ports::free());
    let mut command = isolated(programs::under_test());
    command.args(["grpc-proxy", "start", "--namespace=/app/"]);
    command.args([
        "--listen-addr",
        &address,
        "--advertise-client-url",
        &address,
    ]);
    command.args(["--endpoints", &site.members[0].process.endpoint()]);
    let proxy = Running::start(&mut command);
    proxy.wait_for_log("started gRPC proxy");

    site.members[0].ctl("client limit --address=127.0.0.1 --requests=0");
    let health = || Http::connect(&address).request("GET", "/health", &[], "");
    wait_until!(TIMEOUT, health().status == 200, "{}", health().body);

    let mut doctor = isolated(env!("CARGO_BIN_EXE_reevectl"));
    doctor.args(["--command-timeout=60s", "--endpoints", &address, "doctor"]);
    let output = run_command(doctor, b"");
    assert!(
        output.stdout.is_empty() && output.stderr.contains("is a gRPC proxy"),
        "{output:?}"
    );
}

#[test]
fn only_root_sees_and_controls_clients() {
    let site = Site::start(1, &[]);
    let early = site.members[0].run(&["client", "limit", "--name=app", "--requests=0"]);
    assert!(
        early.stderr.contains("authentication is disabled"),
        "{early:?}"
    );

    let site = site.with_users(&["app"]);
    let denied = site.members[0].run(&["--user=app:pw", "client", "list"]);
    assert!(
        denied.code == Some(1) && denied.stderr.contains("permission denied"),
        "{denied:?}"
    );
    let methods = reeve_api::schema::METHODS.iter().map(|method| method.path);
    let methods = Vec::from_iter(methods.filter(|path| path.starts_with("/clientspb.")));
    assert!(methods.len() > 1);
    for mut client in [site.connect(0, "app"), site.anonymous(0)] {
        for path in &methods {
            let refusal = site
                .runtime
                .block_on(client.call_raw(path, Default::default()));
            let refusal = refusal.unwrap_err();
            let reasons = [
                "etcdserver: permission denied",
                "etcdserver: user name is empty",
            ];
            assert!(reasons.contains(&refusal.message()), "{path}: {refusal}");
        }
    }

    // The peer port checks the credentials that another member's console passes on.
    let header = &site.json("member list")["header"];
    let path = format!("/members/clients/{}", header["member_id"]);
    let cluster = format!(
        "X-Etcd-Cluster-Id: {:x}",
        header["cluster_id"].as_u64().unwrap()
    );
    let peer = format!("127.0.0.1:{}", site.members[0].process.peer_port());
    let (root, app) = (site.token(0, "root"), site.token(0, "app"));
    for (method, field, value, status) in [
        ("Limits", "token", &*root, 200),
        ("Limits", "token", &*app, 412),
        ("Limits", "certificate_name", "root", 412),
        ("LiftLimit", "token", &*root, 412),
    ] {
        let body = json!({ "method": format!("/clientspb.Clients/{method}"), "request": "", field: value });
        let mut http = reeve_testing::http1::Http::connect(&peer);
        let (body, head) = (
            body.to_string(),
            format!("POST {path} HTTP/1.1\r\nHost: localhost\r\n{cluster}"),
        );
        http.send(format!("{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len()).as_bytes());
        assert_eq!(http.head().status, status, "{body}");
    }
}
