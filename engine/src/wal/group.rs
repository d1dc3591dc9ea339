//! Encodes groups (the records of one fsync) into blocks for writing, and reassembles them when reading.

use bytes::Bytes;

use super::format::{
    BLOCK_HEADER_BYTES, BLOCK_PAYLOAD_BYTES, BlockHeader, GROUP_HEADER_BYTES, blocks_for,
    checksum_of_checksums, get_u32, get_u64, put_u32, put_u64,
};
use crate::disk::{AlignedBuffer, BLOCK_BYTES, BufferPool};

/// Initial buffer size of a group. It grows by doubling.
const INITIAL_CAPACITY: usize = 4 * BLOCK_BYTES;

/// Maximum blocks preallocated when reading a group. Almost all groups are smaller.
const RESERVED_BLOCKS: usize = 256;

/// A group being built. The buffer already has the on-disk layout.
#[derive(Debug)]
pub(super) struct GroupBuilder {
    buffer: AlignedBuffer,
    /// Payload bytes so far, the group's header included.
    length: usize,
}

impl GroupBuilder {
    pub(super) fn new(pool: &mut BufferPool) -> Self {
        Self::with_blocks(0, pool)
    }

    /// A builder with capacity for `blocks` blocks.
    pub(super) fn with_blocks(blocks: usize, pool: &mut BufferPool) -> Self {
        let mut buffer = pool.take(INITIAL_CAPACITY.max(blocks * BLOCK_BYTES));
        buffer.set_length(buffer.capacity());
        Self {
            buffer,
            length: GROUP_HEADER_BYTES,
        }
    }

    /// Payload bytes, the group's header included.
    pub(super) fn length(&self) -> usize {
        self.length
    }

    pub(super) fn blocks(&self) -> usize {
        blocks_for(self.length)
    }

    /// Unused bytes in the last block.
    pub(super) fn padding(&self) -> usize {
        self.blocks() * BLOCK_PAYLOAD_BYTES - self.length
    }

    /// Reserves capacity for `more` payload bytes.
    pub(super) fn reserve(&mut self, more: usize, pool: &mut BufferPool) {
        let needed = blocks_for(self.length + more) * BLOCK_BYTES;
        if needed <= self.buffer.len() {
            return;
        }
        let mut larger = pool.take(needed.max(self.buffer.len() * 2));
        larger.set_length(larger.capacity());
        let used = self.blocks() * BLOCK_BYTES;
        larger[..used].copy_from_slice(&self.buffer[..used]);
        pool.release(std::mem::replace(&mut self.buffer, larger));
    }

    /// Appends bytes. Their capacity must have been reserved.
    pub(super) fn put(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let (block, within) = (
                self.length / BLOCK_PAYLOAD_BYTES,
                self.length % BLOCK_PAYLOAD_BYTES,
            );
            let count = (BLOCK_PAYLOAD_BYTES - within).min(bytes.len());
            let at = block * BLOCK_BYTES + BLOCK_HEADER_BYTES + within;
            let (now, later) = bytes.split_at(count);
            self.buffer[at..at + count].copy_from_slice(now);
            self.length += count;
            bytes = later;
        }
    }

    /// A new group that holds `front` followed by this group's records.
    pub(super) fn with_prefix(self, front: &[u8], pool: &mut BufferPool) -> Self {
        let mut group = Self::new(pool);
        group.reserve(front.len() + self.length, pool);
        group.put(front);
        let mut skip = GROUP_HEADER_BYTES;
        let mut left = self.length;
        for block in self.buffer.chunks(BLOCK_BYTES) {
            let payload_bytes = left.min(BLOCK_PAYLOAD_BYTES);
            let payload = &block[BLOCK_HEADER_BYTES..BLOCK_HEADER_BYTES + payload_bytes];
            group.put(payload.get(skip..).unwrap_or_default());
            skip = skip.saturating_sub(BLOCK_PAYLOAD_BYTES);
            left -= payload_bytes;
            if left == 0 {
                break;
            }
        }
        pool.release(self.buffer);
        group
    }

    /// Fills in the group header and block headers. Returns the group's bytes and checksum.
    pub(super) fn finish(
        mut self,
        segment: u64,
        group: u64,
        previous_checksum: u64,
        seed: u64,
    ) -> (AlignedBuffer, u64) {
        let count = self.blocks();
        put_u64(&mut self.buffer, BLOCK_HEADER_BYTES, previous_checksum);
        let length = (self.length - GROUP_HEADER_BYTES) as u32;
        put_u32(&mut self.buffer, BLOCK_HEADER_BYTES + 8, length);
        put_u32(&mut self.buffer, BLOCK_HEADER_BYTES + 12, 0);
        let padding = self.padding();
        self.buffer.set_length(count * BLOCK_BYTES);
        let end = self.buffer.len();
        self.buffer[end - padding..].fill(0);
        let count = count as u32;
        let mut checksums = Vec::with_capacity(8 * count as usize);
        for (index, block) in self.buffer.chunks_mut(BLOCK_BYTES).enumerate().skip(1) {
            let index = index as u32;
            let header = BlockHeader {
                checksum: 0,
                segment,
                group,
                index,
                count,
                other_blocks_checksum: 0,
            };
            checksums.extend_from_slice(&header.encode(block, seed).to_le_bytes());
        }
        let other_blocks_checksum = checksum_of_checksums(&checksums, seed);
        let header = BlockHeader {
            checksum: 0,
            segment,
            group,
            index: 0,
            count,
            other_blocks_checksum,
        };
        let checksum = header.encode(&mut self.buffer[..BLOCK_BYTES], seed);
        (self.buffer, checksum)
    }
}

