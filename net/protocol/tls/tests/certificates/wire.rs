//! A TLS client and a TLS server that present an arbitrary certificate chain and report whether the other side accepted it.

use crate::pki::Identity;
use crate::programs::TIMEOUT;
use reeve_tls::{AnyCertificate, provider};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{
    ClientConfig, ClientConnection, ServerConfig, ServerConnection, SupportedProtocolVersion,
};
use socket2::{Domain, Socket, Type};
use std::io::{ErrorKind, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::sync::Arc;

/// Loads a certificate chain and key without validating them.
fn load(identity: &Identity) -> Arc<SingleCertAndKey> {
    let chain = CertificateDer::pem_file_iter(&identity.certificate).unwrap();
    let key = PrivateKeyDer::from_pem_file(&identity.key).unwrap();
    let key = provider().key_provider.load_private_key(key).unwrap();
    Arc::new(CertifiedKey::new(chain.map(Result::unwrap).collect(), key).into())
}

pub(crate) fn is_listening(port: u16) -> bool {
    TcpStream::connect((Ipv4Addr::LOCALHOST, port)).is_ok()
}

/// Whether the server on `port` responds to an HTTP request of a client with this identity and source address.
pub(crate) fn is_served(
    port: u16,
    identity: &Identity,
    version: &'static SupportedProtocolVersion,
    from: Ipv4Addr,
) -> bool {
    let config = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[version])
        .unwrap()
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AnyCertificate::default()))
        .with_client_cert_resolver(load(identity));
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.bind(&SocketAddr::from((from, 0)).into()).unwrap();
    socket
        .connect(&SocketAddr::from((Ipv4Addr::LOCALHOST, port)).into())
        .unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    socket.set_tcp_nodelay(true).unwrap();
    let session = ClientConnection::new(Arc::new(config), Ipv4Addr::LOCALHOST.into()).unwrap();
    let mut stream = rustls::StreamOwned::new(session, socket);
    let mut response = [0; 5];
    let exchanged = stream
        .write_all(b"GET /version HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n")
        .and_then(|()| stream.read_exact(&mut response));
    assert!(
        !exchanged.is_err_and(|error| error.kind() == ErrorKind::WouldBlock),
        "no response"
    );
    response == *b"HTTP/"
}

/// Presents a server certificate to a client. Returns whether the client accepted it, or `None` if the handshake failed without a
/// TLS alert.
pub(crate) fn present(mut stream: impl Read + Write, identity: &Identity) -> Option<bool> {
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_cert_resolver(load(identity));
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    config.send_tls13_tickets = 0;
    let mut session = ServerConnection::new(Arc::new(config)).unwrap();
    while session.is_handshaking() {
        if let Err(error) = session.complete_io(&mut stream) {
            let is_alert = matches!(
                error.get_ref()?.downcast_ref()?,
                rustls::Error::AlertReceived(_)
            );
            return is_alert.then_some(false);
        }
    }
    Some(true)
}
