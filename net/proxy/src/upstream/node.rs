//! One member: its address and the connection to it.

use crate::tls::Dialled;
use bytes::Bytes;
use http::{StatusCode, Uri};
use hyper_util::rt::TokioIo;
use reeve_log as log;
use reeve_names::authority;
use rustix::net::sockopt::set_tcp_user_timeout;
use rustls::pki_types::ServerName;
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tonic::transport::{Channel, Endpoint};

/// Time to reach a member, its greeting included.
const PATIENCE: Duration = Duration::from_secs(5);

/// Milliseconds after which a connection is lost on which nothing that was sent has arrived.
const SILENCE: u32 = 20_000;

/// Time for a page of a member.
const PAGE_PATIENCE: Duration = Duration::from_secs(10);

/// Pages of a member are no larger.
const LARGEST_PAGE: usize = 32 << 20;

/// What may be under way in one stream, and on one connection.
const WINDOWS: (u32, u32) = (4 << 20, 64 << 20);

/// Streams on one connection. Members have a limit, and beyond it a stream would wait for the end of another one.
const STREAMS: usize = 512;

/// A stream's place on a connection; free when it is dropped.
pub(super) type Place = Arc<()>;

/// How members are reached.
pub(crate) struct Dialling {
    /// For members that are reached by TLS.
    pub(crate) tls: Dialled,
    /// Whether members without a scheme in their address are.
    pub(crate) is_secure: bool,
    pub(crate) keepalive: Option<(Duration, Duration)>,
    pub(crate) keepalive_while_idle: bool,
    pub(crate) largest_request: usize,
    pub(crate) largest_answer: usize,
}

#[cfg(test)]
impl Dialling {
    /// Without any flags.
    pub(super) fn as_usual() -> Self {
        use crate::options::{Command, GrpcProxyCommand, read};
        let words = ["reeve", "grpc-proxy", "start"].map(str::to_owned);
        let Command::GrpcProxy(GrpcProxyCommand::Start(options)) = read(&words).unwrap().command
        else {
            panic!("another command");
        };
        Dialling {
            tls: Dialled::new(&options).unwrap(),
            is_secure: false,
            keepalive: None,
            keepalive_while_idle: false,
            largest_request: 1 << 20,
            largest_answer: 1 << 20,
        }
    }
}

#[derive(Clone)]
pub(super) struct Node {
    /// As it was given.
    pub(super) endpoint: String,
    pub(super) channel: Channel,
    /// Connections for streams, each with what its places are copies of.
    streams: Arc<Mutex<Vec<(Channel, Place)>>>,
    /// Nobody has reached it since it failed. The log tells of changes only.
    has_failed: Arc<AtomicBool>,
    address: Address,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Address {
    host: String,
    port: u16,
    is_secure: bool,
}

impl Address {
    fn read(text: &str, is_secure: bool) -> Result<Self, String> {
        let refused = |why: &str| format!("endpoint {text:?}: {why}");
        let (is_secure, rest) = match text.split_once("://") {
            Some(("https", rest)) => (true, rest),
            Some(("http", rest)) => (false, rest),
            Some(_) => return Err(refused("only http and https are supported")),
            None => (is_secure, text),
        };
        let uri: Uri = reeve_client::with_default_host(rest.trim_end_matches('/'))
            .parse()
            .map_err(|error: http::uri::InvalidUri| refused(&error.to_string()))?;
        let host = uri.host().filter(|host| !host.is_empty());
        let host = host.ok_or_else(|| refused("it names no host"))?;
        let port = uri.port_u16().ok_or_else(|| refused("it names no port"))?;
        Ok(Address {
            host: host
                .trim_start_matches('[')
                .trim_end_matches(']')
                .to_owned(),
            port,
            is_secure,
        })
    }

    async fn dial(&self, tls: &Arc<rustls::ClientConfig>) -> io::Result<Stream> {
        let dialled = async {
            let stream = TcpStream::connect((&*self.host, self.port)).await?;
            stream.set_nodelay(true)?;
            // A machine that is off says nothing, and others could be asked.
            set_tcp_user_timeout(&stream, SILENCE)?;
            if !self.is_secure {
                return Ok(Stream::Plain(stream));
            }
            let name = ServerName::try_from(self.host.clone());
            let name = name.map_err(|error| io::Error::other(error.to_string()))?;
            let connector = TlsConnector::from(Arc::clone(tls));
            let stream = connector.connect(name, stream).await?;
            Ok::<_, io::Error>(Stream::Secure(Box::new(stream)))
        };
        let dialled = timeout(PATIENCE, dialled).await;
        let dialled = dialled.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()));
        dialled.map_err(|error: io::Error| {
            let text = format!(
                "dial tcp {}: {}",
                authority(&self.host, self.port),
                reeve_tls::describe_io(&error)
            );
            io::Error::new(error.kind(), text)
        })
    }
}

impl Node {
    pub(super) fn new(endpoint: &str, dialling: &Arc<Dialling>) -> Result<Self, String> {
        let address = Address::read(endpoint.trim(), dialling.is_secure)?;
        Ok(Node {
            endpoint: endpoint.to_owned(),
            channel: channel(&address, dialling)?,
            streams: Arc::default(),
            has_failed: Arc::default(),
            address,
        })
    }

    pub(super) fn note_failure(&self, why: &str) {
        if !self.has_failed.swap(true, Ordering::Relaxed) {
            log::warn!("lost a member", "endpoint" => self.endpoint, "error" => why);
        }
    }

