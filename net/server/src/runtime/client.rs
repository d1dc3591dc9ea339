//! A blocking etcd client for the server's own outgoing requests: discovery, `reeve rebuild` and trace export. Its connections
//! close when it is dropped.

use prost::Message;
use reeve_client::ConnectError;
use std::io;
use tokio::runtime::{Builder, Runtime};
use tonic::{Code, Status};

pub(crate) use reeve_client::Connection;

/// The maximum response size. The largest responses are member lists.
const MAX_RESPONSE_BYTES: usize = 4 << 20;

/// Connection settings without TLS or credentials. Requests fail immediately if no endpoint is reachable.
pub(crate) fn plain_connection() -> Connection {
    Connection {
        waits_for_server: false,
        largest_request: usize::MAX,
        largest_answer: MAX_RESPONSE_BYTES,
        ..Connection::default()
    }
}

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ClientError {
    /// The connection settings are invalid.
    #[error(transparent)]
    Connection(#[from] ConnectError),
    /// The async runtime cannot be started.
    #[error("cannot start a client: {0}")]
    Runtime(#[from] io::Error),
    /// The server's error status, or a transport error.
    #[error("rpc error: code = {:?} desc = {}", .0.code(), .0.message())]
    Refused(Box<Status>),
}

impl ClientError {
    /// Whether the error is temporary: no server responded, or the cluster is unavailable.
    pub(crate) fn is_retryable(&self) -> bool {
        match self {
            ClientError::Refused(status) => {
                matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded)
            }
            ClientError::Connection(_) | ClientError::Runtime(_) => false,
        }
    }

    /// Whether the server rejected a membership change, without applying it, because the cluster is unhealthy.
    pub(crate) fn is_unhealthy(&self) -> bool {
        matches!(self, ClientError::Refused(status) if status.message() == "etcdserver: unhealthy cluster")
    }

    /// Whether the server refused a lease because its ID is in use.
    pub(crate) fn is_existing_lease(&self) -> bool {
        matches!(self, ClientError::Refused(status) if status.message() == "etcdserver: lease already exists")
    }

    /// Whether the server responded with `NotFound`.
    pub(crate) fn is_not_found(&self) -> bool {
        matches!(self, ClientError::Refused(status) if status.code() == Code::NotFound)
    }
}

/// A blocking client.
pub(crate) struct Client {
    runtime: Runtime,
    client: reeve_client::Client,
}

impl Client {
    /// Creates a client for endpoints of the form `host:port`, optionally prefixed with `http://` or `https://`. One reachable
    /// endpoint is enough.
    ///
    /// # Errors
    /// [`ClientError`]. Unreachable endpoints are not an error here.
    pub(crate) fn new(connection: &Connection, endpoints: &[String]) -> Result<Self, ClientError> {
        Ok(Client {
            runtime: Builder::new_current_thread().enable_all().build()?,
            client: reeve_client::Client::new(connection, endpoints)?,
        })
    }

    /// Sends a unary request and waits for the response.
    ///
    /// # Errors
    /// [`ClientError`]. The request may still have taken effect, unless the server's status says otherwise.
    pub(crate) fn call<Response: Message + Default>(
        &self,
        path: &'static str,
        request: &impl Message,
    ) -> Result<Response, ClientError> {
        let result = self
            .runtime
            .block_on(self.client.call_decoded(path, request));
        result.map_err(|status| ClientError::Refused(Box::new(status)))
    }
}
