//! The behaviour of logical clients. An operation consists of one or more unary calls, or of a message on a shared stream.

use super::http2::Status;
use super::method::Method;
use super::pool::{ConnectionId, ConnectionPool};

/// Tag of a connection's optional shared stream. Unary calls use the client's index as their tag.
pub(crate) const STREAM_TAG: u32 = u32::MAX;

/// Makes the calls of one logical client.
pub(crate) struct Caller<'a> {
    pool: &'a mut ConnectionPool,
    connection: ConnectionId,
    client: u32,
}

impl<'a> Caller<'a> {
    /// Creates the caller for client number `client`, whose connection is `connection`.
    pub(crate) fn new(pool: &'a mut ConnectionPool, connection: ConnectionId, client: u32) -> Self {
        Self {
            pool,
            connection,
            client,
        }
    }

    /// The client's connection.
    #[must_use]
    pub(crate) fn connection(&self) -> ConnectionId {
        self.connection
    }

    /// Sends `message` on the connection's shared stream. If `open` is set, opens the stream with `method` first.
    pub(crate) fn on_stream(
        &mut self,
        method: Method,
        open: bool,
        message: impl FnOnce(&mut Vec<u8>),
    ) {
        if open {
            self.pool
                .stream(self.connection, method, STREAM_TAG, message);
        } else {
            self.pool.send(self.connection, STREAM_TAG, message);
        }
    }

    /// Sends a unary call. A client has at most one call in flight.
    pub(crate) fn unary(&mut self, method: Method, encode: impl FnOnce(&mut Vec<u8>)) {
        self.pool
            .unary(self.connection, method, self.client, encode);
    }
}

/// The state of an operation after one of its calls has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Next {
    /// The operation is complete.
    Done,
    /// A further call of the same operation has been sent.
    Sent,
    /// The operation failed with the call's status.
    Failed,
}

/// The behaviour of a worker's logical clients, numbered from 0.
pub(crate) trait Session: Send {
    /// Whether other clients wait for this client's next operation, as they do for the release of a lock.
    fn blocks_others(&self, _client: u32) -> bool {
        false
    }

    /// Starts a client's next operation by sending its first call. Returns the operation's index.
    fn begin(&mut self, client: u32, caller: &mut Caller<'_>) -> usize;

    /// Handles the response to the client's current call.
    fn message(&mut self, _client: u32, _payload: &[u8]) {}

    /// Handles the end of the client's current call.
    fn answered(&mut self, client: u32, status: &Status, caller: &mut Caller<'_>) -> Next;

    /// Handles a message on the shared stream of `connection`. Returns the client whose operation it completes.
    fn streamed(&mut self, _connection: ConnectionId, _payload: &[u8]) -> Option<u32> {
        None
    }

    /// The shared stream of `connection` has ended. The clients that were waiting on it are reset.
    fn stream_ended(&mut self, _connection: ConnectionId) {}

    /// Resets a client's state after its connection was lost or its call timed out.
    fn reset(&mut self, _client: u32) {}

    /// The leases to revoke when the run ends.
    fn leases(&self) -> Vec<i64> {
        Vec::new()
    }

    /// Workload-specific counters.
    fn counters(&self) -> Vec<(String, u64)> {
        Vec::new()
    }
}

impl Session for Box<dyn Session> {
    fn begin(&mut self, client: u32, caller: &mut Caller<'_>) -> usize {
        (**self).begin(client, caller)
    }
    fn message(&mut self, client: u32, payload: &[u8]) {
        (**self).message(client, payload);
    }
    fn answered(&mut self, client: u32, status: &Status, caller: &mut Caller<'_>) -> Next {
        (**self).answered(client, status, caller)
    }
    fn streamed(&mut self, connection: ConnectionId, payload: &[u8]) -> Option<u32> {
        (**self).streamed(connection, payload)
    }
    fn stream_ended(&mut self, connection: ConnectionId) {
        (**self).stream_ended(connection);
    }
    fn reset(&mut self, client: u32) {
        (**self).reset(client);
    }
    fn leases(&self) -> Vec<i64> {
        (**self).leases()
    }
    fn counters(&self) -> Vec<(String, u64)> {
        (**self).counters()
    }
}
