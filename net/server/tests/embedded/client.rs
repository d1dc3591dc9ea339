//! Requests to an embedded member.

use reeve_net::embed::Server;
use reeve_testing::grpc::Client;
use reeve_testing::http1::{Http, HttpResponse};
use reeve_testing::wait;
use std::time::Duration;

/// It only detects hangs.
pub const TIMEOUT: Duration = Duration::from_secs(120);

pub fn address(server: &Server) -> String {
    server.client_url().replace("http://", "")
}

/// Puts a key, and retries while the cluster has no leader.
pub fn put(server: &Server, key: &str, value: &str) {
    eventually("a put", || {
        reeve_testing::run(async {
            let mut client = Client::connect(&address(server)).await.require_leader();
            client.put(key.as_bytes(), value.as_bytes()).await.ok()
        })
    });
}

pub fn get(server: &Server, key: &str) -> Option<String> {
    let response = eventually("a get", || {
        reeve_testing::run(async {
            let mut client = Client::connect(&address(server)).await;
            client.get(key.as_bytes()).await.ok()
        })
    });
    let value = &response.kvs.first()?.value;
    Some(String::from_utf8(value.to_vec()).unwrap())
}

pub fn http(server: &Server, method: &str, path: &str, body: &str) -> HttpResponse {
    Http::connect(&address(server)).request(method, path, &[], body)
}

pub fn eventually<T>(what: &str, mut attempt: impl FnMut() -> Option<T>) -> T {
    wait::until_ok(TIMEOUT, || attempt().ok_or(what))
}
