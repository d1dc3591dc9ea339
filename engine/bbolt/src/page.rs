//! Validates and decodes pages.

use crate::bytes::{u16_at, u32_at, u64_at};
use crate::{ELEMENT_BYTES, FileError, IS_BUCKET, KIND_BRANCH, KIND_LEAF, PAGE_HEADER_BYTES};
use std::ops::Range;

/// A page with its overflow pages.
#[derive(Debug)]
pub(crate) struct Page {
    pub(crate) number: u64,
    pub(crate) is_leaf: bool,
    count: usize,
    bytes: Vec<u8>,
}

/// The header of a page.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Header {
    pub(crate) number: u64,
    pub(crate) kind: u16,
    pub(crate) count: u16,
    pub(crate) overflow: u32,
}

impl Header {
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        Some(Header {
            number: u64_at(bytes, 0)?,
            kind: u16_at(bytes, 8)?,
            count: u16_at(bytes, 10)?,
            overflow: u32_at(bytes, 12)?,
        })
    }
}

/// The positions of a leaf element's key and value.
#[derive(Clone, Debug)]
pub(crate) struct LeafElement {
    pub(crate) is_bucket: bool,
    pub(crate) key: Range<usize>,
    pub(crate) value: Range<usize>,
}

impl Page {
    /// Validates a page. `bytes` starts with its header.
    pub(crate) fn new(number: u64, bytes: Vec<u8>) -> Result<Self, FileError> {
        let corrupt = |what| FileError::Damaged { page: number, what };
        let header = Header::decode(&bytes).ok_or(corrupt("has no header"))?;
        let is_leaf = match header.kind {
            KIND_LEAF => true,
            KIND_BRANCH => false,
            _ => return Err(corrupt("is neither leaf nor branch")),
        };
        let count = usize::from(header.count);
        if PAGE_HEADER_BYTES + count * ELEMENT_BYTES > bytes.len() {
            return Err(corrupt("has too many elements for its size"));
        }
        if !is_leaf && count == 0 {
            return Err(corrupt("is a branch without children"));
        }
        let page = Page {
            number,
            is_leaf,
            count,
            bytes,
        };
        if is_leaf {
            page.check_overlap()?;
        }
        Ok(page)
    }

    /// Rejects overlapping keys and values, which could make a page expand to many times its size.
    fn check_overlap(&self) -> Result<(), FileError> {
        let mut available = self.bytes.len() - PAGE_HEADER_BYTES - self.count * ELEMENT_BYTES;
        for index in 0..self.count {
            let element = self.leaf_element(index)?;
            let element_bytes = element.key.len() + element.value.len();
            available = available
                .checked_sub(element_bytes)
                .ok_or(FileError::Damaged {
                    page: self.number,
                    what: "has elements that overlap",
                })?;
        }
        Ok(())
    }

    pub(crate) fn count(&self) -> usize {
        self.count
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// An element of a leaf.
    pub(crate) fn leaf_element(&self, index: usize) -> Result<LeafElement, FileError> {
        let at = PAGE_HEADER_BYTES + index * ELEMENT_BYTES;
        let number = |offset| u32_at(&self.bytes, at + offset).map(|number| number as usize);
        let found = (|| {
            let key = at.checked_add(number(4)?)?;
            let value = key.checked_add(number(8)?)?;
            let end = value.checked_add(number(12)?)?;
            (end <= self.bytes.len()).then_some(LeafElement {
                is_bucket: u32_at(&self.bytes, at)? & IS_BUCKET != 0,
                key: key..value,
                value: value..end,
            })
        })();
        found.ok_or(self.out_of_bounds_error())
    }

    /// The child page of a branch element.
    pub(crate) fn child_page(&self, index: usize) -> Result<u64, FileError> {
        let at = PAGE_HEADER_BYTES + index * ELEMENT_BYTES + 8;
        u64_at(&self.bytes, at).ok_or(self.out_of_bounds_error())
    }

    fn out_of_bounds_error(&self) -> FileError {
        FileError::Damaged {
            page: self.number,
            what: "has an element that is out of bounds",
        }
    }
}
