//! A member's limit on concurrent streams per connection. tonic does not expose it, and queues further streams without an error,
//! so the proxy reads it from the member's first frame on a connection of its own.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadBuf};
use tokio::sync::Mutex;
use tokio::time::Instant;

/// The maximum number of streams per connection, whatever the member allows.
pub(super) const MAX_STREAMS: usize = 512;

/// The client connection preface and an empty SETTINGS frame (RFC 9113, section 3.4).
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";

const SETTINGS_FRAME: u8 = 4;
const SETTINGS_MAX_CONCURRENT_STREAMS: u8 = 3;

#[derive(Default)]
pub(super) struct StreamLimit {
    /// Zero while unknown.
    streams: AtomicUsize,
    /// Locked during a probe. Holds the time and the error of the last one that failed.
    failure: Mutex<Option<(Instant, String)>>,
}

impl StreamLimit {
    /// The limit. If it is unknown, concurrent callers share the outcome of one `probe`.
    pub(super) async fn get<F>(&self, probe: impl FnOnce() -> F) -> io::Result<usize>
    where
        F: Future<Output = io::Result<usize>>,
    {
        if let streams @ 1.. = self.streams.load(Relaxed) {
            return Ok(streams);
        }
        let started_at = Instant::now();
        let mut failure = self.failure.lock().await;
        if let streams @ 1.. = self.streams.load(Relaxed) {
            return Ok(streams);
        }
        if let Some((_, error)) = failure.as_ref().filter(|(time, _)| *time > started_at) {
            return Err(io::Error::other(error.clone()));
        }
        // Boxed, because the TLS handshake would otherwise enlarge the future of every request.
        let probed = Box::pin(probe()).await;
        match &probed {
            Ok(streams) => self.streams.store(*streams, Relaxed),
            Err(error) => *failure = Some((Instant::now(), error.to_string())),
        }
        probed
    }

    /// Makes the limit unknown when `stream` is closed, because the member may restart with another one.
    pub(super) fn forget_with<S>(self: &Arc<Self>, stream: S) -> Monitored<S> {
        let limit = Arc::clone(self);
        Monitored { stream, limit }
    }
}

/// Reads the limit from a new connection.
pub(super) async fn probe(mut stream: impl AsyncRead + AsyncWrite + Unpin) -> io::Result<usize> {
    stream.write_all(PREFACE).await?;
    stream.flush().await?;
    let mut header = [0; 9];
    stream.read_exact(&mut header).await?;
    let [0, high, low, SETTINGS_FRAME, ..] = header else {
        let text = "the server does not speak HTTP/2";
        return Err(io::Error::new(io::ErrorKind::InvalidData, text));
    };
    let mut settings = vec![0; u16::from_be_bytes([high, low]).into()];
    stream.read_exact(&mut settings).await?;
    // The limit is already known, so a failure to close cleanly does not matter.
    let _ = stream.shutdown().await;
    let limit = settings.chunks(6).rev().find_map(|setting| match setting {
        [0, SETTINGS_MAX_CONCURRENT_STREAMS, value @ ..] => value.try_into().ok(),
        _ => None,
    });
    let limit = limit.map_or(u32::MAX, u32::from_be_bytes) as usize;
    Ok(limit.clamp(1, MAX_STREAMS))
}

/// See [`StreamLimit::forget_with`].
pub(super) struct Monitored<S> {
    stream: S,
    limit: Arc<StreamLimit>,
}

impl<S> Drop for Monitored<S> {
    fn drop(&mut self) {
        self.limit.streams.store(0, Relaxed);
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Monitored<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Monitored<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        chunks: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, chunks)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
