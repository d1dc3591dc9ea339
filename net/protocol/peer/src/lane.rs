//! Assigns each message to one of the two connections to a peer.

use reeve_raft::{Body, Message};

/// Proposals larger than this use the bulk lane.
const PROMPT_PROPOSAL_BYTES: usize = 64 << 10;

/// One of the two connections to a peer. Urgent messages have their own connection, so that they never wait behind large messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Lane {
    /// Heartbeats, votes, acknowledgements, reads, small proposals.
    Prompt,
    /// Entries and the messages that must stay ordered with them, large proposals, and snapshot chunks.
    Bulk,
}

impl Lane {
    /// Both lanes.
    pub const ALL: [Lane; 2] = [Lane::Prompt, Lane::Bulk];

    /// The lane of a message. A commit message uses the same lane as the entries that it refers to. If it arrived before them, the
    /// follower would ignore it and apply the entries only after the next heartbeat. An offer uses the lane of the heartbeats, by
    /// which the [`Decoder`](crate::Decoder) recognizes it.
    #[must_use]
    pub fn of(message: &Message) -> Lane {
        match &message.body {
            Body::Append { .. } | Body::Commit { .. } | Body::Snapshot { .. } => Lane::Bulk,
            Body::Propose { data, .. } => {
                let bytes: usize = data.iter().map(bytes::Bytes::len).sum();
                if bytes > PROMPT_PROPOSAL_BYTES {
                    Lane::Bulk
                } else {
                    Lane::Prompt
                }
            }
            _ => Lane::Prompt,
        }
    }

    /// The lane's stable wire encoding.
    #[must_use]
    pub const fn to_byte(self) -> u8 {
        match self {
            Lane::Prompt => 0,
            Lane::Bulk => 1,
        }
    }

    /// Decodes a value from [`to_byte`](Self::to_byte).
    #[must_use]
    pub const fn from_byte(byte: u8) -> Option<Self> {
        match byte {
            0 => Some(Lane::Prompt),
            1 => Some(Lane::Bulk),
            _ => None,
        }
    }
}

impl std::fmt::Display for Lane {
    fn fmt(&self, to: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        to.write_str(match self {
            Lane::Prompt => "prompt",
            Lane::Bulk => "bulk",
        })
    }
}
