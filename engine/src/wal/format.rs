//! The on-disk format of a WAL segment. All integers are little-endian. All checksums are XXH3-64 (Collet, xxhash.com), which
//! detects corruption but not tampering.
//!
//! # A segment
//!
//! A fixed-length file named `<segment id as 16 hexadecimal digits>.wal`. Its first block is its identity, written and fsynced
//! once, before the file gets its name. Groups follow, each starting at a block boundary. After the last group come zeros or, in a
//! recycled file, blocks of an older segment.
//!
//! ```text
//!  0         4096                                                            segment bytes
//!  +----------+----------------+--------+-----------+-- - - - - - - - - - - - - - - - -+
//!  | identity | group n        | n+1    | n+2       | zeros, or older segments' blocks |
//!  |          | (begins with   | blocks | blocks    |                                  |
//!  |          |  a head record)|        |           |                                  |
//!  +----------+----------------+--------+-----------+-- - - - - - - - - - - - - - - - -+
//! ```
//!
//! # The identity block
//!
//! ```text
//!  offset size
//!       0    8  checksum of the bytes 8 to 4095, with IDENTITY_SEED
//!       8    8  "REEVEWAL"
//!      16    4  format version (1)
//!      20    4  must-understand bits: a reader that does not know one of them refuses the file
//!      24    4  cipher (0: none; reserved)
//!      28    4  block size (4096)
//!      32    8  cluster id
//!      40    8  member id
//!      48    8  segment id; equals the one in the file's name
//!      56    8  segment length in bytes; equals the file's
//!      64 4032  zeros
//! ```
//!
//! # A block of a group
//!
//! Every block identifies its segment and group. One intact block of a later group therefore proves that all earlier groups were
//! fsynced, so a bad block before it is corruption rather than a torn tail.
//!
//! ```text
//!  offset size
//!       0    8  checksum of the bytes 8 to 4095, with a seed made of cluster and member id
//!       8    8  segment id
//!      16    8  group number, counted across all segments from 1
//!      24    4  index of this block in the group
//!      28    4  number of blocks in the group
//!      32    8  in block 0: checksum over the checksums of the blocks 1, 2, ... of the group;
//!               in the others: zero
//!      40 4056  payload
//! ```
//!
//! Block 0 thus covers the whole group, and its checksum is the group's checksum.
//!
//! # The payload of a group (its blocks' payloads, concatenated)
//!
//! ```text
//!       0    8  checksum of the previous group; 0 in the first group of a WAL
//!       8    4  length of the records in bytes
//!      12    4  zero (reserved)
//!      16       records, without padding; then zeros to the end of the block
//! ```
//!
//! # A record
//!
//! ```text
//!       0    1  kind; a reader refuses the WAL if an unknown kind is below 128, and skips the
//!               record otherwise
//!       1    1  detail
//!       2    2  zero (reserved)
//!       4    4  length of the body
//!       8       body
//!
//!  kind                detail           body
//!  1 entry             caller-defined   index 8, term 8, data
//!  2 hard state        0                term 8, vote 8, commit 8
//!  3 configuration     0                caller-defined
//!  4 snapshot point    0 or 1           index 8, term 8, caller-defined data
//!  5 seal              0                number of the previous group, 8
//!  6 head              0                term 8, vote 8, commit 8: the hard state;
//!                                       last index 8, its term 8; snapshot index 8, its term 8;
//!                                       length of the configuration 4, of the snapshot data 4;
//!                                       configuration, snapshot data
//!  128 copy            0                offset 8
//! ```
//!
//! In the body column, the number after a field is its size in bytes. A snapshot point with detail 1 discards all entries.
//!
//! A head appears only as the first record of each segment's first group. It repeats the state that is needed from earlier
//! segments, as of the time that the group was written.
//!
//! # The copy of the last group
//!
//! Recovery rewrites the last group in place, because the group may have been read from a volatile cache and may not be durable.
//! During the rewrite, the next segment holds a copy:
//!
//! ```text
//!                +----------+- - - - - -+-----------+---------+-- - - - - - - --+
//!  segment s     | identity |           | group n-1 | group n | never written   |
//!                +----------+- - - - - -+-----------+---------+-- - - - - - - --+
//!                +----------+------------------------------------+-- - - - - - -+
//!  segment s+1   | identity | group n: head, records, and "copy" | never written|
//!                +----------+------------------------------------+-- - - - - - -+
//! ```
//!
//! If the original group n is readable, the copy is treated as a torn tail. Otherwise the copy is simply the next group, as if
//! segment s had been full. When recovery finds that the WAL ends with a copy, it restores the group to the offset in the "copy"
//! record.

use crate::checksum::xxh3_64_with_seed;

use super::Identity;
use crate::disk::BLOCK_BYTES;
use crate::planted::{PlantedBug, is_planted};

