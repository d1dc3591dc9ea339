//! Prefix compression: a leaf stores the common prefix of its keys once.
//!
//! The prefix is at the very end of the page, and each cell holds its key's suffix. The key bytes that are cached in slots (heads)
//! are taken from the suffixes, so after comparing the prefix a search proceeds as in an uncompressed page. Inner pages have no
//! prefix. The prefix is computed only when a page is rebuilt, so it may be shorter than the longest common one.

use super::cell::{LEAF_KEY, LeafCell, SLOT_BYTES};

/// Maximum prefix length: one cache line. It also bounds how much a cell grows when it is written with its whole key.
pub(crate) const KEY_PREFIX_LIMIT: usize = 64;

/// An owned copy of a key prefix.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeyPrefix {
    bytes: [u8; KEY_PREFIX_LIMIT],
    length: usize,
}

impl KeyPrefix {
    pub(crate) const NONE: KeyPrefix = KeyPrefix {
        bytes: [0; KEY_PREFIX_LIMIT],
        length: 0,
    };

    /// The longest common prefix of the keys from `first` to `last`. Each key is passed as prefix and suffix.
    pub(crate) fn common(first: [&[u8]; 2], last: [&[u8]; 2]) -> KeyPrefix {
        let mut key_prefix = KeyPrefix::NONE;
        let both = first.into_iter().flatten().zip(last.into_iter().flatten());
        for (byte, _) in both.take(KEY_PREFIX_LIMIT).take_while(|(a, b)| a == b) {
            key_prefix.bytes[key_prefix.length] = *byte;
            key_prefix.length += 1;
        }
        key_prefix
    }

    /// Whether `key`, passed as prefix and suffix, starts with this prefix.
    pub(crate) fn is_prefix_of(&self, key: [&[u8]; 2]) -> bool {
        key.into_iter().flatten().take(self.length).eq(self.bytes())
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes[..self.length]
    }

    /// The bytes used by a leaf with this prefix and `count` cells. `whole` is their uncompressed size, including slots.
    pub(crate) fn leaf_bytes(&self, count: usize, whole: usize) -> usize {
        whole + self.length - count * self.length
    }
}

/// A cell being copied into a rebuilt page.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MovedCell<'a> {
    /// The prefix that the cell omits from its key.
    pub(crate) key_prefix: &'a [u8],
    pub(crate) bytes: &'a [u8],
    pub(crate) live: bool,
}

impl<'a> MovedCell<'a> {
    /// A cell that omits nothing from its key.
    pub(crate) fn whole(bytes: &'a [u8], live: bool) -> Self {
        MovedCell {
            key_prefix: &[],
            bytes,
            live,
        }
    }

    /// The stored part of a leaf cell's key, as prefix and suffix.
    pub(crate) fn key(&self) -> [&'a [u8]; 2] {
        let rest = LeafCell::parse(self.bytes).map(|cell| cell.key.stored);
        [self.key_prefix, rest.unwrap_or_default()]
    }

    /// The size of the cell and its slot in a page whose prefix is `key_prefix` bytes long.
    pub(crate) fn size_with_prefix(&self, key_prefix: usize) -> usize {
        self.bytes.len() + self.key_prefix.len() - key_prefix + SLOT_BYTES
    }

    /// Encodes the cell for a page whose prefix is the first `key_prefix` bytes of its key. `into` must have exactly the right
    /// length.
    pub(crate) fn write_with_prefix(&self, key_prefix: usize, into: &mut [u8]) {
        if key_prefix == self.key_prefix.len() {
            return into.copy_from_slice(self.bytes);
        }
        let (head, rest) = self.bytes.split_at(LEAF_KEY);
        let restored = self.key_prefix.get(key_prefix..).unwrap_or_default();
        let rest = &rest[key_prefix.saturating_sub(self.key_prefix.len())..];
        let key_bytes = usize::from(u16::from_le_bytes([head[1], head[2]]));
        let key_bytes = (key_bytes + self.key_prefix.len() - key_prefix) as u16;
        into[..LEAF_KEY].copy_from_slice(head);
        into[1..3].copy_from_slice(&key_bytes.to_le_bytes());
        let (front, back) = into[LEAF_KEY..].split_at_mut(restored.len());
        front.copy_from_slice(restored);
        back.copy_from_slice(rest);
    }
}
