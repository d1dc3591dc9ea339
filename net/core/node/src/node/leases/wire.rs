//! Lease requests and responses, and their wire format. Numbers are little-endian.

use crate::AuthStamp;
use crate::node_message::NodeMessageError;
use bytes::{Buf, BufMut, BytesMut};

/// Node message kind of requests to the leader.
pub(crate) const KIND_LEASE_REQUESTS: u8 = 16;
/// Node message kind of the leader's responses.
pub(crate) const KIND_LEASE_RESPONSES: u8 = 17;
/// Node message kind of requests with an auth stamp: the stamp, followed by the body of [`KIND_LEASE_REQUESTS`].
pub(crate) const KIND_STAMPED_LEASE_REQUESTS: u8 = 18;
/// Node message kind of refusals: the leader's term, followed by the numbers of the requests whose stamps it has refused.
pub(crate) const KIND_STAMP_REFUSALS: u8 = 19;

/// Maximum number of requests or responses in one node message.
pub(super) const MAX_PER_MESSAGE: usize = 4096;

const KEEP_ALIVE: u8 = 1;
const TIME_TO_LIVE: u8 = 2;
const NO_SUCH_LEASE: u8 = 3;

/// A lease request that only the leader can answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseRequest {
    /// Renew the lease with this ID.
    KeepAlive(i64),
    /// Get the TTL of the lease with this ID.
    TimeToLive(i64),
}

impl LeaseRequest {
    pub(super) fn lease(self) -> i64 {
        match self {
            LeaseRequest::KeepAlive(id) | LeaseRequest::TimeToLive(id) => id,
        }
    }
}

/// The leader's response to a [`LeaseRequest`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseResponse {
    /// The renewed TTL in seconds; 0 if the lease does not exist or was revoked.
    KeptAlive(i64),
    /// The granted and the remaining TTL in seconds; `None` if the lease does not exist. The remaining TTL is negative while the
    /// revoke of an expired lease is pending.
    TimeToLive(Option<(i64, i64)>),
}

fn truncated(_: bytes::TryGetError) -> NodeMessageError {
    NodeMessageError::Malformed("truncated lease message")
}

/// Encodes the term and the numbered requests.
pub(super) fn encode_requests(term: u64, requests: &[(u64, LeaseRequest)]) -> BytesMut {
    let mut out = BytesMut::with_capacity(8 + 17 * requests.len());
    out.put_u64_le(term);
    for (number, request) in requests {
        out.put_u64_le(*number);
        out.put_u8(match request {
            LeaseRequest::KeepAlive(_) => KEEP_ALIVE,
            LeaseRequest::TimeToLive(_) => TIME_TO_LIVE,
        });
        out.put_i64_le(request.lease());
    }
    out
}

pub(super) fn decode_requests(
    mut bytes: &[u8],
) -> Result<(u64, Vec<(u64, LeaseRequest)>), NodeMessageError> {
    let term = bytes.try_get_u64_le().map_err(truncated)?;
    let mut requests = Vec::new();
    while bytes.has_remaining() {
        if requests.len() == MAX_PER_MESSAGE {
            return Err(NodeMessageError::Malformed(
                "too many items in a lease message",
            ));
        }
        let number = bytes.try_get_u64_le().map_err(truncated)?;
        let kind = bytes.try_get_u8().map_err(truncated)?;
        let lease = bytes.try_get_i64_le().map_err(truncated)?;
        let request = match kind {
            KEEP_ALIVE => LeaseRequest::KeepAlive(lease),
            TIME_TO_LIVE => LeaseRequest::TimeToLive(lease),
            _ => {
                return Err(NodeMessageError::Malformed("unknown lease message type"));
            }
        };
        requests.push((number, request));
    }
    Ok((term, requests))
}

pub(super) fn encode_stamped_requests(
    stamp: AuthStamp,
    term: u64,
    requests: &[(u64, LeaseRequest)],
) -> Vec<u8> {
    [&stamp.0.to_le_bytes(), &encode_requests(term, requests)[..]].concat()
}

/// Removes the stamp from the start of a message.
pub(super) fn take_stamp(bytes: &mut &[u8]) -> Result<AuthStamp, NodeMessageError> {
    bytes.try_get_u64_le().map(AuthStamp).map_err(truncated)
}

pub(super) fn encode_refusals(term: u64, numbers: &[u64]) -> Vec<u8> {
    let fields = std::iter::once(&term).chain(numbers);
    fields.flat_map(|field| field.to_le_bytes()).collect()
}

pub(super) fn decode_refusals(mut bytes: &[u8]) -> Result<(u64, Vec<u64>), NodeMessageError> {
    let term = bytes.try_get_u64_le().map_err(truncated)?;
    let mut numbers = Vec::new();
    while bytes.has_remaining() {
        numbers.push(bytes.try_get_u64_le().map_err(truncated)?);
    }
    Ok((term, numbers))
}

