//! Read-only inspection of a segment for diagnostic tools. Corrupt blocks are reported and skipped. Unlike
//! [`Wal::open`](super::Wal::open), it neither decides which records are valid nor repairs the tail.
//!
//! A *group* is the set of records that were written and fsynced together.

use bytes::Bytes;

use super::Identity;
use super::format::{BlockHeader, IdentityError, SegmentIdentity, is_blank, seed_of};
use super::group::{Assembler, Assembly};
use super::record::{Decoded, Head, Record, RecordError, Records};
use super::{HardState, SnapshotPoint};
use crate::disk::BLOCK_BYTES;

/// An item found in a segment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Inspected {
    /// The file offset of its group, or of the corruption.
    pub offset: u64,
    /// Its group number, or 0 if unknown.
    pub group: u64,
    /// The item itself.
    pub finding: Finding,
}

/// The kinds of item in a segment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Finding {
    /// A record.
    Record(Record),
    /// The first record of a segment: the state of the log at that point.
    Head {
        /// The hard state.
        hard_state: HardState,
        /// Index and term of the last entry.
        last: (u64, u64),
        /// The snapshot point.
        snapshot: SnapshotPoint,
        /// The current configuration.
        configuration: Bytes,
    },
    /// A seal, which marks all earlier groups as durable and acknowledged.
    Seal {
        /// The last group before the seal.
        last_group: u64,
    },
    /// This group is a copy of the last group, left by an interrupted recovery.
    Copy {
        /// The original's offset in the previous segment.
        offset: u64,
    },
    /// Data that cannot be decoded.
    Damaged {
        /// Description of the problem.
        what: String,
    },
}

/// Reads one segment.
#[derive(Debug)]
pub struct SegmentInspector {
    identity: SegmentIdentity,
    seed: u64,
    assembler: Assembler,
    /// The offset and number of the group being reassembled.
    open_group: Option<(u64, u64)>,
    /// A group already reported as corrupt. Its remaining blocks are skipped.
    corrupt_group: u64,
    /// The previous block was corrupt too.
    in_corruption: bool,
    offset: u64,
}

impl SegmentInspector {
    /// Starts with a segment's first block.
    ///
    /// # Errors
    /// If it is not a valid identity block.
    pub fn new(block: &[u8]) -> Result<Self, String> {
        let identity = SegmentIdentity::decode(block).map_err(|error| match error {
            IdentityError::Corrupt(what) => what.to_owned(),
            IdentityError::Newer(what) => what,
        })?;
        let seed = seed_of(identity.identity);
        Ok(Self {
            identity,
            seed,
            assembler: Assembler::new(seed, identity.segment, 0),
            open_group: None,
            corrupt_group: 0,
            in_corruption: false,
            offset: BLOCK_BYTES as u64,
        })
    }

    /// The cluster and member that own the segment.
    #[must_use]
    pub fn identity(&self) -> Identity {
        self.identity.identity
    }

    /// The segment ID.
    #[must_use]
    pub fn segment(&self) -> u64 {
        self.identity.segment
    }

    /// Adds the next block of [`BLOCK_BYTES`], and returns the items that it completes.
    pub fn push(&mut self, block: &[u8]) -> Vec<Inspected> {
        let mut found = Vec::new();
        let offset = self.offset;
        self.offset += BLOCK_BYTES as u64;
        let header = BlockHeader::decode(block, self.seed);
        let is_blank = header.is_none() && is_blank(block);
        let is_older = header.is_some_and(|header| header.segment != self.identity.segment);
        let header = match header {
            _ if is_blank || is_older => {
                self.abort_group(&mut found);
                self.in_corruption = false;
                return found;
            }
            Some(header) => header,
            None => {
                self.abort_group(&mut found);
                if !self.in_corruption {
                    let what = "a block's checksum does not match, or its write was torn";
                    found.push(corrupt(offset, 0, what));
                }
                self.in_corruption = true;
                return found;
            }
        };
        self.in_corruption = false;
        if header.index == 0 {
            self.abort_group(&mut found);
            self.open_group = Some((offset, header.group));
        } else if self.open_group.is_none() {
            if self.corrupt_group != header.group {
                self.corrupt_group = header.group;
                let what = "the first blocks of this group are corrupt";
                found.push(corrupt(offset, header.group, what));
            }
            return found;
        }
        match self.assembler.push(block) {
            Assembly::More => {}
            Assembly::Complete(group) => {
                let group_offset = self
                    .open_group
                    .take()
                    .map_or(offset, |(group_offset, _)| group_offset);
                self.restart();
                let records = Records::new(group.records);
                found.extend(records.map(|record| Inspected {
                    offset: group_offset,
                    group: group.number,
                    finding: finding(record),
                }));
            }
            Assembly::Broken(what) => {
                self.open_group = None;
                self.corrupt_group = header.group;
                self.restart();
                found.push(corrupt(offset, header.group, what));
            }
        }
        found
    }

    fn restart(&mut self) {
        self.assembler = Assembler::new(self.seed, self.identity.segment, 0);
    }

    /// Reports the current group as incomplete, if there is one.
    fn abort_group(&mut self, found: &mut Vec<Inspected>) {
        if let Some((offset, group)) = self.open_group.take() {
            self.corrupt_group = group;
            self.restart();
            found.push(corrupt(offset, group, "the group is incomplete"));
        }
    }
}

fn corrupt(offset: u64, group: u64, what: &str) -> Inspected {
    let what = what.to_owned();
    Inspected {
        offset,
        group,
        finding: Finding::Damaged { what },
    }
}

fn finding(record: Result<Decoded, RecordError>) -> Finding {
    match record {
        Ok(Decoded::Record { record, .. }) => Finding::Record(record),
        Ok(Decoded::Seal { last_group }) => Finding::Seal { last_group },
        Ok(Decoded::Copy { offset }) => Finding::Copy { offset },
        Ok(Decoded::Head(Head {
            hard_state,
            last_index,
            last_term,
            snapshot,
            configuration,
        })) => Finding::Head {
            hard_state,
            last: (last_index, last_term),
            snapshot,
            configuration,
        },
        Err(RecordError::Malformed { what, .. }) => Finding::Damaged {
            what: what.to_owned(),
        },
        Err(RecordError::Unknown { kind }) => Finding::Damaged {
            what: format!("a record of kind {kind}, which this release does not know"),
        },
    }
}
