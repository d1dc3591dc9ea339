//! A member in standby whose client port serves both TLS and plaintext.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use rustls::{ClientConnection, StreamOwned};

use super::rolling::{FORWARDING, etcd_cluster};
use super::{TIMEOUT, as_reeve, await_log, oracle, try_ctl};
use reeve_testing::assert_success;
use reeve_testing::scheduler;

#[test]
fn the_first_byte_decides_where_a_connection_is_served() {
    let _permit = scheduler::shared();
    let Some(oracle) = oracle("switch::shared_port") else {
        return;
    };
    let mut cluster = etcd_cluster(&oracle, 3);
    cluster.kill(0);
    let address = format!("127.0.0.1:{}", cluster.members[0].client_port());
    let urls = format!("--listen-client-urls=https://{address},http://{address}");
    let standby = as_reeve(&cluster.members[0])
        .argument(urls)
        .argument("--auto-tls")
        .spawn();
    await_log(&standby, FORWARDING);
    let _silent = TcpStream::connect(&address).expect("failed to connect");
    let forwarded = try_ctl(&oracle, &standby, "get key --consistency=s");
    assert_success!(
        forwarded.code,
        "{}",
        String::from_utf8_lossy(&forwarded.stderr)
    );
    // No etcd member serves TLS, so the standby server responds to this request itself.
    let mut config = reeve_client::insecure_tls_config(None).expect("TLS settings");
    config.alpn_protocols.clear();
    let name = "localhost".try_into().expect("a name");
    let session = ClientConnection::new(config.into(), name).expect("a session");
    let socket = TcpStream::connect(&address).expect("failed to connect");
    socket.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
    let mut stream = StreamOwned::new(session, socket);
    let sent =
        stream.write_all(b"GET /readyz HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
    sent.expect("a request");
    let mut response = Vec::new();
    // The server may close the connection without a TLS alert.
    let _ = stream.read_to_end(&mut response);
    let response = String::from_utf8_lossy(&response);
    assert!(response.contains("switching from etcd"), "{response}");
}
