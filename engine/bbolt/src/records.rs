//! Iterates over the records of a tree.

use crate::database::{Bucket, Database, Source};
use crate::page::Page;
use crate::{FileError, PAGE_HEADER_BYTES};

/// The maximum depth of a tree in which every branch has at least two children.
const MAX_LEVELS: usize = 64;

/// A record, borrowed from the iterator that returned it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record<'a> {
    /// Its key.
    pub key: &'a [u8],
    /// Its value.
    pub value: &'a [u8],
    is_bucket: bool,
}

impl Record<'_> {
    /// The bucket that this record holds, if it is one.
    #[must_use]
    pub fn bucket(&self) -> Option<Bucket> {
        let bucket = self.is_bucket.then(|| Bucket::decode(self.value));
        bucket.flatten()
    }
}

/// An iterator over the records of a tree, in key order.
///
/// It terminates on any input, because it reads no more pages than the file has and requires keys to increase.
#[derive(Debug)]
pub struct Records<'a, S> {
    database: &'a Database<S>,
    /// The pages from the root to the current leaf, each with the index of its next element.
    path: Vec<(Page, usize)>,
    start: Option<Bucket>,
    last: Option<Vec<u8>>,
    pages_read: u64,
}

impl<'a, S: Source> Records<'a, S> {
    pub(crate) fn new(database: &'a Database<S>, bucket: Bucket) -> Self {
        Records {
            database,
            path: Vec::new(),
            start: Some(bucket),
            last: None,
            pages_read: 0,
        }
    }

    /// The next record, or `None` after the last.
    ///
    /// # Errors
    /// [`FileError`], which ends the iteration.
    #[allow(clippy::should_implement_trait)]
    pub fn next(&mut self) -> Result<Option<Record<'_>>, FileError> {
        if let Some(bucket) = self.start.take() {
            self.begin(bucket)?;
        }
        loop {
            let Some((page, index)) = self.path.last_mut() else {
                return Ok(None);
            };
            if *index >= page.count() {
                self.path.pop();
                continue;
            }
            *index += 1;
            if page.is_leaf {
                break;
            }
            let child_page = page.child_page(*index - 1)?;
            self.descend(child_page)?;
        }
        let Some((page, index)) = self.path.last() else {
            return Ok(None);
        };
        let element = page.leaf_element(index - 1)?;
        let key = &page.bytes()[element.key];
        if self.last.as_deref().is_some_and(|last| last >= key) {
            return Err(FileError::Damaged {
                page: page.number,
                what: "has keys out of order",
            });
        }
        let last = self.last.get_or_insert_default();
        last.clear();
        last.extend_from_slice(key);
        Ok(Some(Record {
            key,
            value: &page.bytes()[element.value],
            is_bucket: element.is_bucket,
        }))
    }

    /// The key of the last record, found without reading the others. Call it before [`Records::next`].
    ///
    /// # Errors
    /// [`FileError`].
    pub fn last_key(mut self) -> Result<Option<Vec<u8>>, FileError> {
        if let Some(bucket) = self.start.take() {
            self.begin(bucket)?;
        }
        while let Some((page, _)) = self.path.last() {
            let Some(last) = page.count().checked_sub(1) else {
                break;
            };
            if page.is_leaf {
                return Ok(Some(page.bytes()[page.leaf_element(last)?.key].to_vec()));
            }
            let child_page = page.child_page(last)?;
            self.descend(child_page)?;
        }
        Ok(None)
    }

    fn begin(&mut self, bucket: Bucket) -> Result<(), FileError> {
        if bucket.root > 0 {
            return self.descend(bucket.root);
        }
        // A bucket without an inline leaf is empty.
        if bucket.inline.len() >= PAGE_HEADER_BYTES {
            let page = Page::new(0, bucket.inline)?;
            if !page.is_leaf {
                return Err(FileError::Damaged {
                    page: 0,
                    what: "is an inline bucket that is not a leaf",
                });
            }
            self.path.push((page, 0));
        }
        Ok(())
    }

    fn descend(&mut self, number: u64) -> Result<(), FileError> {
        let corrupt = FileError::Damaged {
            page: number,
            what: "is referenced more than once",
        };
        if self.pages_read >= self.database.pages() || self.path.len() >= MAX_LEVELS {
            return Err(corrupt);
        }
        let page = self.database.page(number)?;
        // Count overflow pages too. Otherwise a large page with many references to it could take days to read.
        self.pages_read += self.database.pages_of(page.bytes());
        if self.pages_read > self.database.pages() {
            return Err(corrupt);
        }
        self.path.push((page, 0));
        Ok(())
    }
}
