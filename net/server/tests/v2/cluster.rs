//! Concurrent clients on different members, failover, and the members API.

use crate::client::{Client, assert_no_timeout, eventually, index, json};
use crate::servers::{self, cluster, reeve};
use reeve_testing::server::{Launch, Server};
use serde_json::Value;
use std::collections::BTreeMap;

const CLIENTS: usize = 6;
const ROUNDS: usize = 15;

/// A long election timeout keeps a busy machine from causing requests with unknown outcomes.
fn stable_cluster() -> Vec<Server> {
    let launch = |_| reeve().argument("--election-timeout=3000");
    cluster((0..3).map(launch).collect())
}

/// Runs clients concurrently, spread over the members.
fn concurrently<T: Send>(
    members: &[Server],
    work: impl Fn(usize, &mut Client) -> Vec<T> + Sync,
) -> Vec<T> {
    std::thread::scope(|scope| {
        let start = |number: usize| {
            let (mut client, work) = (Client::new(&members[number % members.len()]), &work);
            scope.spawn(move || work(number, &mut client))
        };
        let threads: Vec<_> = (0..CLIENTS).map(start).collect();
        let results = threads.into_iter().map(|thread| thread.join().unwrap());
        results.flatten().collect()
    })
}

fn modified_index(node: &Value) -> u64 {
    node["modifiedIndex"].as_u64().unwrap()
}

#[test]
fn concurrent_writes_are_atomic_and_linearizable() {
    let members = stable_cluster();
    no_increment_is_lost(&members);
    in_order_keys_are_named_in_commit_order(&members);
    responses_follow_one_serial_history(&members);
}

fn no_increment_is_lost(members: &[Server]) {
    Client::new(&members[0]).ok("PUT", "/counter", "value=0");
    let mut values = concurrently(members, |number, client| {
        let mut values = Vec::new();
        while values.len() < ROUNDS {
            let node = client.ok("GET", "/counter?quorum=true", "")["node"].clone();
            let old: usize = node["value"].as_str().unwrap().parse().unwrap();
            // A quorum read sees this client's last write.
            assert!(values.last().is_none_or(|last| *last <= old));
            let conditions = [
                format!("prevValue={old}"),
                format!("prevIndex={}", modified_index(&node)),
            ];
            let form = format!("value={}&{}", old + 1, conditions[number % 2]);
            let response = client.keys("PUT", "/counter", &form);
            assert_no_timeout(&response);
            match response.status {
                200 => values.push(old + 1),
                status => assert_eq!(status, 412),
            }
        }
        values
    });
    values.sort_unstable();
    assert_eq!(values, (1..=CLIENTS * ROUNDS).collect::<Vec<_>>());
}

fn in_order_keys_are_named_in_commit_order(members: &[Server]) {
    let mut nodes = concurrently(members, |_, client| {
        let post = |_| client.ok("POST", "/queue", "value=x")["node"].clone();
        (0..ROUNDS).map(post).collect()
    });
    nodes.sort_by_key(modified_index);
    let listing = Client::new(&members[1]).ok("GET", "/queue?quorum=true&sorted=true", "");
    assert_eq!(listing["node"]["nodes"], Value::from(nodes));
}

/// Races directory deletions against writes inside them, and replays the responses in index order against a model.
fn responses_follow_one_serial_history(members: &[Server]) {
    const REQUESTS: [(&str, &str); 7] = [
        ("PUT", "/race/dir/key?prevExist=false"),
        ("DELETE", "/race/dir?dir=true"),
        ("PUT", "/race/dir"),
        ("PUT", "/race/dir/key"),
        ("DELETE", "/race/dir/key?prevValue=x"),
        ("GET", "/race/dir/key?quorum=true"),
        ("DELETE", "/race/dir?recursive=true"),
    ];
    let latest = std::sync::atomic::AtomicU64::new(0);
    let ordering = std::sync::atomic::Ordering::SeqCst;
    let mut history = concurrently(members, |number, client| {
        let request = |round: usize| {
            let (method, key) = REQUESTS[(round * (number + 1)) % REQUESTS.len()];
            let completed_before = latest.load(ordering);
            let response = client.keys(method, key, "value=x");
            assert_no_timeout(&response);
            assert!(index(&response) >= completed_before, "stale: {response:?}");
            latest.fetch_max(index(&response), ordering);
            let is_read = method == "GET" || response.status >= 300;
            (index(&response), is_read, method, key, response.status)
        };
        (0..4 * ROUNDS).map(request).collect()
    });
    history.sort_unstable();
    let mut writes = BTreeMap::new();
    let mut state = "missing";
    for (index, is_read, method, key, status) in history {
        let request = REQUESTS.iter().position(|known| *known == (method, key));
        let (expected, next) = match (request.unwrap(), state) {
            (0 | 3 | 4 | 5, "file") => (400, state),
            (0, "full") => (412, state),
            (3, "full") => (200, state),
            (0 | 3, _) => (201, "full"),
            (1 | 6, "missing") | (4 | 5, "missing" | "empty") => (404, state),
            (1, "full") | (2, "full" | "empty") => (403, state),
            (1 | 6, _) => (200, "missing"),
            (2, "missing") => (201, "file"),
            (4, _) => (200, "empty"),
            _ => (200, state),
        };
        assert_eq!(status, expected, "{method} {key} on {state} at {index}");
        assert!(is_read || writes.insert(index, key).is_none());
        state = next;
    }
}

