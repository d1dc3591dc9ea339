//! Tests on real sockets: protocol detection, limits, slow and hostile clients, and shutdown.

use super::test_client::Client;
use super::*;
use crate::protocols::endpoints::{Endpoints, FixedSource};
use crate::protocols::grpc::{Router, Status};
use crate::protocols::http2::Limits;
use crate::runtime::reactor::{self, Reactors, Stop, StopSignal, client_reactors};
use crate::runtime::transport::{BindError, ListenAddress, Listener, Traffic, UrlListener};
use bytes::Bytes;
use socket2::{Domain, SockAddr, Socket, Type};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::net::UnixStream;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};

const WINDOW: u32 = 2 << 20;
const LARGE: usize = 1 << 20;

/// A stop reason for tests in which the shutdown must end before its grace period does.
const STOP_WITH_LONG_GRACE: Stop = Stop::Signal(2);
const LONG_GRACE: Duration = Duration::from_secs(60);

/// A running server of two reactors; it stops when this is dropped.
struct RunningServer {
    at: SocketAddr,
    stop: StopSignal,
    reactors: Option<Reactors>,
    /// The number of handlers that were dropped before they finished.
    cancelled: Arc<AtomicUsize>,
    /// The peak number of unsent bytes in a sink.
    unsent: Arc<AtomicUsize>,
}

struct CountDrop(Arc<AtomicUsize>);

