//! The wire format of snapshot transfers: the bodies of two kinds of node message (a peer message outside Raft).
//!
//! ```text
//! part, from the leader         acknowledgement, from the receiver
//!  0  u64  incarnation           0  u64  incarnation
//!  8  u64  snapshot number       8  u64  snapshot number
//! 16  u64  the sender's term    16  u64  parts accepted
//! 24  u64  sequence number      24  u8   status
//! 32  u8   part type
//! 33       payload:
//!          first:  u64 index, u64 term of the last entry, configuration
//!          middle: bytes of the stream
//!          last:   u8 trees, u64 records of each, u64 bytes, u64 checksum
//! ```
//!
//! Numbers are little-endian.

use crate::node_message::NodeMessageError;
use bytes::{Buf, BufMut, Bytes};
use reeve_engine::btree::TreeId;
use reeve_engine::snapshot::StreamSummary;
use reeve_raft::{ConfigurationState, LogPoint, MAX_PLAUSIBLE, SnapshotPoint};

/// Node message kind of a snapshot part.
pub(crate) const KIND_PART: u8 = 1;
/// Node message kind of an acknowledgement.
pub(crate) const KIND_ACK: u8 = 2;

/// Uniquely identifies one snapshot transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SnapshotId {
    /// The incarnation of the sending process.
    pub(crate) incarnation: u64,
    /// From the top: one byte of [format](SnapshotId::format), three of [size](SnapshotId::estimated_bytes), and a counter within
    /// that process.
    pub(crate) number: u64,
}

/// The position of the format within a snapshot's number.
const FORMAT_SHIFT: u32 = 56;
/// The position and the maximum of the size, which is in MiB.
const SIZE_SHIFT: u32 = 32;
const MAX_SIZE: u64 = (1 << (FORMAT_SHIFT - SIZE_SHIFT)) - 1;

impl SnapshotId {
    pub(crate) fn new(incarnation: u64, counter: u32, format: u64, bytes: u64) -> Self {
        let size = bytes.div_ceil(1 << 20).min(MAX_SIZE);
        let number =
            format.min(u8::MAX.into()) << FORMAT_SHIFT | size << SIZE_SHIFT | u64::from(counter);
        SnapshotId {
            incarnation,
            number,
        }
    }

    /// The command format whose page layouts the receiver may use. The stream has it too, but only after the keys.
    pub(crate) fn format(self) -> u64 {
        self.number >> FORMAT_SHIFT
    }

    /// The approximate length of the stream, for progress reports.
    pub(crate) fn estimated_bytes(self) -> u64 {
        ((self.number >> SIZE_SHIFT) & MAX_SIZE) << 20
    }

    /// Reads the ID from a part or acknowledgement, even if the rest of the body is invalid.
    pub(crate) fn of_body(mut body: &[u8]) -> Option<Self> {
        Some(SnapshotId {
            incarnation: body.try_get_u64_le().ok()?,
            number: body.try_get_u64_le().ok()?,
        })
    }
}

/// One part of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Part {
    pub(crate) id: SnapshotId,
    /// The sender's term.
    pub(crate) term: u64,
    /// The sequence number, starting at 0.
    pub(crate) sequence: u64,
    pub(crate) content: Content,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Content {
    /// The snapshot's index, term and configuration.
    First(SnapshotPoint),
    /// The next bytes of the stream.
    Middle(Bytes),
    /// The counts and the checksum of the whole stream.
    Last(StreamSummary),
}

const FIRST: u8 = 0;
const MIDDLE: u8 = 1;
const LAST: u8 = 2;