/// A group read from disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Group {
    pub(super) number: u64,
    pub(super) checksum: u64,
    /// The previous group's checksum, as stored in this group.
    pub(super) previous_checksum: u64,
    pub(super) blocks: u32,
    /// The concatenated records.
    pub(super) records: Bytes,
}

/// The result of adding a block to a group being reassembled.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Assembly {
    /// The group needs another block.
    More,
    /// The group is complete.
    Complete(Group),
    /// The block does not belong here, for the given reason.
    Broken(&'static str),
}

/// Reassembles one group from its blocks, in order.
#[derive(Debug)]
pub(super) struct Assembler {
    seed: u64,
    segment: u64,
    /// The expected group number, or 0 for any.
    expected_group: u64,
    first: Option<BlockHeader>,
    blocks_added: u32,
    checksums: Vec<u8>,
    payload: Vec<u8>,
}

impl Assembler {
    /// Starts reassembling group `expected_group` (0 for any) of a segment.
    pub(super) fn new(seed: u64, segment: u64, expected_group: u64) -> Self {
        Self {
            seed,
            segment,
            expected_group,
            first: None,
            blocks_added: 0,
            checksums: Vec::new(),
            payload: Vec::new(),
        }
    }

    /// Number of blocks added so far.
    pub(super) fn blocks_added(&self) -> u32 {
        self.blocks_added
    }

    /// Adds the next block.
    pub(super) fn push(&mut self, block: &[u8]) -> Assembly {
        let Some(header) = BlockHeader::decode(block, self.seed) else {
            return Assembly::Broken("a block's checksum does not match");
        };
        if header.segment != self.segment {
            return Assembly::Broken("a block belongs to another segment");
        }
        let first = *self.first.get_or_insert(header);
        if header.index != self.blocks_added
            || header.group != first.group
            || header.count != first.count
        {
            return Assembly::Broken("a block is out of sequence");
        }
        if self.expected_group != 0 && header.group != self.expected_group {
            return Assembly::Broken("a block belongs to another group");
        }
        if self.blocks_added == 0 {
            let blocks = (first.count as usize).min(RESERVED_BLOCKS);
            self.payload.reserve_exact(blocks * BLOCK_PAYLOAD_BYTES);
        }
        self.payload.extend_from_slice(&block[BLOCK_HEADER_BYTES..]);
        self.blocks_added += 1;
        if header.index > 0 {
            self.checksums
                .extend_from_slice(&header.checksum.to_le_bytes());
        }
        if self.blocks_added < first.count {
            Assembly::More
        } else {
            self.complete(first)
        }
    }

    fn complete(&mut self, first: BlockHeader) -> Assembly {
        if checksum_of_checksums(&self.checksums, self.seed) != first.other_blocks_checksum {
            return Assembly::Broken("blocks of different writes are mixed");
        }
        let mut payload = std::mem::take(&mut self.payload);
        let length = get_u32(&payload, 8) as usize;
        let previous_checksum = get_u64(&payload, 0);
        if blocks_for(GROUP_HEADER_BYTES + length) != first.count as usize {
            return Assembly::Broken("a group's length does not match its blocks");
        }
        payload.truncate(GROUP_HEADER_BYTES + length);
        // Cached entries are slices of this buffer and keep it alive, so release the capacity that the padding used.
        payload.shrink_to_fit();
        let records = Bytes::from(payload).slice(GROUP_HEADER_BYTES..);
        Assembly::Complete(Group {
            number: first.group,
            checksum: first.checksum,
            previous_checksum,
            blocks: first.count,
            records,
        })
    }
}

#[cfg(test)]
mod group_test {
    use super::*;
    use crate::disk::BufferPool;

    #[test]
    fn a_read_group_has_no_excess_capacity() {
        for bytes in [100, BLOCK_PAYLOAD_BYTES, 10 * BLOCK_BYTES] {
            let mut pool = BufferPool::new(0);
            let mut builder = GroupBuilder::new(&mut pool);
            builder.reserve(bytes, &mut pool);
            builder.put(&vec![7; bytes]);
            let (written, _) = builder.finish(1, 1, 0, 9);
            let mut assembler = Assembler::new(9, 1, 1);
            let group = written
                .chunks(BLOCK_BYTES)
                .map(|block| assembler.push(block))
                .find_map(|assembly| match assembly {
                    Assembly::Complete(group) => Some(group),
                    _ => None,
                });
            let records = group.unwrap().records.try_into_mut().unwrap();
            assert_eq!((records.len(), records.capacity()), (bytes, bytes));
        }
    }
}
