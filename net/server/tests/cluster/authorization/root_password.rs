//! A member with a root password serves no client before authentication is enabled.

use super::{PASSWORD, call, log_in};
use crate::members::Plan;
use reeve_api::etcdserverpb::{self as pb, auth_methods};
use reeve_testing::grpc::Client;
use reeve_testing::http1::Http;
use reeve_testing::programs::only_for_reeve;
use reeve_testing::server::{Launch, Server};
use reeve_testing::{ports, run, scheduler};
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

const VARIABLE: &str = "REEVE_ROOT_PASSWORD";
const TIMEOUT: Duration = Duration::from_secs(120);

fn with_password(launch: Launch, password: &str) -> Launch {
    let launch = launch.argument("--bcrypt-cost=4");
    launch.environment(VARIABLE, password)
}

fn wait_until(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !holds() {
        assert!(Instant::now() < deadline, "timed out waiting until {what}");
        thread::sleep(Duration::from_millis(2));
    }
}

/// Sends an anonymous put as soon as the port is bound, which is before the member serves. Returns the response's body.
fn put_early(port: u16) -> JoinHandle<String> {
    thread::spawn(move || {
        let endpoint = format!("127.0.0.1:{port}");
        wait_until("the port is bound", || {
            TcpStream::connect(&endpoint).is_ok()
        });
        let mut http = Http::connect(&endpoint);
        http.set_timeout(TIMEOUT);
        http.request("POST", "/v3/kv/put", &[], r#"{"key":"YQ=="}"#)
            .body
    })
}

fn assert_only_root_is_served(server: &Server) {
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        let status = client.get(b"a").await.expect_err("the server is open");
        assert_eq!(status.message(), "etcdserver: user name is empty");
        let token = log_in(&mut client, "root").await;
        let response = client.with("token", token).get(b"a").await;
        assert_eq!(response.expect("get failed").count, 0);
    });
    assert!(!server.stderr.lines_so_far().concat().contains(PASSWORD));
}

#[test]
fn no_member_of_a_new_cluster_serves_an_anonymous_client() {
    let _permit = scheduler::shared();
    if !only_for_reeve("no_member_of_a_new_cluster_serves_an_anonymous_client") {
        return;
    }
    let member_ports = [(); 3].map(|()| (ports::free(), ports::free()));
    let puts = member_ports.map(|(client_port, _)| put_early(client_port));
    let plan = Plan::new(3).on_ports(&member_ports);
    let cluster = plan.start_with(|_, launch| with_password(launch, PASSWORD));
    for put in puts {
        let body = put.join().expect("the client panicked");
        assert!(body.contains("user name is empty"), "{body}");
    }
    cluster.members.iter().for_each(assert_only_root_is_served);
}

#[test]
fn a_member_is_not_ready_while_it_cannot_enable_authentication() {
    let _permit = scheduler::shared();
    if !only_for_reeve("a_member_is_not_ready_while_it_cannot_enable_authentication") {
        return;
    }
    // Users can be added only once all members have reported their release, and the third member never starts.
    let peer_ports = [(); 3].map(|()| ports::free());
    let url = |member: usize| format!("http://127.0.0.1:{}", peer_ports[member]);
    let initial_cluster = format!("m0={},m1={},m2={}", url(0), url(1), url(2));
    let metrics = [(); 2].map(|()| format!("127.0.0.1:{}", ports::free()));
    let mut members = [0, 1].map(|member| {
        let membership = reeve_testing::server::Membership {
            name: format!("m{member}"),
            peer_url: url(member),
            initial_cluster: initial_cluster.clone(),
        };
        with_password(Launch::under_test(), PASSWORD)
            .peer_port(peer_ports[member])
            .membership(membership)
            .argument(format!("--listen-metrics-urls=http://{}", metrics[member]))
            .spawn()
    });
    let has_published = |line: &String| line.contains("published local member");
    let log = &members[0].stderr;
    assert!(
        log.wait(TIMEOUT, |lines| lines.iter().any(has_published)),
        "timed out"
    );
    let probe = |path| Http::connect(&metrics[0]).request("GET", path, &[], "");
    assert_eq!(probe("/livez").status, 200);
    for path in ["/readyz", "/health"] {
        let body = probe(path).body;
        assert!(body.contains("authentication is not enabled yet"), "{body}");
    }
    // A client that is waiting in the listen queue is not served during shutdown either.
    let mut waiting = TcpStream::connect(members[0].endpoint()).expect("failed to connect");
    let request = b"GET /version HTTP/1.1\r\nHost: localhost\r\n\r\n";
    waiting.write_all(request).expect("failed to send");
    members[0].terminate();
    assert!(waiting.read_exact(&mut [0]).is_err());
}

