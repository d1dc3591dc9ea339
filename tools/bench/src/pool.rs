//! A worker's connections, and the interface through which its driver sends requests.

use mio::Registry;

use super::clock::Nanos;
use super::error::BenchResult;
use super::http2::Connection;
use super::method::Method;
use super::pooled_connection::{PooledConnection, State};
use super::target::Target;

/// The index of a connection within its worker.
pub(crate) type ConnectionId = usize;

/// The connections of one worker.
pub(crate) struct ConnectionPool {
    pub(super) connections: Vec<PooledConnection>,
    pub(super) dirty: Vec<ConnectionId>,
    pub(super) registry: Registry,
    pub(super) target: Target,
    /// Connections that failed while a driver was using them, for the worker to report.
    pub(super) failed: Vec<(ConnectionId, String)>,
    /// The generation number of the auth token in use, and the time when it was adopted.
    pub(super) token_number: u64,
    pub(super) token_since: Nanos,
    /// The token was rejected and a new one has been requested.
    pub(super) logging_in: bool,
    /// The number of tokens that the server has rejected since the last successful request.
    pub(super) rejected_tokens: u32,
    /// A stream message reported that the token was rejected.
    pub(super) login_wanted: bool,
}

impl ConnectionPool {
    /// Creates `count` connections, assigned to the endpoints round-robin starting at index `first`.
    pub(super) fn new(target: Target, registry: Registry, first: usize, count: usize) -> Self {
        let endpoints = target.endpoints.len();
        let connections = (0..count)
            .map(|index| PooledConnection::new((first + index) % endpoints))
            .collect();
        Self {
            connections,
            dirty: Vec::new(),
            registry,
            token_number: target
                .login
                .as_ref()
                .map_or(0, |login| login.token().number),
            token_since: 0,
            logging_in: false,
            rejected_tokens: 0,
            login_wanted: false,
            target,
            failed: Vec::new(),
        }
    }

    /// Number of connections, whether connected or not.
    #[must_use]
    pub(crate) fn len(&self) -> usize {
        self.connections.len()
    }

    /// Whether calls can be made on the connection.
    #[must_use]
    pub(crate) fn usable(&self, connection: ConnectionId) -> bool {
        let connection = &self.connections[connection];
        connection.state == State::Up && !connection.http2.is_going_away() && !self.logging_in
    }

    /// Requests a new auth token because a stream message reported the current one as invalid.
    pub(crate) fn want_login(&mut self) {
        self.login_wanted = true;
    }

    /// Whether to retry a request that was sent at `sent` and failed with an invalid token. That is the case if a newer token is
    /// available or has been requested.
    #[must_use]
    pub(crate) fn renews_token(&self, sent: Nanos) -> bool {
        self.logging_in || sent <= self.token_since
    }

    /// Number of connections that are up.
    #[must_use]
    pub(crate) fn up(&self) -> usize {
        self.connections
            .iter()
            .filter(|connection| connection.state == State::Up)
            .count()
    }

    /// When the connection's current connection attempt started.
    #[must_use]
    pub(crate) fn opened_at(&self, connection: ConnectionId) -> Nanos {
        self.connections[connection].opened_at
    }

    /// Starts a unary call; its events carry `tag`.
    pub(crate) fn unary(
        &mut self,
        connection: ConnectionId,
        method: Method,
        tag: u32,
        encode: impl FnOnce(&mut Vec<u8>),
    ) {
        self.mark_dirty(connection).call(method, tag, true, encode);
    }

    /// Starts a streaming call with its first message.
    pub(crate) fn stream(
        &mut self,
        connection: ConnectionId,
        method: Method,
        tag: u32,
        encode: impl FnOnce(&mut Vec<u8>),
    ) {
        self.mark_dirty(connection).call(method, tag, false, encode);
    }

    /// Sends another message on a streaming call. Returns false if the call has ended.
    pub(crate) fn send(
        &mut self,
        connection: ConnectionId,
        tag: u32,
        encode: impl FnOnce(&mut Vec<u8>),
    ) -> bool {
        self.mark_dirty(connection).send(tag, false, encode)
    }

    /// Cancels a call. It produces no further events.
    pub(crate) fn cancel(&mut self, connection: ConnectionId, tag: u32) {
        self.mark_dirty(connection).cancel(tag);
    }

    /// Starts connecting a connection that is down.
    ///
    /// # Errors
    /// Only for invalid TLS settings. Connection failures are reported to the driver instead.
    pub(crate) fn open(&mut self, connection: ConnectionId, now: Nanos) -> BenchResult<()> {
        let Self {
            connections,
            registry,
            target,
            failed,
            ..
        } = self;
        if let Err(error) = connections[connection].open(target, registry, connection, now)? {
            failed.push((connection, connections[connection].reason(target, &error)));
        }
        Ok(())
    }

    /// Closes a connection at once; its calls yield no further events, and it stays down.
    pub(crate) fn close(&mut self, connection: ConnectionId) {
        self.connections[connection].http2.abandon();
        self.connections[connection].close();
    }

    fn mark_dirty(&mut self, connection: ConnectionId) -> &mut Connection {
        let slot = &mut self.connections[connection];
        if !slot.dirty {
            slot.dirty = true;
            self.dirty.push(connection);
        }
        &mut slot.http2
    }
}
