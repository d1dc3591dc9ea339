//! Encodes the commands that the node itself proposes: lease expiries and checkpoints, compactions, alarms and the cluster version.

use bytes::Bytes;
use reeve_engine::command::{
    Body, ClusterVersion, Encoder, Header, LEASE_CHECKPOINT_FORMAT, LeaseCheckpoint,
};

#[derive(Debug, Default)]
pub(super) struct InternalCommands {
    encoder: Encoder,
}

impl InternalCommands {
    /// Encodes a command without a request ID, so that no member returns its result to a client.
    pub(super) fn encode(&mut self, body: &Body<'_>) -> Bytes {
        self.encode_with(&Header::default(), body)
    }

    pub(super) fn encode_lease_checkpoints(
        &mut self,
        version: &str,
        checkpoints: &[LeaseCheckpoint],
    ) -> Bytes {
        let version = ClusterVersion {
            version: version.as_bytes(),
            format: LEASE_CHECKPOINT_FORMAT,
            jump_floor: 0,
        };
        self.encoder.encode_lease_checkpoints(&version, checkpoints)
    }

    pub(super) fn encode_with(&mut self, header: &Header<'_>, body: &Body<'_>) -> Bytes {
        let Ok(command) = self.encoder.encode(header, body) else {
            unreachable!("failed to encode an internal command");
        };
        command
    }
}
