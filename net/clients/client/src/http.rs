//! The HTTP/1.1 client of all Reeve programs. It sends one request on a connection that the caller has established, because the
//! callers differ in how they resolve and dial addresses.

use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use std::error::Error;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;

/// Why an HTTP request has no complete response. An HTTP error status is not an error.
#[derive(Debug, thiserror::Error)]
pub enum HttpError {
    /// The connection or its TLS handshake failed, or the request timed out.
    #[error("{}", reeve_tls::describe_io(.0))]
    Connection(#[from] io::Error),
    /// The server closed the connection before it had sent the response's header.
    #[error("the connection was closed without a response")]
    Closed,
    /// The response is not valid HTTP.
    #[error("invalid HTTP response")]
    NotHttp,
    /// The response's body exceeds this many bytes.
    #[error("the response is larger than {0} bytes")]
    TooLarge(usize),
}

impl HttpError {
    fn of(error: &hyper::Error) -> Self {
        // hyper's own message omits the underlying I/O or TLS error.
        let cause = error
            .source()
            .and_then(<dyn Error>::downcast_ref::<io::Error>);
        match cause {
            Some(cause) => io::Error::new(cause.kind(), reeve_tls::describe_io(cause)).into(),
            None if error.is_incomplete_message() || error.is_canceled() || error.is_closed() => {
                HttpError::Closed
            }
            None => HttpError::NotHttp,
        }
    }
}

/// Sends one request and reads the whole response. The caller sets the timeout.
///
/// # Errors
/// [`HttpError`].
pub async fn http_request(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    request: Request<Bytes>,
    max_body_bytes: usize,
) -> Result<Response<Bytes>, HttpError> {
    let to_http_error = |error| HttpError::of(&error);
    let handshake = hyper::client::conn::http1::handshake(TokioIo::new(stream));
    let (mut sender, connection) = handshake.await.map_err(to_http_error)?;
    let response = async {
        let response = sender.send_request(request.map(Full::new)).await;
        let (head, body) = response.map_err(to_http_error)?.into_parts();
        let body = Limited::new(body, max_body_bytes).collect().await;
        let body = body.map_err(|error| {
            let cause = error.downcast_ref::<hyper::Error>();
            cause.map_or(HttpError::TooLarge(max_body_bytes), HttpError::of)
        })?;
        Ok(Response::from_parts(head, body.to_bytes()))
    };
    tokio::pin!(connection, response);
    tokio::select! {
        response = &mut response => response,
        closed = &mut connection => match closed {
            // The data that arrived before the close is still buffered.
            Ok(()) => response.await,
            // Closing the connection can fail after a complete response has arrived.
            Err(error) => response.await.map_err(|_| to_http_error(error)),
        }
    }
}

/// Sends a GET request with [`http_request`].
///
/// # Errors
/// The message of an [`HttpError`], or of an invalid `authority` or `path`.
pub async fn http_get(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    authority: &str,
    path: &str,
    max_body_bytes: usize,
) -> Result<Response<Bytes>, String> {
    let request = Request::get(path)
        .header("host", authority)
        .header("connection", "close")
        .body(Bytes::new())
        .map_err(|error| error.to_string())?;
    let response = http_request(stream, request, max_body_bytes).await;
    response.map_err(|error| error.to_string())
}

/// A connected socket.
#[derive(Debug)]
pub enum HttpSocket {
    /// A TCP connection.
    Tcp(std::net::TcpStream),
    /// A Unix socket connection.
    Unix(std::os::unix::net::UnixStream),
}

/// A connection for one request of a caller that has no tokio runtime.
#[derive(Debug)]
pub struct BlockingHttp {
    /// The connection.
    pub socket: HttpSocket,
    /// The TLS configuration and the server's name, if the connection uses TLS.
    pub tls: Option<(Arc<ClientConfig>, ServerName<'static>)>,
    /// The timeout for the TLS handshake and the request together.
    pub timeout: Duration,
    /// The maximum size of the response's body.
    pub max_body_bytes: usize,
}

impl BlockingHttp {
    /// Sends the request and blocks until the whole response has arrived.
    ///
    /// # Errors
    /// [`HttpError`].
    pub fn send(self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let run = move || {
            let mut builder = tokio::runtime::Builder::new_current_thread();
            builder.enable_all().build()?.block_on(async {
                let response = tokio::time::timeout(self.timeout, self.exchange(request)).await;
                response.unwrap_or_else(|_| Err(io::Error::from(io::ErrorKind::TimedOut).into()))
            })
        };
        if tokio::runtime::Handle::try_current().is_err() {
            return run();
        }
        // tokio panics if a runtime is started on the thread of another runtime.
        let outcome = std::thread::Builder::new().spawn(run)?.join();
        outcome.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }

