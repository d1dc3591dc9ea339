//! Opens each kind of stream, and records what it receives.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use reeve_api::etcdserverpb::{self as pb, watch_methods};
use reeve_api::v3electionpb::{CampaignRequest, LeaderRequest, election_methods};
use reeve_api::v3lockpb::{LockRequest, lock_methods};
use reeve_testing::grpc::Client;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::timeout;
use tonic::Streaming;

use super::super::encoded;
use super::TIMEOUT;

/// The key that all v3 streams follow. It is also the leader of the election `e`.
pub(super) const KEY: &str = "e/1";

/// The value that is written after a revocation. A waiter that gets its lock counts as having received it.
pub(super) const SECRET: &str = "the secret";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Watch,
    JsonWatch,
    WebSocketWatch,
    V2Watch,
    Observe,
    Lock,
    Campaign,
}

impl Kind {
    pub(super) fn is_waiter(self) -> bool {
        matches!(self, Kind::Lock | Kind::Campaign)
    }
}

#[derive(Debug, Default)]
pub(super) struct Received {
    text: String,
    pub(super) has_failed: bool,
}

impl Received {
    pub(super) fn has(&self, value: &str) -> bool {
        self.text.contains(value) || self.text.contains(&STANDARD.encode(value))
    }

    fn push(&mut self, bytes: &[u8]) {
        self.text += &String::from_utf8_lossy(bytes);
    }
}

pub(super) struct Stream {
    pub(super) kind: Kind,
    name: String,
    received: watch::Receiver<Received>,
}

impl Stream {
    /// Returns once the server has accepted the stream, or for a waiter, once its request is on its way. `name` is for messages,
    /// and is also the name of a waiter's lock or election.
    pub(super) async fn open(kind: Kind, name: &str, endpoint: &str, token: Option<&str>) -> Self {
        let (sender, received) = watch::channel(Received::default());
        let (endpoint, token) = (endpoint.to_owned(), token.map(str::to_owned));
        match kind {
            Kind::JsonWatch | Kind::WebSocketWatch | Kind::V2Watch => {
                tokio::spawn(read_http(kind, endpoint, token, sender));
            }
            Kind::Watch | Kind::Observe | Kind::Lock | Kind::Campaign => {
                let (path, request) = grpc_request(kind, name);
                let client = Client::connect(&endpoint).await;
                let client = token
                    .into_iter()
                    .fold(client, |client, token| client.with("token", token));
                tokio::spawn(read_grpc(kind, client, path, request, sender));
            }
        }

        let name = name.to_owned();
        let mut stream = Stream {
            kind,
            name,
            received,
        };
        let is_open = |received: &Received| match kind {
            Kind::Lock | Kind::Campaign => true,
            Kind::JsonWatch | Kind::WebSocketWatch => received.has("created"),
            Kind::Watch | Kind::V2Watch | Kind::Observe => !received.text.is_empty(),
        };
        stream.expect("to be opened", is_open).await;
        stream
    }

    /// Waits until `condition` holds.
    pub(super) async fn expect(&mut self, what: &str, condition: impl Fn(&Received) -> bool) {
        let is_met = timeout(TIMEOUT, self.received.wait_for(condition)).await;
        let is_met = is_met.is_ok_and(|outcome| outcome.is_ok());
        assert!(
            is_met,
            "{}: expected {what}: {:?}",
            self.name,
            *self.received.borrow()
        );
    }

    pub(super) async fn expect_value(&mut self, value: &str) {
        self.expect(value, |received| received.has(value) || received.has_failed)
            .await;
        self.expect_no_failure();
    }

    pub(super) fn expect_no_failure(&self) {
        let received = self.received.borrow();
        assert!(
            !received.has_failed,
            "{} has failed: {:?}",
            self.name, *received
        );
    }

    pub(super) async fn expect_failure_without_secret(&mut self) {
        self.expect("an error", |received| {
            received.has_failed || received.has(SECRET)
        })
        .await;
        assert!(
            !self.received.borrow().has(SECRET),
            "{} got the secret",
            self.name
        );
    }
}