impl Drop for CountDrop {
    fn drop(&mut self) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

/// Holds back `/t.T/Held` until its client has received a GOAWAY. Only the shutdown test calls that method.
static HELD_CALL_RELEASED: AtomicBool = AtomicBool::new(false);

fn router(cancelled: &Arc<AtomicUsize>, unsent: &Arc<AtomicUsize>) -> Router {
    let mut router = Router::new();
    router.unary("/t.T/Echo", |_, message| async move { Ok(message) });
    router.unary("/t.T/Large", |_, _| async {
        Ok(Bytes::from(vec![7; LARGE]))
    });
    router.unary("/t.T/Slow", |_, message| async move {
        reactor::sleep(Duration::from_millis(300)).await;
        Ok(message)
    });
    router.unary("/t.T/Held", |_, message| async move {
        while !HELD_CALL_RELEASED.load(Ordering::SeqCst) {
            reactor::sleep(Duration::from_millis(5)).await;
        }
        reactor::sleep(Duration::from_millis(250)).await;
        Ok(message)
    });
    router.unary("/t.T/Fail", |_, _| async {
        Err(Status::new(
            crate::protocols::grpc::Code::NotFound,
            "etcdserver: requested lease not found",
        ))
    });
    let counter = Arc::clone(cancelled);
    router.unary("/t.T/Never", move |_, _| {
        let guard = CountDrop(Arc::clone(&counter));
        async move {
            std::future::pending::<()>().await;
            drop(guard);
            Ok(Bytes::new())
        }
    });
    let peak_unsent = Arc::clone(unsent);
    router.streaming("/t.T/Flood", move |_, requests, responses| {
        let peak_unsent = Arc::clone(&peak_unsent);
        async move {
            let count = requests.single().await?.len();
            for _ in 0..count {
                if responses.send(Bytes::from(vec![1; 10_000])).await.is_err() {
                    break;
                }
                peak_unsent.fetch_max(responses.unsent(), Ordering::SeqCst);
            }
            Ok(())
        }
    });
    router.streaming("/t.T/Chat", |_, mut requests, responses| async move {
        while let Some(message) = requests.next().await? {
            responses
                .send(message)
                .await
                .map_err(|_| Status::canceled())?;
        }
        Ok(())
    });
    router
}

fn serve(listener: Listener, limits: Limits, descriptors: u64) -> RunningServer {
    const COUNT: usize = 2;
    let at = match listener.address().unwrap() {
        ListenAddress::Tcp(at) => at,
        ListenAddress::Unix(_) => SocketAddr::from(([127, 0, 0, 1], 1)),
    };
    let listener_set = Arc::new(ListenerSet::new(vec![plain(listener)], COUNT, descriptors));
    let stop = StopSignal::new(COUNT);
    let (cancelled, unsent) = (Arc::<AtomicUsize>::default(), Arc::<AtomicUsize>::default());
    let parts = (Arc::clone(&cancelled), Arc::clone(&unsent), stop.clone());
    let reactors = Reactors::start(COUNT, move |index| {
        let (listener_set, limits) = (Arc::clone(&listener_set), limits.clone());
        let (cancelled, unsent, stop) = parts.clone();
        async move {
            let router = router(&cancelled, &unsent);
            let endpoints = Endpoints::new(Rc::new(FixedSource::default()));
            let options = ServerOptions {
                reactor: index,
                limits,
                router,
                endpoints,
                credentials: None,
            };
            let server: Rc<Server> = Server::new(options);
            let accept_tasks = listener_set.take(index).unwrap().start(&server);
            let grace = match stop.wait(index).await {
                STOP_WITH_LONG_GRACE => LONG_GRACE,
                _ => Duration::from_secs(2),
            };
            accept_tasks.close().await;
            server.stop(grace).await;
        }
    });
    RunningServer {
        at,
        stop,
        reactors: Some(reactors.unwrap()),
        cancelled,
        unsent,
    }
}

fn plain(listener: Listener) -> UrlListener {
    UrlListener {
        listener,
        is_secure: false,
        traffic: Traffic::Any,
    }
}

fn local() -> Listener {
    Listener::bind(&ListenAddress::Tcp(([127, 0, 0, 1], 0).into()), false).unwrap()
}

fn start(limits: Limits) -> RunningServer {
    serve(local(), limits, 10_000)
}

impl RunningServer {
    fn client(&self) -> Client {
        Client::connect(self.at, WINDOW)
    }
}

impl Drop for RunningServer {
    fn drop(&mut self) {
        self.stop.raise_for(Stop::Requested);
        if let Some(reactors) = self.reactors.take() {
            reactors.join().unwrap();
        }
    }
}

fn message_of(body: &[u8]) -> &[u8] {
    &body[5..]
}

fn eventually(what: &str, mut holds: impl FnMut() -> bool) {
    let end = Instant::now() + Duration::from_secs(8);
    while !holds() {
        assert!(Instant::now() < end, "timed out: {what}");
        sleep(Duration::from_millis(5));
    }
}

#[test]
fn grpc_and_http1_share_a_port() {
    let server = start(Limits::default());
    let mut client = server.client();
    let response = client.call(1, "/t.T/Echo", b"hello");
    assert_eq!(
        (&*response.status, message_of(&response.body)),
        ("0", &b"hello"[..])
    );
    let response = client.call(3, "/t.T/Slow", b"later");
    assert_eq!(message_of(&response.body), b"later");
    let response = client.call(5, "/t.T/Fail", b"");
    assert_eq!(
        (&*response.status, &*response.message),
        ("5", "etcdserver: requested lease not found")
    );
    let response = client.call(7, "/t.T/Nothing", b"");
    assert_eq!(
        (&*response.status, &*response.message),
        ("12", "unknown method Nothing for service t.T")
    );
    let mut plain = TcpStream::connect(server.at).unwrap();
    plain
        .write_all(b"GET /health HTTP/1.1\r\nHost: a\r\n\r\nGET /x HTTP/1.0\r\n\r\n")
        .unwrap();
    let mut text = String::new();
    plain.read_to_string(&mut text).unwrap();
    assert!(text.starts_with("HTTP/1.1 200 OK\r\n"), "{text}");
    assert!(
        text.contains("{\"health\":\"true\",\"reason\":\"\"}HTTP/1.1 404 Not Found\r\n"),
        "{text}"
    );
}

#[test]
fn a_second_server_on_the_port_fails() {
    let server = start(Limits::default());
    let error = Listener::bind(&ListenAddress::Tcp(server.at), false).unwrap_err();
    assert!(matches!(error, BindError::InUse { .. }), "{error}");
    assert!(error.to_string().contains("already in use"));
}

#[test]
fn a_unix_socket_is_served_and_removed_on_shutdown() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("client.sock");
    // A stale socket of a killed server is replaced, but that of a running server is not.
    // This one never listens, because another test's child could inherit it and keep it alive.
    let stale = Socket::new(Domain::UNIX, Type::STREAM, None).unwrap();
    stale.bind(&SockAddr::unix(&path).unwrap()).unwrap();
    drop(stale);
    let address = ListenAddress::Unix(path.clone());
    let server = serve(
        Listener::bind(&address, false).unwrap(),
        Limits::default(),
        1000,
    );
    assert!(matches!(
        Listener::bind(&address, false),
        Err(BindError::InUse { .. })
    ));
    let mut client = UnixStream::connect(&path).unwrap();
    client.write_all(b"GET /version HTTP/1.0\r\n\r\n").unwrap();
    let mut text = String::new();
    client.read_to_string(&mut text).unwrap();
    assert!(text.ends_with("\"storage\":\"3.7.0\"}"), "{text}");
    drop(server);
    assert!(!path.exists());
}

