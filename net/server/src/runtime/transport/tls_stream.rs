//! A TLS session over a socket of this reactor.

use super::Socket;
use crate::runtime::tls::{ClientSession, Credentials, ServerSession};
use reeve_tls::{Reason, RevocationCheck};
use rustls::Connection;
use rustls::pki_types::CertificateDer;
use std::cell::RefCell;
use std::io::{self, IoSlice, Read as _, Write};
use std::net::Shutdown;
use std::rc::Rc;

/// The most ciphertext that is read from the socket at a time.
const READ_BYTES: usize = 16 << 10;

/// The limit on buffered ciphertext that has not been written to the socket. Beyond it, writes accept no more data.
const WRITE_BYTES: usize = 128 << 10;

/// A TLS connection over a [`Socket`]. Like the socket, it is non-blocking, and one task may wait for each direction.
#[derive(Debug)]
pub(crate) struct TlsStream {
    socket: Rc<Socket>,
    state: RefCell<State>,
}

#[derive(Debug)]
struct State {
    session: Connection,
    reason: Reason,
    /// The buffer for ciphertext read from the socket.
    input: Vec<u8>,
    /// The number of bytes in `input` that the session has consumed.
    consumed: usize,
    /// The number of valid bytes in `input`.
    read: usize,
    /// The fatal TLS error, if one has occurred.
    failure: Option<String>,
}

impl TlsStream {
    /// The server side of an accepted connection. Call [`handshake`](Self::handshake) first.
    pub(crate) fn accepted(socket: Rc<Socket>, session: ServerSession) -> Self {
        let ServerSession { connection, reason } = session;
        Self::new(socket, connection.into(), reason)
    }

    /// The client side of a dialed connection. Call [`handshake`](Self::handshake) first.
    pub(crate) fn connected(socket: Rc<Socket>, session: ClientSession) -> Self {
        let ClientSession { connection, reason } = session;
        Self::new(socket, connection.into(), reason)
    }

    fn new(socket: Rc<Socket>, mut session: Connection, reason: Reason) -> Self {
        session.set_buffer_limit(Some(WRITE_BYTES));
        let state = State {
            session,
            reason,
            input: Vec::new(),
            consumed: 0,
            read: 0,
            failure: None,
        };
        TlsStream {
            socket,
            state: RefCell::new(state),
        }
    }

