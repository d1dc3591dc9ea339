//! TLS for connections to servers.

use crate::{Address, ConnectError, Connection};
use reeve_tls::{ClientOptions, with_description};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// The TLS settings of one endpoint.
#[derive(Clone, Debug)]
pub(crate) struct Tls {
    config: Arc<ClientConfig>,
    server_name: ServerName<'static>,
}

impl Tls {
    /// `None` for a plaintext endpoint.
    pub(crate) fn new(
        address: &Address,
        connection: &Connection,
    ) -> Result<Option<Self>, ConnectError> {
        // As with etcdctl, a missing file is an error even if it is not needed.
        let identity = connection
            .identity
            .iter()
            .flat_map(|(certificate, key)| [certificate, key]);
        for path in identity.chain(&connection.cacert) {
            std::fs::metadata(path).map_err(|error| {
                ConnectError::Settings(format!(
                    "open {}: {}",
                    path.display(),
                    crate::describe_io_error(&error)
                ))
            })?;
        }
        if !address.is_secure {
            return Ok(None);
        }
        let options = ClientOptions {
            ca_file: connection.cacert.clone(),
            identity: connection.identity.clone(),
            skip_verification: connection.skips_verification,
        };
        let config = options
            .config(&["h2"])
            .map_err(|error| ConnectError::Settings(error.to_string()))?;
        let host = connection.server_name.as_deref().unwrap_or(address.host());
        let server_name = ServerName::try_from(host.to_owned()).map_err(|_| {
            ConnectError::Settings(format!("{host:?} is not a valid TLS server name"))
        })?;
        Ok(Some(Tls {
            config: Arc::new(config),
            server_name,
        }))
    }

    pub(crate) async fn handshake<S>(self, stream: S) -> io::Result<TlsStream<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let connected = TlsConnector::from(self.config).connect(self.server_name, stream);
        let stream = connected.await.map_err(handshake_error)?;
        if stream.get_ref().1.alpn_protocol().is_none() {
            let text = "tls: the server did not negotiate HTTP/2 (ALPN)";
            return Err(io::Error::new(ErrorKind::InvalidData, text));
        }
        Ok(stream)
    }
}

fn handshake_error(error: io::Error) -> io::Error {
    match error.kind() {
        // A plaintext port and a TCP forwarder without a backend look the same.
        kind @ (ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe) => {
            let text = "connection closed during the TLS handshake; the server may not use TLS";
            io::Error::new(kind, text)
        }
        _ => with_description(error),
    }
}