#[test]
fn the_message_size_limit_is_enforced_exactly() {
    let server = start(Limits {
        max_message_bytes: LARGE,
        ..Limits::default()
    });
    let mut client = server.client();
    let message: Vec<u8> = (0..LARGE).map(|index| index as u8).collect();
    let response = client.call(1, "/t.T/Echo", &message);
    assert_eq!(message_of(&response.body), message);
    client.headers(3, "/t.T/Echo", &[]);
    client.frame(0, 0, 3, &reeve_http2::grpc::prefix(LARGE as u32 + 1));
    let response = client.response(3);
    assert_eq!(response.status, "8");
    let text = format!(
        "grpc: received message larger than max ({} vs. {LARGE})",
        LARGE + 1
    );
    assert_eq!(response.message, text);
    assert_eq!(client.call(5, "/t.T/Echo", b"on").status, "0");
}

#[test]
fn deadlines_and_resets_drop_the_handler() {
    let server = start(Limits::default());
    let mut client = server.client();
    client.headers(1, "/t.T/Never", &[("grpc-timeout", "100m")]);
    client.message(1, b"", true);
    let response = client.response(1);
    assert_eq!(
        (&*response.status, &*response.message),
        ("4", "context deadline exceeded")
    );
    eventually("handler not dropped at the deadline", || {
        server.cancelled.load(Ordering::SeqCst) == 1
    });
    client.headers(3, "/t.T/Never", &[]);
    client.message(3, b"", true);
    // Wait, so that the handler starts before the call is reset.
    sleep(Duration::from_millis(100));
    client.frame(3, 0, 3, &8_u32.to_be_bytes());
    eventually("handler not dropped after the reset", || {
        server.cancelled.load(Ordering::SeqCst) == 2
    });
    client.headers(5, "/t.T/Never", &[]);
    client.message(5, b"", true);
    assert_eq!(client.call(7, "/t.T/Echo", b"x").status, "0");
    drop(client);
    eventually("handler not dropped after the disconnect", || {
        server.cancelled.load(Ordering::SeqCst) == 3
    });
}

#[test]
fn a_client_that_stops_reading_blocks_only_itself() {
    let server = start(Limits::default());
    let mut slow = server.client();
    // Request 64 MiB of responses without reading any.
    for call in 0..64 {
        slow.headers(2 * call + 1, "/t.T/Large", &[]);
        slow.message(2 * call + 1, b"", true);
    }
    slow.headers(1001, "/t.T/Flood", &[]);
    slow.message(1001, &[0; 500], true);
    sleep(Duration::from_millis(200));
    for _ in 0..20 {
        assert_eq!(server.client().call(1, "/t.T/Echo", b"x").status, "0");
    }
    let mut received = std::collections::BTreeMap::new();
    let mut open = 65;
    while open > 0 {
        let frame = slow.next().unwrap();
        if frame.kind == 0 {
            *received.entry(frame.stream).or_insert(0) += frame.payload.len();
            slow.window_update(frame.stream, frame.payload.len() as u32);
        }
        open -= usize::from(frame.kind == 1 && frame.flags & 1 != 0);
    }
    assert_eq!(received[&1], LARGE + 5);
    assert_eq!(received[&127], LARGE + 5);
    assert_eq!(received[&1001], 500 * 10_005);
    // The sink held at most its high-water mark plus one message.
    assert!(server.unsent.load(Ordering::SeqCst) <= 64 * 1024 + 10_005);
}

#[test]
fn bidirectional_streaming_works() {
    let server = start(Limits::default());
    let mut client = server.client();
    client.headers(1, "/t.T/Chat", &[]);
    for round in 0..100_u8 {
        client.message(1, &[round; 3], round == 99);
    }
    let response = client.response(1);
    assert_eq!((response.body.len(), &*response.status), (800, "0"));
    assert_eq!(response.body[5 * 8..][..8], [0, 0, 0, 0, 3, 5, 5, 5]);
}

