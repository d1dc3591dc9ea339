//! Expiry of v2 keys and directories that have a TTL.

use crate::client::{Client, eventually, index};
use crate::servers;
use reeve_testing::server::Server;

/// Keys get their short TTLs last, so the outcome does not depend on timing.
fn expire_keys(server: &Server) {
    let mut client = Client::new(server);
    client.ok("PUT", "/dir/sub/key", "value=x&ttl=1000");
    client.ok("PUT", "/key", "value=x&ttl=1000");
    client.ok("PUT", "/kept", "value=x&ttl=1000");
    let mut all = Client::new(server).wait("/", "recursive=true&stream=true");
    let mut child = Client::new(server).wait("/dir/sub/key", "");

    // Refreshing a TTL does not notify watchers.
    let refreshed = client.ok("PUT", "/key", "refresh=true&prevExist=true&ttl=1");
    let expired = all.next().unwrap();
    assert_eq!(expired["action"], "expire");
    assert_eq!(expired["node"]["key"], "/key");
    for field in ["value", "expiration", "modifiedIndex", "createdIndex"] {
        assert_eq!(expired["prevNode"][field], refreshed["node"][field]);
    }

    // A directory's TTL overrides the longer TTL of its descendant, and its expiry is one event.
    client.ok("PUT", "/dir", "dir=true&prevExist=true&ttl=1");
    assert_eq!(all.next_summary(), "update /dir");
    assert_eq!(all.next_summary(), "expire /dir");
    assert_eq!(child.next_summary(), "expire /dir");
    assert_eq!(client.error("GET", "/dir/sub/key", ""), 100);

    client.ok("PUT", "/zero", "value=x&ttl=0");
    assert_eq!(all.next_summary(), "set /zero");
    assert_eq!(all.next_summary(), "expire /zero");
    client.ok("DELETE", "/kept", "");
    assert_eq!(all.next_summary(), "delete /kept");
}

#[test]
fn keys_and_directories_expire_as_in_etcd() {
    expire_keys(&servers::reeve().start());
    if let Some(etcd) = servers::etcd() {
        expire_keys(&etcd.start());
    }
}

#[test]
fn ttls_survive_a_restart_and_each_expiry_has_its_own_index() {
    let mut server = servers::reeve().start();
    let mut client = Client::new(&server);
    let long = client.ok("PUT", "/long", "value=x&ttl=1000");
    let mut next = index(&client.keys("GET", "/", "")) + 1;
    for number in 0..40 {
        client.ok("PUT", &format!("/short/{number}"), "value=x&ttl=2");
    }
    server.kill();
    server.restart();
    let mut client = Client::new(&server);
    eventually("all short keys have expired", || {
        client.ok("GET", "/short", "")["node"]["nodes"].is_null()
    });
    let expiration = &client.ok("GET", "/long", "")["node"]["expiration"];
    assert_eq!(*expiration, long["node"]["expiration"]);
    let mut expired = 0;
    for _ in 0..80 {
        let query = format!("recursive=true&waitIndex={next}");
        let event = Client::new(&server).wait("/short", &query).next().unwrap();
        next = event["node"]["modifiedIndex"].as_u64().unwrap() + 1;
        expired += u32::from(event["action"] == "expire");
    }
    assert_eq!(expired, 40);
}

/// Zabbix's template for etcd reads both metrics.
#[test]
fn expired_keys_are_counted_in_the_metrics() {
    let server = servers::reeve().start();
    let mut client = Client::new(&server);
    client.ok("PUT", "/key", "value=x&ttl=0");
    eventually("the expiry is counted", || {
        let metrics = client.request("GET", "/metrics", "").body;
        assert!(metrics.contains("\netcd_debugging_mvcc_pending_events_total 0\n"));
        metrics.contains("\netcd_debugging_store_expires_total 1\n")
    });
}
