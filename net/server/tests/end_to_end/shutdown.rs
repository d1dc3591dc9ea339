//! What clients get during a graceful shutdown.

use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use reeve_api::etcdserverpb::{self as pb, kv_methods, lease_methods, maintenance_methods};

use reeve_testing::grpc::Client;
use reeve_testing::http1::Http;
use reeve_testing::http2::{self, Connection, frame};
use reeve_testing::programs::only_for_reeve;
use reeve_testing::random::incompressible;
use reeve_testing::server::{Launch, Server};
use reeve_testing::watch::WatchStream;
use reeve_testing::{run, scheduler, wait_until};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Together, the values exceed a client's windows and socket buffers.
const KEYS: usize = 8;
const VALUE_BYTES: usize = 1 << 20;

fn start_with_data() -> Server {
    // This extends the grace period to 25 s.
    let launch = Launch::under_test().argument("--election-timeout=10000");
    let server = launch.start();
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        let value = incompressible(VALUE_BYTES);
        for number in 0..KEYS {
            let key = format!("k{number}");
            client
                .put(key.as_bytes(), &value)
                .await
                .expect("put failed");
        }
    });
    server
}

fn list_request() -> Vec<u8> {
    let request = pb::RangeRequest {
        key: "k".into(),
        range_end: "l".into(),
        ..Default::default()
    };
    request.encode_to_vec()
}

/// Sends SIGTERM, and waits until the server has closed its port.
fn begin_shutdown(mut server: Server) -> std::thread::JoinHandle<()> {
    let endpoint = server.endpoint();
    let stopped = std::thread::spawn(move || server.terminate());
    let is_closed = || std::net::TcpStream::connect(&endpoint).is_err();
    wait_until!(TIMEOUT, is_closed(), "the port stays open");
    stopped
}

#[test]
fn finite_streams_are_completed() {
    let _permit = scheduler::shared();
    let server = start_with_data();
    let mut http = Http::connect(&server.endpoint());
    http.send(b"POST /v3/maintenance/snapshot HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\n{}");
    assert_eq!(http.head().status, 200);
    let stopped = run(async {
        let mut streams = Vec::new();
        for (path, request) in [
            (kv_methods::RANGE_STREAM, list_request()),
            (maintenance_methods::SNAPSHOT, Vec::new()),
        ] {
            let mut client = Client::connect(&server.endpoint()).await;
            let stream = client.stream_raw(path, tokio_stream::once(Bytes::from(request)));
            streams.push((path, stream.await.expect(path)));
        }
        let stopped = begin_shutdown(server);
        for (path, mut stream) in streams {
            let mut bytes = 0;
            while let Some(message) = stream.message().await.expect(path) {
                bytes += message.len();
            }
            assert!(bytes > KEYS * VALUE_BYTES, "{path}");
        }
        stopped
    });
    let chunks = std::iter::from_fn(|| http.chunk());
    assert!(chunks.map(|chunk| chunk.len()).sum::<usize>() > KEYS * VALUE_BYTES * 4 / 3);
    stopped.join().expect("the server did not stop");
}

