//! A connected stream, with or without TLS.

use super::{Socket, TlsStream};
use crate::runtime::client_load::Usage;
use crate::runtime::reactor;
use crate::runtime::tls::{Credentials, common_name};
use reeve_tls::RevocationCheck;
use std::io::{self, IoSlice};
use std::net::Shutdown;
use std::rc::Rc;
use std::sync::Arc;

/// An accepted or dialed connection, and the counters for its bytes if it is a client's.
#[derive(Debug)]
pub(crate) struct TransportStream(Transport, Option<Arc<Usage>>);

#[derive(Debug)]
enum Transport {
    Plain(Rc<Socket>),
    Tls(Box<TlsStream>),
}

impl TransportStream {
    /// A connection without encryption.
    pub(crate) fn plain(socket: Rc<Socket>) -> Self {
        TransportStream(Transport::Plain(socket), None)
    }

    /// An encrypted connection, after its handshake.
    pub(crate) fn encrypted(stream: TlsStream) -> Self {
        TransportStream(Transport::Tls(Box::new(stream)), None)
    }

    /// Counts the bytes that are read and written from now on.
    pub(crate) fn counted_in(self, usage: &Arc<Usage>) -> Self {
        TransportStream(self.0, Some(Arc::clone(usage)))
    }

    fn count(&self, result: io::Result<usize>, add: fn(&Usage, usize)) -> io::Result<usize> {
        if let (Ok(bytes), Some(usage)) = (&result, &self.1) {
            add(usage, *bytes);
        }
        result
    }

    /// Reads without waiting. Returns [`io::ErrorKind::WouldBlock`] if no data is available, and 0 at the end of the stream. After
    /// a short read no data is left buffered, so it is safe to wait for [`readable`](Self::readable).
    pub(crate) fn try_read(&self, into: &mut [u8]) -> io::Result<usize> {
        let read = match &self.0 {
            Transport::Plain(socket) => socket.try_read(into),
            Transport::Tls(stream) => stream.try_read(into),
        };
        self.count(read, Usage::add_received)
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

    /// Like [`try_write_pieces`](Self::try_write_pieces), for a single slice.
    pub(crate) fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        let written = match &self.0 {
            Transport::Plain(socket) => socket.try_write(bytes),
            Transport::Tls(stream) => stream.try_write_pieces(&[IoSlice::new(bytes)]),
        };
        self.count(written, Usage::add_sent)
    }

    /// Writes without waiting. Returns [`io::ErrorKind::WouldBlock`] if the send buffer is full. With TLS, accepted bytes may stay
    /// buffered until [`try_flush`](Self::try_flush) succeeds.
    pub(crate) fn try_write_pieces(&self, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
        let written = match &self.0 {
            Transport::Plain(socket) => socket.try_write_pieces(pieces),
            Transport::Tls(stream) => stream.try_write_pieces(pieces),
        };
        self.count(written, Usage::add_sent)
    }

    /// Writes buffered bytes to the socket. Returns [`io::ErrorKind::WouldBlock`] if some remain.
    pub(crate) fn try_flush(&self) -> io::Result<()> {
        match &self.0 {
            Transport::Plain(_) => Ok(()),
            Transport::Tls(stream) => stream.try_flush(),
        }
    }

    /// Writes all of `bytes`, waiting as needed.
    pub(crate) async fn write_all(&self, mut bytes: &[u8]) -> io::Result<()> {
        loop {
            let done = if bytes.is_empty() {
                self.try_flush().map(|()| true)
            } else {
                self.try_write_pieces(&[IoSlice::new(bytes)])
                    .map(|written| {
                        bytes = bytes.get(written..).unwrap_or_default();
                        false
                    })
            };
            match done {
                Ok(true) => return Ok(()),
                Ok(false) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.writable().await?,
                Err(error) => return Err(error),
            }
        }
    }

    /// Waits until the stream is readable. Only one task may wait at a time.
    pub(crate) async fn readable(&self) -> io::Result<()> {
        match &self.0 {
            Transport::Plain(socket) => socket.readable().await,
            Transport::Tls(stream) => stream.readable().await,
        }
    }

    /// Waits until the stream is writable. Only one task may wait at a time.
    pub(crate) async fn writable(&self) -> io::Result<()> {
        match &self.0 {
            Transport::Plain(socket) => socket.writable().await,
            Transport::Tls(stream) => stream.writable().await,
        }
    }

    /// The common name of the peer's certificate, if it presented one.
    pub(crate) fn certificate_name(&self) -> Option<String> {
        match &self.0 {
            Transport::Plain(_) => None,
            Transport::Tls(stream) => common_name(&stream.certificate()?),
        }
    }

    /// Closes the connection once the CRL of `credentials` revokes the peer's certificate.
    pub(crate) fn close_when_revoked(self: &Rc<Self>, credentials: &Credentials) {
        let Transport::Tls(tls) = &self.0 else {
            return;
        };
        let Some(check) = tls.revocation_check(credentials) else {
            return;
        };

        let connection = Rc::downgrade(self);
        let supervise = async move {
            while connection.strong_count() > 0 && !check.is_revoked() {
                reactor::sleep_with_slack(RevocationCheck::INTERVAL).await;
            }
            if let Some(connection) = connection.upgrade() {
                let name = connection.certificate_name().unwrap_or_default();
                crate::warn!("closing a connection whose certificate was revoked", "common-name" => name);
                connection.close();
            }
        };
        reactor::spawn(supervise).detach();
    }

    /// Shuts down one or both directions, which wakes any waiting tasks.
    pub(crate) fn shutdown(&self, how: Shutdown) {
        match (&self.0, how) {
            (Transport::Plain(socket), how) => socket.shutdown(how),
            (Transport::Tls(stream), Shutdown::Both) => stream.close(),
            (Transport::Tls(stream), how) => stream.shutdown(how),
        }
    }

    /// Shuts down both directions, which wakes any waiting tasks.
    pub(crate) fn close(&self) {
        match &self.0 {
            Transport::Plain(socket) => socket.shutdown(Shutdown::Both),
            Transport::Tls(stream) => stream.close(),
        }
    }
}