pub(super) fn create_request(key: &'static str, start_revision: i64) -> Bytes {
    let create = pb::WatchCreateRequest {
        key: key.into(),
        start_revision,
        ..Default::default()
    };
    let request_union = Some(pb::watch_request::RequestUnion::CreateRequest(create));
    encoded(&pb::WatchRequest { request_union })
}

pub(super) async fn open_raw(
    client: &mut Client,
    path: &str,
    requests: Vec<Bytes>,
) -> Streaming<Bytes> {
    let opened = client.stream_raw(path, tokio_stream::iter(requests)).await;
    opened.expect("failed to open the stream")
}

fn grpc_request(kind: Kind, name: &str) -> (&'static str, Bytes) {
    let (name, lease, value) = (Bytes::from(name.to_owned()), 0, Bytes::new());
    match kind {
        Kind::Observe => (
            election_methods::OBSERVE,
            encoded(&LeaderRequest { name: "e".into() }),
        ),
        Kind::Lock => (lock_methods::LOCK, encoded(&LockRequest { name, lease })),
        Kind::Campaign => (
            election_methods::CAMPAIGN,
            encoded(&CampaignRequest { name, lease, value }),
        ),
        _ => (watch_methods::WATCH, create_request(KEY, 0)),
    }
}

async fn read_grpc(
    kind: Kind,
    mut client: Client,
    path: &str,
    request: Bytes,
    sender: watch::Sender<Received>,
) {
    let read = async {
        let mut responses = client.stream_raw(path, tokio_stream::once(request)).await?;
        while let Some(message) = responses.message().await? {
            let bytes = if kind.is_waiter() {
                SECRET.as_bytes()
            } else {
                &message[..]
            };
            sender.send_modify(|received| received.push(bytes));
        }
        Ok::<_, tonic::Status>(())
    };
    if let Err(status) = read.await {
        sender.send_modify(|received| {
            received.push(status.message().as_bytes());
            received.has_failed = true;
        });
    }
}

fn http_request(kind: Kind, token: Option<String>) -> Vec<u8> {
    let header = match kind {
        Kind::WebSocketWatch => "Sec-WebSocket-Protocol: Bearer,",
        _ => "Authorization:",
    };
    let token = token.map(|token| format!("{header} {token}\r\n"));
    let headers = format!(
        "HTTP/1.1\r\nHost: localhost\r\n{}",
        token.unwrap_or_default()
    );
    let create = format!(
        r#"{{"create_request":{{"key":"{}"}}}}"#,
        STANDARD.encode(KEY)
    );
    match kind {
        Kind::V2Watch => format!("GET /v2/keys/key?wait=true&stream=true {headers}\r\n").into(),
        Kind::JsonWatch => format!(
            "POST /v3/watch {headers}Content-Length: {}\r\n\r\n{create}",
            create.len()
        )
        .into(),
        _ => {
            let upgrade =
                "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n";
            let key = "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n";
            let head = format!("GET /v3/watch {headers}{upgrade}{key}\r\n");
            // A text frame with an all-zero mask.
            let frame = [0x81, 0x80 | create.len() as u8, 0, 0, 0, 0];
            [head.as_bytes(), &frame, create.as_bytes()].concat()
        }
    }
}

async fn read_http(
    kind: Kind,
    endpoint: String,
    token: Option<String>,
    sender: watch::Sender<Received>,
) {
    let mut socket = TcpStream::connect(endpoint)
        .await
        .expect("failed to connect");
    socket
        .write_all(&http_request(kind, token))
        .await
        .expect("failed to send");

    // The v2 API has no error message after its headers. Its clients repeat the request, and get the error then.
    let error = if kind == Kind::V2Watch {
        "\r\n0\r\n\r\n"
    } else {
        r#"{"error":{"code":14"#
    };
    let mut buffer = [0; 4096];
    while let Ok(count @ 1..) = socket.read(&mut buffer).await {
        sender.send_modify(|received| {
            received.push(&buffer[..count]);
            received.has_failed = received.text.contains(error);
        });
    }
    sender.send_modify(|received| received.has_failed = true);
}