    pub(super) fn note_answer(&self) {
        if self.has_failed.load(Ordering::Relaxed) && self.has_failed.swap(false, Ordering::Relaxed)
        {
            log::info!("reached the member again", "endpoint" => self.endpoint);
        }
    }

    /// A connection that nobody else uses.
    pub(super) fn another_channel(&self, dialling: &Arc<Dialling>) -> Channel {
        // The address was good for the first one.
        channel(&self.address, dialling).unwrap_or_else(|_| self.channel.clone())
    }

    /// A connection with room for a stream that may stay for long.
    pub(super) fn channel_for_stream(&self, dialling: &Arc<Dialling>) -> (Channel, Place) {
        let mut streams = self.streams.lock().unwrap_or_else(PoisonError::into_inner);
        // The first ones are filled first, so that the last ones end.
        while streams.len() > 1 && streams.last().is_some_and(|(_, it)| taken(it) == 0) {
            streams.pop();
        }
        let free = streams.iter().find(|(_, places)| taken(places) < STREAMS);
        free.cloned().unwrap_or_else(|| {
            let added = (self.another_channel(dialling), Place::default());
            streams.push(added.clone());
            added
        })
    }

    /// Asks for a page by HTTP/1.1.
    pub(super) async fn get(&self, path: &str, dialling: &Dialling) -> Result<Bytes, String> {
        let asked = async {
            let stream = self
                .address
                .dial(&dialling.tls.pages)
                .await
                .map_err(|error| error.to_string())?;
            let host = authority(&self.address.host, self.address.port);
            let response = reeve_client::http_get(stream, &host, path, LARGEST_PAGE).await?;
            match response.status() {
                StatusCode::OK => Ok(response.into_body()),
                status => Err(format!("unexpected HTTP status {status}")),
            }
        };
        let answer = timeout(PAGE_PATIENCE, asked).await;
        answer.unwrap_or_else(|_| Err("the server does not answer".to_owned()))
    }
}

/// How many streams have a place.
fn taken(places: &Place) -> usize {
    Arc::strong_count(places) - 1
}

fn channel(address: &Address, dialling: &Arc<Dialling>) -> Result<Channel, String> {
    let authority = authority(&address.host, address.port);
    let refused = |error: &dyn std::fmt::Display| format!("endpoint {authority}: {error}");
    let scheme = if address.is_secure { "https" } else { "http" };
    let origin = format!("{scheme}://{authority}").parse::<Uri>();
    // The connector below speaks TLS itself, so the library is told of none.
    let mut endpoint = Endpoint::from_shared(format!("http://{authority}"))
        .map_err(|error| refused(&error))?
        .origin(origin.map_err(|error| refused(&error))?)
        .initial_stream_window_size(WINDOWS.0)
        .initial_connection_window_size(WINDOWS.1)
        // Answers to what clients have given up may come late, as often as they like.
        .http2_max_local_error_reset_streams(None);
    if let Some((interval, patience)) = dialling.keepalive {
        endpoint = endpoint
            .http2_keep_alive_interval(interval)
            .keep_alive_timeout(patience)
            .keep_alive_while_idle(dialling.keepalive_while_idle);
    }
    let (address, dialling) = (address.clone(), Arc::clone(dialling));
    Ok(
        endpoint.connect_with_connector_lazy(tower::service_fn(move |_: Uri| {
            let (address, dialling) = (address.clone(), Arc::clone(&dialling));
            async move { address.dial(&dialling.tls.requests).await.map(TokioIo::new) }
        })),
    )
}

/// A connection, by TLS or not.
enum Stream {
    Plain(TcpStream),
    Secure(Box<TlsStream<TcpStream>>),
}

macro_rules! either {
    ($self:ident, $stream:ident => $then:expr) => {
        match $self.get_mut() {
            Stream::Plain(stream) => {
                let $stream = Pin::new(stream);
                $then
            }
            Stream::Secure(stream) => {
                let $stream = Pin::new(&mut **stream);
                $then
            }
        }
    };
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        either!(self, stream => stream.poll_read(cx, into))
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        either!(self, stream => stream.poll_write(cx, bytes))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        either!(self, stream => stream.poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        either!(self, stream => stream.poll_shutdown(cx))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn many_streams_are_spread_over_connections() {
        let dialling = Arc::new(Dialling::as_usual());
        let node = Node::new("127.0.0.1:1", &dialling).unwrap();
        let count = || node.streams.lock().unwrap().len();
        let open = || node.channel_for_stream(&dialling).1;
        let mut places: Vec<Place> = (0..=2 * STREAMS).map(|_| open()).collect();
        assert_eq!(count(), 3);
        places.truncate(STREAMS);
        drop(places.pop());
        places.push(open());
        assert_eq!(count(), 1);
    }

    #[test]
    fn addresses_have_a_host_and_a_port() {
        let read = |text, is_secure| {
            Address::read(text, is_secure).map(|it| (it.host, it.port, it.is_secure))
        };
        assert_eq!(read("a:1", false), Ok(("a".to_owned(), 1, false)));
        assert_eq!(read("a:1", true), Ok(("a".to_owned(), 1, true)));
        assert_eq!(read("http://a:1/", true), Ok(("a".to_owned(), 1, false)));
        assert_eq!(
            read("https://[::1]:2", false),
            Ok(("::1".to_owned(), 2, true))
        );
        assert_eq!(
            read("http://:1", true),
            Ok(("localhost".to_owned(), 1, false))
        );
        for text in ["a", "ftp://a:1", "a:b", ""] {
            let refused = read(text, false).unwrap_err();
            assert!(refused.contains(&format!("{text:?}")), "{refused}");
        }
    }
}
