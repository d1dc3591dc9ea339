//! One endpoint: where it is, how it is reached, and the connection to it.

use crate::error_text::deepest;
use crate::preface::Dialled;
use crate::tls::Tls;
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

/// What a server may send ahead, for one answer and for all. With less, each piece of a long answer waits for a word from here.
const WINDOW: u32 = 4 << 20;

/// Servers close connections on which pings come more often than they like; etcd's own client keeps to this, whatever it is told.
const LEAST_KEEPALIVE: Duration = Duration::from_secs(10);

/// An endpoint, and its connection once there is one.
#[derive(Clone, Debug)]
pub(crate) struct Endpoint {
    /// As the user has written it.
    pub(crate) name: String,
    /// How it is connected to.
    settings: transport::Endpoint,
    /// Where it is, if not at the host that requests name.
    socket: Option<PathBuf>,
    tls: Option<Tls>,
    dial_timeout: Duration,
    channel: RefCell<Option<Channel>>,
}

/// Why an endpoint cannot be reached.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Trouble {
    pub(crate) text: String,
    /// Whether that may be otherwise in a moment, as it is with a server that starts.
    pub(crate) may_pass: bool,
}

impl Endpoint {
    /// An endpoint in any form that [`Address`] reads.
    pub(crate) fn new(text: &str, connection: &Connection) -> Result<Self, ConnectError> {
        let refused = |why: String| ConnectError::Settings(format!("{text}: {why}"));
        let unusable = |error: transport::Error| refused(deepest(&error).to_string());
        let address = Address::read(text, connection.is_secure).map_err(refused)?;
        // The connector does the TLS handshake, so tonic sees `https` only as the scheme of requests.
        let mut settings =
            transport::Endpoint::from_shared(format!("http://{}", address.authority))
                .map_err(unusable)?
                .initial_stream_window_size(WINDOW)
                .initial_connection_window_size(2 * WINDOW)
                .http2_keep_alive_interval(connection.keepalive_time.max(LEAST_KEEPALIVE))
                .keep_alive_timeout(connection.keepalive_timeout);
        if address.is_secure {
            let origin = format!("https://{}", address.authority).parse::<Uri>();
            settings = settings.origin(origin.map_err(|error| refused(error.to_string()))?);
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

    /// The connection, which is made if there is none. That takes as long as the server is silent.
    async fn channel(&self) -> Result<Channel, Trouble> {
        if let Some(channel) = self.channel.borrow().clone() {
            return Ok(channel);
        }
        let (heard, is_heard) = oneshot::channel();
        let (socket, limit, mut heard) = (self.socket.clone(), self.dial_timeout, Some(heard));
        let tls = self.tls.clone();
        let connect = tower::service_fn(move |uri: Uri| {
            let (socket, tls, heard) = (socket.clone(), tls.clone(), heard.take());
            async move {
                let dialled = Dialled::new(uri, socket.as_deref(), tls, limit, heard);
                dialled.await.map(TokioIo::new)
            }
        });
        let connected = self.settings.connect_with_connector(connect).await;
        let channel = connected.map_err(|error| self.trouble(&error))?;
        let hung_up = |_| self.trouble(&io::Error::from(ErrorKind::ConnectionReset));
        let greeting = is_heard.await.map_err(hung_up)?;
        greeting.map_err(|error| self.trouble(&error))?;
        *self.channel.borrow_mut() = Some(channel.clone());
        Ok(channel)
    }

    /// The connection with room for a request.
    pub(crate) async fn grpc(&self) -> Result<Grpc<Channel>, Trouble> {
        let mut grpc = Grpc::new(self.channel().await?);
        let ready = grpc.ready().await;
        ready.map_err(|error| self.trouble(&error))?;
        Ok(grpc)
    }

    /// The next request needs a new connection.
    pub(crate) fn forget(&self) {
        *self.channel.borrow_mut() = None;
    }

    /// What lies below a failure to connect.
    fn trouble(&self, error: &(dyn Error + 'static)) -> Trouble {
        let (mut deepest, mut may_pass) = (error, true);
        loop {
            if let Some(error) = deepest.downcast_ref::<io::Error>() {
                // Somebody answers there, but not as is needed.
                may_pass &= !matches!(
                    error.kind(),
                    ErrorKind::InvalidData | ErrorKind::InvalidInput | ErrorKind::UnexpectedEof
                );
            }
            match deepest.source() {
                Some(next) => deepest = next,
                None => break,
            }
        }
        let why = match deepest.downcast_ref::<io::Error>() {
            Some(error) => describe_io_error(error),
            None => deepest.to_string(),
        };
        Trouble {
            text: format!("{}: {why}", self.name),
            may_pass,
        }
    }
}
