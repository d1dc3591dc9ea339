//! A revocation stays in force, and takes effect, while any TLS file is invalid.

use super::{CLIENT, Fixture, RELOAD_TIMEOUT, flag, launch};
use reeve_testing::certificates::{Files, Subject};
use reeve_testing::command::Running;
use reeve_testing::programs::{only_for_reeve, under_test};
use reeve_testing::server::Membership;
use reeve_testing::{ports, wait_until};
use reeve_tls::ClientOptions;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Command;
use std::sync::Arc;

/// Several times the number of reactors, so that each gets a connection.
const CONNECTIONS: usize = 12;

fn is_accepted(port: u16, client: &Files) -> bool {
    let options = ClientOptions {
        identity: Some((client.certificate.clone(), client.key.clone())),
        skip_verification: true,
        ..ClientOptions::default()
    };
    let config = Arc::new(options.config(&[]).expect("invalid client certificate"));
    let name = "127.0.0.1".try_into().expect("invalid name");
    let session = rustls::ClientConnection::new(config, name).expect("invalid configuration");
    let socket = TcpStream::connect(("127.0.0.1", port)).expect("failed to connect");
    let mut stream = rustls::StreamOwned::new(session, socket);
    let sent = stream.write_all(b"GET /version HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n");
    sent.and_then(|()| stream.read_exact(&mut [0])).is_ok()
}

/// Revokes two of three clients through the CRL of `ports`, while breaking one file after the other.
fn assert_revocations_hold(fixture: &Fixture, ports: &[u16]) {
    let [first, second, valid] = [21, 22, 23]
        .map(|serial| fixture.client(&format!("client{serial}"), Subject { serial, ..CLIENT }));
    let revoke = |serials: &[u64], client: &Files| {
        let list = fixture.revoke(serials);
        wait_until!(
            RELOAD_TIMEOUT,
            !is_accepted(ports[0], client),
            "the new CRL was never applied"
        );
        list
    };
    let assert_verdicts = |revoked: &Files| {
        for port in ports.iter().flat_map(|port| [*port; CONNECTIONS]) {
            assert!(!is_accepted(port, revoked), "a revoked client was accepted");
            assert!(is_accepted(port, &valid), "a valid client was rejected");
        }
    };
    assert_verdicts(&fixture.client("revoked", CLIENT));
    revoke(&[20, 21], &first);
    std::fs::write(&fixture.server.key, "half a key").expect("failed to write the file");
    assert_verdicts(&first);
    let list = revoke(&[20, 21, 22], &second);
    for path in [&list, &fixture.trusted_ca] {
        std::fs::write(path, "").expect("failed to write the file");
    }
    assert_verdicts(&second);
}

#[test]
fn revocations_hold_on_the_client_and_peer_ports_while_a_file_is_invalid() {
    if !only_for_reeve("revocations_hold_on_the_client_and_peer_ports_while_a_file_is_invalid") {
        return;
    }
    let fixture = Fixture::new();
    let (list, peer_port) = (fixture.revoke(&[20]), ports::free());
    let peer_url = format!("https://127.0.0.1:{peer_port}");
    let arguments = [
        "--reactors=4".to_owned(),
        format!("--listen-peer-urls={peer_url}"),
        flag("trusted-ca-file", &fixture.trusted_ca),
        flag("client-crl-file", &list),
        flag("peer-cert-file", &fixture.server.certificate),
        flag("peer-key-file", &fixture.server.key),
        flag("peer-trusted-ca-file", &fixture.trusted_ca),
        flag("peer-crl-file", &list),
    ];
    let server = launch(under_test(), &fixture.server, &arguments)
        .membership(Membership {
            name: "member".to_owned(),
            initial_cluster: format!("member={peer_url}"),
            peer_url,
        })
        .start();
    assert_revocations_hold(&fixture, &[server.client_port(), peer_port]);
}

#[test]
fn revocations_hold_in_the_grpc_proxy_while_a_file_is_invalid() {
    if !only_for_reeve("revocations_hold_in_the_grpc_proxy_while_a_file_is_invalid") {
        return;
    }
    let (fixture, port) = (Fixture::new(), ports::free());
    let mut command = Command::new(under_test());
    command
        .args(["grpc-proxy", "start"])
        .arg(format!("--listen-addr=127.0.0.1:{port}"))
        .arg(format!("--endpoints=127.0.0.1:{}", ports::free()))
        .arg(flag("cert-file", &fixture.server.certificate))
        .arg(flag("key-file", &fixture.server.key))
        .arg(flag("trusted-ca-file", &fixture.trusted_ca))
        .arg(flag("client-crl-file", &fixture.revoke(&[20])));
    let proxy = Running::start(&mut command);
    proxy.wait_for_log("started gRPC proxy");
    assert_revocations_hold(&fixture, &[port]);
}