/// The first bytes of an identity block, after its checksum.
pub(super) const MAGIC: [u8; 8] = *b"REEVEWAL";
/// The version that this module writes and the only one it reads.
pub(super) const VERSION: u32 = 1;
/// Seed of the identity block's checksum. It is constant because the cluster and member IDs, which seed the other checksums, are
/// stored in this block.
pub(super) const IDENTITY_SEED: u64 = 0x5245_4556_4557_414c;
/// Bytes before the payload of a group's block.
pub(super) const BLOCK_HEADER_BYTES: usize = 40;
/// Payload bytes of a group's block.
pub(super) const BLOCK_PAYLOAD_BYTES: usize = BLOCK_BYTES - BLOCK_HEADER_BYTES;
/// Bytes before the records of a group.
pub(super) const GROUP_HEADER_BYTES: usize = 16;
/// Bytes before the body of a record.
pub(super) const RECORD_HEADER_BYTES: usize = 8;
/// Bytes before the data in the body of an entry.
pub(super) const ENTRY_FIXED_BYTES: usize = 16;
/// Bytes before the configuration in the body of a head.
pub(super) const HEAD_FIXED_BYTES: usize = 64;

/// The maximum index, group number or segment ID. It is unreachable in practice, and low enough that increments cannot overflow.
pub(super) const MAX_NUMBER: u64 = u64::MAX / 2;

/// Kinds of record.
pub(super) mod kind {
    pub(in crate::wal) const ENTRY: u8 = 1;
    pub(in crate::wal) const HARD_STATE: u8 = 2;
    pub(in crate::wal) const CONFIGURATION: u8 = 3;
    pub(in crate::wal) const SNAPSHOT_POINT: u8 = 4;
    pub(in crate::wal) const SEAL: u8 = 5;
    pub(in crate::wal) const HEAD: u8 = 6;
    pub(in crate::wal) const COPY: u8 = 128;
    /// A reader may skip unknown kinds from this value on.
    pub(in crate::wal) const OPTIONAL: u8 = 128;
}

/// The checksum seed for all group blocks in one member's WAL.
pub(super) fn seed_of(identity: Identity) -> u64 {
    let mut bytes = [0; 16];
    put_u64(&mut bytes, 0, identity.cluster_id);
    put_u64(&mut bytes, 8, identity.member_id);
    xxh3_64_with_seed(&bytes, IDENTITY_SEED)
}

pub(super) fn put_u64(bytes: &mut [u8], at: usize, value: u64) {
    bytes[at..at + 8].copy_from_slice(&value.to_le_bytes());
}

pub(super) fn put_u32(bytes: &mut [u8], at: usize, value: u32) {
    bytes[at..at + 4].copy_from_slice(&value.to_le_bytes());
}

/// Reads an integer at `at`. Returns zero if it is out of bounds, which callers have ruled out.
pub(super) fn get_u64(bytes: &[u8], at: usize) -> u64 {
    let slice = bytes
        .get(at..at + 8)
        .and_then(|slice| slice.try_into().ok());
    slice.map_or(0, u64::from_le_bytes)
}

/// Reads an integer at `at`. Returns zero if it is out of bounds, which callers have ruled out.
pub(super) fn get_u32(bytes: &[u8], at: usize) -> u32 {
    let slice = bytes
        .get(at..at + 4)
        .and_then(|slice| slice.try_into().ok());
    slice.map_or(0, u32::from_le_bytes)
}

/// The contents of an identity block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct SegmentIdentity {
    pub(super) identity: Identity,
    pub(super) segment: u64,
    pub(super) segment_bytes: u64,
}

/// Why an identity block cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum IdentityError {
    /// The block is corrupt.
    Corrupt(&'static str),
    /// The block is intact but has a newer format.
    Newer(String),
}

impl SegmentIdentity {
    /// Writes the identity block.
    pub(super) fn encode(&self, block: &mut [u8]) {
        block[..BLOCK_BYTES].fill(0);
        block[8..16].copy_from_slice(&MAGIC);
        put_u32(block, 16, VERSION);
        put_u32(block, 28, BLOCK_BYTES as u32);
        put_u64(block, 32, self.identity.cluster_id);
        put_u64(block, 40, self.identity.member_id);
        put_u64(block, 48, self.segment);
        put_u64(block, 56, self.segment_bytes);
        let checksum = xxh3_64_with_seed(&block[8..BLOCK_BYTES], IDENTITY_SEED);
        put_u64(block, 0, checksum);
    }

