//! A v2 client on tokio. Each request uses a new connection.

use crate::json::ErrorBody;
use base64::Engine as _;
use bytes::Bytes;
use http::{Method, StatusCode, Uri, header};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use reeve_tls::ClientOptions;
use rustls::pki_types::ServerName;
use serde::de::DeserializeOwned;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};

const MAX_REDIRECTS: usize = 10;
const MAX_RESPONSE_BYTES: usize = 1 << 30;

/// The characters that are percent-encoded in keys and form values.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~');

/// A failed request.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// A URL or a TLS file is invalid.
    #[error("{0}")]
    Configuration(String),
    /// No connection was made, so the request was not sent.
    #[error("failed to connect to {0}")]
    Connect(String),
    /// The connection failed, and the request may have been applied.
    #[error("request failed: {0}")]
    Transport(String),
    /// The server returned a v2 error.
    #[error("{}: {} ({}) [{}]", .0.error_code, .0.message, .0.cause, .0.index)]
    Api(ErrorBody),
    /// The response is not a valid v2 API response.
    #[error(
        "unexpected response with HTTP status {0}; check that the server runs with --enable-v2"
    )]
    Unexpected(StatusCode),
}

/// Connection settings.
#[derive(Clone, Default)]
pub struct Client {
    /// The CA bundle for `https` URLs; the system's CAs by default.
    pub ca_file: Option<PathBuf>,
    /// The client certificate and its key.
    pub identity: Option<(PathBuf, PathBuf)>,
    /// `name:password` for HTTP Basic authentication.
    pub login: Option<String>,
    /// The timeout for connecting, including the TLS handshake.
    pub connect_timeout: Duration,
}

/// A complete response.
#[derive(Debug)]
pub struct Reply {
    /// The HTTP status.
    pub status: StatusCode,
    /// The `X-Etcd-Index` header, or 0.
    pub index: u64,
    /// The body.
    pub body: Bytes,
}

impl Reply {
    /// Decodes a successful response.
    ///
    /// # Errors
    /// [`ClientError::Api`] or [`ClientError::Unexpected`].
    pub fn decode<T: DeserializeOwned>(&self) -> Result<T, ClientError> {
        let unexpected = |_| ClientError::Unexpected(self.status);
        if self.status.is_success() {
            return serde_json::from_slice(&self.body).map_err(unexpected);
        }
        let error = serde_json::from_slice(&self.body).map_err(unexpected)?;
        Err(ClientError::Api(error))
    }
}

/// Percent-encodes a key for use after `/v2/keys`.
#[must_use]
pub fn encode_key(key: &str) -> String {
    let names = key.split('/').filter(|name| !name.is_empty());
    let encode = |name: &str| format!("/{}", percent_encode(name.as_bytes(), RESERVED));
    names.map(encode).collect()
}

/// Checks that `url` is an `http` or `https` URL.
///
/// # Errors
/// [`ClientError::Configuration`].
pub fn parse_url(url: &str) -> Result<Uri, ClientError> {
    let uri = url.parse::<Uri>().ok();
    let uri = uri.filter(|uri| matches!(uri.scheme_str(), Some("http" | "https")));
    let message = || format!("invalid URL {url:?}: expected http://HOST or https://HOST");
    uri.ok_or_else(|| ClientError::Configuration(message()))
}

trait Connection: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Connection for T {}

