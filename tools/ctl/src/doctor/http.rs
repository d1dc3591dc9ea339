//! Reads a member's HTTP endpoints and its TLS certificates.

use super::certificates::{self, Certificate};
use crate::options::Globals;
use bytes::Bytes;
use hyper::Response;
use reeve_client::{Address, dial_tcp, http_get};
use rustls::pki_types::ServerName;
use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::UnixStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

const MAX_BODY_BYTES: usize = 16 << 20;

/// Timeout for the TLS handshake and the request, after the connection is established.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The response of an HTTP endpoint.
pub(crate) struct Page {
    pub(crate) body: String,
    /// The member's clock according to the `Date` header, in whole seconds.
    pub(super) date: Option<SystemTime>,
}

/// A TCP, Unix socket or TLS connection.
trait Stream: AsyncRead + AsyncWrite + Unpin {}

impl<T: AsyncRead + AsyncWrite + Unpin> Stream for T {}

/// An HTTP client for one endpoint.
pub(crate) struct Http {
    address: Address,
    tls: Option<Arc<rustls::ClientConfig>>,
    dial_timeout: Duration,
}

impl Http {
    pub(crate) fn new(globals: &Globals, endpoint: &str) -> Result<Self, String> {
        let address = Address::read(endpoint, globals.uses_tls_by_default())?;
        let tls = address.is_secure.then(|| certificates::config(globals));
        let tls = tls.transpose()?;
        Ok(Http {
            address,
            tls,
            dial_timeout: globals.dial_timeout.0.max(Duration::from_millis(100)),
        })
    }

    async fn connect(&self) -> io::Result<Box<dyn Stream>> {
        if let Some(socket) = &self.address.socket {
            return Ok(Box::new(UnixStream::connect(socket).await?));
        }
        let stream = dial_tcp(&self.address.authority, self.dial_timeout).await?;
        Ok(Box::new(stream))
    }

    fn server_name(&self) -> Result<ServerName<'static>, String> {
        ServerName::try_from(self.address.host().to_owned()).map_err(|error| error.to_string())
    }

    /// The certificates that the member presents. The handshake is an ordinary one, because the member logs a failed one.
    pub(super) async fn certificates(&self) -> Vec<Certificate> {
        let presented = async {
            let connector = TlsConnector::from(Arc::clone(self.tls.as_ref()?));
            let stream = self.connect().await.ok()?;
            let mut stream = connector
                .connect(self.server_name().ok()?, stream)
                .await
                .ok()?;
            let presented = stream
                .get_ref()
                .1
                .peer_certificates()
                .map(certificates::read);

            // Closing the socket with unread session tickets would reset the connection. Errors do not change the result.
            let _ = stream.shutdown().await;
            let _ = stream.read(&mut [0]).await;
            presented
        };
        let presented = timeout(REQUEST_TIMEOUT, presented).await;
        presented.ok().flatten().unwrap_or_default()
    }

    pub(crate) async fn get(&self, path: &str) -> Result<Page, String> {
        let mut stream = self.connect().await.map_err(|error| error.to_string())?;
        let request = async move {
            if let Some(tls) = &self.tls {
                let connector = TlsConnector::from(Arc::clone(tls));
                let tls_stream = connector.connect(self.server_name()?, stream).await;
                stream = Box::new(tls_stream.map_err(|error| reeve_tls::describe_io(&error))?);
            }
            http_get(stream, &self.address.authority, path, MAX_BODY_BYTES).await
        };
        let response = timeout(REQUEST_TIMEOUT, request).await;
        page(&response.map_err(|_| "i/o timeout")??)
    }
}

fn page(response: &Response<Bytes>) -> Result<Page, String> {
    let status = response.status().as_u16();
    // An unhealthy member responds to `/health` with 503.
    if !matches!(status, 200 | 503) {
        return Err(format!("unexpected response: {status}"));
    }
    let date = response.headers().get("date");
    Ok(Page {
        body: String::from_utf8_lossy(response.body()).into_owned(),
        date: date.and_then(|date| httpdate::parse_http_date(date.to_str().ok()?).ok()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_have_a_body_and_a_date() {
        let response = |status: u16| {
            let head = Response::builder().status(status);
            let head = head.header("date", "Sun, 06 Nov 1994 08:49:37 GMT");
            head.body(Bytes::from("{}")).unwrap()
        };
        let found = page(&response(200)).ok().unwrap();
        let time = SystemTime::UNIX_EPOCH + Duration::from_secs(784_111_777);
        assert_eq!((&*found.body, found.date), ("{}", Some(time)));
        assert!(page(&response(404)).is_err());
    }
}