    /// Performs the handshake, including certificate verification. The caller must enforce a timeout.
    ///
    /// # Errors
    /// A socket error, or [`io::ErrorKind::InvalidData`] with a description if the handshake fails.
    pub(crate) async fn handshake(&self) -> io::Result<()> {
        loop {
            let sent = self.state.borrow_mut().send(&self.socket);
            match sent {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.socket.writable().await?;
                    continue;
                }
                other => other?,
            }
            if !self.state.borrow().session.is_handshaking() {
                return Ok(());
            }
            let received = self.state.borrow_mut().receive(&self.socket);
            match received {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    self.socket.readable().await?;
                }
                other => other?,
            }
        }
    }

    /// The leaf certificate that the peer presented.
    pub(crate) fn certificate(&self) -> Option<CertificateDer<'static>> {
        let state = self.state.borrow();
        let chain = state.session.peer_certificates()?;
        chain.first().cloned()
    }

    /// The check of the peer's certificates against the CRL, if there is one.
    pub(super) fn revocation_check(&self, credentials: &Credentials) -> Option<RevocationCheck> {
        credentials.revocation_check(self.state.borrow().session.peer_certificates()?)
    }

    /// The server name (SNI) that the client sent.
    pub(crate) fn server_name(&self) -> Option<String> {
        match &self.state.borrow().session {
            Connection::Server(session) => session.server_name().map(str::to_owned),
            Connection::Client(_) => None,
        }
    }

    /// Reads without waiting. Returns [`io::ErrorKind::WouldBlock`] if no data is available, and 0 at the end of the stream. As
    /// with a socket, the caller may wait for readiness after a short read, because no decryptable data stays buffered here.
    pub(crate) fn try_read(&self, into: &mut [u8]) -> io::Result<usize> {
        let mut state = self.state.borrow_mut();
        let mut filled = 0;
        loop {
            let unfilled = into.get_mut(filled..).unwrap_or_default();
            match state.session.reader().read(unfilled) {
                // The stream has ended, or `into` is full.
                Ok(0) => return Ok(filled),
                Ok(count) => {
                    filled += count;
                    continue;
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                // The peer closed without `close_notify`. The application protocol detects any truncation.
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(filled),
                Err(_) if filled > 0 => return Ok(filled),
                Err(error) => return Err(error),
            }
            if filled > 0 && !state.may_have_more() {
                return Ok(filled);
            }
            match state.receive(&self.socket) {
                // Return the data first. The next call reports the error again.
                Err(_) if filled > 0 => return Ok(filled),
                other => other?,
            }
        }
    }

    /// Encrypts and writes without waiting. Returns [`io::ErrorKind::WouldBlock`] if the send buffer is full. Accepted bytes may
    /// stay buffered: see [`try_flush`](Self::try_flush).
    pub(crate) fn try_write_pieces(&self, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
        let mut state = self.state.borrow_mut();
        state.send(&self.socket)?;
        let consumed = state.session.writer().write_vectored(pieces)?;
        match state.send(&self.socket) {
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => Err(error),
            _ => Ok(consumed),
        }
    }

    /// Writes buffered bytes to the socket. Returns [`io::ErrorKind::WouldBlock`] if some remain.
    pub(crate) fn try_flush(&self) -> io::Result<()> {
        self.state.borrow_mut().send(&self.socket)
    }

    /// Waits until the socket is readable.
    pub(crate) async fn readable(&self) -> io::Result<()> {
        self.socket.readable().await
    }

    /// Waits until the socket is writable.
    pub(crate) async fn writable(&self) -> io::Result<()> {
        self.socket.writable().await
    }

    /// Shuts down writing and discards input until the peer closes. Closing with unread input would reset the connection, and the
    /// peer could lose the last bytes sent.
    pub(crate) async fn linger(&self) {
        self.socket.shutdown(Shutdown::Write);
        let mut discard_buffer = [0; 1024];
        while self
            .socket
            .read(&mut discard_buffer)
            .await
            .is_ok_and(|count| count > 0)
        {}
    }

    /// Shuts down both directions, which wakes any waiting tasks.
    pub(crate) fn close(&self) {
        self.shutdown(Shutdown::Both);
    }

    /// Shuts down one or both directions, which wakes any waiting tasks. Sends `close_notify` before it shuts down writing.
    pub(crate) fn shutdown(&self, how: Shutdown) {
        if how != Shutdown::Read
            && let Ok(mut state) = self.state.try_borrow_mut()
        {
            state.session.send_close_notify();
            // The alert is omitted if the socket is full.
            let _ = state.send(&self.socket);
        }
        self.socket.shutdown(how);
    }
}

impl State {
    /// Whether there may be ciphertext that the TLS session has not consumed: either part of `input` is left, or the last read
    /// filled `input` and the socket may hold more.
    fn may_have_more(&self) -> bool {
        self.consumed < self.read || self.read == READ_BYTES
    }

    /// Feeds ciphertext to the session, reading from the socket if necessary. Returns [`io::ErrorKind::WouldBlock`] if there is
    /// none.
    fn receive(&mut self, socket: &Socket) -> io::Result<()> {
        if let Some(failure) = &self.failure {
            return Err(io::Error::new(io::ErrorKind::InvalidData, failure.clone()));
        }
        if self.consumed == self.read {
            self.input.resize(READ_BYTES, 0);
            self.read = socket.try_read(&mut self.input)?;
            self.consumed = 0;
        }
        let mut rest = self.input.get(self.consumed..self.read).unwrap_or_default();
        // An empty slice signals the end of the stream to rustls.
        self.consumed += self.session.read_tls(&mut rest)?;
        let is_end = self.read == 0;
        match self.session.process_new_packets() {
            Ok(_) if is_end && self.session.is_handshaking() => Err(io::Error::new(
                io::ErrorKind::UnexpectedEof,
                "the peer ended the connection during the TLS handshake",
            )),
            Ok(_) => match self.send(socket) {
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => Err(error),
                _ => Ok(()),
            },
            Err(error) => {
                let text = self.reason.describe(&error);
                self.failure = Some(text.clone());
                // Try to send the alert to the peer.
                let _ = self.send(socket);
                Err(io::Error::new(io::ErrorKind::InvalidData, text))
            }
        }
    }

    /// Writes all pending ciphertext. Returns [`io::ErrorKind::WouldBlock`] if some remains.
    fn send(&mut self, socket: &Socket) -> io::Result<()> {
        while self.session.wants_write() {
            self.session.write_tls(&mut SocketWriter(socket))?;
        }
        Ok(())
    }
}

/// Adapts the socket to the `Write` trait that rustls needs.
struct SocketWriter<'a>(&'a Socket);

impl Write for SocketWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.try_write(bytes)
    }

    fn write_vectored(&mut self, pieces: &[IoSlice<'_>]) -> io::Result<usize> {
        self.0.try_write_pieces(pieces)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