/// Opens a watch of the key `a`.
fn open_watch(server: &Server, options: &str) -> Http {
    let mut watch = Http::connect(&server.endpoint());
    let body = format!(r#"{{"create_request":{{"key":"YQ==",{options}}}}}"#);
    let head = "POST /v3/watch HTTP/1.1\r\nHost: a\r\nContent-Length";
    watch.send(format!("{head}: {}\r\n\r\n{body}", body.len()).as_bytes());
    assert_eq!(watch.head().status, 200);
    watch.chunk().expect("the watch must be created");
    watch
}

fn assert_ends_after_progress(mut watch: Http) {
    let rest: Vec<u8> = std::iter::from_fn(|| watch.chunk()).flatten().collect();
    let rest = String::from_utf8_lossy(&rest);
    assert!(rest.starts_with(r#"{"result":"#), "{rest}");
    assert!(rest.contains(r#"{"error":{"code":14,"#), "{rest}");
}

/// Starts a put that stays open until the client sends a body of 14 bytes.
fn begin_put(server: &Server) -> Http {
    let mut put = Http::connect(&server.endpoint());
    put.send(b"POST /v3/kv/put HTTP/1.1\r\nHost: a\r\nContent-Length: 14\r\n");
    put.send(b"Expect: 100-continue\r\n\r\n");
    assert_eq!(put.head().status, 100);
    put
}

/// Each of the connections has a reactor of its own.
#[test]
fn endless_streams_are_served_until_the_last_finite_call_ends() {
    let _permit = scheduler::shared();
    if !only_for_reeve("endless_streams_are_served_until_the_last_finite_call_ends") {
        return;
    }
    let launch = Launch::under_test().arguments(&["--election-timeout=10000", "--reactors=5"]);
    let server = launch.start();
    let puts = [begin_put(&server), begin_put(&server)];
    let mut watch = open_watch(&server, r#""progress_notify":true"#);
    let mut connection = Connection::open(&server.endpoint());
    let headers = http2::call_headers(lease_methods::LEASE_KEEP_ALIVE);
    connection.send(&frame(http2::HEADERS, http2::END_HEADERS, 1, &headers));
    let request = http2::message(&pb::LeaseKeepAliveRequest { id: 1 }.encode_to_vec());
    let mut renew = || {
        connection.send(&frame(http2::DATA, 0, 1, &request));
        while connection.frame(TIMEOUT).0 != http2::DATA {}
    };
    renew();
    let stopped = begin_shutdown(server);
    std::thread::sleep(Duration::from_secs(1));
    let [mut put, abandoned] = puts;
    put.send(br#"{"key":"YQ=="}"#);
    assert_eq!(put.head().status, 200);
    let event = watch.chunk().expect("the watch has ended");
    assert!(String::from_utf8_lossy(&event).contains("events"));
    renew();
    drop(abandoned);
    // The trailers arrive long before the grace period of 25 s ends.
    while connection.frame(Duration::from_secs(15)).0 != http2::HEADERS {}
    assert_ends_after_progress(watch);
    drop(connection);
    stopped.join().expect("the server did not stop");
}

#[test]
fn endless_streams_end_with_the_grace_period() {
    let _permit = scheduler::shared();
    if !only_for_reeve("endless_streams_end_with_the_grace_period") {
        return;
    }
    let server = Launch::under_test().start();
    let _put = begin_put(&server);
    let watch = open_watch(&server, r#""progress_notify":true"#);
    let stopped = begin_shutdown(server);
    assert_ends_after_progress(watch);
    stopped.join().expect("the server did not stop");
}

/// A closed socket answers a window update with a reset, and discards what it has not sent yet.
#[test]
fn the_end_of_a_response_reaches_a_client_that_is_still_sending() {
    let _permit = scheduler::shared();
    let server = start_with_data();
    let mut connection = Connection::open(&server.endpoint());
    let headers = http2::call_headers(kv_methods::RANGE);
    connection.send(&frame(http2::HEADERS, http2::END_HEADERS, 1, &headers));
    let request = http2::message(&list_request());
    connection.send(&frame(http2::DATA, http2::END_STREAM, 1, &request));
    while connection.frame(TIMEOUT).0 != http2::HEADERS {}
    let stopped = begin_shutdown(server);
    for _ in 0..2 {
        while connection.frame(TIMEOUT).0 != http2::GOAWAY {}
    }
    let update = |stream, bytes: u32| frame(http2::WINDOW_UPDATE, 0, stream, &bytes.to_be_bytes());
    connection.send(&[update(0, 1 << 30), update(1, 1 << 30)].concat());
    while connection.frame(TIMEOUT).0 != http2::HEADERS {
        connection.send(&update(0, 16_384));
        std::thread::sleep(Duration::from_micros(200));
    }
    drop(connection);
    stopped.join().expect("the server did not stop");
}

#[test]
fn a_quiet_watcher_learns_where_to_resume() {
    let _permit = scheduler::shared();
    if !only_for_reeve("a_quiet_watcher_learns_where_to_resume") {
        return;
    }
    let server = Launch::under_test().start();
    // The first watcher starts in the future, so it must not be sent back. The second has not asked for progress.
    let others = [
        r#""start_revision":99,"progress_notify":true"#,
        r#""progress_notify":false"#,
    ];
    let others = others.map(|options| open_watch(&server, options));
    let stopped = run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        let create = pb::WatchCreateRequest {
            key: "quiet".into(),
            progress_notify: true,
            ..Default::default()
        };
        let mut watch = WatchStream::begin(&mut client, create).await;
        let revision = client.put(b"busy", b"").await.expect("put failed");
        let stopped = begin_shutdown(server);
        let header = watch.next().await.response.header;
        assert_eq!(header.map(|header| header.revision), Some(revision));
        stopped
    });
    for mut watch in others {
        let last = watch.chunk().expect("the stream must end with an error");
        assert!(last.starts_with(br#"{"error":{"code":14,"#));
    }
    stopped.join().expect("the server did not stop");
}
