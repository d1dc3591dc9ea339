//! Limits, bad input, and the interaction with the v3 store.

use crate::client::{Client, base64, eventually, index, json};
use crate::servers;
use reeve_testing::server::Launch;
use serde_json::json;

#[test]
fn the_api_is_off_by_default() {
    let server = Launch::under_test().start();
    for path in ["/v2/keys/", "/v2/members", "/v2/machines", "/v2/stats/self"] {
        let response = Client::new(&server).request("GET", path, "");
        assert_eq!(
            (response.status, &*response.body),
            (404, "404 page not found\n")
        );
    }
}

#[test]
fn oversized_and_malformed_requests_are_refused() {
    let server = servers::reeve().argument("--max-request-bytes=400000");
    let server = server.argument("--enable-grpc-gateway=false").start();
    let mut client = Client::new(&server);
    for (largest, too_large) in [
        ("/d".repeat(60), "/d".repeat(61)),
        (format!("/{:k<4095}", ""), format!("/{:k<4096}", "")),
    ] {
        client.ok("PUT", &largest, "value=x");
        assert_eq!(client.error("PUT", &too_large, "value=x"), 209);
    }
    client.ok("PUT", "/key", "ttl=4294967295");
    assert_eq!(client.error("PUT", "/key", "ttl=4294967296"), 202);
    assert_eq!(client.error("PUT", "/%FF", "value=x"), 209);
    assert_eq!(client.keys("GET", "/%zz", "").status, 400);
    assert_eq!(client.keys("GET", "/%2E%2E/../x", "").status, 307);
    assert_eq!(client.request("GET", "/v2/keysx", "").status, 404);

    let value = |bytes: usize| format!("value={}", "%20".repeat(bytes));
    client.ok("PUT", "/large", &value(399_000));
    assert_eq!(client.error("PUT", "/large", &value(400_001)), 209);
    assert_eq!(client.error("PUT", "/large", &value(430_000)), 210);
    let stored = Client::new(&server).ok("GET", "/large", "");
    assert_eq!(stored["node"]["value"], " ".repeat(399_000));
}

#[test]
fn listings_span_pages_and_skip_subtrees() {
    let server = servers::reeve().argument("--unsafe-no-fsync").start();
    let mut client = Client::new(&server);
    for number in 0..60 {
        for directory in ["/top", "/top/_hidden", "/top/m", "/top/m-n/deep"] {
            let value = format!("value={}", "v".repeat(2000));
            client.ok("PUT", &format!("{directory}/k{number}"), &value);
        }
    }
    client.ok("PUT", "/top/z", "value=x");
    let mut count = |query| {
        client
            .keys("GET", query, "")
            .body
            .matches("\"key\"")
            .count()
    };
    assert_eq!(count("/top"), 1 + 60 + 3);
    assert_eq!(count("/top?recursive=true"), 1 + 3 * 60 + 4);
    assert_eq!(count("/top/_hidden"), 1 + 60);
}

#[test]
fn a_wait_for_compacted_history_gets_error_401() {
    let server = servers::reeve().start();
    let mut client = Client::new(&server);
    let indexes =
        ["a", "b", "c"].map(|value| index(&client.keys("PUT", "/key", &format!("value={value}"))));
    let [_, compacted, kept] = indexes;
    client.v3("kv/compaction", json!({"revision": compacted}));
    let response = client.keys("GET", &format!("/key?wait=true&waitIndex={compacted}"), "");
    let cause = format!("the requested history has been cleared [{kept}/{compacted}]");
    assert_eq!((response.status, index(&response)), (400, kept));
    assert_eq!(json(&response)["errorCode"], 401);
    assert_eq!(json(&response)["cause"], cause);
    let mut waiter = client.wait("/key", &format!("waitIndex={kept}"));
    assert_eq!(waiter.next().unwrap()["prevNode"]["value"], "b");

    // A waiter is released when its client disconnects.
    let mut client = Client::new(&server);
    let mut waiters = || json(&client.request("GET", "/v2/stats/store", ""))["watchers"].clone();
    let future = Client::new(&server).wait("/key", "waitIndex=18446744073709551615");
    eventually("one waiter is left", || waiters() == 1);
    drop(future);
    eventually("no waiter is left", || waiters() == 0);
}

#[test]
fn v3_keys_are_separate_and_foreign_values_do_no_harm() {
    let server = servers::reeve().start();
    let mut client = Client::new(&server);
    for key in ["/v3", "/_etcd/v2/not-a-path", "/_etcd/v2/raw/"] {
        client.v3(
            "kv/put",
            json!({"key": base64(key), "value": base64("text")}),
        );
    }
    let root = client.ok("GET", "/", "");
    assert_eq!(root["node"]["nodes"].as_array().unwrap().len(), 1);
    assert_eq!(
        client.ok("PUT", "/raw", "value=x")["prevNode"]["value"],
        "text"
    );

    // Create a key with the name that the next in-order key would get.
    let next = index(&client.keys("GET", "/", "")) + 2;
    client.ok("PUT", &format!("/queue/{next:020}"), "value=x");
    assert_eq!(client.error("POST", "/queue", "value=y"), 105);
}

#[test]
fn the_quota_stops_writes_but_not_deletions() {
    let server = servers::reeve()
        .argument("--quota-backend-bytes=500000")
        .argument("--compress-values=false")
        .start();
    let mut client = Client::new(&server);
    let value = format!("value={}&ttl=1000", "v".repeat(100_000));
    client.ok("PUT", "/first", &value);
    eventually("the quota is exceeded", || {
        client
            .keys("POST", "/fill", &value)
            .body
            .contains("space exceeded")
    });
    client.ok("DELETE", "/first", "");
}

#[test]
fn old_values_never_fill_the_quota() {
    let server =
        servers::reeve().arguments(&["--quota-backend-bytes=4000000", "--compress-values=false"]);
    let server = server.start();
    let mut client = Client::new(&server);
    for (bytes, writes) in [(10_000, 1200), (200_000, 60)] {
        let value = format!("value={}", "v".repeat(bytes));
        for _ in 0..writes {
            client.ok("PUT", "/key", &value);
        }
    }
    // The latest event is still there, and a watch from the start is told that it has missed some.
    let last = client.ok("PUT", "/key", "value=last")["node"]["modifiedIndex"].take();
    let event = client.ok("GET", &format!("/key?wait=true&waitIndex={last}"), "");
    assert_eq!(event["node"]["value"], "last");
    assert_eq!(client.error("GET", "/key?wait=true&waitIndex=2", ""), 401);
}

#[test]
fn history_that_fits_is_kept_next_to_much_current_data() {
    let flags = ["--quota-backend-bytes=16000000", "--compress-values=false"];
    let mut server = servers::reeve().arguments(&flags).start();
    let mut client = Client::new(&server);
    let first = client.ok("PUT", "/key", "value=first")["node"]["modifiedIndex"].take();
    let value = format!("value={}", "v".repeat(200_000));
    for number in 0..66 {
        client.ok("PUT", &format!("/large{number}"), &value);
    }
    let assert_kept = |mut client: Client| {
        client.ok("PUT", "/key", "value=later");
        let event = client.ok("GET", &format!("/key?wait=true&waitIndex={first}"), "");
        assert_eq!(event["node"]["value"], "first");
    };
    assert_kept(client);
    server.terminate();
    server.restart();
    assert_kept(Client::new(&server));
}
