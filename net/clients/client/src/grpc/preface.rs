//! Detects the server's HTTP/2 preface. The kernel completes TCP handshakes even for a hung or stopped process, but a running
//! server sends its preface immediately (RFC 9113, section 3.4). A connection therefore counts as established only when the first
//! bytes arrive.

use super::tls::Tls;
use std::io::{self, IoSlice};
use std::path::Path;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::UnixStream;
use tokio::sync::oneshot::Sender;
use tonic::codegen::StdError;
use tonic::codegen::http::Uri;

/// A TCP, Unix socket or TLS connection.
trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// A connection that reports when the server's first bytes arrive.
pub(crate) struct PrefaceStream {
    stream: Box<dyn Stream>,
    /// Receives the outcome of the first read. With TLS 1.3, a rejection of the client certificate arrives in that read.
    preface_sender: Option<Sender<io::Result<()>>>,
    is_first_read: bool,
}

impl PrefaceStream {
    /// Connects to the Unix `socket` if there is one, and otherwise to the host of `uri` within `timeout`. Then performs
    /// the TLS handshake, if any.
    pub(crate) async fn new(
        uri: Uri,
        socket: Option<&Path>,
        tls: Option<Tls>,
        timeout: Duration,
        preface_sender: Option<Sender<io::Result<()>>>,
    ) -> Result<Self, StdError> {
        let stream: Box<dyn Stream> = match socket {
            Some(socket) => Box::new(UnixStream::connect(socket).await?),
            None => {
                let authority = uri.authority().map_or("", |authority| authority.as_str());
                let stream = crate::dial_tcp(authority, timeout).await?;
                // Otherwise the kernel keeps retransmitting after the close. When a partition ends, a request that has timed out
                // would then arrive after its retry and after later writes.
                stream.set_zero_linger()?;
                Box::new(stream)
            }
        };
        let stream = match tls {
            Some(tls) => Box::new(tls.handshake(stream).await?),
            None => stream,
        };
        Ok(PrefaceStream {
            stream,
            preface_sender,
            is_first_read: true,
        })
    }
}

impl AsyncRead for PrefaceStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = ready!(Pin::new(&mut self.stream).poll_read(context, buffer));
        let mut read = read.map_err(reeve_tls::with_description);
        if read.is_ok() && self.is_first_read {
            self.is_first_read = false;
            read = crate::check_not_tls(&buffer.filled()[before..]);
        }
        let outcome = match &read {
            Ok(()) if buffer.filled().len() > before => Ok(()),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                Err(io::Error::new(error.kind(), error.to_string()))
            }
            _ => return Poll::Ready(read),
        };
        if let Some(preface_sender) = self.preface_sender.take() {
            // Sending fails if the caller has moved on to another endpoint, which is harmless.
            let _ = preface_sender.send(outcome);
        }
        Poll::Ready(read)
    }
}

impl AsyncWrite for PrefaceStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        chunks: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, chunks)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::task::Waker;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn a_closed_connection_discards_its_undelivered_bytes() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let uri = format!("http://{}", listener.local_addr().unwrap());
        let timeout = Duration::from_secs(60);
        let mut client = PrefaceStream::new(uri.parse().unwrap(), None, None, timeout, None)
            .await
            .unwrap();
        let (mut server, _) = listener.accept().await.unwrap();

        // The server's full receive buffer holds bytes back, as a partition does.
        let chunk = vec![0; 1 << 20];
        let mut written = client.write(&chunk).await.unwrap();
        while let Poll::Ready(count) =
            Pin::new(&mut client).poll_write(&mut Context::from_waker(Waker::noop()), &chunk)
        {
            written += count.unwrap();
        }
        client.shutdown().await.unwrap();
        drop(client);

        let mut received = Vec::new();
        let error = server.read_to_end(&mut received).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ConnectionReset);
        assert!(received.len() < written);
    }
}
