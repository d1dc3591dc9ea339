//! The bodies of the node messages about leader ranks. Numbers are little-endian.
//!
//! ```text
//! query   u64 required index, then u64 for each voter that responds to the leader
//! report  u32 rank, u8 obstacle: 0 for none, or a position in `REPORTED` counted from 1
//! notice  u64 term, u64 transferee, u8 purpose (0 rank, 1 operator, 2 shutdown), u8 attempt
//! ```
//!
//! A later release may append bytes to a report or a notice, and add obstacles.

use super::Obstacle;
use crate::{NodeMessage, NodeMessageError};
use bytes::{Buf, BufMut};
use reeve_raft::MemberId;

pub(in crate::node) const KIND_RANK_QUERY: u8 = 80;
pub(in crate::node) const KIND_RANK_REPORT: u8 = 81;
pub(in crate::node) const KIND_TRANSFER_NOTICE: u8 = 82;

/// The obstacles that a voter reports about itself, in the order of their codes.
const REPORTED: [Obstacle; 8] = [
    Obstacle::NoReport,
    Obstacle::ShuttingDown,
    Obstacle::DiskFull,
    Obstacle::Faulty,
    Obstacle::Behind,
    Obstacle::Disconnected,
    Obstacle::WarmingUp,
    Obstacle::Probation,
];

const MALFORMED: NodeMessageError =
    NodeMessageError::Malformed("invalid message about leader ranks");

/// A leader asks a voter for its rank and fitness.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Query {
    pub(super) required_index: u64,
    pub(super) responding_voters: Vec<MemberId>,
}

impl Query {
    pub(super) fn to_message(&self, to: MemberId) -> NodeMessage {
        let numbers = std::iter::once(&self.required_index).chain(&self.responding_voters);
        let body: Vec<u8> = numbers.flat_map(|number| number.to_le_bytes()).collect();
        NodeMessage::new(to, KIND_RANK_QUERY, &body)
    }

    pub(super) fn decode(body: &[u8]) -> Result<Self, NodeMessageError> {
        let ([index, voters @ ..], []) = body.as_chunks::<8>() else {
            return Err(MALFORMED);
        };
        Ok(Query {
            required_index: u64::from_le_bytes(*index),
            responding_voters: voters.iter().copied().map(u64::from_le_bytes).collect(),
        })
    }
}

/// The response to a query. With [`Obstacle::NoReport`], it only announces the rank.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Report {
    pub(super) rank: u32,
    pub(super) obstacle: Option<Obstacle>,
}

impl Report {
    pub(super) fn to_message(self, to: MemberId) -> NodeMessage {
        let code = (1..)
            .zip(REPORTED)
            .find(|(_, known)| Some(*known) == self.obstacle);
        let mut body = self.rank.to_le_bytes().to_vec();
        body.put_u8(code.map_or(0, |(code, _)| code));
        NodeMessage::new(to, KIND_RANK_REPORT, &body)
    }

    pub(super) fn decode(mut body: &[u8]) -> Result<Self, NodeMessageError> {
        if body.len() < 5 {
            return Err(MALFORMED);
        }
        let rank = body.get_u32_le();
        let position = usize::from(body.get_u8()).checked_sub(1);
        let obstacle = position.map(|at| REPORTED.get(at).copied().unwrap_or(Obstacle::Faulty));
        Ok(Report { rank, obstacle })
    }
}

/// Why a healthy leader gives up the leadership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// The transferee has a better rank. `attempt` counts this hand-over and the earlier ones that failed.
    Rank {
        attempt: u8,
    },
    Operator,
    Shutdown,
}

/// The leader of `term` has begun a planned transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Notice {
    pub(super) term: u64,
    pub(super) transferee: MemberId,
    pub(super) purpose: Purpose,
}

impl Notice {
    pub(super) fn to_message(self, to: MemberId) -> NodeMessage {
        let mut body = self.term.to_le_bytes().to_vec();
        body.put_u64_le(self.transferee);
        body.put_slice(&match self.purpose {
            Purpose::Rank { attempt } => [0, attempt],
            Purpose::Operator => [1, 0],
            Purpose::Shutdown => [2, 0],
        });
        NodeMessage::new(to, KIND_TRANSFER_NOTICE, &body)
    }

    pub(super) fn decode(mut body: &[u8]) -> Result<Self, NodeMessageError> {
        if body.len() < 18 {
            return Err(MALFORMED);
        }
        let (term, transferee) = (body.get_u64_le(), body.get_u64_le());
        let purpose = match (body.get_u8(), body.get_u8()) {
            (0, attempt) => Purpose::Rank { attempt },
            (1, _) => Purpose::Operator,
            (2, _) => Purpose::Shutdown,
            _ => return Err(MALFORMED),
        };
        Ok(Notice {
            term,
            transferee,
            purpose,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node_message::{from_hex, open};

    #[test]
    fn the_encodings_are_fixed_and_truncation_is_rejected() {
        let query = Query {
            required_index: 9,
            responding_voters: vec![3],
        };
        let body = from_hex("09000000000000000300000000000000");
        assert_eq!(open(&query.to_message(1).bytes), Ok((80, body.clone())));
        assert_eq!(Query::decode(&body), Ok(query));
        assert!(Query::decode(&body[..15]).is_err() && Query::decode(&[]).is_err());

        let report = |obstacle| Report { rank: 2, obstacle };
        for (obstacle, digits) in [
            (None, "0200000000"),
            (Some(Obstacle::Probation), "0200000008"),
        ] {
            let (report, body) = (report(obstacle), from_hex(digits));
            assert_eq!(open(&report.to_message(1).bytes), Ok((81, body.clone())));
            assert_eq!(Report::decode(&body), Ok(report));
            assert!(Report::decode(&body[..4]).is_err());
        }
        let later = Report::decode(&from_hex("02000000ff01"));
        assert_eq!(later, Ok(report(Some(Obstacle::Faulty))));

        let notice = Notice {
            term: 5,
            transferee: 3,
            purpose: Purpose::Rank { attempt: 2 },
        };
        let body = from_hex("050000000000000003000000000000000002");
        assert_eq!(open(&notice.to_message(1).bytes), Ok((82, body.clone())));
        assert_eq!(Notice::decode(&body), Ok(notice));
        assert!(Notice::decode(&body[..17]).is_err());
    }
}
