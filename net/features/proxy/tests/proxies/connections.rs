//! Tests of `reeve gateway` against small TCP servers.

use super::support::{TIMEOUT, proxy};
use reeve_testing::command::{Running, Signal};
use reeve_testing::ports;
use socket2::SockRef;
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::unix::net::UnixDatagram;
use std::thread;
use std::time::{Duration, Instant};

/// Starts a server that reads until EOF and replies with the number of bytes.
fn counting_server() -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    thread::spawn(move || {
        for stream in listener.incoming() {
            thread::spawn(move || {
                let mut stream = stream.unwrap();
                let mut received = Vec::new();
                // Health probes disconnect without sending anything.
                let _ = stream.read_to_end(&mut received);
                let _ = stream.write_all(received.len().to_string().as_bytes());
            });
        }
    });
    port
}

fn round_trip(address: &str, length: usize) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    stream
        .set_read_timeout(Some(Duration::from_secs(60)))
        .unwrap();
    stream.write_all(&vec![7; length]).unwrap();
    stream.shutdown(Shutdown::Write).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

/// Sends one byte at a time, often enough that a gateway that is shutting down must keep the connection open, and checks
/// the response.
fn slow_round_trip(mut stream: TcpStream, mut last_write: Instant, length: usize) {
    const GATEWAY_IDLE_TIMEOUT: Duration = Duration::from_millis(500);
    let (mut response, mut longest_pause) = (String::new(), Duration::ZERO);
    let sent: std::io::Result<()> = (0..length).try_for_each(|_| {
        thread::sleep(Duration::from_millis(15));
        let now = Instant::now();
        longest_pause = longest_pause.max(now - last_write);
        last_write = now;
        stream.write_all(b"x")
    });
    let received = sent
        .and_then(|()| stream.shutdown(Shutdown::Write))
        .and_then(|()| stream.read_to_string(&mut response));
    // If this thread stalled, the connection was idle and the gateway was right to close it.
    if response.is_empty() && longest_pause >= GATEWAY_IDLE_TIMEOUT {
        return reeve_testing::skip("an active connection at shutdown: the test was stalled");
    }
    received.unwrap();
    assert_eq!(response, length.to_string());
}

#[test]
fn clients_are_unaffected_by_a_dead_member() {
    let directory = tempfile::tempdir().unwrap();
    let (address, dead) = (format!("127.0.0.1:{}", ports::free()), ports::free());
    let endpoints = format!(
        "--endpoints=http://127.0.0.1:{dead},127.0.0.1:{}",
        counting_server()
    );
    let ready = directory.path().join("ready");
    let notify_socket = UnixDatagram::bind(&ready).unwrap();
    let listen_flag = format!("--listen-addr={address}");
    let mut command = proxy(&[
        "gateway",
        "start",
        &listen_flag,
        &endpoints,
        "--retry-delay=50ms",
    ]);
    command.env("NOTIFY_SOCKET", &ready);
    let mut gateway = Running::start(&mut command);
    notify_socket
        .set_read_timeout(Some(Duration::from_secs(60)))
        .unwrap();
    let mut output = [0; 16];
    let length = notify_socket.recv(&mut output).unwrap();
    assert_eq!(&output[..length], b"READY=1");
    // The response arrives although the client has closed its sending side.
    for length in [0, 1, 100_000, 3_000_000] {
        assert_eq!(round_trip(&address, length), length.to_string());
    }
    gateway.wait_for_log("deactivated endpoint");
    gateway.wait_for_log("failed to activate endpoint");
    let listener = TcpListener::bind(("127.0.0.1", dead)).unwrap();
    gateway.wait_for_log("\"activated\"");
    // Closing it would not suffice, because another test's child may hold a copy until it executes its program.
    SockRef::from(&listener).shutdown(Shutdown::Both).unwrap();
    // An idle connection does not delay shutdown, and an active one may finish.
    let _silent = TcpStream::connect(&address).unwrap();
    let stream = TcpStream::connect(&address).unwrap();
    let connected_at = Instant::now();
    let busy = thread::spawn(move || slow_round_trip(stream, connected_at, 51));
    // Connections are accepted in order, so after this one the gateway has accepted both.
    assert_eq!(round_trip(&address, 1), "1");
    gateway.process.signal(Signal::TERM);
    busy.join().unwrap();
    assert_eq!(gateway.finish(TIMEOUT).code, Some(0));
}

#[test]
fn discovers_members_through_srv_records() {
    let address = format!("127.0.0.1:{}", ports::free());
    let listen_flag = format!("--listen-addr={address}");
    let args = [
        "gateway",
        "start",
        &listen_flag,
        "--discovery-srv=example.org",
        "--insecure-discovery",
    ];
    let mut command = proxy(&args);
    command.env("RECORDED_PORT", counting_server().to_string());
    let gateway = Running::start(&mut command);
    gateway.wait_for_log("ready to proxy client requests");
    assert_eq!(round_trip(&address, 5), "5");
}

#[test]
fn startup_errors_name_the_cause() {
    let address = format!("127.0.0.1:{}", ports::free());
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = format!("--listen-addr={}", taken.local_addr().unwrap());
    let (listen_flag, itself) = (
        format!("--listen-addr={address}"),
        format!("--endpoints={address}"),
    );
    for (flags, text) in [
        (
            &[&*listen_flag, "--endpoints=nonsense"][..],
            "error parsing endpoint \"nonsense\"",
        ),
        (
            &[&listen_flag, &itself],
            "should not resolve to the gateway listen addr",
        ),
        (&[&listen_flag, "--endpoints="], "no endpoints found"),
        (
            &[&listen_flag, "--discovery-srv=nowhere.example"],
            "dns lookup errors",
        ),
        (
            &["--listen-addr=nonsense"],
            "failed to validate listen address",
        ),
        (&[&taken], "in use"),
        (&["--retry-delay=5"], "missing unit in duration"),
    ] {
        let output = proxy(&[&["gateway", "start"][..], flags].concat())
            .output()
            .unwrap();
        let received = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(
            output.status.code() == Some(1) && received.contains(text),
            "{flags:?}: {received}"
        );
    }
}
