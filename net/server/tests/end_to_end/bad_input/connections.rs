//! Thousands of active and idle connections.

use std::time::Duration;

use reeve_testing::background_client::BackgroundClient;
use reeve_testing::grpc::Client;
use reeve_testing::http2::{Connection, PREFACE};
use reeve_testing::process::{limit_open_files, raise_open_file_limit, resident_bytes};
use reeve_testing::programs::{only_for_reeve, under_test};
use reeve_testing::random::incompressible;
use reeve_testing::server::Launch;
use reeve_testing::{ports, run, scheduler, tier, wait_until};

/// The allowed server memory per connection.
const BYTES_PER_CONNECTION: u64 = 256 << 10;

/// The longest that another client may wait.
const LONGEST_WAIT: Duration = Duration::from_secs(20);

/// How many connections this process may open.
fn connection_limit() -> u64 {
    let files = raise_open_file_limit();
    let target_count = tier::size(250, 1000, 3000);
    let count = target_count.min(files * 3 / 4);
    if count < target_count {
        reeve_testing::skip(&format!(
            "connections beyond {count}: only {files} files may be open"
        ));
    }
    count
}

#[test]
fn thousands_of_active_connections() {
    tier::require!(Ci);
    let _permit = scheduler::exclusive();
    let count = connection_limit();
    let mut server = Launch::under_test().start();
    let background = BackgroundClient::start(server.endpoint());
    let before = resident_bytes(server.pid());
    run(async {
        let mut clients = Vec::new();
        for number in 0..count {
            let mut client = Client::connect(&server.endpoint()).await;
            let key = format!("connection {number}");
            client.put(key.as_bytes(), b"1").await.expect("put failed");
            clients.push(client);
        }
        for client in &mut clients {
            client.get(b"connection 0").await.expect("get failed");
        }
        let growth = resident_bytes(server.pid()).saturating_sub(before);
        assert!(
            growth <= count * BYTES_PER_CONNECTION,
            "{count} connections cost {growth} bytes"
        );
    });
    let stats = background.finish();
    assert!(stats.slowest < LONGEST_WAIT, "{stats:?}");
    assert!(server.is_running());
    server.assert_log_is_clean();
}

/// Clients see only a hang, so the server must log the cause. It recovers when other connections close.
#[test]
fn running_out_of_file_descriptors_is_logged() {
    let _permit = scheduler::shared();
    if !only_for_reeve("running_out_of_file_descriptors_is_logged") {
        return;
    }
    // Lowering the limit takes away the descriptors that the server has reserved for its WAL. A new member would stop if it
    // were still creating its spare segment, but a restarted one has it.
    let mut server = Launch::under_test().start();
    let spare = server.data_dir().join("member/wal/0000000000000002.wal");
    wait_until!(LONGEST_WAIT, spare.exists(), "no spare segment");
    server.terminate();
    server.restart();

    limit_open_files(server.pid(), 10);
    let connections: Vec<_> = (0..20)
        .map(|_| Connection::without_preface(&server.endpoint()))
        .collect();
    let has_warning = |line: &String| line.contains("not accepting connections until others close");
    let has_warning = |lines: &[String]| lines.iter().any(has_warning);
    let is_logged = server.stderr.wait(LONGEST_WAIT, has_warning);
    assert!(is_logged, "timed out: {:?}", server.stderr.lines_so_far());
    drop(connections);
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        client.get(b"key").await.expect("the server must recover");
    });
}

#[test]
fn leaked_connections_leave_descriptors_for_the_wal_with_many_reactors() {
    let _permit = scheduler::shared();
    if !only_for_reeve("leaked_connections_leave_descriptors_for_the_wal_with_many_reactors") {
        return;
    }
    raise_open_file_limit();
    let folder = tempfile::tempdir().expect("failed to create a temp dir");
    let limited = folder.path().join("limited");
    let script = format!("ulimit -n 400\nexec '{}' \"$@\"", under_test().display());
    reeve_testing::programs::write_script(&limited, &script);
    let launch = Launch::program(limited).argument("--reactors=96");
    let server = launch.start_serving();
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        client.put(b"key", b"").await.expect("put failed");
        let leak = |_| {
            let mut connection = Connection::without_preface(&server.endpoint());
            connection.send(PREFACE);
            connection
        };
        let _leaked = Vec::from_iter((0..250).map(leak));
        let is_full = |lines: &[String]| lines.concat().contains("not accepting connections");
        assert!(server.stderr.wait(LONGEST_WAIT, is_full), "timed out");
        // These need several new segments.
        let value = incompressible(1 << 20);
        for _ in 0..16 {
            client.put(b"key", &value).await.expect("put failed");
        }
    });
}

#[test]
fn thousands_of_idle_connections() {
    let _permit = scheduler::exclusive();
    let count = connection_limit();
    let (plain, secure) = (ports::free(), ports::free());
    let urls = format!("http://127.0.0.1:{plain},https://127.0.0.1:{secure}");
    let mut server = Launch::under_test()
        .client_port(plain)
        .argument(format!("--listen-client-urls={urls}"))
        .argument("--auto-tls")
        .start();
    let background = BackgroundClient::start(server.endpoint());
    let before = resident_bytes(server.pid());
    let mut idle = Vec::new();
    for number in 0..count {
        // Some connections send nothing. The others stall during or after the HTTP/2 preface, or during the TLS handshake.
        let (port, prefix) = match number % 5 {
            0 => (plain, &b""[..]),
            1 => (plain, &PREFACE[..10]),
            2 => (plain, PREFACE),
            3 => (secure, &b""[..]),
            _ => (secure, &b"\x16\x03\x01\x02\x00\x01"[..]),
        };
        let mut connection = Connection::without_preface(&format!("127.0.0.1:{port}"));
        connection.send(prefix);
        idle.push(connection);
    }
    // Connections are accepted in order, so once a later one is served, all have been accepted.
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        client.get(b"key").await.expect("get failed");
    });
    let growth = resident_bytes(server.pid()).saturating_sub(before);
    let stats = background.finish();
    assert!(
        growth <= count * BYTES_PER_CONNECTION,
        "{count} connections cost {growth} bytes"
    );
    assert!(stats.slowest < LONGEST_WAIT, "{stats:?}");
    drop(idle);
    let new_client = BackgroundClient::start(server.endpoint());
    new_client.finish();
    assert!(server.is_running());
}