impl Client {
    /// Sends a request and follows redirects. `fields` go into the body of a PUT or POST, and otherwise into the query string.
    ///
    /// # Errors
    /// No response was received. A response with an HTTP error status is returned as `Ok`.
    pub async fn send(
        &self,
        method: &str,
        url: &str,
        fields: &[(&str, Vec<u8>)],
    ) -> Result<Reply, ClientError> {
        let method = Method::try_from(method).map_err(transport)?;
        let encode =
            |(name, value): &(_, Vec<u8>)| format!("{name}={}", percent_encode(value, RESERVED));
        let form = fields.iter().map(encode).collect::<Vec<_>>().join("&");
        let has_body = method == Method::PUT || method == Method::POST;
        let (first, body) = if has_body || form.is_empty() {
            (parse_url(url)?, Bytes::from(form))
        } else {
            (parse_url(&format!("{url}?{form}"))?, Bytes::new())
        };
        let mut uri = first.clone();
        for _ in 0..=MAX_REDIRECTS {
            // Send the password only to the server in the original URL, not to the target of a redirect.
            let is_same = (uri.scheme(), uri.authority()) == (first.scheme(), first.authority());
            let login = self.login.as_deref().filter(|_| is_same);
            let response = self.exchange(&method, &uri, login, body.clone()).await?;
            let (head, response_body) = response.into_parts();
            let text = |name| head.headers.get(name).and_then(|value| value.to_str().ok());
            if let Some(location) = text("location").filter(|_| head.status.is_redirection()) {
                uri = resolve(&uri, location)?;
                continue;
            }
            let index = text("x-etcd-index").and_then(|index| index.parse().ok());
            return Ok(Reply {
                status: head.status,
                index: index.unwrap_or(0),
                body: response_body,
            });
        }
        Err(transport("too many redirects"))
    }

    async fn exchange(
        &self,
        method: &Method,
        uri: &Uri,
        login: Option<&str>,
        body: Bytes,
    ) -> Result<http::Response<Bytes>, ClientError> {
        let host = uri.host().unwrap_or_default();
        let port = uri.port().map(|port| format!(":{port}"));
        let mut request = http::Request::builder()
            .method(method)
            .uri(uri.path_and_query().map_or("/", |path| path.as_str()))
            .header(header::HOST, format!("{host}{}", port.unwrap_or_default()))
            .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
        if let Some(login) = login {
            let encoded = base64::engine::general_purpose::STANDARD.encode(login);
            request = request.header(header::AUTHORIZATION, format!("Basic {encoded}"));
        }
        let request = request.body(body).map_err(transport)?;
        let stream = self.connect(uri).await?;
        let response = reeve_client::http_request(stream, request, MAX_RESPONSE_BYTES).await;
        response.map_err(transport)
    }

    async fn connect(&self, uri: &Uri) -> Result<Box<dyn Connection>, ClientError> {
        let is_tls = uri.scheme_str() == Some("https");
        let tls = is_tls.then(|| self.tls_config()).transpose()?;
        let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
        let port = uri.port_u16().unwrap_or(if is_tls { 443 } else { 80 });
        let connect = async {
            let stream = tokio::net::TcpStream::connect((host, port)).await?;
            let Some(tls) = tls else {
                return Ok(Box::new(stream) as Box<dyn Connection>);
            };
            let name = ServerName::try_from(host.to_owned()).map_err(std::io::Error::other)?;
            let connector = tokio_rustls::TlsConnector::from(Arc::new(tls));
            Ok(Box::new(connector.connect(name, stream).await?))
        };
        let result = tokio::time::timeout(self.connect_timeout, connect).await;
        let result = result.unwrap_or_else(|_| Err(std::io::ErrorKind::TimedOut.into()));
        result.map_err(|error: std::io::Error| {
            ClientError::Connect(format!("{host}:{port}: {}", reeve_tls::describe_io(&error)))
        })
    }

    fn tls_config(&self) -> Result<rustls::ClientConfig, ClientError> {
        let options = ClientOptions {
            ca_file: self.ca_file.clone(),
            identity: self.identity.clone(),
            skip_verification: false,
        };
        let config = options.config(&["http/1.1"]);
        config.map_err(|error| ClientError::Configuration(error.to_string()))
    }
}

fn resolve(base: &Uri, location: &str) -> Result<Uri, ClientError> {
    match (base.scheme(), base.authority()) {
        (Some(scheme), Some(authority)) if location.starts_with('/') => {
            parse_url(&format!("{scheme}://{authority}{location}"))
        }
        _ => parse_url(location),
    }
}

fn transport(error: impl ToString) -> ClientError {
    ClientError::Transport(error.to_string())
}
