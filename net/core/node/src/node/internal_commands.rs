//! Encodes the commands that the node itself proposes: lease expiries and checkpoints, compactions, alarms and the cluster version.

use bytes::Bytes;
use reeve_engine::command::{
    Body, ClusterVersion, Encoder, Header, LEASE_CHECKPOINT_FORMAT, LeaseCheckpoint,
    LeaseCheckpoints,
};

#[derive(Debug, Default)]
pub(super) struct InternalCommands {
    encoder: Encoder,
}

impl InternalCommands {
    /// Encodes a command without a request ID, so that no member returns its result to a client.
    pub(super) fn encode(&mut self, body: &Body<'_>) -> Bytes {
        self.encode_with_header(&Header::default(), body)
    }

    pub(super) fn encode_lease_checkpoints(
        &mut self,
        version: &str,
        checkpoints: &[LeaseCheckpoint],
    ) -> Bytes {
        let cluster_version = ClusterVersion {
            version: version.as_bytes(),
            format: LEASE_CHECKPOINT_FORMAT,
            jump_floor: 0,
        };
        self.encode(&Body::LeaseCheckpoints(LeaseCheckpoints {
            checkpoints: checkpoints.to_vec(),
            cluster_version,
        }))
    }

    pub(super) fn encode_with_header(&mut self, header: &Header<'_>, body: &Body<'_>) -> Bytes {
        let Ok(command) = self.encoder.encode(header, body) else {
            unreachable!("failed to encode an internal command");
        };
        command
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node_message::from_hex;

    /// The bytes were recorded from an earlier release.
    #[test]
    fn lease_checkpoints_are_encoded_as_in_an_earlier_release() {
        let checkpoints = [
            LeaseCheckpoint { id: 7, seconds: 90 },
            LeaseCheckpoint::reset(-2),
        ];
        let command = InternalCommands::default().encode_lease_checkpoints("3.7.0", &checkpoints);
        let recorded = from_hex(
            "1c00000052564331000012000e00000000000000000000000700080012000000000000081000000000000a00\
             180008000c0004000a000000200000001000000008000000000000000000000005000000332e372e30000000\
             2000000007000000000000005a00000000000000feffffffffffffff000000000000000000000000",
        );
        assert_eq!(command, recorded);
        assert!(LeaseCheckpoint::all_in(&recorded).eq(checkpoints));
    }
}