pub(super) fn encode_responses(responses: &[(u64, LeaseResponse)]) -> BytesMut {
    let mut out = BytesMut::with_capacity(25 * responses.len());
    for (number, response) in responses {
        out.put_u64_le(*number);
        let (kind, first, second) = match *response {
            LeaseResponse::KeptAlive(ttl) => (KEEP_ALIVE, ttl, 0),
            LeaseResponse::TimeToLive(Some((granted, left))) => (TIME_TO_LIVE, granted, left),
            LeaseResponse::TimeToLive(None) => (NO_SUCH_LEASE, 0, 0),
        };
        out.put_u8(kind);
        out.put_i64_le(first);
        out.put_i64_le(second);
    }
    out
}

pub(super) fn decode_responses(
    mut bytes: &[u8],
) -> Result<Vec<(u64, LeaseResponse)>, NodeMessageError> {
    let mut responses = Vec::new();
    while bytes.has_remaining() {
        if responses.len() == MAX_PER_MESSAGE {
            return Err(NodeMessageError::Malformed(
                "too many items in a lease message",
            ));
        }
        let number = bytes.try_get_u64_le().map_err(truncated)?;
        let kind = bytes.try_get_u8().map_err(truncated)?;
        let first = bytes.try_get_i64_le().map_err(truncated)?;
        let second = bytes.try_get_i64_le().map_err(truncated)?;
        let response = match kind {
            KEEP_ALIVE => LeaseResponse::KeptAlive(first),
            TIME_TO_LIVE => LeaseResponse::TimeToLive(Some((first, second))),
            NO_SUCH_LEASE => LeaseResponse::TimeToLive(None),
            _ => {
                return Err(NodeMessageError::Malformed("unknown lease message type"));
            }
        };
        responses.push((number, response));
    }
    Ok(responses)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_and_responses_round_trip() {
        let requests = [
            (7, LeaseRequest::KeepAlive(-1)),
            (u64::MAX, LeaseRequest::TimeToLive(i64::MAX)),
        ];
        let bytes = encode_requests(9, &requests);
        assert_eq!(decode_requests(&bytes[..]), Ok((9, requests.to_vec())));
        let responses = [
            (1, LeaseResponse::KeptAlive(0)),
            (2, LeaseResponse::TimeToLive(Some((5, -3)))),
            (3, LeaseResponse::TimeToLive(None)),
        ];
        let bytes = encode_responses(&responses);
        assert_eq!(decode_responses(&bytes[..]), Ok(responses.to_vec()));
    }

    #[test]
    fn stamped_requests_and_refusals_round_trip() {
        let requests = vec![(7, LeaseRequest::KeepAlive(-1))];
        let mut bytes = &encode_stamped_requests(AuthStamp(4), 9, &requests)[..];
        assert_eq!(take_stamp(&mut bytes), Ok(AuthStamp(4)));
        assert_eq!(decode_requests(bytes), Ok((9, requests)));

        let bytes = encode_refusals(9, &[7, 8]);
        assert_eq!(decode_refusals(&bytes), Ok((9, vec![7, 8])));
        assert_eq!(decode_refusals(&bytes[..8]), Ok((9, Vec::new())));
        assert!(decode_refusals(&bytes[..7]).is_err() && decode_refusals(&bytes[..9]).is_err());
    }

    #[test]
    fn malformed_messages_are_rejected() {
        let encoded = encode_requests(9, &[(7, LeaseRequest::KeepAlive(1))]);
        for length in (0..8).chain(9..encoded.len()) {
            assert!(decode_requests(&encoded[..length]).is_err());
        }
        let mut unknown = encoded.clone();
        unknown[16] = 77;
        assert!(decode_requests(&unknown[..]).is_err());
        let encoded = encode_responses(&[(7, LeaseResponse::KeptAlive(1))]);
        for length in 1..encoded.len() {
            assert!(decode_responses(&encoded[..length]).is_err());
        }
    }

    /// The bytes were recorded from an earlier release.
    #[test]
    fn the_encoding_matches_an_earlier_release() {
        let requests = [
            (7, LeaseRequest::KeepAlive(-1)),
            (8, LeaseRequest::TimeToLive(5)),
        ];
        let recorded = crate::node_message::from_hex(
            "0900000000000000070000000000000001ffffffffffffffff080000000000000002050000000000\
                 0000",
        );
        assert_eq!(encode_requests(9, &requests), recorded);
        assert_eq!(decode_requests(&recorded), Ok((9, requests.to_vec())));
        let responses = [
            (1, LeaseResponse::KeptAlive(60)),
            (2, LeaseResponse::TimeToLive(Some((60, 59)))),
            (3, LeaseResponse::TimeToLive(None)),
        ];
        let recorded = crate::node_message::from_hex(
            "0100000000000000013c0000000000000000000000000000000200000000000000023c0000000000\
                 00003b0000000000000003000000000000000300000000000000000000000000000000",
        );
        assert_eq!(encode_responses(&responses), recorded);
        assert_eq!(decode_responses(&recorded), Ok(responses.to_vec()));
    }
}
