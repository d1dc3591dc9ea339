//! A connected socket on a reactor.

use crate::runtime::reactor::Watched;
use rustix::net::sockopt::set_tcp_user_timeout;
use rustix::net::{RecvFlags, recv};
use socket2::SockRef;
use std::io::{self, IoSlice, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, RawFd};
use std::os::unix::net::UnixStream;
use std::time::Duration;

/// A non-blocking TCP or Unix stream.
#[derive(Debug)]
pub(crate) enum Stream {
    /// TCP.
    Tcp(TcpStream),
    /// A Unix socket.
    Unix(UnixStream),
    /// A connection of a simulated process.
    Simulated(crate::runtime::simulation::SimulatedSocket),
}

impl AsFd for Stream {
    fn as_fd(&self) -> BorrowedFd<'_> {
        match self {
            Stream::Tcp(stream) => stream.as_fd(),
            Stream::Unix(stream) => stream.as_fd(),
            Stream::Simulated(socket) => socket.as_fd(),
        }
    }
}

impl AsRawFd for Stream {
    fn as_raw_fd(&self) -> RawFd {
        self.as_fd().as_raw_fd()
    }
}

/// A connected socket that belongs to the executor on which it was created.
///
/// Reads and writes are plain non-blocking system calls; the reactor only waits for readiness.
#[derive(Debug)]
pub(crate) struct Socket {
    stream: Watched<Stream>,
}

impl Socket {
    /// Registers the stream with the current executor. It must be in non-blocking mode.
    pub(crate) fn new(stream: Stream) -> Socket {
        Socket {
            stream: Watched::new(stream),
        }
    }

    /// Reads without waiting. Returns [`io::ErrorKind::WouldBlock`] if no data is available, and 0 at the end of the stream.
    pub(crate) fn try_read(&self, into: &mut [u8]) -> io::Result<usize> {
        retry(|| match self.stream.get_ref() {
            Stream::Tcp(stream) => (&*stream).read(into),
            Stream::Unix(stream) => (&*stream).read(into),
            Stream::Simulated(socket) => socket.with(|host, id| host.read(id, into)),
        })
    }

    /// Writes without waiting. Returns [`io::ErrorKind::WouldBlock`] if the send buffer is full.
    pub(crate) fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        retry(|| match self.stream.get_ref() {
            Stream::Tcp(stream) => (&*stream).write(bytes),
            Stream::Unix(stream) => (&*stream).write(bytes),
            Stream::Simulated(socket) => {
                socket.with(|host, id| host.write(id, &[IoSlice::new(bytes)]))
            }
        })
    }

    /// The vectored form of [`try_write`](Self::try_write).
    pub(crate) fn try_write_pieces(&self, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
        retry(|| match self.stream.get_ref() {
            Stream::Tcp(stream) => (&*stream).write_vectored(pieces),
            Stream::Unix(stream) => (&*stream).write_vectored(pieces),
            Stream::Simulated(socket) => socket.with(|host, id| host.write(id, pieces)),
        })
    }

    /// Waits until the socket is readable.
    pub(crate) async fn readable(&self) -> io::Result<()> {
        if let Stream::Simulated(socket) = self.stream.get_ref() {
            return socket.readable().await;
        }
        self.stream.readable().await
    }

    /// Waits until the socket is writable.
    pub(crate) async fn writable(&self) -> io::Result<()> {
        if let Stream::Simulated(socket) = self.stream.get_ref() {
            return socket.writable().await;
        }
        self.stream.writable().await
    }

    /// Reads, waiting until data is available.
    pub(crate) async fn read(&self, into: &mut [u8]) -> io::Result<usize> {
        loop {
            match self.try_read(into) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.readable().await?,
                other => return other,
            }
        }
    }

    /// Waits for the next byte and returns it without consuming it; `None` at the end of the stream.
    pub(crate) async fn peek(&self) -> io::Result<Option<u8>> {
        let mut byte = [0];
        loop {
            match retry(|| Ok(recv(self.stream.get_ref(), &mut byte[..], RecvFlags::PEEK)?.0)) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.readable().await?,
                result => return Ok((result? > 0).then_some(byte[0])),
            }
        }
    }

    /// Waits for the first byte, and returns whether it starts a TLS handshake. The byte stays unread.
    pub(crate) async fn starts_with_tls(&self) -> bool {
        const HANDSHAKE_RECORD: u8 = 22;
        matches!(self.peek().await, Ok(Some(HANDSHAKE_RECORD)))
    }

    /// Whether the bytes that have arrived start an HTTP/1 request. They stay unread.
    pub(crate) fn starts_with_http1(&self) -> bool {
        let mut start = [0; 4];
        // After an error or a short read, the remaining zeros match no method.
        let _ = recv(self.stream.get_ref(), &mut start[..], RecvFlags::PEEK);
        [b"GET ", b"HEAD", b"POST", b"PUT ", b"DELE", b"OPTI"].contains(&&start)
    }

    /// Removes the stream from the executor without closing it.
    pub(crate) fn into_stream(self) -> Option<Stream> {
        self.stream.into_inner()
    }

    /// The pending error of a non-blocking connect (`SO_ERROR`); `None` if it succeeded.
    pub(crate) fn error(&self) -> io::Result<Option<io::Error>> {
        match self.stream.get_ref() {
            Stream::Tcp(stream) => stream.take_error(),
            Stream::Unix(stream) => stream.take_error(),
            Stream::Simulated(_) => Ok(None),
        }
    }

    /// Sets `TCP_USER_TIMEOUT`: the kernel closes the connection if data or a keepalive probe stays unacknowledged for this long.
    /// Has no effect on a Unix socket.
    pub(crate) fn set_user_timeout(&self, timeout: Duration) -> io::Result<()> {
        let milliseconds = u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX);
        match self.stream.get_ref() {
            Stream::Tcp(stream) => Ok(set_tcp_user_timeout(stream, milliseconds)?),
            Stream::Unix(_) => Ok(()),
            Stream::Simulated(_) => Ok(()),
        }
    }

    /// Sets `TCP_NOTSENT_LOWAT`: the socket stops accepting writes while this much data has not been sent. Unlike a small send
    /// buffer, this does not limit the data in flight. Has no effect on a Unix socket.
    pub(crate) fn limit_unsent(&self, bytes: usize) -> io::Result<()> {
        // The kernel reads the option as a signed integer.
        let bytes = i32::try_from(bytes).unwrap_or(i32::MAX).unsigned_abs();
        match self.stream.get_ref() {
            Stream::Tcp(stream) => SockRef::from(stream).set_tcp_notsent_lowat(bytes),
            Stream::Unix(_) => Ok(()),
            Stream::Simulated(_) => Ok(()),
        }
    }

    /// Shuts down one or both directions, which wakes any waiting tasks.
    pub(crate) fn shutdown(&self, how: Shutdown) {
        // Fails only if the peer has already closed the connection.
        let _ = match self.stream.get_ref() {
            Stream::Tcp(stream) => stream.shutdown(how),
            Stream::Unix(stream) => stream.shutdown(how),
            Stream::Simulated(socket) => return socket.with(|host, id| host.shutdown(id, how)),
        };
    }
}

fn retry(mut call: impl FnMut() -> io::Result<usize>) -> io::Result<usize> {
    loop {
        match call() {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            other => return other,
        }
    }
}
