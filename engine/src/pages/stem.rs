//! Stems: what all keys of a leaf begin with, stored once.
//!
//! The stem lies at the very end of the page, and each cell holds the rest of its key. Heads and the common prefix are those of
//! these rests, so whoever has compared the stem goes on as in a page without one. Inner pages have none. A stem is worked out
//! only when a page is built anew; it may be shorter than it could be.

use super::cell::{LEAF_KEY, LeafCell, SLOT_BYTES};

/// The longest stem: a line of the processor's cache. It also bounds what a key takes beyond its cell wherever it is written whole.
pub(crate) const STEM_LIMIT: usize = 64;

/// A stem, out of its page.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Stem {
    bytes: [u8; STEM_LIMIT],
    length: usize,
}

impl Stem {
    pub(crate) const NONE: Stem = Stem {
        bytes: [0; STEM_LIMIT],
        length: 0,
    };

    /// The longest one for the keys from the first of these to the second. Each comes as a stem and its rest.
    pub(crate) fn common(first: [&[u8]; 2], last: [&[u8]; 2]) -> Stem {
        let mut stem = Stem::NONE;
        let both = first.into_iter().flatten().zip(last.into_iter().flatten());
        for (byte, _) in both.take(STEM_LIMIT).take_while(|(a, b)| a == b) {
            stem.bytes[stem.length] = *byte;
            stem.length += 1;
        }
        stem
    }

    /// Whether a key, which comes as a stem and its rest, begins with this one.
    pub(crate) fn begins(&self, key: [&[u8]; 2]) -> bool {
        key.into_iter().flatten().take(self.length).eq(self.bytes())
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes[..self.length]
    }

    /// Bytes of a leaf with this stem and `count` cells, which take `whole` bytes with their slots and their whole keys.
    pub(crate) fn leaf_bytes(&self, count: usize, whole: usize) -> usize {
        whole + self.length - count * self.length
    }
}

/// A cell on its way to a page that is built anew.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MovedCell<'a> {
    /// What it leaves out of its key.
    pub(crate) stem: &'a [u8],
    pub(crate) bytes: &'a [u8],
    pub(crate) live: bool,
}

impl<'a> MovedCell<'a> {
    /// One that leaves nothing out.
    pub(crate) fn whole(bytes: &'a [u8], live: bool) -> Self {
        MovedCell {
            stem: &[],
            bytes,
            live,
        }
    }

    /// The key of a leaf's cell, as far as the page holds it.
    pub(crate) fn key(&self) -> [&'a [u8]; 2] {
        let rest = LeafCell::parse(self.bytes).map(|cell| cell.key.here);
        [self.stem, rest.unwrap_or_default()]
    }

    /// Its length, and that of its slot, in a page whose stem has so many bytes.
    pub(crate) fn bytes_behind(&self, stem: usize) -> usize {
        self.bytes.len() + self.stem.len() - stem + SLOT_BYTES
    }

    /// Writes it for a page whose stem has so many bytes, with which its key begins. `into` has just the room.
    pub(crate) fn write_behind(&self, stem: usize, into: &mut [u8]) {
        if stem == self.stem.len() {
            return into.copy_from_slice(self.bytes);
        }
        let (head, rest) = self.bytes.split_at(LEAF_KEY);
        let regained = self.stem.get(stem..).unwrap_or_default();
        let rest = &rest[stem.saturating_sub(self.stem.len())..];
        let key_bytes = usize::from(u16::from_le_bytes([head[1], head[2]]));
        let key_bytes = (key_bytes + self.stem.len() - stem) as u16;
        into[..LEAF_KEY].copy_from_slice(head);
        into[1..3].copy_from_slice(&key_bytes.to_le_bytes());
        let (front, back) = into[LEAF_KEY..].split_at_mut(regained.len());
        front.copy_from_slice(regained);
        back.copy_from_slice(rest);
    }
}
