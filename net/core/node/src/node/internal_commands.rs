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
        self.encode_with(&Header::default(), body)
    }

    pub(super) fn encode_with(&mut self, header: &Header<'_>, body: &Body<'_>) -> Bytes {
        let Ok(command) = self.encoder.encode(header, body) else {
            unreachable!("failed to encode an internal command");
        };
        command
    }
}
