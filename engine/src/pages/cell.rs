//! Cell encoding: the entries of B+tree pages. A key or blob that is too large for a cell is stored in a *run* of contiguous pages.
//!
//! A reference (24 bytes):
//!
//! ```text
//!   0  u32  page
//!   4  u48  generation
//!  10  u48  amount: live records below a child; for a run, length (32 bits) and pages (16 bits)
//!  16  u64  checksum
//! ```
//!
//! Inner cell: flags u8, child reference, key and, with `LONG_KEY`, a reference to the run that holds the whole key. The first
//! cell's key is ignored: its child holds every key below the second cell's key.
//!
//! Leaf cell: flags u8, stored key length u16, inline length u16, key, inline part. With `LONG_KEY`, a reference to the run that
//! holds the whole key follows. Last comes a reference to the blob's run (`BLOB_RUN`), or the blob itself up to the end of the cell
//! (`BLOB_IN_CELL`). The stored key omits the leaf's key prefix.

use super::header::HEADER_BYTES;
use super::identity::{Generation, PAGE_BYTES, PageNumber, Reference};

/// Size of an encoded reference.
pub(crate) const REFERENCE_BYTES: usize = 24;
/// Size of a slot.
pub(crate) const SLOT_BYTES: usize = 8;
/// Offset of the key in an inner cell.
pub(crate) const INNER_KEY: usize = 1 + REFERENCE_BYTES;
/// Offset of the key in a leaf cell.
pub(crate) const LEAF_KEY: usize = 5;

/// Flag: the cell holds only the start of its key.
pub(crate) const LONG_KEY: u8 = 1;
/// Flag: the blob is stored in the cell.
pub(crate) const BLOB_IN_CELL: u8 = 2;
/// Flag: the blob is stored in its own run.
pub(crate) const BLOB_RUN: u8 = 4;

/// Bytes available for slots and cells in a page.
pub(crate) const CAPACITY: usize = PAGE_BYTES - HEADER_BYTES;
/// Maximum size of a cell that holds its blob. Two such cells and their slots fit in one page.
pub(crate) const CELL_LIMIT: usize = CAPACITY / 2 - SLOT_BYTES;

/// Bytes of a long key that are stored in the page, counting the page's key prefix.
pub(crate) const LONG_KEY_STORED_BYTES: usize = 256;
/// The maximum sum of a page's key prefix length and head offset. A slot holds four key bytes (its head) from that position. The
/// limit keeps them within the stored part of every key, so that heads sort like the whole keys. Only a leaf in which no key has a
/// run may have a longer key prefix, and its head offset is then 0.
pub(crate) const PREFIX_LIMIT: usize = LONG_KEY_STORED_BYTES - 4;

const AMOUNT_LIMIT: u64 = 1 << 48;

#[inline]
fn u48(bytes: &[u8; 6]) -> u64 {
    let mut wide = [0; 8];
    wide[..6].copy_from_slice(bytes);
    u64::from_le_bytes(wide)
}

/// Decodes a reference.
#[inline]
pub(crate) fn decode_reference(bytes: &[u8; REFERENCE_BYTES]) -> Reference {
    let mut page = [0; 4];
    page.copy_from_slice(&bytes[..4]);
    let (mut generation, mut amount, mut checksum) = ([0; 6], [0; 6], [0; 8]);
    generation.copy_from_slice(&bytes[4..10]);
    amount.copy_from_slice(&bytes[10..16]);
    checksum.copy_from_slice(&bytes[16..24]);
    Reference {
        page: PageNumber(u32::from_le_bytes(page)),
        checksum: u64::from_le_bytes(checksum),
        generation: Generation(u48(&generation)),
        amount: u48(&amount),
    }
}

/// Encodes a reference.
pub(crate) fn encode_reference(reference: &Reference) -> [u8; REFERENCE_BYTES] {
    let (generation, amount) = (reference.generation.0, reference.amount);
    assert!(
        generation < AMOUNT_LIMIT && amount < AMOUNT_LIMIT,
        "generation and amount must fit in 48 bits"
    );
    let mut bytes = [0; REFERENCE_BYTES];
    bytes[..4].copy_from_slice(&reference.page.0.to_le_bytes());
    bytes[4..10].copy_from_slice(&generation.to_le_bytes()[..6]);
    bytes[10..16].copy_from_slice(&amount.to_le_bytes()[..6]);
    bytes[16..24].copy_from_slice(&reference.checksum.to_le_bytes());
    bytes
}

/// The size of a run, as encoded in a reference's amount.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct RunShape {
    /// Content length in bytes.
    pub(crate) length: u32,
    /// Number of pages.
    pub(crate) pages: u16,
}

impl RunShape {
    /// Decodes the amount of a reference to a run.
    pub(crate) fn of(reference: &Reference) -> RunShape {
        RunShape {
            length: reference.amount as u32,
            pages: (reference.amount >> 32) as u16,
        }
    }