    async fn exchange(self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let mut stream: Box<dyn Stream> = match self.socket {
            HttpSocket::Tcp(socket) => {
                socket.set_nonblocking(true)?;
                Box::new(tokio::net::TcpStream::from_std(socket)?)
            }
            HttpSocket::Unix(socket) => {
                socket.set_nonblocking(true)?;
                Box::new(tokio::net::UnixStream::from_std(socket)?)
            }
        };
        if let Some((config, name)) = self.tls {
            stream = Box::new(TlsConnector::from(config).connect(name, stream).await?);
        }
        http_request(stream, request, self.max_body_bytes).await
    }
}

trait Stream: AsyncRead + AsyncWrite + Unpin {}

impl<T: AsyncRead + AsyncWrite + Unpin> Stream for T {}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    async fn get(response: &'static [u8]) -> Result<Response<Bytes>, String> {
        let (client, mut server) = tokio::io::duplex(1024);
        tokio::spawn(async move {
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") {
                request.push(server.read_u8().await.unwrap());
            }
            server.write_all(response).await.unwrap();
        });
        http_get(client, "localhost:1", "/health", 4).await
    }

    #[tokio::test]
    async fn returns_status_and_body_within_the_size_limit() {
        let response = get(b"HTTP/1.0 503 Unavailable\r\n\r\n{}").await.unwrap();
        assert_eq!(response.status(), 503);
        assert_eq!(response.body(), "{}");
        assert!(get(b"HTTP/1.0 200 OK\r\n\r\ntoo long").await.is_err());
        assert!(get(b"\x16\x03").await.is_err());
        let truncated = b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\n{}";
        assert!(get(truncated).await.is_err());
    }

    /// Sends a blocking request to a server that writes `response` and keeps the connection open.
    fn send_blocking(response: &[u8], timeout: Duration) -> Result<Response<Bytes>, HttpError> {
        use std::io::{Read as _, Write as _};
        let (client, server) = std::os::unix::net::UnixStream::pair().unwrap();
        let http = BlockingHttp {
            socket: HttpSocket::Unix(client),
            tls: None,
            timeout,
            max_body_bytes: 4,
        };
        std::thread::scope(|scope| {
            scope.spawn(|| {
                // The client may time out before it has sent its request.
                if (&server)
                    .read(&mut [0; 1024])
                    .is_ok_and(|length| length > 0)
                {
                    (&server).write_all(response).unwrap();
                }
            });
            http.send(Request::new(Bytes::new()))
        })
    }

    #[test]
    fn a_complete_response_needs_no_end_of_stream() {
        for response in [
            &b"HTTP/1.1 200 OK\r\nContent-Length: 4\r\n\r\ntrue"[..],
            b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n4\r\ntrue\r\n0\r\n\r\n",
        ] {
            let response = send_blocking(response, Duration::from_secs(60));
            assert_eq!(response.unwrap().body(), "true");
        }
    }

    #[tokio::test]
    async fn a_blocking_request_times_out_even_inside_a_runtime() {
        let outcome = send_blocking(b"", Duration::from_millis(50));
        assert!(
            matches!(&outcome, Err(HttpError::Connection(error)) if error.kind() == io::ErrorKind::TimedOut),
            "{outcome:?}"
        );
    }
}