fn is_leader(server: &Server) -> bool {
    json(&Client::new(server).request("GET", "/v2/stats/self", ""))["state"] == "StateLeader"
}

#[test]
fn keys_expire_after_the_leader_has_failed() {
    let mut members = cluster(vec![reeve(), reeve(), reeve()]);
    let mut leader = None;
    eventually("there is a leader", || {
        leader = members.iter().position(is_leader);
        leader.is_some()
    });
    let mut leader = members.remove(leader.unwrap());
    let created = Client::new(&members[0]).ok("PUT", "/lock", "value=x&ttl=2");
    leader.kill();
    let query = format!("waitIndex={}", modified_index(&created["node"]) + 1);
    for member in &members {
        let mut waiter = Client::new(member).wait("/lock", &query);
        assert_eq!(waiter.next_summary(), "expire /lock");
    }
}

#[test]
fn keys_expire_when_the_leader_does_not_serve_v2() {
    let members = cluster(vec![reeve(), Launch::under_test()]);
    let list = json(&Client::new(&members[0]).request("GET", "/v2/members", ""));
    let mut listed = list["members"].as_array().unwrap().iter();
    let other = listed
        .find(|member| member["peerURLs"][0] == members[1].launch().cluster_config().peer_url);
    let other = u64::from_str_radix(other.unwrap()["id"].as_str().unwrap(), 16).unwrap();
    let mut client = Client::new(&members[0]);
    eventually("the other member is the leader", || {
        let transfer = format!(r#"{{"targetID":"{other}"}}"#);
        client.request("POST", "/v3/maintenance/transfer-leadership", &transfer);
        client.request("GET", "/v2/stats/leader", "").status == 403
    });
    client.ok("PUT", "/key", "value=x&ttl=1");
    eventually("the key expires", || {
        client.keys("GET", "/key", "").status == 404
    });
}

/// The statuses and the JSON field names of the responses.
fn members_and_stats(launches: Vec<Launch>) -> Vec<String> {
    // An election would fail the requests in flight.
    let stable = |launch: Launch| launch.argument("--election-timeout=3000");
    let members = cluster(launches.into_iter().map(stable).collect());
    let mut client = Client::new(&members[0]);
    let mut urls: Vec<_> = members
        .iter()
        .map(|member| format!("http://{}", member.endpoint()))
        .collect();
    urls.sort();
    eventually("all client URLs are published", || {
        client.request("GET", "/v2/machines", "").body == urls.join(", ")
    });
    let body = || {
        format!(
            r#"{{"peerURLs":["http://127.0.0.1:{}"]}}"#,
            reeve_testing::ports::free()
        )
    };
    let (first, second) = (body(), body());
    let added = client.request("POST", "/v2/members", &first);
    let path = format!("/v2/members/{}", json(&added)["id"].as_str().unwrap());
    let requests = [
        ("POST", "/v2/members", &*first),
        ("POST", "/v2/members", "peerURLs=x"),
        ("POST", "/v2/members", "{}"),
        ("POST", "/v2/members", r#"{"peerURLs":["x"]}"#),
        ("PUT", &path, &second),
        ("GET", &path, ""),
        ("DELETE", &path, ""),
        ("DELETE", "/v2/members/1", ""),
        ("DELETE", "/v2/members/zz", ""),
        ("DELETE", "/v2/members", ""),
        ("GET", "/v2/members", ""),
        ("GET", "/v2/members/leader", ""),
        ("GET", "/v2/stats/store", ""),
        ("POST", "/v2/stats/self", ""),
        ("POST", "/v2/machines", ""),
    ];
    let responses = requests.map(|(method, path, body)| {
        // etcd 3.4 responds to a member change before Raft marks it as applied, and drops further changes until then. A quorum read
        // is a later Raft entry, so it waits for that.
        client.ok("GET", "/?quorum=true", "");
        client.request(method, path, body)
    });
    let describe = |response: &reeve_testing::http1::HttpResponse| {
        let body: Value = serde_json::from_str(&response.body).unwrap_or_default();
        let fields = body
            .as_object()
            .map(|fields| fields.keys().collect::<Vec<_>>());
        format!(
            "{} {:?} {fields:?}",
            response.status,
            response.header("allow")
        )
    };
    [added].iter().chain(&responses).map(describe).collect()
}

#[test]
fn members_and_stats_respond_as_in_etcd() {
    let lenient = |launch: Launch| launch.argument("--strict-reconfig-check=false");
    let etcd = [servers::etcd(), servers::etcd()].map(|etcd| etcd.map(lenient));
    let Some(etcd) = etcd.into_iter().collect() else {
        return;
    };
    let actual = members_and_stats(vec![lenient(reeve()), lenient(reeve())]);
    assert_eq!(actual, members_and_stats(etcd));
}
