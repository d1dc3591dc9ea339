//! The wire format of the corruption check: the bodies of three kinds of node message (a peer message outside Raft).
//!
//! ```text
//! request           response          report, from the leader
//!  0  u64  index     0  u64  index     0  u64  index
//!                    8  u64  since     8  u64  since
//!                   16  u64  value    16  u64  the majority's value
//!                                     24  u64  number of agreeing members
//!                                     32  u64  ID of each agreeing member
//!                                         u64  ID of each diverged member
//! ```
//!
//! Numbers are little-endian.

use crate::node_message::NodeMessageError;
use bytes::{Buf as _, BufMut as _, Bytes};
use reeve_engine::mvcc::Digest;
use reeve_raft::MemberId;

/// Node message kind of a digest request.
pub(crate) const KIND_DIGEST_REQUEST: u8 = 32;
/// Node message kind of a digest response.
pub(crate) const KIND_DIGEST_RESPONSE: u8 = 33;
/// Node message kind of a report. Releases up to 0.7.0 also used 34.
pub(crate) const KIND_REPORT: u8 = 35;

const REQUEST_BYTES: usize = 8;
const RESPONSE_BYTES: usize = 24;
const NUMBER_BYTES: usize = 8;

/// Requests a member's digest at an index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DigestRequest {
    pub(crate) index: u64,
}

impl DigestRequest {
    pub(crate) fn encode(self) -> Vec<u8> {
        self.index.to_le_bytes().to_vec()
    }

    pub(crate) fn decode(mut body: Bytes) -> Result<Self, NodeMessageError> {
        if body.len() != REQUEST_BYTES {
            return Err(NodeMessageError::Malformed(
                "digest request with an invalid length",
            ));
        }
        Ok(DigestRequest {
            index: body.get_u64_le(),
        })
    }
}

/// A member's digest at an index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DigestResponse {
    pub(crate) index: u64,
    pub(crate) digest: Digest,
}

impl DigestResponse {
    pub(crate) fn encode(self) -> Vec<u8> {
        let mut body = Vec::with_capacity(RESPONSE_BYTES);
        put(&mut body, self.index, self.digest);
        body
    }

    pub(crate) fn decode(mut body: Bytes) -> Result<Self, NodeMessageError> {
        if body.len() != RESPONSE_BYTES {
            return Err(NodeMessageError::Malformed(
                "digest response with an invalid length",
            ));
        }
        let (index, digest) = get(&mut body);
        Ok(DigestResponse { index, digest })
    }
}

/// The leader's report of diverged members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Report {
    pub(crate) index: u64,
    /// The majority's digest.
    pub(crate) digest: Digest,
    /// The members that have the majority's digest.
    pub(crate) agreeing: Vec<MemberId>,
    /// The members that have a different digest.
    pub(crate) differing: Vec<MemberId>,
}

impl Report {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let agreeing = &self.agreeing;
        let members = agreeing.len() + self.differing.len();
        let mut body = Vec::with_capacity(RESPONSE_BYTES + NUMBER_BYTES * (1 + members));
        put(&mut body, self.index, self.digest);
        body.put_u64_le(agreeing.len() as u64);
        for member in agreeing.iter().chain(&self.differing) {
            body.put_u64_le(*member);
        }
        body
    }

    pub(crate) fn decode(mut body: Bytes) -> Result<Self, NodeMessageError> {
        if body.len() < RESPONSE_BYTES + NUMBER_BYTES || !body.len().is_multiple_of(NUMBER_BYTES) {
            return Err(NodeMessageError::Malformed(
                "corruption report with an invalid length",
            ));
        }
        let (index, digest) = get(&mut body);
        let count = body.get_u64_le();
        let mut members = numbers(body);
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        if count > members.len() {
            return Err(NodeMessageError::Malformed("truncated corruption report"));
        }
        let differing = members.split_off(count);
        Ok(Report {
            index,
            digest,
            agreeing: members,
            differing,
        })
    }
}

fn put(body: &mut Vec<u8>, index: u64, digest: Digest) {
    body.put_u64_le(index);
    body.put_u64_le(digest.since);
    body.put_u64_le(digest.value);
}

/// Reads an index and a digest. The caller has checked the length.
fn get(body: &mut Bytes) -> (u64, Digest) {
    let index = body.get_u64_le();
    let digest = Digest {
        since: body.get_u64_le(),
        value: body.get_u64_le(),
    };
    (index, digest)
}

/// Reads the rest of the body, whose length is a multiple of 8, as member IDs.
fn numbers(mut body: Bytes) -> Vec<MemberId> {
    let mut numbers = Vec::with_capacity(body.len() / NUMBER_BYTES);
    while body.has_remaining() {
        numbers.push(body.get_u64_le());
    }
    numbers
}

#[cfg(test)]
mod tests {
    use super::*;

    const DIGEST: Digest = Digest {
        since: 3,
        value: u64::MAX,
    };

    #[test]
    fn messages_round_trip() {
        let request = DigestRequest { index: 7 };
        let decoded = DigestRequest::decode(request.encode().into());
        assert_eq!(decoded, Ok(request));
        let reply = DigestResponse {
            index: 7,
            digest: DIGEST,
        };
        assert_eq!(DigestResponse::decode(reply.encode().into()), Ok(reply));
        for differing in [vec![], vec![1, u64::MAX]] {
            let report = Report {
                index: 7,
                digest: DIGEST,
                agreeing: vec![2, 3, 4],
                differing,
            };
            let round_tripped = Report::decode(report.encode().into());
            assert_eq!(round_tripped.as_ref(), Ok(&report));
        }
    }

    #[test]
    fn bodies_of_the_wrong_length_are_rejected() {
        for length in [0, 7, 9, 16, 23, 25, 31, 33] {
            let body = Bytes::from(vec![0; length]);
            assert!(DigestRequest::decode(body.clone()).is_err(), "{length}");
            assert!(DigestResponse::decode(body.clone()).is_err(), "{length}");
            assert!(Report::decode(body).is_err(), "{length}");
        }
    }

    #[test]
    fn a_report_with_fewer_members_than_its_count_is_rejected() {
        for count in [1, u64::MAX] {
            let mut body = vec![0; RESPONSE_BYTES];
            body.extend_from_slice(&count.to_le_bytes());
            assert!(Report::decode(body.into()).is_err(), "{count}");
        }
    }

    /// The bytes were recorded from an earlier release.
    #[test]
    fn the_encoding_matches_an_earlier_release() {
        let bytes = |text: &str| crate::node_message::from_hex(text);
        let request = DigestRequest { index: 7 };
        let reply = DigestResponse {
            index: 7,
            digest: DIGEST,
        };
        let report = Report {
            index: 7,
            digest: DIGEST,
            agreeing: vec![1, 2],
            differing: vec![5],
        };
        let recorded = bytes("0700000000000000");
        assert_eq!(request.encode(), recorded);
        assert_eq!(DigestRequest::decode(recorded), Ok(request));
        let recorded = bytes("07000000000000000300000000000000ffffffffffffffff");
        assert_eq!(reply.encode(), recorded);
        assert_eq!(DigestResponse::decode(recorded), Ok(reply));
        let recorded = bytes(
            "07000000000000000300000000000000ffffffffffffffff0200000000000000\
             010000000000000002000000000000000500000000000000",
        );
        assert_eq!(report.encode(), recorded);
        assert_eq!(Report::decode(recorded), Ok(report));
    }
}