    /// Encodes the shape as a reference's amount.
    pub(crate) fn amount(self) -> u64 {
        u64::from(self.pages) << 32 | u64::from(self.length)
    }
}

/// A key as stored in a cell.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CellKey<'a> {
    /// The key, or only its start if `run` is set.
    pub(crate) stored: &'a [u8],
    /// The run that holds the whole of a long key.
    pub(crate) run: Option<Reference>,
}

impl CellKey<'_> {
    /// Length of the whole key in bytes.
    pub(crate) fn length(&self) -> usize {
        self.run
            .map_or(self.stored.len(), |run| RunShape::of(&run).length as usize)
    }
}

#[inline]
fn split_reference(bytes: &[u8]) -> Option<(Reference, &[u8])> {
    let (reference, rest) = bytes.split_first_chunk::<REFERENCE_BYTES>()?;
    Some((decode_reference(reference), rest))
}

/// A cell of an inner page.
#[derive(Clone, Copy, Debug)]
pub(crate) struct InnerCell<'a> {
    pub(crate) child: Reference,
    pub(crate) key: CellKey<'a>,
}

impl<'a> InnerCell<'a> {
    /// Parses a cell. Returns `None` if it is malformed.
    #[inline(always)]
    pub(crate) fn parse(cell: &'a [u8]) -> Option<InnerCell<'a>> {
        let (flags, rest) = cell.split_first()?;
        let (child, rest) = split_reference(rest)?;
        let key = match *flags {
            0 => CellKey {
                stored: rest,
                run: None,
            },
            LONG_KEY => {
                let (stored, run) =
                    rest.split_at_checked(rest.len().checked_sub(REFERENCE_BYTES)?)?;
                CellKey {
                    stored,
                    run: Some(split_reference(run)?.0),
                }
            }
            _ => return None,
        };
        Some(InnerCell { child, key })
    }

    /// Appends the cell to `into`.
    pub(crate) fn encode(&self, into: &mut Vec<u8>) {
        into.push(if self.key.run.is_some() { LONG_KEY } else { 0 });
        into.extend_from_slice(&encode_reference(&self.child));
        into.extend_from_slice(self.key.stored);
        if let Some(run) = &self.key.run {
            into.extend_from_slice(&encode_reference(run));
        }
    }
}

/// The blob of a leaf cell.
#[derive(Clone, Copy, Debug)]
pub(crate) enum CellBlob<'a> {
    /// No blob.
    None,
    /// The blob is stored in the cell.
    InCell(&'a [u8]),
    /// The blob is stored in a run.
    Run(Reference),
}

/// A cell of a leaf.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeafCell<'a> {
    pub(crate) key: CellKey<'a>,
    pub(crate) inline: &'a [u8],
    pub(crate) blob: CellBlob<'a>,
}

impl<'a> LeafCell<'a> {
    /// Parses a cell. Returns `None` if it is malformed.
    #[inline(always)]
    pub(crate) fn parse(cell: &'a [u8]) -> Option<LeafCell<'a>> {
        let (head, rest) = cell.split_first_chunk::<LEAF_KEY>()?;
        let flags = head[0];
        let key_bytes = usize::from(u16::from_le_bytes([head[1], head[2]]));
        let inline_bytes = usize::from(u16::from_le_bytes([head[3], head[4]]));
        let (stored, rest) = rest.split_at_checked(key_bytes)?;
        let (inline, mut rest) = rest.split_at_checked(inline_bytes)?;
        let mut run = None;
        if flags & LONG_KEY != 0 {
            let (reference, after) = split_reference(rest)?;
            (run, rest) = (Some(reference), after);
        }
        let blob = match flags & !LONG_KEY {
            0 if rest.is_empty() => CellBlob::None,
            BLOB_IN_CELL => CellBlob::InCell(rest),
            BLOB_RUN if rest.len() == REFERENCE_BYTES => CellBlob::Run(split_reference(rest)?.0),
            _ => return None,
        };
        Some(LeafCell {
            key: CellKey { stored, run },
            inline,
            blob,
        })
    }

    /// Appends the cell to `into`.
    pub(crate) fn encode(&self, into: &mut Vec<u8>) {
        let blob_flag = match self.blob {
            CellBlob::None => 0,
            CellBlob::InCell(_) => BLOB_IN_CELL,
            CellBlob::Run(_) => BLOB_RUN,
        };
        into.push(blob_flag | if self.key.run.is_some() { LONG_KEY } else { 0 });
        into.extend_from_slice(&(self.key.stored.len() as u16).to_le_bytes());
        into.extend_from_slice(&(self.inline.len() as u16).to_le_bytes());
        into.extend_from_slice(self.key.stored);
        into.extend_from_slice(self.inline);
        if let Some(run) = &self.key.run {
            into.extend_from_slice(&encode_reference(run));
        }
        match &self.blob {
            CellBlob::None => {}
            CellBlob::InCell(bytes) => into.extend_from_slice(bytes),
            CellBlob::Run(run) => into.extend_from_slice(&encode_reference(run)),
        }
    }
}
