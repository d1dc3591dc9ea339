//! Tests of `client` and `log-level`, with real members and misbehaving clients.

mod drill;
mod fairness;
mod limits;
mod names;
mod permanent;

use crate::servers::{Server, TIMEOUT};
use bytes::Bytes;
use reeve_api::etcdserverpb::{self as pb, auth_methods, kv_methods};
use reeve_testing::cluster::{form, start_all};
use reeve_testing::grpc::Client;
use reeve_testing::http1::Http;
use reeve_testing::server::Launch;
use reeve_testing::wait::until_ok;
use serde_json::Value;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::runtime::Runtime;
use tonic::Status;

const ROOT: &str = "--user=root:pw";

/// A cluster, and a runtime whose clients keep running while a command does.
struct Site {
    members: Vec<Server>,
    runtime: Runtime,
}

impl Site {
    fn start(size: usize, flags: &[&str]) -> Site {
        let launch = |_| {
            // A stall of the host must not cause an election.
            let common = ["--bcrypt-cost=4", "--election-timeout=3000", "--reactors=2"];
            Launch::under_test().arguments(&common).arguments(flags)
        };
        let members = start_all(form((0..size).map(launch))).into_iter();
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        Site {
            members: members.map(Server::from).collect(),
            runtime: runtime.worker_threads(1).enable_all().build().unwrap(),
        }
    }

    /// Enables authentication. These users may read and write all keys.
    fn with_users(self, users: &[&str]) -> Site {
        let first = &self.members[0];
        first.ctl("user add root:pw");
        first.ctl("user grant-role root root");
        first.ctl("role add app");
        first.ctl("role grant-permission app readwrite / --from-key");
        for user in users {
            first.ctl(&format!("user add {user}:pw"));
            first.ctl(&format!("user grant-role {user} app"));
        }
        first.ctl("auth enable");
        self
    }

    /// Runs a command as root, with only the first member as its endpoint.
    fn ctl(&self, args: &str) -> String {
        self.members[0].ctl(&format!("{ROOT} {args}"))
    }

    fn json(&self, args: &str) -> Value {
        serde_json::from_str(&self.ctl(&format!("{args} -w json"))).unwrap()
    }

    /// Repeats a command until its first connection is as expected, and returns that.
    fn first_connection(&self, args: &str, is_expected: impl Fn(&Value) -> bool) -> Value {
        until_ok(TIMEOUT, || {
            let list = self.json(args);
            let first = list["connections"][0].clone();
            is_expected(&first).then_some(first).ok_or(list)
        })
    }

    fn token(&self, member: usize, user: &str) -> String {
        let (name, password) = (user.to_owned(), "pw".to_owned());
        let request = pb::AuthenticateRequest { name, password };
        let response: pb::AuthenticateResponse = self.runtime.block_on(async {
            let mut client = Client::connect(&self.members[member].process.endpoint()).await;
            client
                .call(auth_methods::AUTHENTICATE, &request)
                .await
                .unwrap()
        });
        response.token
    }

    fn anonymous(&self, member: usize) -> Client {
        let endpoint = self.members[member].process.endpoint();
        self.runtime.block_on(Client::connect(&endpoint))
    }

    fn connect(&self, member: usize, user: &str) -> Client {
        self.anonymous(member)
            .with("token", self.token(member, user))
    }

    fn http(&self, member: usize) -> Http {
        let mut http = Http::connect(&self.members[member].process.endpoint());
        http.set_timeout(TIMEOUT);
        http
    }

    /// Repeats a call on `tasks` concurrent tasks, and counts the successes.
    fn repeat(
        &self,
        client: &Client,
        tasks: usize,
        path: &'static str,
        request: Bytes,
    ) -> Arc<AtomicU64> {
        let successes = Arc::<AtomicU64>::default();
        for _ in 0..tasks {
            let (mut client, request, successes) =
                (client.clone(), request.clone(), Arc::clone(&successes));
            self.runtime.spawn(async move {
                while client.call_raw(path, request.clone()).await.is_ok() {
                    successes.fetch_add(1, Ordering::Relaxed);
                }
            });
        }
        successes
    }

    fn put(&self, client: &Client, key: &str) -> Result<i64, Status> {
        self.runtime
            .block_on(client.clone().put(key.as_bytes(), b"secret"))
    }

    /// Writes this many values of 100 kB below a prefix.
    fn fill(&self, client: &Client, prefix: &str, count: usize) {
        let pair = |index| {
            (
                format!("{prefix}{index}").into(),
                vec![b'v'; 100_000].into(),
            )
        };
        self.runtime
            .block_on(client.clone().put_all((0..count).map(pair), 1));
    }

    /// Waits until a limit on some member has this many requests in its queue.
    fn await_waiting(&self, count: u64) {
        until_ok(TIMEOUT, || {
            let list = self.json("client limits");
            let mut limits = list["limits"].as_array().unwrap().iter();
            let is_reached = limits.any(|limit| limit["waiting"] == count);
            is_reached.then_some(()).ok_or(list)
        });
    }

    fn await_log(&self, member: usize, texts: &[&str]) {
        let log = &self.members[member].process.stderr;
        let is_match = |line: &String| texts.iter().all(|text| line.contains(text));
        let is_found = log.wait(TIMEOUT, |lines| lines.iter().any(is_match));
        assert!(
            is_found,
            "timed out: no {texts:?} in {:?}",
            log.lines_so_far()
        );
    }
}

fn prefix_end(prefix: &str) -> Bytes {
    format!("{}0", prefix.strip_suffix('/').unwrap()).into()
}

/// The method and the request that list a prefix.
fn list_request(prefix: &'static str) -> (&'static str, Bytes) {
    let request = pb::RangeRequest {
        key: prefix.into(),
        range_end: prefix_end(prefix),
        ..Default::default()
    };
    (
        kv_methods::RANGE,
        prost::Message::encode_to_vec(&request).into(),
    )
}

fn watch_request(prefix: &'static str) -> pb::WatchCreateRequest {
    pb::WatchCreateRequest {
        key: prefix.into(),
        range_end: prefix_end(prefix),
        ..Default::default()
    }
}

/// Opens a watch over a WebSocket, and reads nothing after the upgrade.
fn watch_over_websocket(http: &mut Http, token: &str, request: &str) {
    let head = format!(
        "GET /v3/watch HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nUser-Agent: socket\r\n\
         Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nCookie: token={token}\r\n\r\n"
    );
    assert!(http.send(head.as_bytes()));
    assert_eq!(http.head().status, 101);

    // A final text frame, masked with zeros.
    let frame = [
        0x81,
        0x80 | u8::try_from(request.len()).unwrap(),
        0,
        0,
        0,
        0,
    ];
    assert!(http.send(&[&frame, request.as_bytes()].concat()));
}
