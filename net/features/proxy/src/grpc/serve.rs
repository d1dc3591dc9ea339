//! Client connections. One port serves gRPC over HTTP/2, and the HTTP endpoints over HTTP/1.1 and HTTP/2.

use super::{Proxy, pages, router};
use crate::memory::{CONNECTION_BACKLOG_WINDOWS, ConnectionMemory};
use crate::options::GrpcProxy;
use crate::process::ACCEPT_RETRY_DELAY;
use crate::tls::ServerTls;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use reeve_platform::browser::{BrowserAccess, RefusalLog};
use reeve_platform::log;
use socket2::{SockRef, TcpKeepalive};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::time::timeout;

/// Timeout for a client's TLS handshake or first bytes, and for HTTP/1.1 request headers.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(30);

/// The minimum keepalive interval and timeout for clients, as in etcd.
const MIN_KEEPALIVE: Duration = Duration::from_secs(1);

/// The HTTP/2 receive window of a connection, in stream windows.
///
/// The h2 library charges each small unread DATA frame as up to 256 bytes, and closes the connection when the total exceeds half of
/// the connection window. Go clients send each lease renewal in its own frame of 7 or more bytes, so the connection window must be
/// large enough for a stream window full of such frames.
const CONNECTION_WINDOWS: u32 = CONNECTION_BACKLOG_WINDOWS + 16;

/// A connection is closed when its client resets more than this many streams before they are accepted.
const MAX_PENDING_RESETS: usize = 1024;

/// The maximum size of a request's headers.
const MAX_HEADER_BYTES: u32 = 64 << 10;

/// Serves client connections.
#[derive(Clone)]
pub(super) struct Server {
    builder: Arc<Builder<TokioExecutor>>,
    proxy: Arc<Proxy>,
    browsers: Arc<BrowserAccess>,
    refusals: Arc<RefusalLog>,
    /// Whether gRPC is disabled, as on the metrics listener.
    is_http_only: bool,
}

impl Server {
    pub(super) fn new(options: &GrpcProxy, proxy: Arc<Proxy>) -> Self {
        let interval = options.grpc_keepalive_interval.0;
        let streams = match options.max_concurrent_streams {
            0 => u32::MAX,
            limit => limit,
        };
        let mut builder = Builder::new(TokioExecutor::new());
        builder
            .http1()
            .timer(TokioTimer::new())
            .header_read_timeout(HANDSHAKE_TIMEOUT);
        builder
            .http2()
            .timer(TokioTimer::new())
            .max_concurrent_streams(streams)
            .max_header_list_size(MAX_HEADER_BYTES)
            .max_pending_accept_reset_streams(MAX_PENDING_RESETS)
            .initial_stream_window_size(proxy.memory.request_window)
            .initial_connection_window_size(CONNECTION_WINDOWS * proxy.memory.request_window)
            .keep_alive_interval((!interval.is_zero()).then_some(interval.max(MIN_KEEPALIVE)))
            .keep_alive_timeout(options.grpc_keepalive_timeout.0.max(MIN_KEEPALIVE));
        let advertised = options.advertise_client_url.rsplit("://").next();
        let browsers = BrowserAccess::new(&options.cors, &options.browser_hosts, advertised);
        Server {
            builder: Arc::new(builder),
            browsers: Arc::new(browsers),
            refusals: Arc::default(),
            proxy,
            is_http_only: false,
        }
    }

    /// Returns a server for the HTTP endpoints only.
    pub(super) fn http_only(&self) -> Self {
        Server {
            is_http_only: true,
            ..self.clone()
        }
    }

    /// Accepts connections until shutdown, then waits for the requests in flight.
    pub(super) async fn accept(self, listener: TcpListener, tls: Option<Arc<ServerTls>>) {
        let mut shutdown = self.proxy.shutdown.clone();
        let open = watch::Sender::new(());
        loop {
            let accepted = tokio::select! {
                accepted = listener.accept() => accepted,
                _ = shutdown.wait_for(|shutdown| *shutdown) => break,
            };
            let stream = match accepted {
                Ok((stream, _)) => stream,
                Err(error) => {
                    log::warn!("failed to accept a connection", "error" => error.to_string());
                    tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                    continue;
                }
            };
            // Failing to set either option is harmless.
            let _ = stream.set_nodelay(true);
            let keepalive = TcpKeepalive::new().with_time(Duration::from_secs(30));
            let _ = SockRef::from(&stream).set_tcp_keepalive(&keepalive);
            let (server, tls, connection_guard) = (self.clone(), tls.clone(), open.subscribe());
            tokio::spawn(async move {
                match tls {
                    // Close connections that never send anything.
                    None => {
                        if server.await_handshake(stream.readable()).await.is_some() {
                            server.serve(stream, false).await;
                        }
                    }
                    Some(tls) => match server.await_handshake(tls.accept(stream)).await {
                        Some(Ok(stream)) => {
                            let revoked = tls.until_revoked(&stream);
                            tokio::select! {
                                () = server.serve(stream, true) => {}
                                () = revoked => log::warn!("closing a connection whose certificate was revoked"),
                            }
                        }
                        Some(Err(error)) => {
                            log::warn!("rejected connection on client endpoint", "error" => error);
                        }
                        None => {}
                    },
                }
                drop(connection_guard);
            });
        }
        drop(listener);
        open.closed().await;
    }

    /// Waits for a client's handshake. Returns `None` on timeout or shutdown.
    async fn await_handshake<T>(&self, handshake: impl Future<Output = T>) -> Option<T> {
        let mut shutdown = self.proxy.shutdown.clone();
        tokio::select! {
            outcome = timeout(HANDSHAKE_TIMEOUT, handshake) => outcome.ok(),
            _ = shutdown.wait_for(|shutdown| *shutdown) => None,
        }
    }

    async fn serve(
        self,
        stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
        is_encrypted: bool,
    ) {
        let (proxy, is_http_only) = (self.proxy, self.is_http_only);
        let mut shutdown = proxy.shutdown.clone();
        let memory = ConnectionMemory::new(&proxy.memory);
        let shared_memory = Arc::clone(&memory);
        let service = service_fn(move |request| {
            let (proxy, memory) = (Arc::clone(&proxy), Arc::clone(&shared_memory));
            let refusal =
                pages::refuse_browser(&self.browsers, &self.refusals, &request, is_encrypted);
            async move {
                if let Some(refusal) = refusal {
                    return Ok(refusal);
                }
                Ok::<_, Infallible>(router::handle(proxy, memory, request, is_http_only).await)
            }
        });
        let connection = self.builder.serve_connection(TokioIo::new(stream), service);
        tokio::pin!(connection);
        // Connection errors are ignored: usually the client has disconnected.
        tokio::select! {
            _ = connection.as_mut() => return,
            () = memory.evicted() => {
                log::warn!("closing the connection of a slow client, because other requests are waiting for its memory");
                return;
            }
            _ = shutdown.wait_for(|shutdown| *shutdown) => connection.as_mut().graceful_shutdown(),
        }
        let _ = connection.await;
    }
}
