//! The target of a run: endpoints, TLS settings and credentials.

use std::io;
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use reeve_client::{BlockingHttp, HttpError, HttpSocket};
use reeve_tls::ClientOptions;
use rustls::pki_types::ServerName;

use super::error::{BenchError, BenchResult};
use super::login::Login;

/// The maximum size of the response to an HTTP request.
const MAX_HTTP_BYTES: usize = 64 << 20;

/// One server.
#[derive(Debug, Clone)]
pub struct Endpoint {
    /// Host and port as given.
    pub authority: String,
    /// Host alone, for TLS.
    pub host: String,
    /// The resolved socket address.
    pub address: SocketAddr,
    /// Whether to use TLS.
    pub secure: bool,
}

impl Endpoint {
    /// Parses `http://host:port`, `https://host:port` or `host:port`. The last form uses TLS if `tls` is set.
    ///
    /// # Errors
    /// [`BenchError::Options`] for any other form, or [`BenchError::Unreachable`] for an unknown host.
    pub(crate) fn parse(text: &str, tls: bool) -> BenchResult<Self> {
        let (secure, rest) = match text.split_once("://") {
            None => (tls, text),
            Some(("http", rest)) => (false, rest),
            Some(("https", rest)) => (true, rest),
            Some((scheme, _)) => {
                let message = format!("endpoint {text:?}: scheme {scheme:?} is not http or https");
                return Err(BenchError::Options(message));
            }
        };
        // As in Go, an address without a host means localhost.
        let local = if rest.starts_with(':') {
            "localhost"
        } else {
            ""
        };
        let authority = &format!("{local}{}", rest.trim_end_matches('/'))[..];
        let (host, port) = authority.rsplit_once(':').unwrap_or((authority, "2379"));
        let port: u16 = port.parse().map_err(|_| {
            BenchError::Options(format!("endpoint {text:?}: {port:?} is not a port"))
        })?;
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let address = (host, port)
            .to_socket_addrs()
            .ok()
            // Prefer IPv4, because older servers listen only there.
            .and_then(|found| found.min_by_key(SocketAddr::is_ipv6))
            .ok_or_else(|| BenchError::Unreachable(format!("endpoint {text:?}: unknown host")))?;
        let authority = if authority.ends_with(&format!(":{port}")) {
            authority.to_owned()
        } else {
            format!("{authority}:{port}")
        };
        Ok(Self {
            authority,
            host: host.to_owned(),
            address,
            secure,
        })
    }
}

/// TLS files and options, named as in etcd's `benchmark`.
#[derive(Debug, Clone, Default)]
pub struct TlsFiles {
    /// CA bundle for verifying server certificates.
    pub cacert: Option<PathBuf>,
    /// Client certificate chain.
    pub cert: Option<PathBuf>,
    /// The client certificate's private key.
    pub key: Option<PathBuf>,
    /// Accept any server certificate.
    pub skip_verify: bool,
}

/// Everything a connection needs.
#[derive(Clone)]
pub struct Target {
    /// The servers. Connections are assigned to them round-robin.
    pub endpoints: Vec<Endpoint>,
    /// TLS settings, if any endpoint is secure.
    pub tls: Option<Arc<rustls::ClientConfig>>,
    /// The user's credentials and auth token, if a user is set.
    pub(crate) login: Option<Arc<Login>>,
    /// Timeout for establishing a connection.
    pub dial_timeout: Duration,
}

impl Target {
    /// Resolves `endpoints` and loads the TLS files.
    ///
    /// # Errors
    /// [`BenchError`] for endpoints or files that cannot be used.
    pub fn new(
        endpoints: &[String],
        files: &TlsFiles,
        dial_timeout: Duration,
    ) -> BenchResult<Self> {
        let tls = files.cacert.is_some() || files.cert.is_some() || files.skip_verify;
        let endpoints: Vec<Endpoint> = endpoints
            .iter()
            .map(|text| Endpoint::parse(text, tls))
            .collect::<Result<_, _>>()?;
        if endpoints.is_empty() {
            return Err(BenchError::Options("no endpoint was given".into()));
        }
        let secure = endpoints.iter().any(|endpoint| endpoint.secure);
        let tls = if secure {
            Some(Arc::new(client_config(files)?))
        } else {
            None
        };
        Ok(Self {
            endpoints,
            tls,
            login: None,
            dial_timeout,
        })
    }

    /// Adds advice to the failure of a first request. A server that requires a client certificate may reset the connection before
    /// its alert is read.
    pub(crate) fn with_advice(&self, error: BenchError) -> BenchError {
        let lacks_certificate = self
            .tls
            .as_ref()
            .is_some_and(|tls| !tls.client_auth_cert_resolver.has_certs());
        match error {
            BenchError::Unreachable(text)
                if lacks_certificate && !text.contains("failed to verify") =>
            {
                BenchError::Unreachable(format!(
                    "{text}; if the server requires a client certificate, pass --cert and --key"
                ))
            }
            other => other,
        }
    }

    /// Sends an HTTP/1.1 GET request.
    pub(crate) fn get(
        &self,
        endpoint: &Endpoint,
        path: &str,
        timeout: Duration,
    ) -> Result<http::Response<Bytes>, HttpError> {
        let socket = TcpStream::connect_timeout(&endpoint.address, self.dial_timeout)?;
        let mut tls = None;
        if let Some(config) = self.tls.as_ref().filter(|_| endpoint.secure) {
            let mut config = (**config).clone();
            config.alpn_protocols = vec![b"http/1.1".to_vec()];
            let name = ServerName::try_from(endpoint.host.clone()).map_err(io::Error::other)?;
            tls = Some((Arc::new(config), name));
        }
        let connection = BlockingHttp {
            socket: HttpSocket::Tcp(socket),
            tls,
            timeout,
            max_body_bytes: MAX_HTTP_BYTES,
        };
        let request = http::Request::get(path).header("host", &endpoint.authority);
        connection.send(request.body(Bytes::new()).map_err(io::Error::other)?)
    }

    /// Creates a TLS session for `endpoint`, or returns `None` if it does not use TLS.
    ///
    /// # Errors
    /// [`BenchError::Options`] if the host is not a valid TLS server name.
    pub(crate) fn tls_session(
        &self,
        endpoint: &Endpoint,
    ) -> BenchResult<Option<Box<rustls::ClientConnection>>> {
        let Some(config) = self.tls.as_ref().filter(|_| endpoint.secure) else {
            return Ok(None);
        };
        let name = ServerName::try_from(endpoint.host.clone())
            .map_err(|_| BenchError::Options(format!("{:?} is not a host name", endpoint.host)))?;
        let mut session = rustls::ClientConnection::new(Arc::clone(config), name)
            .map_err(|error| BenchError::Options(format!("TLS: {error}")))?;
        session.set_buffer_limit(None);
        Ok(Some(Box::new(session)))
    }
}

fn client_config(files: &TlsFiles) -> BenchResult<rustls::ClientConfig> {
    if files.cert.is_some() != files.key.is_some() {
        return Err(BenchError::Options(
            "--cert and --key must be used together".into(),
        ));
    }
    let default_ca = || crate::variables::cacert().filter(|_| !files.skip_verify);
    let options = ClientOptions {
        ca_file: files.cacert.clone().or_else(default_ca),
        identity: files.cert.clone().zip(files.key.clone()),
        skip_verification: files.skip_verify,
    };
    options
        .config(&["h2"])
        .map_err(|error| BenchError::Options(format!("TLS: {error}")))
}
