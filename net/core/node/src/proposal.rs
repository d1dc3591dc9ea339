//! The content of a forwarded proposal, and its encoding as the byte strings that Raft carries without reading them.
//!
//! Each command is one string. A stamp is an extra first string: `STAMP` and three zero bytes, then the index (u64, little-endian).

use crate::AuthStamp;
use bytes::Bytes;

/// A command has its format identifier in bytes 4 to 7, so no command starts with this.
const STAMP_TAG: &[u8; 8] = b"STAMP\0\0\0";

/// Commands that the leader appends or refuses together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Proposal {
    /// If set, the leader appends the commands only if it accepts the stamp. The stamp itself never enters the log.
    pub(crate) stamp: Option<AuthStamp>,
    /// The encoded commands.
    pub(crate) commands: Vec<Bytes>,
}

impl Proposal {
    pub(crate) fn encode(self) -> Vec<Bytes> {
        let mut data = self.commands;
        if let Some(AuthStamp(index)) = self.stamp {
            data.insert(0, [*STAMP_TAG, index.to_le_bytes()].concat().into());
        }
        data
    }

    pub(crate) fn decode(mut commands: Vec<Bytes>) -> Self {
        let stamp = commands.first().and_then(|first| decode_stamp(first));
        if stamp.is_some() {
            commands.remove(0);
        }
        Proposal { stamp, commands }
    }
}

fn decode_stamp(bytes: &[u8]) -> Option<AuthStamp> {
    let index = bytes.strip_prefix(STAMP_TAG)?.try_into().ok()?;
    Some(AuthStamp(u64::from_le_bytes(index)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use reeve_engine::command::{Body, Command, Encoder, Header, LeaseGrant};

    #[test]
    fn a_stamp_is_never_taken_for_a_command_nor_a_command_for_a_stamp() {
        let grant = Body::LeaseGrant(LeaseGrant { id: 1, ttl: 5 });
        let command = Encoder::new().encode(&Header::default(), &grant).unwrap();
        let recorded = Bytes::from_static(b"STAMP\0\0\0\x07\0\0\0\0\0\0\0");
        assert!(Command::parse(&recorded).is_err());

        for (stamp, data) in [
            (None, vec![command.clone()]),
            (Some(AuthStamp(7)), vec![recorded, command.clone()]),
        ] {
            let commands = vec![command.clone()];
            let proposal = Proposal { stamp, commands };
            assert_eq!(proposal.clone().encode(), data);
            assert_eq!(Proposal::decode(data), proposal);
        }
    }
}
