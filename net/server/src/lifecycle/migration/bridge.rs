//! Forwards the clients that cannot use another member's TLS port directly: those without TLS, and those that dial a name which
//! only this member's certificate has. This member checks the client's certificate as it would when serving, and connects to etcd
//! without one. etcd would take this member's certificate as the client's user as soon as authentication is enabled, which can
//! happen at any time, also on an open connection.

use super::forward::{self, OpenSockets, TlsSupport, Upstream};
use crate::config::{Config, Url};
use crate::runtime::reactor;
use crate::runtime::tls::{ClientSession, Credentials};
use crate::runtime::transport::{Arrival, Stream, TlsStream, TransportStream};
use futures_lite::FutureExt as _;
use reeve_tls::Reason;
use rustls::client::{ResolvesClientCert, Resumption};
use rustls::pki_types::ServerName;
use rustls::server::ParsedCertificate;
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, ClientConnection, SignatureScheme, StreamOwned};
use std::collections::BTreeMap;
use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// An upstream that serves none of this member's clients is probed again after this time, in case the cause was transient.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// The time for a client's handshake and first bytes, and for the handshake with etcd.
const SETUP_TIMEOUT: Duration = Duration::from_secs(120);

/// Finds out which clients a TLS upstream can serve.
pub(super) struct Inspector {
    /// The hosts in this member's advertised TLS URLs.
    own_names: Vec<ServerName<'static>>,
    /// Whether this member's TLS ports refuse clients without a certificate.
    requires_certificates: bool,
    /// The credentials of the client port, if this member may bridge its clients.
    pub(super) bridge_credentials: Option<Arc<Credentials>>,
    results: BTreeMap<SocketAddr, (Inspection, Instant)>,
}

#[derive(Default)]
struct Inspection {
    support: TlsSupport,
    /// Whether the upstream serves clients without a certificate.
    is_open: bool,
}

impl Inspector {
    pub(super) fn new(config: &Config) -> Self {
        let urls = config.cluster.advertise_client_urls.iter();
        let names = urls.filter(|url| url.is_secure());
        Inspector {
            own_names: names.flat_map(|url| url.host.clone().try_into()).collect(),
            requires_certificates: config.client_transport_security.asks_for_certificates(),
            bridge_credentials: None,
            results: BTreeMap::new(),
        }
    }

    /// Blocks, unless the result is known.
    pub(super) fn inspect(&mut self, url: &Url, address: SocketAddr) -> TlsSupport {
        let bridge_credentials = |found: &Inspection| {
            let credentials = self.bridge_credentials.as_ref();
            credentials.filter(|_| found.is_open)
        };
        if let Some((found, when)) = self.results.get(&address) {
            let support = &found.support;
            let is_direct = support.has_own_names || support.has_localhost;
            if support.bridge.is_some()
                || (is_direct && bridge_credentials(found).is_none())
                || when.elapsed() < RETRY_INTERVAL
            {
                return support.clone();
            }
        }
        let mut found = self.probe(url, address).unwrap_or_default();
        let reason = Reason::default();
        if let Some(credentials) = bridge_credentials(&found) {
            let target = credentials.client_config(url, &reason);
            let verified = target.and_then(|(config, name)| {
                let config = without_certificate(config);
                let handshake = connect(address, &config, &name).and_then(|mut stream| {
                    stream.conn.complete_io(&mut stream.sock)?;
                    Ok(stream)
                });
                let stream = handshake.map_err(|error| reason.describe_io(&error))?;
                Ok((responds(stream) == Some(true)).then_some((config, name)))
            });
            match verified {
                Ok(target) => found.support.bridge = target,
                Err(error) => found.support.bridge_error = Some(error),
            }
        }
        let support = found.support.clone();
        self.results.insert(address, (found, Instant::now()));
        support
    }

    fn probe(&self, url: &Url, address: SocketAddr) -> Option<Inspection> {
        let config = Arc::new(reeve_client::insecure_tls_config(None).ok()?);
        let mut stream = connect(address, &config, &url.host.clone().try_into().ok()?).ok()?;
        // etcd may end the handshake for lack of a client certificate, but only after it has sent its own.
        let _ = stream.conn.complete_io(&mut stream.sock);
        let certificate = stream.conn.peer_certificates()?.first()?.clone();
        let is_open = responds(stream)?;
        // Passing connections through would admit the clients that this member refuses.
        let is_as_strict = !(self.requires_certificates && is_open);
        // This parser rejects some certificates that Go's clients accept.
        let parsed = ParsedCertificate::try_from(&certificate).ok();
        let is_valid_for = |name: &ServerName<'_>| {
            let verify = |parsed| rustls::client::verify_server_name(parsed, name).is_ok();
            parsed.as_ref().is_none_or(verify)
        };
        let support = TlsSupport {
            has_own_names: is_as_strict && self.own_names.iter().all(is_valid_for),
            has_localhost: is_as_strict && is_valid_for(&Ipv4Addr::LOCALHOST.into()),
            ..TlsSupport::default()
        };
        Some(Inspection { support, is_open })
    }
}

