//! The wire format of probes, with which the sender of a snapshot learns which parts were lost.
//!
//! A probe follows the parts on their connection, so a part that the receiver lacks when the probe arrives is not on its way.
//!
//! ```text
//! probe: the payload of a middle part      report: a node message from the receiver
//! with the sequence number 2^64 - 1         0  u64  incarnation
//!  0  u64  probe number                     8  u64  snapshot number
//!  8  u64  parts sent before it            16  u64  probe number
//!                                          24  u64  the receiver's window in bytes
//!                                          32  u64  the sequence number of each missing part
//! ```
//!
//! Numbers are little-endian.

use super::part::{Content, Part, SnapshotId};
use crate::node_message::NodeMessageError;
use bytes::{Buf, BufMut, Bytes};

/// Node message kind of a report.
pub(crate) const KIND_PROBE_REPORT: u8 = 3;

/// The sequence number that marks a part as a probe.
const PROBE_SEQUENCE: u64 = u64::MAX;

/// The maximum number of missing parts in a report. The next probe finds the others.
pub(super) const MAX_MISSING_PARTS: usize = 1024;

/// What the sender of a snapshot sends in a node message of the kind [`KIND_PART`](super::KIND_PART).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum TransferMessage {
    Part(Part),
    Probe(Probe),
}

impl TransferMessage {
    pub(crate) fn decode(body: Bytes) -> Result<Self, NodeMessageError> {
        let part = Part::decode(body)?;
        let (PROBE_SEQUENCE, Content::Middle(payload)) = (part.sequence, &part.content) else {
            return Ok(TransferMessage::Part(part));
        };

        let truncated = |_| NodeMessageError::Malformed("truncated probe");
        let mut payload = &payload[..];
        Ok(TransferMessage::Probe(Probe {
            id: part.id,
            term: part.term,
            number: payload.try_get_u64_le().map_err(truncated)?,
            sent_parts: payload.try_get_u64_le().map_err(truncated)?,
        }))
    }
}

/// Asks the receiver which of the parts sent so far it lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Probe {
    pub(super) id: SnapshotId,
    /// The sender's term.
    pub(super) term: u64,
    /// Counts the probes of a transfer, from 1.
    pub(super) number: u64,
    pub(super) sent_parts: u64,
}

impl Probe {
    pub(super) fn encode(self) -> Vec<u8> {
        let fields = [self.number, self.sent_parts];
        let payload = fields.into_iter().flat_map(u64::to_le_bytes).collect();
        let part = Part {
            id: self.id,
            term: self.term,
            sequence: PROBE_SEQUENCE,
            content: Content::Middle(payload),
        };
        part.encode()
    }
}

/// The receiver's response to a probe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ProbeReport {
    pub(super) id: SnapshotId,
    pub(super) probe_number: u64,
    /// The unacknowledged bytes for which the receiver has memory.
    pub(super) window_bytes: u64,
    /// The sequence numbers of the parts that have not arrived, in ascending order.
    pub(super) missing: Vec<u64>,
}

impl ProbeReport {
    pub(super) fn encode(&self) -> Vec<u8> {
        let mut body = Vec::new();
        body.put_u64_le(self.id.incarnation);
        body.put_u64_le(self.id.number);
        body.put_u64_le(self.probe_number);
        body.put_u64_le(self.window_bytes);
        for sequence in &self.missing {
            body.put_u64_le(*sequence);
        }
        body
    }

    pub(crate) fn decode(body: &[u8]) -> Result<Self, NodeMessageError> {
        let (numbers, rest) = body.as_chunks::<8>();
        let (
            [
                incarnation,
                number,
                probe_number,
                window_bytes,
                missing @ ..,
            ],
            [],
        ) = (numbers, rest)
        else {
            return Err(NodeMessageError::Malformed("truncated probe report"));
        };

        Ok(ProbeReport {
            id: SnapshotId {
                incarnation: u64::from_le_bytes(*incarnation),
                number: u64::from_le_bytes(*number),
            },
            probe_number: u64::from_le_bytes(*probe_number),
            window_bytes: u64::from_le_bytes(*window_bytes),
            missing: missing.iter().copied().map(u64::from_le_bytes).collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node_message::from_hex;

    /// The bytes were recorded from an earlier release.
    #[test]
    fn a_probe_is_encoded_as_in_an_earlier_release() {
        let probe = Probe {
            id: SnapshotId {
                incarnation: 7,
                number: 8,
            },
            term: 2,
            number: 3,
            sent_parts: 6,
        };
        let recorded = from_hex(
            "070000000000000008000000000000000200000000000000ffffffffffffffff01\
             03000000000000000600000000000000",
        );
        assert_eq!(probe.encode(), recorded);

        for end in 0..recorded.len() {
            assert!(
                TransferMessage::decode(recorded.slice(..end)).is_err(),
                "{end}"
            );
        }
        assert_eq!(
            TransferMessage::decode(recorded),
            Ok(TransferMessage::Probe(probe))
        );
    }

    #[test]
    fn a_report_is_encoded_as_documented_and_truncation_is_rejected() {
        let report = ProbeReport {
            id: SnapshotId {
                incarnation: 1,
                number: 2,
            },
            probe_number: 3,
            window_bytes: 4,
            missing: vec![5],
        };
        let bytes = from_hex(
            "01000000000000000200000000000000030000000000000004000000000000000500000000000000",
        );
        assert_eq!(report.encode(), bytes);
        assert_eq!(ProbeReport::decode(&bytes), Ok(report));
        for end in [0, 24, 39] {
            assert!(ProbeReport::decode(&bytes[..end]).is_err(), "{end}");
        }
    }
}
