//! One endpoint and its lazily established connection.

use super::error_text::root_cause;
use super::preface::PrefaceStream;
use super::tls::Tls;
use crate::{Address, ConnectError, Connection, describe_io_error};
use hyper_util::rt::TokioIo;
use std::cell::RefCell;
use std::error::Error;
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::time::Duration;
use tokio::sync::oneshot;
use tonic::client::Grpc;
use tonic::codegen::http::Uri;
use tonic::transport::{self, Channel};

/// The HTTP/2 stream window. A smaller window would stall large responses on window updates.
const STREAM_WINDOW: u32 = 4 << 20;

/// The h2 library charges each small unread DATA frame as up to 256 bytes, and closes the connection when the total exceeds half of
/// the connection window. This window is large enough for a stream window full of watch events, each in its own frame.
const CONNECTION_WINDOW: u32 = 16 * STREAM_WINDOW;

/// The minimum keepalive interval, as in etcd's client. Servers close connections that ping too often.
const MIN_KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);

/// An endpoint, and its connection once established.
#[derive(Clone, Debug)]
pub(crate) struct Endpoint {
    /// The endpoint as the user wrote it.
    pub(crate) name: String,
    /// The transport settings.
    settings: transport::Endpoint,
    /// The path, if the endpoint is a Unix socket.
    socket: Option<PathBuf>,
    tls: Option<Tls>,
    dial_timeout: Duration,
    channel: RefCell<Option<Channel>>,
}

/// A failure to connect to an endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DialError {
    pub(crate) text: String,
    /// Whether the failure may be temporary, as with a server that is starting.
    pub(crate) is_retryable: bool,
}

impl Endpoint {
    /// Accepts any form that [`Address`] parses.
    pub(crate) fn new(text: &str, connection: &Connection) -> Result<Self, ConnectError> {
        let settings_error = |reason: String| ConnectError::Settings(format!("{text}: {reason}"));
        let transport_error =
            |error: transport::Error| settings_error(root_cause(&error).to_string());
        let address = Address::read(text, connection.is_secure).map_err(settings_error)?;
        // The custom connector does the TLS handshake. tonic is configured for plaintext, and uses `https` only as the `:scheme` of
        // requests.
        let mut settings =
            transport::Endpoint::from_shared(format!("http://{}", address.authority))
                .map_err(transport_error)?
                .initial_stream_window_size(STREAM_WINDOW)
                .initial_connection_window_size(CONNECTION_WINDOW)
                .http2_keep_alive_interval(connection.keepalive_time.max(MIN_KEEPALIVE_INTERVAL))
                .keep_alive_timeout(connection.keepalive_timeout);
        if address.is_secure {
            let origin = format!("https://{}", address.authority).parse::<Uri>();
            settings = settings.origin(origin.map_err(|error| settings_error(error.to_string()))?);
        }
        Ok(Endpoint {
            name: text.trim().to_owned(),
            settings,
            tls: Tls::new(&address, connection)?,
            socket: address.socket,
            dial_timeout: connection.dial_timeout,
            channel: RefCell::new(None),
        })
    }

    /// Returns the connection, establishing it if necessary. Waits for the server's preface without a timeout.
    async fn channel(&self) -> Result<Channel, DialError> {
        if let Some(channel) = self.channel.borrow().clone() {
            return Ok(channel);
        }
        let (preface_sender, preface_received) = oneshot::channel();
        let (socket, timeout, mut preface_sender) =
            (self.socket.clone(), self.dial_timeout, Some(preface_sender));
        let tls = self.tls.clone();
        let connect = tower::service_fn(move |uri: Uri| {
            let (socket, tls, preface_sender) =
                (socket.clone(), tls.clone(), preface_sender.take());
            async move {
                let dial = PrefaceStream::new(uri, socket.as_deref(), tls, timeout, preface_sender);
                dial.await.map(TokioIo::new)
            }
        });
        let connected = self.settings.connect_with_connector(connect).await;
        let channel = connected.map_err(|error| self.dial_error(&error))?;
        let preface_outcome = preface_received.await.map_err(|_| self.hang_up_error())?;
        preface_outcome.map_err(|error| self.dial_error(&error))?;
        *self.channel.borrow_mut() = Some(channel.clone());
        Ok(channel)
    }

    /// Waits until the connection can accept a request.
    pub(crate) async fn grpc(&self) -> Result<Grpc<Channel>, DialError> {
        let mut grpc = Grpc::new(self.channel().await?);
        let ready = grpc.ready().await;
        ready.map_err(|error| self.dial_error(&error))?;
        Ok(grpc)
    }

    /// Drops the connection, so that the next request reconnects.
    pub(crate) fn disconnect(&self) {
        *self.channel.borrow_mut() = None;
    }

    /// The error for a connection that was closed before the server's preface.
    fn hang_up_error(&self) -> DialError {
        let mut error = self.dial_error(&io::Error::from(ErrorKind::ConnectionReset));
        // etcd's TLS port closes a plaintext connection without an alert.
        if self.tls.is_none() {
            error.text.push_str("; the server may require TLS");
        }
        error
    }

    /// Classifies a connection error by its causes.
    fn dial_error(&self, error: &(dyn Error + 'static)) -> DialError {
        let (mut root_cause, mut is_retryable) = (error, true);
        loop {
            if let Some(error) = root_cause.downcast_ref::<io::Error>() {
                // These errors mean that the server responded with the wrong protocol or certificate, so retrying would not help.
                // A closed connection is not one of them: a TCP forwarder accepts and closes while its backend is down.
                is_retryable &= !matches!(
                    error.kind(),
                    ErrorKind::InvalidData | ErrorKind::InvalidInput
                );
            }
            match root_cause.source() {
                Some(next) => root_cause = next,
                None => break,
            }
        }
        let reason = match root_cause.downcast_ref::<io::Error>() {
            Some(error) => describe_io_error(error),
            None => root_cause.to_string(),
        };
        DialError {
            text: format!("{}: {reason}", self.name),
            is_retryable,
        }
    }
}
