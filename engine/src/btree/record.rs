//! The records that the trees store.

use super::run;
use crate::pages::cell::{CellBlob, LeafCell, RunShape};
use crate::pages::header::{KIND_BLOB, KIND_KEY};
use crate::pages::node::Node;
use crate::pages::{Outcome, Pages};
use std::borrow::Cow;

/// A record of a tree, borrowed from the view that found it.
#[derive(Clone, Copy, Debug)]
pub struct Record<'a> {
    pages: Pages<'a>,
    cell: LeafCell<'a>,
    live: bool,
}

impl<'a> Record<'a> {
    /// The record of cell `index` of a leaf.
    pub(crate) fn of(pages: &Pages<'a>, leaf: &Node<'a>, index: usize) -> Option<Record<'a>> {
        let live = leaf.slot(index)?.is_live();
        Some(Record {
            pages: *pages,
            cell: leaf.leaf_cell(index)?,
            live,
        })
    }

    /// The inline part, which is always stored in the leaf.
    #[must_use]
    pub fn inline(&self) -> &'a [u8] {
        self.cell.inline
    }

    /// Whether the record counts in [`View::count_live`](super::View::count_live).
    #[must_use]
    pub fn live(&self) -> bool {
        self.live
    }

    /// The length of the blob in bytes, if there is a blob. This never requires loading a page.
    #[must_use]
    pub fn blob_length(&self) -> Option<u64> {
        self.blob_handle().length()
    }

    /// The blob, if it is stored in the leaf.
    pub(crate) fn blob_in_leaf(&self) -> Option<&'a [u8]> {
        match self.cell.blob {
            CellBlob::InCell(bytes) => Some(bytes),
            CellBlob::None | CellBlob::Run(_) => None,
        }
    }

    /// The blob, if there is one. Reading a large blob may require loading its overflow pages.
    ///
    /// # Errors
    /// [`PageAccessError::NeedPages`](crate::pages::PageAccessError::NeedPages) or corruption.
    pub fn blob(&self) -> Outcome<Option<&'a [u8]>> {
        self.blob_handle().read()
    }

    #[inline]
    pub(crate) fn blob_handle(&self) -> BlobHandle<'a> {
        BlobHandle {
            pages: self.pages,
            blob: self.cell.blob,
        }
    }
}

/// The part of a [`Record`] that gives access to its blob. It is half as large.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BlobHandle<'a> {
    pages: Pages<'a>,
    blob: CellBlob<'a>,
}

impl<'a> BlobHandle<'a> {
    /// As [`Record::blob_length`].
    #[inline]
    pub(crate) fn length(&self) -> Option<u64> {
        match &self.blob {
            CellBlob::None => None,
            CellBlob::InCell(bytes) => Some(bytes.len() as u64),
            CellBlob::Run(reference) => Some(u64::from(RunShape::of(reference).length)),
        }
    }

    /// As [`Record::blob`].
    #[inline]
    pub(crate) fn read(&self) -> Outcome<Option<&'a [u8]>> {
        match &self.blob {
            CellBlob::None => Ok(None),
            CellBlob::InCell(bytes) => Ok(Some(bytes)),
            CellBlob::Run(reference) => run::read(&self.pages, reference, KIND_BLOB).map(Some),
        }
    }
}

/// A record and its key, as returned by a cursor.
#[derive(Clone, Copy, Debug)]
pub struct Entry<'a> {
    /// The leaf's common key prefix, which the cell omits.
    key_prefix: &'a [u8],
    record: Record<'a>,
}

impl<'a> Entry<'a> {
    /// The entry of cell `index` of a leaf.
    pub(crate) fn of(pages: &Pages<'a>, leaf: &Node<'a>, index: usize) -> Option<Entry<'a>> {
        Some(Entry {
            key_prefix: leaf.key_prefix(),
            record: Record::of(pages, leaf, index)?,
        })
    }

    /// The key. Only a key longer than `KEY_INLINE_LIMIT` may require loading further pages.
    ///
    /// # Errors
    /// [`PageAccessError::NeedPages`](crate::pages::PageAccessError::NeedPages) or corruption.
    pub fn key(&self) -> Outcome<Cow<'a, [u8]>> {
        let key = &self.record.cell.key;
        Ok(match &key.run {
            None if self.key_prefix.is_empty() => key.stored.into(),
            None => [self.key_prefix, key.stored].concat().into(),
            Some(reference) => run::read(&self.record.pages, reference, KIND_KEY)?.into(),
        })
    }

    /// Appends the [key](Self::key), without allocating for one that is stored in two parts.
    #[inline]
    pub(crate) fn append_key(&self, into: &mut Vec<u8>) -> Outcome<()> {
        let key = &self.record.cell.key;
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
