//! Prefix compression: a leaf stores the common prefix of its keys once.
//!
//! The prefix is at the very end of the page, and each cell holds its key's suffix. The key bytes that are cached in slots (heads)
//! are taken from the suffixes, so after comparing the prefix a search proceeds as in an uncompressed page. Inner pages have no
//! prefix. The prefix is computed only when a page is rebuilt, so it may be shorter than the longest common one.

use super::cell::{LEAF_KEY, LONG_KEY, LeafCell, SLOT_BYTES};
use std::borrow::Cow;

/// The maximum prefix length without the dense layout: one cache line.
pub(crate) const KEY_PREFIX_LIMIT: usize = 64;

/// A key prefix, borrowed in two parts from one of the keys that start with it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeyPrefix<'a> {
    parts: [&'a [u8]; 2],
}

impl<'a> KeyPrefix<'a> {
    pub(crate) const NONE: Self = KeyPrefix { parts: [&[], &[]] };

    /// The longest common prefix, up to `limit` bytes, of the keys from `first` to `last`. Each key is passed as prefix and suffix.
    pub(crate) fn common(first: [&'a [u8]; 2], last: [&[u8]; 2], limit: usize) -> Self {
        let both = first.into_iter().flatten().zip(last.into_iter().flatten());
        let length = both.take(limit).take_while(|(a, b)| a == b).count();
        let front = length.min(first[0].len());
        KeyPrefix {
            parts: [&first[0][..front], &first[1][..length - front]],
        }
    }

    pub(crate) fn length(&self) -> usize {
        self.parts[0].len() + self.parts[1].len()
    }

    /// Whether `key`, passed as prefix and suffix, starts with this prefix.
    pub(crate) fn is_prefix_of(&self, key: [&[u8]; 2]) -> bool {
        let start = key.into_iter().flatten().take(self.length());
        start.eq(self.parts.into_iter().flatten())
    }

    pub(crate) fn bytes(&self) -> Cow<'a, [u8]> {
        match self.parts {
            [only, []] | [[], only] => only.into(),
            parts => parts.concat().into(),
        }
    }

    /// The bytes used by a leaf with this prefix and `count` cells. `whole` is their uncompressed size, including slots.
    pub(crate) fn leaf_bytes(&self, count: usize, whole: usize) -> usize {
        whole + self.length() - count * self.length()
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

    /// Whether the cell holds only the start of its key, and the whole key is in a run.
    pub(crate) fn has_key_run(&self) -> bool {
        self.bytes
            .first()
            .is_some_and(|flags| flags & LONG_KEY != 0)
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