#[derive(Debug)]
struct NoCertificate;

impl ResolvesClientCert for NoCertificate {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        None
    }

    fn has_certs(&self) -> bool {
        false
    }
}

fn without_certificate(config: Arc<ClientConfig>) -> Arc<ClientConfig> {
    let mut config = Arc::unwrap_or_clone(config);
    config.client_auth_cert_resolver = Arc::new(NoCertificate);
    // A resumed session has the certificate of the original one.
    config.resumption = Resumption::disabled();
    Arc::new(config)
}

type BlockingTls = StreamOwned<ClientConnection, TcpStream>;

fn connect(
    address: SocketAddr,
    config: &Arc<ClientConfig>,
    name: &ServerName<'static>,
) -> io::Result<BlockingTls> {
    let socket = TcpStream::connect_timeout(&address, PROBE_TIMEOUT)?;
    socket.set_read_timeout(Some(PROBE_TIMEOUT))?;
    let connection = ClientConnection::new(Arc::clone(config), name.clone());
    Ok(StreamOwned::new(
        connection.map_err(io::Error::other)?,
        socket,
    ))
}

/// With TLS 1.3, only a response shows that the server has accepted the client. `None` after a timeout.
fn responds(mut stream: BlockingTls) -> Option<bool> {
    let sent = stream.write_all(b"GET /version HTTP/1.0\r\n\r\n");
    match sent.and_then(|()| stream.read_exact(&mut [0])) {
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => None,
        result => Some(result.is_ok()),
    }
}

/// Copies data between the client and the first upstream that accepts a connection, until the connections close.
pub(super) async fn bridge(
    arrival: Arrival,
    upstreams: Vec<Upstream>,
    credentials: Arc<Credentials>,
    open: Rc<OpenSockets>,
) {
    let socket = open.add(arrival.stream);
    let set_up = async {
        let client = if arrival.is_secure {
            let credentials = Arc::clone(&credentials);
            let session = reactor::spawn_blocking(move || credentials.server_session());
            let stream = TlsStream::accepted(socket, session.await.ok()?);
            stream.handshake().await.ok()?;
            TransportStream::encrypted(stream)
        } else {
            TransportStream::plain(socket)
        };
        let client = Rc::new(client);
        client.close_when_revoked(&credentials);
        let (mut first, mut length) = ([0; 4], 0);
        while length < first.len() {
            let count = client.read(&mut first[length..]).await.ok();
            length += count.filter(|count| *count > 0)?;
        }
        let server = dial(upstreams, &first == b"PRI ", &open).await?;
        server.write_all(&first).await.ok()?;
        Some((client, server))
    };
    let timeout = async {
        reactor::sleep(SETUP_TIMEOUT).await;
        None
    };
    if let Some((client, server)) = set_up.or(timeout).await {
        forward::copy_both_ways(&client, &server).await;
    }
    drop(arrival.slot);
}

async fn dial(
    upstreams: Vec<Upstream>,
    is_http2: bool,
    open: &OpenSockets,
) -> Option<TransportStream> {
    let connect = |upstream: Upstream| {
        let target = upstream.tls?.bridge?;
        Some((forward::connect(&upstream.address).ok()?, target))
    };
    let connected = reactor::spawn_blocking(move || upstreams.into_iter().find_map(connect));
    let (stream, (config, name)) = connected.await?;
    let mut config = Arc::unwrap_or_clone(config);
    config.alpn_protocols = vec![if is_http2 { "h2" } else { "http/1.1" }.into()];
    let session = ClientSession {
        connection: ClientConnection::new(Arc::new(config), name).ok()?,
        reason: Reason::default(),
    };
    let stream = TlsStream::connected(open.add_upstream(Stream::Tcp(stream)), session);
    stream.handshake().await.ok()?;
    Some(TransportStream::encrypted(stream))
}