#[test]
fn the_password_replaces_that_of_an_existing_root_only_while_authentication_is_disabled() {
    let _permit = scheduler::shared();
    if !only_for_reeve("the_password_replaces_that_of_an_existing_root") {
        return;
    }
    for no_password in [false, true] {
        let mut server = Launch::under_test().argument("--bcrypt-cost=4").start();
        run(async {
            let user = pb::AuthUserAddRequest {
                name: "root".to_owned(),
                password: "planted".to_owned(),
                options: Some(reeve_api::authpb::UserAddOptions { no_password }),
                ..Default::default()
            };
            let mut client = Client::connect(&server.endpoint()).await;
            let _: pb::AuthUserAddResponse = call(&mut client, auth_methods::USER_ADD, user).await;
        });
        for password in [PASSWORD, "changed"] {
            server.terminate();
            server = with_password(server.launch(), password).start();
            assert_only_root_is_served(&server);
        }
        let warns = |line: &String| line.contains("is not root's password");
        assert!(
            server.stderr.wait(TIMEOUT, |lines| lines.iter().any(warns)),
            "timed out"
        );
    }
}

#[test]
fn an_unusable_root_password_stops_the_server() {
    if !only_for_reeve("an_unusable_root_password_stops_the_server") {
        return;
    }
    let long = PASSWORD.repeat(13);
    for (name, value, error) in [
        (VARIABLE, "", "the root password is empty"),
        (VARIABLE, &long, "longer than 72 bytes"),
        ("REEVE_ROOT_PASSWORD_FILE", "/dev/null", "is empty"),
        ("REEVE_ROOT_PASSWORD_FILE", "/dev/zero", "longer than"),
        ("REEVE_ROOT_PASSWORD_FILE", "/nonexistent", "cannot read"),
    ] {
        let launch = Launch::under_test().environment(name, value);
        let exit = launch.run_until_exit();
        assert_eq!(exit.code, Some(1), "{}", exit.stderr);
        assert!(exit.stderr.contains(error), "{}", exit.stderr);
        assert!(!exit.stderr.contains(PASSWORD), "{}", exit.stderr);
    }
}

#[test]
fn an_ignored_root_password_is_refused_only_while_authentication_is_disabled() {
    let _permit = scheduler::shared();
    if !only_for_reeve("an_ignored_root_password") {
        return;
    }
    let assert_refused = |launch: &Launch| {
        for suffix in ["", "_FILE"] {
            let variable = format!("ETCD_ROOT_PASSWORD{suffix}");
            let exit = launch
                .clone()
                .environment(&variable, PASSWORD)
                .run_until_exit();
            assert_eq!(exit.code, Some(1), "{}", exit.stderr);
            assert!(
                exit.stderr.contains(&format!("{VARIABLE}{suffix} ")),
                "{}",
                exit.stderr
            );
            assert!(!exit.stderr.contains(PASSWORD) && !exit.stderr.contains("ready to serve"));
        }
    };
    let launch = Launch::under_test();
    assert_refused(&launch);
    assert!(!launch.folder().join("member").exists());

    launch.clone().start().kill();
    assert_refused(&launch);

    // After a crash, only the WAL shows that authentication is enabled.
    with_password(launch.clone(), PASSWORD).start().kill();
    assert_only_root_is_served(&launch.environment("ETCD_ROOT_PASSWORD", PASSWORD).start());
}
