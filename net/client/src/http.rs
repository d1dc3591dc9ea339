//! HTTP/1.1 GET requests for a member's `/metrics`, `/health` and `/version` endpoints.

use bytes::Bytes;
use http_body_util::{BodyExt as _, Empty, Limited};
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use std::error::Error;
use std::io;
use tokio::io::{AsyncRead, AsyncWrite};

/// Sends one GET request on an established connection and reads the whole response. The caller sets the timeout.
///
/// # Errors
/// The connection fails, the response is not HTTP, or its body exceeds `max_body_bytes`. An HTTP error status is not an error.
pub async fn http_get(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    authority: &str,
    path: &str,
    max_body_bytes: usize,
) -> Result<Response<Bytes>, String> {
    let request = Request::get(path)
        .header("host", authority)
        .header("connection", "close")
        .body(Empty::<Bytes>::new())
        .map_err(|error| error.to_string())?;
    let handshake = hyper::client::conn::http1::handshake(TokioIo::new(stream));
    let (mut sender, connection) = handshake.await.map_err(describe)?;
    let response = async {
        let response = sender.send_request(request).await.map_err(describe)?;
        let (head, body) = response.into_parts();
        let body = Limited::new(body, max_body_bytes).collect().await;
        let body = body.map_err(|error| error.to_string())?;
        Ok(Response::from_parts(head, body.to_bytes()))
    };
    tokio::pin!(connection, response);
    tokio::select! {
        response = &mut response => response,
        closed = &mut connection => {
            closed.map_err(describe)?;
            // The data that arrived before the close is still buffered.
            response.await
        }
    }
}

/// Prefers the underlying I/O or TLS error, because hyper's own message omits it.
fn describe(error: hyper::Error) -> String {
    let cause = error
        .source()
        .and_then(<dyn Error>::downcast_ref::<io::Error>);
    cause.map_or_else(|| error.to_string(), reeve_tls::describe_io)
}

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
    }
}
