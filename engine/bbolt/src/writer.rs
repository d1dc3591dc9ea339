//! Writes a bbolt file as a stream.
//!
//! The meta pages come first, but contain the root page and the page count, which are known only at the end. etcd's snapshot API
//! also reports the remaining bytes with every chunk. So the caller passes the same records twice, from one consistent view of the
//! store: first to a writer that only [measures](FileWriter::measuring) and needs just their lengths, then to one that
//! [writes](FileWriter::writing). A temporary file would need as much space as the store on a disk that may be nearly full, and its
//! I/O would compete with WAL fsyncs.

use crate::meta::Meta;
use crate::tree::{Pages, Tree};
use crate::{IS_BUCKET, KIND_FREE, KIND_LEAF, PAGE_BYTES, WriteError};

/// The freelist page. The list is always empty.
const FREE_PAGE: u64 = 2;

/// The transaction ID of meta page 0, which is the newer one. bbolt writes even IDs to that page.
const TRANSACTION: u64 = 2;

/// The result of the measuring pass, which is needed before the first byte can be written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Layout {
    pages: u64,
    root: u64,
}

impl Layout {
    /// The size of the file.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.pages * PAGE_BYTES as u64
    }
}

/// Turns ordered records into the bytes of a file.
#[derive(Debug)]
pub struct FileWriter {
    pages: Pages,
    /// The measured layout, or `None` during the measuring pass.
    layout: Option<Layout>,
    /// The tree of the buckets.
    root: Tree,
    /// The bucket that is being written.
    bucket: Option<(Vec<u8>, Tree)>,
    last_key: Option<Vec<u8>>,
}

impl FileWriter {
    /// Creates a writer that produces no output and only computes the [`Layout`].
    #[must_use]
    pub fn measuring() -> Self {
        FileWriter {
            pages: Pages {
                next: FREE_PAGE + 1,
                output: None,
            },
            layout: None,
            root: Tree::default(),
            bucket: None,
            last_key: None,
        }
    }

    /// A writer for the file that was measured.
    #[must_use]
    pub fn writing(layout: Layout) -> Self {
        let mut output = Vec::new();
        for number in [0, 1] {
            let meta = Meta {
                page_bytes: PAGE_BYTES as u32,
                root: layout.root,
                free: FREE_PAGE,
                pages: layout.pages,
                transaction: TRANSACTION - number,
            };
            meta.encode(number, &mut output);
            output.resize((number as usize + 1) * PAGE_BYTES, 0);
        }
        let mut pages = Pages {
            next: FREE_PAGE,
            output: Some(output),
        };
        pages.add(KIND_FREE, 0, 0, |_| {});
        FileWriter {
            pages,
            layout: Some(layout),
            ..Self::measuring()
        }
    }

    /// Starts the next bucket.
    ///
    /// # Errors
    /// [`WriteError::Disordered`] if its name does not sort after the previous one.
    pub fn bucket(&mut self, name: &str) -> Result<(), WriteError> {
        self.end_bucket();
        let name = name.as_bytes().to_vec();
        let last = self.bucket.take();
        if last.is_some_and(|(last, _)| last >= name) {
            return Err(WriteError::Disordered);
        }
        self.bucket = Some((name, Tree::default()));
        self.last_key = None;
        Ok(())
    }

    /// Adds a record to the bucket.
    ///
    /// # Errors
    /// [`WriteError`].
    pub fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), WriteError> {
        self.put_with(key, value.len(), |into| into.extend_from_slice(value))
    }

    /// Adds a record with a value of `length` bytes. `value` appends those bytes, and is not called while measuring.
    ///
    /// # Errors
    /// [`WriteError`].
    pub fn put_with(
        &mut self,
        key: &[u8],
        length: usize,
        value: impl FnOnce(&mut Vec<u8>),
    ) -> Result<(), WriteError> {
        let Some((_, tree)) = &mut self.bucket else {
            return Err(WriteError::NoBucket);
        };
        if self.last_key.as_deref().is_some_and(|last| last >= key) {
            return Err(WriteError::Disordered);
        }
        let last = self.last_key.get_or_insert_default();
        last.clear();
        last.extend_from_slice(key);
        tree.add(&mut self.pages, 0, key, length, value);
        if tree.is_exact(&self.pages) {
            return Ok(());
        }
        Err(WriteError::Differs)
    }

    fn end_bucket(&mut self) {
        let Some((name, tree)) = &mut self.bucket else {
            return;
        };
        let root = std::mem::take(tree).finish(&mut self.pages);
        let mut value = Vec::with_capacity(2 * crate::BUCKET_BYTES);
        value.extend_from_slice(&root.unwrap_or(0).to_le_bytes());
        value.extend_from_slice(&[0; 8]);
        if root.is_none() {
            // An empty bucket is stored as an inline leaf.
            value.extend_from_slice(&[0; 8]);
            value.extend_from_slice(&KIND_LEAF.to_le_bytes());
            value.extend_from_slice(&[0; 6]);
        }
        self.root
            .add(&mut self.pages, IS_BUCKET, name, value.len(), |into| {
                into.extend_from_slice(&value);
            });
    }

    /// The number of bytes ready to be taken.
    #[must_use]
    pub fn ready(&self) -> usize {
        self.pages.output.as_ref().map_or(0, Vec::len)
    }

    /// Takes the next bytes of the file.
    #[must_use]
    pub fn take(&mut self) -> Vec<u8> {
        let output = self.pages.output.as_mut();
        output.map(std::mem::take).unwrap_or_default()
    }

    /// Ends the file. The next [`take`](Self::take) returns its last bytes.
    ///
    /// # Errors
    /// [`WriteError::Differs`] if the file does not match the measured layout, and [`WriteError::NoBucket`] if it is empty.
    pub fn finish(&mut self) -> Result<Layout, WriteError> {
        self.end_bucket();
        self.bucket = None;
        let root = std::mem::take(&mut self.root).finish(&mut self.pages);
        let layout = Layout {
            root: root.ok_or(WriteError::NoBucket)?,
            pages: self.pages.next,
        };
        match self.layout {
            Some(measured) if measured != layout => Err(WriteError::Differs),
            _ => Ok(layout),
        }
    }
}
