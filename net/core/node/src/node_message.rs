//! Node messages: the envelope for messages between members other than Raft messages.
//!
//! ```text
//!  0  u8   envelope version
//!  1  u8   kind
//!  2  u16  zero; reserved for flags that the recipient must understand
//!  4       body, as defined by the kind
//! -8  u64  xxh3-64 of all preceding bytes
//! ```
//!
//! Numbers are little-endian. A node message that cannot be decoded is rejected as a whole. A newer release may send kinds that
//! this one does not know, and must then cope without a response.

use bytes::{BufMut, Bytes, BytesMut};
use reeve_raft::MemberId;
use twox_hash::XxHash3_64;

/// The version of the envelope.
const VERSION: u8 = 1;
const HEADER_BYTES: usize = 4;
const CHECKSUM_BYTES: usize = 8;

/// A message to another member other than a Raft message. It may be lost, duplicated, delayed or reordered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeMessage {
    /// The recipient.
    pub to: MemberId,
    /// Whether the node message is bulk data, which must not delay latency-sensitive messages.
    pub bulk: bool,
    /// The encoded node message, for the recipient's [`Node::step_node_message`](crate::Node::step_node_message).
    pub bytes: Bytes,
}

impl NodeMessage {
    /// A latency-sensitive message.
    pub(crate) fn new(to: MemberId, kind: u8, body: &[u8]) -> Self {
        let (bulk, bytes) = (false, encode_node_message(kind, body));
        NodeMessage { to, bulk, bytes }
    }
}

/// Why a node message cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NodeMessageError {
    /// The node message is corrupt.
    #[error("checksum mismatch")]
    Checksum,
    /// The envelope is from a newer release.
    #[error("unsupported version {version} with flags {flags:#x}")]
    Version {
        /// The envelope version.
        version: u8,
        /// The envelope flags.
        flags: u16,
    },
    /// The kind is from a newer release.
    #[error("unknown kind {0}")]
    Kind(u8),
    /// The body is invalid for its kind.
    #[error("malformed body: {0}")]
    Malformed(&'static str),
}

/// Wraps a body in an envelope.
pub(crate) fn encode_node_message(kind: u8, body: &[u8]) -> Bytes {
    let mut bytes = BytesMut::with_capacity(HEADER_BYTES + body.len() + CHECKSUM_BYTES);
    bytes.put_slice(&[VERSION, kind, 0, 0]);
    bytes.put_slice(body);
    let checksum = XxHash3_64::oneshot(&bytes);
    bytes.put_u64_le(checksum);
    bytes.freeze()
}

/// Verifies a node message and returns its kind and body.
pub(crate) fn open(bytes: &Bytes) -> Result<(u8, Bytes), NodeMessageError> {
    let Some(end) = bytes
        .len()
        .checked_sub(CHECKSUM_BYTES)
        .filter(|end| *end >= HEADER_BYTES)
    else {
        return Err(NodeMessageError::Malformed(
            "the message is shorter than its header",
        ));
    };
    if bytes[end..] != XxHash3_64::oneshot(&bytes[..end]).to_le_bytes() {
        return Err(NodeMessageError::Checksum);
    }
    let (version, flags) = (bytes[0], u16::from_le_bytes([bytes[2], bytes[3]]));
    if version != VERSION || flags != 0 {
        return Err(NodeMessageError::Version { version, flags });
    }
    Ok((bytes[1], bytes.slice(HEADER_BYTES..end)))
}

/// Decodes a string of hexadecimal digits into bytes.
#[cfg(test)]
pub(crate) fn from_hex(digits: &str) -> Bytes {
    let pairs = digits.as_bytes().chunks(2);
    let byte = |pair| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).unwrap();
    pairs.map(byte).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The bytes were recorded from an earlier release.
    #[test]
    fn the_encoding_matches_an_earlier_release() {
        let recorded = from_hex("01070000626f647950df19f9649c7f5e");
        assert_eq!(encode_node_message(7, b"body"), recorded);
        assert_eq!(open(&recorded), Ok((7, Bytes::from_static(b"body"))));
    }

    #[test]
    fn node_messages_round_trip() {
        let node_message = encode_node_message(7, b"body");
        assert_eq!(open(&node_message), Ok((7, Bytes::from_static(b"body"))));
        assert_eq!(open(&encode_node_message(0, b"")), Ok((0, Bytes::new())));
    }

    #[test]
    fn corruption_and_truncation_are_detected() {
        let node_message = encode_node_message(7, b"body");
        for at in 0..node_message.len() {
            let mut corrupt = node_message.to_vec();
            corrupt[at] ^= 1;
            assert_eq!(open(&corrupt.into()), Err(NodeMessageError::Checksum));
            assert!(open(&node_message.slice(..at)).is_err());
        }
    }

    #[test]
    fn a_newer_version_is_reported() {
        let mut later = vec![VERSION + 1, 7, 0, 0];
        later.extend_from_slice(&XxHash3_64::oneshot(&later).to_le_bytes());
        let refusal = open(&later.into());
        assert!(matches!(
            refusal,
            Err(NodeMessageError::Version { version: 2, .. })
        ));
    }
}