impl Part {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut body = Vec::new();
        body.put_u64_le(self.id.incarnation);
        body.put_u64_le(self.id.number);
        body.put_u64_le(self.term);
        body.put_u64_le(self.sequence);
        match &self.content {
            Content::First(point) => {
                body.put_u8(FIRST);
                body.put_u64_le(point.point.index);
                body.put_u64_le(point.point.term);
                body.put_slice(&point.configuration.to_bytes());
            }
            Content::Middle(bytes) => {
                body.put_u8(MIDDLE);
                body.put_slice(bytes);
            }
            Content::Last(summary) => {
                body.put_u8(LAST);
                body.put_u8(TreeId::SNAPSHOT_COUNT as u8);
                summary
                    .records
                    .iter()
                    .for_each(|count| body.put_u64_le(*count));
                body.put_u64_le(summary.bytes);
                body.put_u64_le(summary.checksum);
            }
        }
        body
    }

    pub(crate) fn decode(mut body: Bytes) -> Result<Self, NodeMessageError> {
        let truncated = |_| NodeMessageError::Malformed("truncated snapshot chunk");
        let id = SnapshotId {
            incarnation: body.try_get_u64_le().map_err(truncated)?,
            number: body.try_get_u64_le().map_err(truncated)?,
        };
        let term = body.try_get_u64_le().map_err(truncated)?;
        let sequence = body.try_get_u64_le().map_err(truncated)?;
        let content = match body.try_get_u8().map_err(truncated)? {
            FIRST => {
                let index = body.try_get_u64_le().map_err(truncated)?;
                let point = LogPoint {
                    index,
                    term: body.try_get_u64_le().map_err(truncated)?,
                };
                let Ok(configuration) = ConfigurationState::from_bytes(&body) else {
                    return Err(NodeMessageError::Malformed(
                        "invalid snapshot configuration",
                    ));
                };
                Content::First(SnapshotPoint {
                    point,
                    configuration,
                })
            }
            MIDDLE => Content::Middle(body),
            LAST => Content::Last(decode_summary(body)?),
            _ => return Err(NodeMessageError::Malformed("unknown snapshot chunk type")),
        };
        let is_first = matches!(content, Content::First(_));
        if is_first != (sequence == 0) {
            return Err(NodeMessageError::Malformed("snapshot chunk out of order"));
        }
        let is_in_range = |number: u64| number <= MAX_PLAUSIBLE;
        if let Content::First(SnapshotPoint { point, .. }) = &content
            && !(is_in_range(point.index) && is_in_range(point.term) && is_in_range(term))
        {
            return Err(NodeMessageError::Malformed("an index or term out of range"));
        }
        Ok(Part {
            id,
            term,
            sequence,
            content,
        })
    }
}

fn decode_summary(mut body: Bytes) -> Result<StreamSummary, NodeMessageError> {
    let truncated = |_| NodeMessageError::Malformed("truncated snapshot checksum");
    let mut summary = StreamSummary::default();
    if usize::from(body.try_get_u8().map_err(truncated)?) != TreeId::SNAPSHOT_COUNT {
        return Err(NodeMessageError::Malformed(
            "unexpected number of trees in the snapshot",
        ));
    }
    for count in &mut summary.records {
        *count = body.try_get_u64_le().map_err(truncated)?;
    }
    summary.bytes = body.try_get_u64_le().map_err(truncated)?;
    summary.checksum = body.try_get_u64_le().map_err(truncated)?;
    if body.has_remaining() {
        return Err(NodeMessageError::Malformed("snapshot checksum is too long"));
    }
    Ok(summary)
}

/// The status of a transfer on the receiver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum AckStatus {
    /// The snapshot is being received.
    Receiving = 0,
    /// The snapshot is installed.
    Installed = 1,
    /// The receiver already has all of the snapshot's entries.
    Unwanted = 2,
    /// The receiver's disk is full.
    NoSpace = 3,
    /// The snapshot could not be stored or failed verification.
    Failed = 4,
    /// The receiver does not know the transfer, for example after a restart.
    Unknown = 5,
}

/// The receiver's acknowledgement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Ack {
    pub(crate) id: SnapshotId,
    /// The number of consecutive parts accepted, from the first.
    pub(crate) accepted_parts: u64,
    pub(crate) status: AckStatus,
}

