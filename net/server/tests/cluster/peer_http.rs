//! Compares the HTTP endpoints that etcd's tools use on the peer port. Status, content type and body must match etcd's exactly.

use crate::members::Plan;
use reeve_testing::etcdctl::Etcdctl;
use reeve_testing::http1::Http;
use reeve_testing::programs::{self, Oracle};
use reeve_testing::server::await_reported_versions;
use reeve_testing::{ports, scheduler};

/// The headers that are compared. The others, such as dates and lengths, vary or are derived.
const COMPARED_HEADERS: [&str; 4] = [
    "content-type",
    "x-etcd-cluster-id",
    "allow",
    "x-content-type-options",
];

/// Method, path and body of each request. `{SECOND}` is the id of the second member.
const REQUESTS: [(&str, &str, &str); 21] = [
    ("GET", "/members", ""),
    ("GET", "/members?linearizable=true", ""),
    ("POST", "/members", ""),
    ("GET", "/members/", ""),
    ("GET", "/members/nothing", ""),
    ("GET", "/version", ""),
    ("PUT", "/version", ""),
    ("GET", "/version/", ""),
    ("GET", "/downgrade/enabled", ""),
    ("POST", "/downgrade/enabled", ""),
    ("GET", "/members/hashkv", "{\"revision\":0}"),
    ("GET", "/members/hashkv", "{\"revision\":2}"),
    ("GET", "/members/hashkv", "{\"revision\":99}"),
    ("GET", "/members/hashkv", "nonsense"),
    ("POST", "/members/hashkv", "{\"revision\":0}"),
    ("POST", "/members/promote/{SECOND}", ""),
    ("POST", "/members/promote/123", ""),
    ("POST", "/members/promote/nonsense", ""),
    ("POST", "/members/promote/", ""),
    ("GET", "/members/promote/123", ""),
    ("GET", "/nothing", ""),
];

/// Sends a request. Returns the status, the compared headers and the body.
fn fetch(port: u16, (method, path, body): (&str, &str, &str)) -> String {
    let response = Http::connect(&format!("127.0.0.1:{port}")).request(method, path, &[], body);
    let headers = COMPARED_HEADERS.map(|name| response.header(name));
    format!("{} {headers:?}\n{}", response.status, response.body)
}

/// The responses from a cluster of one program, in which the first member is the leader and the second a follower.
fn responses(
    program: std::path::PathBuf,
    ports: &[(u16, u16)],
    oracle: &Oracle,
) -> Vec<(String, String)> {
    let mut cluster = Plan::new(ports.len())
        .program(program)
        .on_ports(ports)
        .stable_leader()
        .start();
    cluster.wait_for_etcd_versions();
    cluster.make_leader(0);
    let etcdctl = Etcdctl {
        program: oracle.etcdctl(),
        endpoint: cluster.endpoints()[0].clone(),
    };
    for value in ["one", "two"] {
        let words = ["put", "key", value].map(String::from);
        assert_eq!(etcdctl.request(&words).code, Some(0));
    }
    // Wait until the second member has applied the last write too.
    let words = ["get", "key"].map(String::from);
    let second_alone = Etcdctl {
        program: oracle.etcdctl(),
        endpoint: cluster.endpoints()[1].clone(),
    };
    assert_eq!(second_alone.request(&words).code, Some(0));
    let words = ["member", "list"].map(String::from);
    let list = String::from_utf8(etcdctl.request(&words).stdout).expect("invalid UTF-8");
    let line = list.lines().find(|line| line.contains(", m2,"));
    let second = line.and_then(|line| line.split(", ").next());
    let second =
        u64::from_str_radix(second.expect("invalid member ID"), 16).expect("invalid hex number");

    let mut responses = Vec::new();
    for (_, peer_port) in &ports[..2] {
        await_reported_versions(&format!("127.0.0.1:{peer_port}"));
        for (method, path, body) in REQUESTS {
            let path = path.replace("{SECOND}", &second.to_string());
            let role = if *peer_port == ports[0].1 {
                "leader"
            } else {
                "follower"
            };
            let label = format!("{role}: {method} {path} {body}");
            responses.push((label, fetch(*peer_port, (method, &path, body))));
        }
    }
    cluster.assert_all_running();
    responses
}

#[test]
fn peer_http_responses_match_etcd() {
    let test = "peer_http_responses_match_etcd";
    let _permit = scheduler::shared();
    let Some(oracle) = Oracle::find(test) else {
        return;
    };
    let ports: Vec<(u16, u16)> = (0..3).map(|_| (ports::free(), ports::free())).collect();
    let expected = responses(oracle.etcd(), &ports, &oracle);
    let actual = responses(programs::under_test(), &ports, &oracle);
    let pairs = expected.iter().zip(&actual);
    let differences: Vec<String> = pairs
        .filter(|(expected, actual)| expected != actual)
        .map(|((label, expected), (_, actual))| format!("{label}\n- {expected:?}\n+ {actual:?}"))
        .collect();
    assert!(
        differences.is_empty(),
        "{} responses differ (- etcd, + under test):\n{}",
        differences.len(),
        differences.join("\n")
    );
}
