//! Builds a tree bottom-up from ordered records.
//!
//! A page gets its number when it is full, so children precede their parents and only one page per level is held in memory. bbolt
//! requires at least two children per branch, so the last two children of a full branch page are moved to the next branch page.

use crate::{ELEMENT_BYTES, KIND_BRANCH, KIND_LEAF, PAGE_BYTES, PAGE_HEADER_BYTES};

/// The pages of a file that is being written or measured.
#[derive(Debug)]
pub(crate) struct Pages {
    /// The next page number.
    pub(crate) next: u64,
    /// Output that the caller has not taken yet. `None` while measuring.
    pub(crate) output: Option<Vec<u8>>,
}

impl Pages {
    /// Adds a page of the given size and returns its number. `write` appends the contents after the header.
    pub(crate) fn add(
        &mut self,
        kind: u16,
        count: usize,
        bytes: usize,
        write: impl FnOnce(&mut Vec<u8>),
    ) -> u64 {
        let number = self.next;
        let pages = bytes.div_ceil(PAGE_BYTES).max(1);
        self.next += pages as u64;
        if let Some(output) = &mut self.output {
            let end = output.len() + pages * PAGE_BYTES;
            output.extend_from_slice(&number.to_le_bytes());
            output.extend_from_slice(&kind.to_le_bytes());
            output.extend_from_slice(&(count as u16).to_le_bytes());
            output.extend_from_slice(&(pages as u32 - 1).to_le_bytes());
            write(output);
            output.resize(end, 0);
        }
        number
    }
}

/// The leaf that is being filled.
#[derive(Debug, Default)]
struct Leaf {
    /// Each element's flags, key length and value length.
    elements: Vec<(u32, usize, usize)>,
    /// Keys and values. Empty while measuring.
    data: Vec<u8>,
    data_bytes: usize,
    first: Vec<u8>,
}

impl Leaf {
    fn bytes(&self) -> usize {
        PAGE_HEADER_BYTES + self.elements.len() * ELEMENT_BYTES + self.data_bytes
    }

    /// Writes the page and resets the leaf. Returns the page's first key and its number.
    fn close(&mut self, pages: &mut Pages) -> (Vec<u8>, u64) {
        let (elements, data) = (&self.elements, &self.data);
        let number = pages.add(KIND_LEAF, elements.len(), self.bytes(), |into| {
            let mut distance = elements.len() * ELEMENT_BYTES;
            for &(flags, key, value) in elements {
                for number in [flags, distance as u32, key as u32, value as u32] {
                    into.extend_from_slice(&number.to_le_bytes());
                }
                distance = distance + key + value - ELEMENT_BYTES;
            }
            into.extend_from_slice(data);
        });
        self.elements.clear();
        self.data.clear();
        self.data_bytes = 0;
        (std::mem::take(&mut self.first), number)
    }
}

/// A branch that is being filled.
#[derive(Debug, Default)]
struct Branch {
    children: Vec<(Vec<u8>, u64)>,
    key_bytes: usize,
    /// Whether an earlier branch exists on this level.
    has_sibling: bool,
}

impl Branch {
    fn bytes(&self) -> usize {
        PAGE_HEADER_BYTES + self.children.len() * ELEMENT_BYTES + self.key_bytes
    }

    fn push(&mut self, key: Vec<u8>, number: u64) {
        self.key_bytes += key.len();
        self.children.push((key, number));
    }

    /// Writes a page with the first `count` children, and keeps the others.
    fn close(&mut self, count: usize, pages: &mut Pages) -> (Vec<u8>, u64) {
        let rest = self.children.split_off(count);
        let children = std::mem::replace(&mut self.children, rest);
        let key_bytes: usize = children.iter().map(|(key, _)| key.len()).sum();
        let bytes = PAGE_HEADER_BYTES + count * ELEMENT_BYTES + key_bytes;
        let number = pages.add(KIND_BRANCH, count, bytes, |into| {
            let mut distance = count * ELEMENT_BYTES;
            for (key, below) in &children {
                into.extend_from_slice(&(distance as u32).to_le_bytes());
                into.extend_from_slice(&(key.len() as u32).to_le_bytes());
                into.extend_from_slice(&below.to_le_bytes());
                distance = distance + key.len() - ELEMENT_BYTES;
            }
            for (key, _) in &children {
                into.extend_from_slice(key);
            }
        });
        self.key_bytes -= key_bytes;
        self.has_sibling = true;
        let first = children.into_iter().next();
        (first.map_or_else(Vec::new, |(key, _)| key), number)
    }
}

/// A tree that is being built.
#[derive(Debug, Default)]
pub(crate) struct Tree {
    leaf: Leaf,
    /// The open branch page of each level, starting with the level above the leaves.
    branches: Vec<Branch>,
}

impl Tree {
    /// Appends a record. Unless the file is only being measured, `value` must append `length` bytes.
    pub(crate) fn add(
        &mut self,
        pages: &mut Pages,
        flags: u32,
        key: &[u8],
        length: usize,
        value: impl FnOnce(&mut Vec<u8>),
    ) {
        let bytes = ELEMENT_BYTES + key.len() + length;
        if !self.leaf.elements.is_empty() && self.leaf.bytes() + bytes > PAGE_BYTES {
            let (first, number) = self.leaf.close(pages);
            self.add_child(0, first, number, pages);
        }
        let leaf = &mut self.leaf;
        if leaf.elements.is_empty() {
            leaf.first.extend_from_slice(key);
        }
        leaf.elements.push((flags, key.len(), length));
        leaf.data_bytes += key.len() + length;
        if pages.output.is_some() {
            leaf.data.extend_from_slice(key);
            value(&mut leaf.data);
        }
    }

    /// Whether all values had their declared lengths.
    pub(crate) fn is_exact(&self, pages: &Pages) -> bool {
        pages.output.is_none() || self.leaf.data.len() == self.leaf.data_bytes
    }

    fn add_child(&mut self, level: usize, first: Vec<u8>, number: u64, pages: &mut Pages) {
        if level == self.branches.len() {
            self.branches.push(Branch::default());
        }
        let branch = &mut self.branches[level];
        branch.push(first, number);
        if branch.bytes() > PAGE_BYTES && branch.children.len() > 3 {
            let (first, number) = branch.close(branch.children.len() - 2, pages);
            self.add_child(level + 1, first, number, pages);
        }
    }

    /// Writes the remaining pages and returns the root's page number, or `None` if the tree is empty.
    pub(crate) fn finish(mut self, pages: &mut Pages) -> Option<u64> {
        if self.leaf.elements.is_empty() {
            return None;
        }
        let (first, number) = self.leaf.close(pages);
        self.add_child(0, first, number, pages);
        let mut level = 0;
        loop {
            let branch = &mut self.branches[level];
            if let ([(_, root)], false) = (&branch.children[..], branch.has_sibling) {
                return Some(*root);
            }
            let (first, number) = branch.close(branch.children.len(), pages);
            level += 1;
            self.add_child(level, first, number, pages);
        }
    }
}
