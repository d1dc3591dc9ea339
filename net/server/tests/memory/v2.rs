//! Large directory listings and deletions in the v2 API.

use std::ops::Range;
use std::thread;
use std::time::Duration;

use super::fixture::{Fixture, scaled};
use reeve_testing::http1::{Http, HttpResponse};
use reeve_testing::run;

const RESULTS: &str = "reeve_client_memory_bytes{pool=\"results\"}";
const VALUE_BYTES: usize = 30_000;

fn connect(endpoint: &str) -> Http {
    let mut http = Http::connect(endpoint);
    http.set_timeout(Duration::from_secs(300));
    http
}

fn create_keys(endpoint: &str, numbers: Range<usize>) {
    let mut http = connect(endpoint);
    let headers = ["Content-Type: application/x-www-form-urlencoded"];
    let body = format!("value={}", "x".repeat(VALUE_BYTES));
    for number in numbers {
        let response = http.request("PUT", &format!("/v2/keys/dir/{number}"), &headers, &body);
        assert_eq!(response.status, 201, "{}", response.body);
    }
}

fn list(endpoint: &str) -> HttpResponse {
    connect(endpoint).request("GET", "/v2/keys/dir", &[], "")
}

#[test]
fn v2_listings_count_against_the_budget() {
    reeve_testing::tier::require!(Release);
    const KEYS: usize = 400;
    let mut fixture = Fixture::with_flags("v2 listings", &["--enable-v2"]);
    let endpoint = fixture.server.endpoint();
    create_keys(&endpoint, 0..KEYS);
    fixture.start_bystander(None);
    // Two unread listings fill the pool, so the other clients are served only if one of the two is cut off.
    let mut unread = [connect(&endpoint), connect(&endpoint)];
    for http in &mut unread {
        http.send(b"GET /v2/keys/dir HTTP/1.1\r\nHost: a\r\n\r\n");
        // On a slow host, the first may be cut off before the second is complete.
        fixture.wait_for_metric(RESULTS, |bytes| (12e6..25e6).contains(&bytes));
    }
    thread::scope(|scope| {
        for _ in 0..scaled(5).max(2) {
            scope.spawn(|| {
                let listing = serde_json::from_str::<serde_json::Value>(&list(&endpoint).body);
                let nodes = &listing.expect("invalid JSON")["node"]["nodes"];
                assert_eq!(nodes.as_array().map(Vec::len), Some(KEYS));
            });
        }
    });
    drop(unread);
    create_keys(&endpoint, KEYS..600);
    let refused = list(&endpoint);
    assert_eq!(refused.status, 400);
    assert!(refused.body.contains("listing is larger than 16 MiB"));
    fixture.wait_for_metric(RESULTS, |bytes| bytes == 0.0);
    fixture.finish();
}

fn start_watch(endpoint: &str, is_stream: bool) -> Http {
    let mut http = connect(endpoint);
    let target = format!("/v2/keys/dir?wait=true&recursive=true&stream={is_stream}");
    http.send(format!("GET {target} HTTP/1.1\r\nHost: a\r\n\r\n").as_bytes());
    assert_eq!(http.head().status, 200);
    http
}

fn next_event(watch: &mut Http) -> String {
    String::from_utf8(watch.chunk().expect("the watch has ended")).expect("invalid UTF-8")
}

#[test]
fn v2_watches_do_not_copy_a_deleted_directory() {
    let fixture = Fixture::with_flags("v2 watches", &["--enable-v2"]);
    let endpoint = fixture.server.endpoint();
    // The directory is larger than the `responses` pool, so the watches cannot share its events.
    create_keys(&endpoint, 0..1);
    run(async {
        let mut client = fixture.client().await;
        let value = vec![0; 100_000];
        for number in 1..360 {
            let key = format!("/_etcd/v2/dir/{number}/");
            client
                .put(key.as_bytes(), &value)
                .await
                .expect("put failed");
        }
    });
    let mut stream = start_watch(&endpoint, true);
    let watches: Vec<Http> = (0..scaled(200))
        .map(|_| start_watch(&endpoint, false))
        .collect();
    let mut http = connect(&endpoint);
    let deleted = http.request("DELETE", "/v2/keys/dir?recursive=true", &[], "");
    let created = http.request("PUT", "/v2/keys/dir/next?value=1", &[], "");
    for mut watch in watches {
        assert_eq!(next_event(&mut watch), deleted.body);
        assert_eq!(watch.chunk(), None);
    }
    // The deletion is one v2 event, although it spans many fragments.
    assert_eq!(next_event(&mut stream), deleted.body);
    assert_eq!(next_event(&mut stream), created.body);
    fixture.wait_for_metric(RESULTS, |bytes| bytes == 0.0);
    fixture.finish();
}
