//! Encodes the commands that the node itself proposes: lease expiries, compactions, alarms and the cluster version.

use bytes::Bytes;
use reeve_engine::command::{Body, Encoder, Header};

#[derive(Debug, Default)]
pub(super) struct InternalCommands {
    encoder: Encoder,
}

impl InternalCommands {
    /// Encodes a command without a request ID, so that no member returns its result to a client.
    pub(super) fn encode(&mut self, body: &Body<'_>) -> Bytes {
        let Ok(command) = self.encoder.encode(&Header::default(), body) else {
            unreachable!("failed to encode an internal command");
        };
        command
    }
}