    /// Reads an identity block of [`BLOCK_BYTES`].
    pub(super) fn decode(block: &[u8]) -> Result<Self, IdentityError> {
        if block.len() != BLOCK_BYTES || block[8..16] != MAGIC {
            return Err(IdentityError::Corrupt(
                "the segment's identity block is missing",
            ));
        }
        if xxh3_64_with_seed(&block[8..], IDENTITY_SEED) != get_u64(block, 0) {
            return Err(IdentityError::Corrupt(
                "the segment identity's checksum does not match",
            ));
        }
        let (version, must_understand, cipher) =
            (get_u32(block, 16), get_u32(block, 20), get_u32(block, 24));
        let block_bytes = get_u32(block, 28);
        if version != VERSION
            || must_understand != 0
            || cipher != 0
            || block_bytes as usize != BLOCK_BYTES
        {
            return Err(IdentityError::Newer(format!(
                "its format is version {version}, must-understand bits {must_understand:#x}, cipher {cipher}, \
                 block size {block_bytes}; this release supports version {VERSION}, no such bits, no \
                 cipher, block size {BLOCK_BYTES}"
            )));
        }
        Ok(Self {
            identity: Identity {
                cluster_id: get_u64(block, 32),
                member_id: get_u64(block, 40),
            },
            segment: get_u64(block, 48),
            segment_bytes: get_u64(block, 56),
        })
    }
}

/// The header of one block of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct BlockHeader {
    pub(super) checksum: u64,
    pub(super) segment: u64,
    pub(super) group: u64,
    pub(super) index: u32,
    pub(super) count: u32,
    pub(super) other_blocks_checksum: u64,
}

impl BlockHeader {
    /// Writes the header over the first bytes of a block whose payload is complete, and returns the
    /// block's checksum.
    pub(super) fn encode(&self, block: &mut [u8], seed: u64) -> u64 {
        put_u64(block, 8, self.segment);
        put_u64(block, 16, self.group);
        put_u32(block, 24, self.index);
        put_u32(block, 28, self.count);
        put_u64(block, 32, self.other_blocks_checksum);
        let checksum = xxh3_64_with_seed(&block[8..BLOCK_BYTES], seed);
        put_u64(block, 0, checksum);
        checksum
    }

    /// The header of an intact block; `None` if the checksum does not match.
    pub(super) fn decode(block: &[u8], seed: u64) -> Option<Self> {
        let checksum = get_u64(block, 0);
        let is_intact = xxh3_64_with_seed(&block[8..], seed) == checksum;
        let ignores_checksums = is_planted(PlantedBug::TornTailAccepted);
        if block.len() != BLOCK_BYTES || !(is_intact || ignores_checksums) {
            return None;
        }
        let header = Self {
            checksum,
            segment: get_u64(block, 8),
            group: get_u64(block, 16),
            index: get_u32(block, 24),
            count: get_u32(block, 28),
            other_blocks_checksum: get_u64(block, 32),
        };
        (header.index < header.count && header.group <= MAX_NUMBER).then_some(header)
    }
}

/// The checksum over the checksums of a group's blocks 1, 2, ...
pub(super) fn checksum_of_checksums(checksums: &[u8], seed: u64) -> u64 {
    xxh3_64_with_seed(checksums, seed)
}

/// Whether a block is all zeros.
pub(super) fn is_blank(block: &[u8]) -> bool {
    // Folding whole chunks vectorizes well. That matters because recovery scans most of a segment this way.
    let is_zero = |piece: &[u8]| piece.iter().fold(0, |all, byte| all | byte) == 0;
    block.chunks(256).all(is_zero)
}

/// Blocks needed for a group with `payload` bytes, including its header.
pub(super) fn blocks_for(payload: usize) -> usize {
    payload.div_ceil(BLOCK_PAYLOAD_BYTES)
}

/// Payload bytes, including the group header, that fit in a segment of `segment_bytes`.
pub(super) const fn segment_payload_bytes(segment_bytes: u64) -> usize {
    ((segment_bytes as usize / BLOCK_BYTES).saturating_sub(1)) * BLOCK_PAYLOAD_BYTES
}

/// The maximum data size of an entry. It equals the limit of early releases, in which an entry could fill half of a 64 MiB segment.
const ENTRY_LIMIT: usize = segment_payload_bytes(64 << 20) / 2;

/// Maximum data size of a configuration or snapshot point. Real ones have a few hundred bytes.
const STATE_LIMIT: usize = 128 << 10;

/// Maximum data size of a configuration or snapshot point with this segment length.
pub(super) const fn largest_state(segment_bytes: u64) -> usize {
    let eighth = segment_payload_bytes(segment_bytes) / 8;
    if eighth < STATE_LIMIT {
        eighth
    } else {
        STATE_LIMIT
    }
}

/// Maximum data size of an entry with this segment length. The entry must fit in one segment after a head with a configuration and
/// a snapshot point. [`Wal::append`](super::Wal::append) rejects larger ones.
#[must_use]
pub const fn largest_entry(segment_bytes: u64) -> usize {
    let payload = segment_payload_bytes(segment_bytes);
    let fitting_bytes = if payload / 8 < STATE_LIMIT {
        payload / 2
    } else {
        payload - 4 * STATE_LIMIT
    };
    if fitting_bytes < ENTRY_LIMIT {
        fitting_bytes
    } else {
        ENTRY_LIMIT
    }
}
