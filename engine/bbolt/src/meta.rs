//! The meta pages.

use crate::bytes::{u32_at, u64_at};
use crate::{KIND_META, PAGE_HEADER_BYTES};

const MAGIC: u32 = 0xed0c_daed;
const VERSION: u32 = 2;

/// The length of the checksummed fields. `META_BYTES` also includes the checksum.
const CHECKSUMMED_BYTES: usize = 56;
const META_BYTES: usize = CHECKSUMMED_BYTES + 8;

/// The number of bytes at the start of a meta page that are used.
pub(crate) const HEAD_BYTES: usize = PAGE_HEADER_BYTES + META_BYTES;

/// The contents of a meta page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Meta {
    pub(crate) page_bytes: u32,
    pub(crate) root: u64,
    pub(crate) free: u64,
    pub(crate) pages: u64,
    pub(crate) transaction: u64,
}

/// The result of decoding a possible meta page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DecodedMeta {
    Meta(Meta),
    Corrupt,
    OtherVersion(u32),
    Foreign,
}

impl Meta {
    /// Appends meta page `number`, without its trailing padding.
    pub(crate) fn encode(&self, number: u64, into: &mut Vec<u8>) {
        into.extend_from_slice(&number.to_le_bytes());
        into.extend_from_slice(&KIND_META.to_le_bytes());
        into.extend_from_slice(&[0; 6]);
        let start = into.len();
        for number in [MAGIC, VERSION, self.page_bytes, 0] {
            into.extend_from_slice(&number.to_le_bytes());
        }
        for number in [self.root, 0, self.free, self.pages, self.transaction] {
            into.extend_from_slice(&number.to_le_bytes());
        }
        let sum = fnv(&into[start..]);
        into.extend_from_slice(&sum.to_le_bytes());
    }

    /// Decodes a meta page from its first bytes.
    pub(crate) fn decode(page: &[u8]) -> DecodedMeta {
        let meta = page.get(PAGE_HEADER_BYTES..HEAD_BYTES).unwrap_or_default();
        let read_u32 = |at| u32_at(meta, at).unwrap_or(0);
        let read_u64 = |at| u64_at(meta, at).unwrap_or(0);
        if read_u32(0) != MAGIC {
            return DecodedMeta::Foreign;
        }
        if read_u32(4) != VERSION {
            return DecodedMeta::OtherVersion(read_u32(4));
        }
        if read_u64(CHECKSUMMED_BYTES) != fnv(&meta[..CHECKSUMMED_BYTES]) {
            return DecodedMeta::Corrupt;
        }
        DecodedMeta::Meta(Meta {
            page_bytes: read_u32(8),
            root: read_u64(16),
            free: read_u64(32),
            pages: read_u64(40),
            transaction: read_u64(48),
        })
    }
}

/// FNV-1a with 64 bits.
fn fnv(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |sum, &byte| {
        (sum ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_meta_page_round_trips_and_corruption_is_detected() {
        let meta = Meta {
            page_bytes: 4096,
            root: 9,
            free: 2,
            pages: 10,
            transaction: 3,
        };
        let mut page = Vec::new();
        meta.encode(1, &mut page);
        assert_eq!(page.len(), HEAD_BYTES);
        assert_eq!(Meta::decode(&page), DecodedMeta::Meta(meta));
        for (at, found) in [
            (16, DecodedMeta::Foreign),
            (20, DecodedMeta::OtherVersion(3)),
            (32, DecodedMeta::Corrupt),
        ] {
            let mut corrupt = page.clone();
            corrupt[at] ^= 1;
            assert_eq!(Meta::decode(&corrupt), found);
        }
        assert_eq!(Meta::decode(&page[..20]), DecodedMeta::Foreign);
    }

    #[test]
    fn the_checksum_is_fnv_1a() {
        assert_eq!(fnv(b"foobar"), 0x8594_4171_f739_67e8);
    }
}
