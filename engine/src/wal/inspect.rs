//! The records of a segment, block by block, for people who look into a log: what is damaged is named and passed over. Opening
//! the log ([`Wal::open`](super::Wal::open)) says what counts, and mends its end; this changes nothing.

use bytes::Bytes;

use super::Identity;
use super::format::{BlockHeader, IdentityError, SegmentIdentity, is_blank, seed_of};
use super::group::{Assembler, Assembly};
use super::record::{Decoded, Head, Record, RecordError, Records};
use super::{HardState, SnapshotPoint};
use crate::disk::BLOCK_BYTES;

/// Something that stands in a segment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Inspected {
    /// Where its group begins in the file, or the damage.
    pub offset: u64,
    /// The number of its group; 0 if nobody can tell.
    pub group: u64,
    /// What it is.
    pub finding: Finding,
}

/// What stands there.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Finding {
    /// A record.
    Record(Record),
    /// With this a segment begins: where the log stood.
    Head {
        /// The hard state.
        hard_state: HardState,
        /// Index and term of the last entry.
        last: (u64, u64),
        /// The snapshot point.
        snapshot: SnapshotPoint,
        /// The configuration in force.
        configuration: Bytes,
    },
    /// All groups up to this one are durable.
    Seal {
        /// Its number.
        last_group: u64,
    },
    /// Its group is a copy of the log's last one, which a start that was interrupted has left.
    Copy {
        /// Where in the segment before this one the group belongs.
        offset: u64,
    },
    /// Something that cannot be read.
    Damaged {
        /// What is wrong.
        what: String,
    },
}

/// Reads one segment.
#[derive(Debug)]
pub struct SegmentInspector {
    identity: SegmentIdentity,
    seed: u64,
    assembler: Assembler,
    /// Where the group that is being put together begins, and its number.
    open: Option<(u64, u64)>,
    /// A group whose first blocks are damaged: the others say nothing new.
    lost: u64,
    /// The block before was damaged, too.
    in_damage: bool,
    offset: u64,
}

impl SegmentInspector {
    /// Begins with the first block of a segment.
    ///
    /// # Errors
    /// Why it is none.
    pub fn new(block: &[u8]) -> Result<Self, String> {
        let identity = SegmentIdentity::decode(block).map_err(|error| match error {
            IdentityError::Damaged(what) => what.to_owned(),
            IdentityError::Newer(what) => what,
        })?;
        let seed = seed_of(identity.identity);
        Ok(Self {
            identity,
            seed,
            assembler: Assembler::new(seed, identity.segment, 0),
            open: None,
            lost: 0,
            in_damage: false,
            offset: BLOCK_BYTES as u64,
        })
    }

    /// Whose log it is.
    #[must_use]
    pub fn identity(&self) -> Identity {
        self.identity.identity
    }

    /// The number of the segment.
    #[must_use]
    pub fn segment(&self) -> u64 {
        self.identity.segment
    }

    /// Takes the next block of [`BLOCK_BYTES`], and answers what is known now.
    pub fn push(&mut self, block: &[u8]) -> Vec<Inspected> {
        let mut found = Vec::new();
        let offset = self.offset;
        self.offset += BLOCK_BYTES as u64;
        let header = BlockHeader::decode(block, self.seed);
        let is_blank = header.is_none() && is_blank(block);
        let is_older = header.is_some_and(|it| it.segment != self.identity.segment);
        let header = match header {
            _ if is_blank || is_older => {
                self.break_off(&mut found);
                self.in_damage = false;
                return found;
            }
            Some(header) => header,
            None => {
                self.break_off(&mut found);
                if !self.in_damage {
                    let what = "a block's checksum does not match, or it was never written whole";
                    found.push(damaged(offset, 0, what));
                }
                self.in_damage = true;
                return found;
            }
        };
        self.in_damage = false;
        if header.index == 0 {
            self.break_off(&mut found);
            self.open = Some((offset, header.group));
        } else if self.open.is_none() {
            if self.lost != header.group {
                self.lost = header.group;
                let what = "the first blocks of this group are corrupt";
                found.push(damaged(offset, header.group, what));
            }
            return found;
        }
        match self.assembler.push(block) {
            Assembly::More => {}
            Assembly::Complete(group) => {
                let begins = self.open.take().map_or(offset, |(begins, _)| begins);
                self.restart();
                let records = Records::new(group.records);
                found.extend(records.map(|record| Inspected {
                    offset: begins,
                    group: group.number,
                    finding: finding(record),
                }));
            }
            Assembly::Broken(what) => {
                self.open = None;
                self.lost = header.group;
                self.restart();
                found.push(damaged(offset, header.group, what));
            }
        }
        found
    }

    fn restart(&mut self) {
        self.assembler = Assembler::new(self.seed, self.identity.segment, 0);
    }

    /// What follows does not belong to the group that was begun.
    fn break_off(&mut self, found: &mut Vec<Inspected>) {
        if let Some((offset, group)) = self.open.take() {
            self.lost = group;
            self.restart();
            found.push(damaged(offset, group, "the group breaks off"));
        }
    }
}

fn damaged(offset: u64, group: u64, what: &str) -> Inspected {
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
