//! TLS version negotiation.

use std::net::TcpStream;
use std::path::Path;
use std::sync::Arc;

use rustls::crypto::aws_lc_rs;
use rustls::pki_types::ServerName;
use rustls::version::{TLS12, TLS13};
use rustls::{
    ClientConfig, ClientConnection, ProtocolVersion, RootCertStore, SupportedProtocolVersion,
};

use super::defaults::chain;
use super::{Fixture, servers, start};
use reeve_testing::programs::Oracle;

/// The version negotiated with a client that supports these versions, or `None` if the handshake fails.
fn negotiated(
    endpoint: &str,
    trusted_ca: &Path,
    known: &[&'static SupportedProtocolVersion],
) -> Option<ProtocolVersion> {
    let mut roots = RootCertStore::empty();
    roots.add(chain(trusted_ca).remove(0)).expect("invalid CA");
    let config = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_protocol_versions(known)
        .expect("unsupported TLS version")
        .with_root_certificates(roots)
        .with_no_client_auth();
    let name = ServerName::try_from("127.0.0.1").expect("invalid name");
    let mut session = ClientConnection::new(Arc::new(config), name).expect("TLS setup failed");
    let mut socket = TcpStream::connect(endpoint).expect("failed to connect");
    session.complete_io(&mut socket).ok()?;
    session.protocol_version()
}

#[test]
fn tls_versions_follow_the_min_and_max_flags() {
    let Some(oracle) = Oracle::find("tls_versions_follow_the_min_and_max_flags") else {
        return;
    };
    let fixture = Fixture::new();
    let (old, new) = (ProtocolVersion::TLSv1_2, ProtocolVersion::TLSv1_3);
    for (server_name, program) in servers(&oracle) {
        for (setting, expected) in [
            ("--tls-max-version=", [Some(new), Some(old), Some(new)]),
            ("--tls-max-version=TLS1.2", [Some(old), Some(old), None]),
            ("--tls-min-version=TLS1.3", [Some(new), None, Some(new)]),
        ] {
            let server = start(program.clone(), &fixture.server, &[setting.to_owned()]);
            let clients = [&[&TLS12, &TLS13][..], &[&TLS12], &[&TLS13]];
            let found =
                clients.map(|known| negotiated(&server.endpoint(), &fixture.trusted_ca, known));
            assert_eq!(found, expected, "{server_name} with {setting}");
        }
    }
}
