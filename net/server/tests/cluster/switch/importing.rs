//! The clients of a member that is still importing.

use std::net::TcpStream;
use std::path::Path;
use std::sync::Arc;

use reeve_client::{BlockingHttp, HttpSocket, insecure_tls_config};

use super::secured::Secured;
use super::{TIMEOUT, as_reeve, await_log, has_logged, oracle, tool};
use reeve_testing::scheduler;
use reeve_testing::server::Server;

/// Makes an import block. It reads the WAL from the first segment, while the member's startup reads only the last one.
fn insert_fifo_as_first_segment(data: &Path) {
    let segment = |sequence: u64, index: u64| {
        data.join(format!("member/wal/{sequence:016x}-{index:016x}.wal"))
    };
    std::fs::rename(segment(0, 0), segment(2, 1)).expect("a segment");
    // Startup also opens segment 0, to look for Reeve's marker.
    let fifo = segment(1, 0).display().to_string();
    assert!(tool(Path::new("mkfifo"), &[&fifo]).0);
}

fn readyz(secured: &Secured, server: &Server) -> (u16, String) {
    let config = insecure_tls_config(secured.connection().identity.as_ref());
    let name = "localhost".try_into().expect("a name");
    let connection = BlockingHttp {
        socket: HttpSocket::Tcp(TcpStream::connect(server.endpoint()).expect("a connection")),
        tls: Some((Arc::new(config.expect("a configuration")), name)),
        timeout: TIMEOUT,
        max_body_bytes: 1 << 20,
    };
    let request = http::Request::get("/readyz").header("host", "localhost");
    let response = connection.send(request.body(bytes::Bytes::new()).expect("a request"));
    let response = response.expect("a response");
    let text = String::from_utf8_lossy(response.body()).into_owned();
    (response.status().as_u16(), text)
}

#[test]
fn tls_clients_are_forwarded_during_the_import_and_health_checks_are_not() {
    let _permit = scheduler::shared();
    let Some(oracle) = oracle("switch::importing") else {
        return;
    };
    let secured = Secured::new(3);
    let mut cluster = secured.start(&oracle, |launch| launch);
    cluster.wait_for_etcd_versions();
    cluster.members[0].terminate();
    insert_fifo_as_first_segment(cluster.members[0].data_dir());
    let importing = as_reeve(&cluster.members[0]).spawn();
    await_log(&importing, "found an etcd data directory");
    secured.ctl(&oracle, &importing, "put a forwarded");
    assert_eq!(
        secured.ctl(&oracle, &cluster.members[1], "get a"),
        "a\nforwarded\n"
    );
    let (status, text) = readyz(&secured, &importing);
    assert!(
        status == 503 && text.contains("importing"),
        "{status} {text}"
    );
    assert!(!has_logged(&importing, "imported etcd's data"));
}