impl Ack {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut body = Vec::new();
        body.put_u64_le(self.id.incarnation);
        body.put_u64_le(self.id.number);
        body.put_u64_le(self.accepted_parts);
        body.put_u8(self.status as u8);
        body
    }

    pub(crate) fn decode(mut body: Bytes) -> Result<Self, NodeMessageError> {
        let truncated = |_| NodeMessageError::Malformed("truncated snapshot acknowledgement");
        let id = SnapshotId {
            incarnation: body.try_get_u64_le().map_err(truncated)?,
            number: body.try_get_u64_le().map_err(truncated)?,
        };
        let accepted_parts = body.try_get_u64_le().map_err(truncated)?;
        let status = match body.try_get_u8().map_err(truncated)? {
            0 => AckStatus::Receiving,
            1 => AckStatus::Installed,
            2 => AckStatus::Unwanted,
            3 => AckStatus::NoSpace,
            4 => AckStatus::Failed,
            5 => AckStatus::Unknown,
            _ => {
                return Err(NodeMessageError::Malformed(
                    "unknown snapshot acknowledgement type",
                ));
            }
        };
        if body.has_remaining() {
            return Err(NodeMessageError::Malformed(
                "snapshot acknowledgement is too long",
            ));
        }
        Ok(Ack {
            id,
            accepted_parts,
            status,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: SnapshotId = SnapshotId {
        incarnation: 7,
        number: 8,
    };

    fn parts() -> Vec<Part> {
        let point = SnapshotPoint {
            point: LogPoint { index: 9, term: 2 },
            configuration: ConfigurationState::new([1, 2, 3], [4]).unwrap(),
        };
        let summary = StreamSummary {
            records: [1, 2, 3, 4, 5, 6, 7],
            bytes: 8,
            checksum: 9,
        };
        let contents = [
            Content::First(point),
            Content::Middle(Bytes::from_static(b"records")),
            Content::Last(summary),
        ];
        let part = |(sequence, content)| Part {
            id: ID,
            term: 3,
            sequence,
            content,
        };
        (0..).zip(contents).map(part).collect()
    }

    #[test]
    fn parts_and_acks_round_trip() {
        for part in parts() {
            assert_eq!(Part::decode(part.encode().into()), Ok(part));
        }
        for status in [AckStatus::Receiving, AckStatus::Unknown] {
            let ack = Ack {
                id: ID,
                accepted_parts: 5,
                status,
            };
            assert_eq!(Ack::decode(ack.encode().into()), Ok(ack));
        }
    }

    #[test]
    fn truncated_parts_are_rejected() {
        for part in parts() {
            let bytes = part.encode();
            let is_middle = matches!(part.content, Content::Middle(_));
            let shortest = if is_middle { 33 } else { bytes.len() };
            for end in 0..shortest {
                let cut = Bytes::copy_from_slice(&bytes[..end]);
                assert!(Part::decode(cut).is_err(), "{part:?} cut at {end}");
            }
        }
    }

    /// The bytes were recorded from an earlier release.
    #[test]
    fn the_encoding_matches_an_earlier_release() {
        let mut records = [0; TreeId::SNAPSHOT_COUNT];
        records[..7].copy_from_slice(&[1, 2, 3, 4, 5, 6, 7]);
        let contents = [
            (
                Content::First(SnapshotPoint {
                    point: LogPoint { index: 9, term: 2 },
                    configuration: ConfigurationState::new([1, 2, 3], [4]).unwrap(),
                }),
                "07000000000000000800000000000000020000000000000000000000000000000009000000000000\
                 00020000000000000001030000000100000001000000000000000200000000000000030000000000\
                 00000400000000000000",
            ),
            (
                Content::Middle(Bytes::from_static(b"stream")),
                "07000000000000000800000000000000020000000000000001000000000000000173747265616d",
            ),
            (
                Content::Last(StreamSummary {
                    records,
                    bytes: 99,
                    checksum: u64::MAX,
                }),
                "07000000000000000800000000000000020000000000000002000000000000000207010000000000\
                 00000200000000000000030000000000000004000000000000000500000000000000060000000000\
                 000007000000000000006300000000000000ffffffffffffffff",
            ),
        ];
        for (sequence, (content, recorded)) in (0..).zip(contents) {
            let part = Part {
                id: ID,
                term: 2,
                sequence,
                content,
            };
            let recorded = crate::node_message::from_hex(recorded);
            assert_eq!(Part::decode(recorded.clone()), Ok(part.clone()));
            assert_eq!(part.encode(), recorded);
        }
        let ack = Ack {
            id: ID,
            accepted_parts: 3,
            status: AckStatus::Unknown,
        };
        let recorded =
            crate::node_message::from_hex("07000000000000000800000000000000030000000000000005");
        assert_eq!(ack.encode(), recorded);
        assert_eq!(Ack::decode(recorded), Ok(ack));
    }
}
