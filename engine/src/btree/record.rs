//! The records that the trees store.

use super::run;
use super::view::View;
use crate::pages::cell::{CellBlob, CellKey, RunShape};
use crate::pages::header::{KIND_BLOB, KIND_KEY};
use crate::pages::node::Node;
use crate::pages::{Outcome, Pages};
use std::borrow::Cow;

/// A record of a tree, borrowed from the view that found it.
#[derive(Clone, Copy, Debug)]
pub struct Record<'a> {
    pages: Pages<'a>,
    inline: &'a [u8],
    blob: BlobHandle<'a>,
    live: bool,
}

impl<'a> Record<'a> {
    /// The record of cell `index` of a leaf.
    #[inline(always)]
    pub(crate) fn of(pages: &Pages<'a>, leaf: &Node<'a>, index: usize) -> Option<Record<'a>> {
        Entry::of(pages, leaf, index).map(|entry| entry.record)
    }

    /// The inline part, which is always stored in the leaf.
    #[must_use]
    #[inline]
    pub fn inline(&self) -> &'a [u8] {
        self.inline
    }

    /// Whether the record counts in [`View::count_live`](super::View::count_live).
    #[must_use]
    pub fn live(&self) -> bool {
        self.live
    }

    /// The length of the blob in bytes, if there is a blob. This never requires loading a page.
    #[must_use]
    pub fn blob_length(&self) -> Option<u64> {
        self.blob.length()
    }

    /// The blob, if it is stored in the leaf.
    pub(crate) fn blob_in_leaf(&self) -> Option<&'a [u8]> {
        match self.blob.0 {
            CellBlob::InCell(bytes) => Some(bytes),
            CellBlob::None | CellBlob::Run(_) => None,
        }
    }

    /// The blob, if there is one. Reading a large blob may require loading its overflow pages.
    ///
    /// # Errors
    /// [`PageAccessError::NeedPages`](crate::pages::PageAccessError::NeedPages) or corruption.
    pub fn blob(&self) -> Outcome<Option<&'a [u8]>> {
        self.blob.read_from(&self.pages)
    }

    #[inline]
    pub(crate) fn blob_handle(&self) -> BlobHandle<'a> {
        self.blob
    }
}

/// The part of a [`Record`] that gives access to its blob. It is less than half as large.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BlobHandle<'a>(CellBlob<'a>);

impl<'a> BlobHandle<'a> {
    /// As [`Record::blob_length`].
    #[inline]
    pub(crate) fn length(&self) -> Option<u64> {
        match &self.0 {
            CellBlob::None => None,
            CellBlob::InCell(bytes) => Some(bytes.len() as u64),
            CellBlob::Run(reference) => Some(u64::from(RunShape::of(reference).length)),
        }
    }

    /// As [`Record::blob`]. `view` must be the one that found the record.
    #[inline]
    pub(crate) fn read(&self, view: &'a impl View) -> Outcome<Option<&'a [u8]>> {
        self.read_from(&view.pages())
    }

    #[inline]
    fn read_from(&self, pages: &Pages<'a>) -> Outcome<Option<&'a [u8]>> {
        match &self.0 {
            CellBlob::None => Ok(None),
            CellBlob::InCell(bytes) => Ok(Some(bytes)),
            CellBlob::Run(reference) => run::read(pages, reference, KIND_BLOB).map(Some),
        }
    }
}

/// A record and its key, as returned by a cursor.
#[derive(Clone, Copy, Debug)]
pub struct Entry<'a> {
    /// The leaf's common key prefix, which the cell omits.
    key_prefix: &'a [u8],
    key: CellKey<'a>,
    record: Record<'a>,
}

impl<'a> Entry<'a> {
    /// The entry of cell `index` of a leaf.
    #[inline(always)]
    pub(crate) fn of(pages: &Pages<'a>, leaf: &Node<'a>, index: usize) -> Option<Entry<'a>> {
        let cell = leaf.leaf_cell(index)?;
        Some(Entry {
            key_prefix: leaf.key_prefix(),
            key: cell.key,
            record: Record {
                pages: *pages,
                inline: cell.inline,
                blob: BlobHandle(cell.blob),
                live: leaf.slot(index)?.is_live(),
            },
        })
    }

    /// The key. Only a key longer than `KEY_INLINE_LIMIT` may require loading further pages.
    ///
    /// # Errors
    /// [`PageAccessError::NeedPages`](crate::pages::PageAccessError::NeedPages) or corruption.
    pub fn key(&self) -> Outcome<Cow<'a, [u8]>> {
        let key = &self.key;
        Ok(match &key.run {
            None if self.key_prefix.is_empty() => key.stored.into(),
            None => [self.key_prefix, key.stored].concat().into(),
            Some(reference) => run::read(&self.record.pages, reference, KIND_KEY)?.into(),
        })
    }

    /// Appends the [key](Self::key), without allocating for one that is stored in two parts.
    #[inline]
    pub(crate) fn append_key(&self, into: &mut Vec<u8>) -> Outcome<()> {
        let key = &self.key;
        if key.run.is_some() {
            into.extend_from_slice(&self.key()?);
        } else {
            into.extend_from_slice(self.key_prefix);
            into.extend_from_slice(key.stored);
        }
        Ok(())
    }

    /// The record under that key.
    #[must_use]
    pub fn record(&self) -> Record<'a> {
        self.record
    }
}
