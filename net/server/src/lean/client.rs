//! Replaces `runtime::client` in a build without the feature `full`. No client can be created.

use prost::Message;

pub(crate) use reeve_client::Connection;

pub(crate) fn plain_connection() -> Connection {
    Connection::default()
}

#[derive(Debug, thiserror::Error)]
#[error("outgoing gRPC requests need the feature `full` of reeve-net")]
pub(crate) struct ClientError;

impl ClientError {
    pub(crate) fn is_retryable(&self) -> bool {
        false
    }

    pub(crate) fn is_unhealthy(&self) -> bool {
        false
    }

    pub(crate) fn is_existing_lease(&self) -> bool {
        false
    }

    pub(crate) fn is_not_found(&self) -> bool {
        false
    }
}

pub(crate) enum Client {}

impl Client {
    pub(crate) fn new(_: &Connection, _: &[String]) -> Result<Self, ClientError> {
        Err(ClientError)
    }

    pub(crate) fn call<Response: Message + Default>(
        &self,
        _: &'static str,
        _: &impl Message,
    ) -> Result<Response, ClientError> {
        match *self {}
    }
}