#[test]
fn shutdown_finishes_the_calls_in_flight() {
    let mut server = start(Limits::default());
    let mut busy = server.client();
    busy.headers(1, "/t.T/Held", &[]);
    busy.message(1, b"last", true);
    // This response shows that the server has read the earlier request.
    assert_eq!(busy.call(3, "/t.T/Echo", b"x").status, "0");
    let mut watcher = server.client();
    watcher.headers(1, "/t.T/Chat", &[]);
    watcher.message(1, b"x", false);
    watcher.until(0);
    let mut idle = server.client();
    idle.until(4);
    let plain = TcpStream::connect(server.at).unwrap();
    sleep(Duration::from_millis(50));
    let started_at = Instant::now();
    server.stop.raise_for(STOP_WITH_LONG_GRACE);
    busy.until(7);
    HELD_CALL_RELEASED.store(true, Ordering::SeqCst);
    let goaway = idle.until(7);
    assert_eq!(goaway.payload[4..8], [0; 4]);
    // The first GOAWAY still allows calls in flight; the second one is final.
    idle.until(6);
    let goaway = idle.until(7);
    assert_eq!(goaway.payload, [0; 8]);
    assert!(idle.next().is_none());
    watcher.until(7);
    watcher.message(1, b"more", true);
    assert_eq!(message_of(&watcher.until(0).payload), b"more");
    let end = watcher.until(1);
    assert_eq!(end.flags & 1, 1);
    let last = busy.until(0);
    assert_eq!(message_of(&last.payload), b"last");
    drop((busy, watcher, idle));
    server.reactors.take().unwrap().join().unwrap();
    assert!(
        started_at.elapsed() < LONG_GRACE,
        "the shutdown used its whole grace period"
    );
    assert!(TcpStream::connect(server.at).is_err());
    drop(plain);
}

#[test]
fn connections_are_spread_and_capped() {
    let server = serve(local(), Limits::default(), 165 + 200);
    let mut clients: Vec<Client> = (0..200).map(|_| server.client()).collect();
    for client in &mut clients {
        assert_eq!(client.call(1, "/t.T/Echo", b"x").status, "0");
    }
    let mut waiting = server.client();
    waiting
        .socket
        .set_read_timeout(Some(Duration::from_millis(300)))
        .unwrap();
    assert!(
        waiting.next().is_none(),
        "one connection too many was served"
    );
    waiting
        .socket
        .set_read_timeout(Some(Duration::from_secs(10)))
        .unwrap();
    drop(clients);
    assert_eq!(waiting.call(1, "/t.T/Echo", b"x").status, "0");
    assert_eq!(client_reactors(2).len(), 2);
}

#[test]
fn silent_connections_time_out() {
    let brief = Duration::from_millis(200);
    let limits = Limits {
        handshake_timeout: brief,
        header_timeout: brief,
        ..Limits::default()
    };
    let server = start(limits);
    let mut silent = TcpStream::connect(server.at).unwrap();
    let mut half = TcpStream::connect(server.at).unwrap();
    half.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").unwrap();
    let mut slow = TcpStream::connect(server.at).unwrap();
    slow.write_all(b"GET / HTTP/1.1\r\n").unwrap();
    for stream in [&mut silent, &mut half, &mut slow] {
        stream
            .set_read_timeout(Some(Duration::from_secs(5)))
            .unwrap();
        let mut rest = Vec::new();
        stream.read_to_end(&mut rest).unwrap();
    }
}

#[test]
fn too_many_pings_end_the_connection() {
    let server = start(Limits::default());
    let mut client = server.client();
    for _ in 0..5 {
        client.frame(6, 0, 0, &[0; 8]);
    }
    let goaway = client.until(7);
    assert_eq!(goaway.payload[4..8], 11_u32.to_be_bytes());
    assert_eq!(&goaway.payload[8..], b"too_many_pings");
    assert!(client.next().is_none());
}

#[test]
fn keepalive_pings_detect_a_dead_client() {
    let brief = Duration::from_millis(100);
    let limits = Limits {
        ping_after_idle: brief,
        ping_timeout: brief,
        ..Limits::default()
    };
    let server = start(limits);
    let mut client = server.client();
    let ping = client.until(6);
    assert_eq!(ping.flags, 0);
    // The client does not acknowledge the ping.
    client.until(7);
    assert!(client.next().is_none());
}

#[test]
fn garbage_input_causes_a_clean_close() {
    let server = start(Limits::default());
    for garbage in [
        &b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03"[..],
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\rX",
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\nGET / HTTP/1.1\r\n\r\n",
        b"\r\n\r\n\r\n\r\n\0\0\0\0",
    ] {
        let mut stream = TcpStream::connect(server.at).unwrap();
        stream.write_all(garbage).unwrap();
        stream.shutdown(std::net::Shutdown::Write).unwrap();
        stream
            .set_read_timeout(Some(Duration::from_secs(5)))
            .unwrap();
        let mut rest = Vec::new();
        // The response does not matter, but the connection must close.
        let _ = stream.read_to_end(&mut rest);
    }
    assert_eq!(server.client().call(1, "/t.T/Echo", b"x").status, "0");
}
