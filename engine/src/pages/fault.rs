//! Reasons why a page operation stops early: page faults, corruption and lack of space.

use super::TreeId;
use super::identity::{Generation, PageNumber};
use thiserror::Error;

/// The result of a tree operation.
pub type Outcome<T> = Result<T, PageAccessError>;

/// Why an operation did not complete. It has changed nothing and can be retried.
#[derive(Debug, Error)]
pub enum PageAccessError {
    /// Pages are not in memory. Load them, then retry.
    ///
    /// The first one is required; the others are likely to be needed next.
    #[error("{} pages must be loaded", .0.len())]
    NeedPages(Vec<PageFault>),
    /// The page file is corrupt. Corrupt data is never returned.
    #[error(transparent)]
    Damage(Box<Corruption>),
    /// There is no space for an operation that grows the store.
    #[error(transparent)]
    NoSpace(NoSpace),
    /// Records are malformed or inconsistent, although their pages have valid checksums.
    #[error(transparent)]
    BadRecord(Box<BadRecord>),
}

/// A record that no correct writer could have produced.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
#[error("record {key:02x?} of tree {tree:?} is corrupt: {what}")]
pub struct BadRecord {
    /// The tree that contains the record.
    pub tree: TreeId,
    /// The record's key, truncated if it is long.
    pub key: Vec<u8>,
    /// Description of the problem.
    pub what: &'static str,
}

impl From<BadRecord> for PageAccessError {
    fn from(record: BadRecord) -> Self {
        PageAccessError::BadRecord(Box::new(record))
    }
}

/// A page, or a run of contiguous pages, that an operation needs but that is not in memory.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct PageFault {
    /// First page.
    pub page: PageNumber,
    /// Number of pages; 1 for a tree page.
    pub count: u32,
    /// The XXH3-64 checksum stored in the parent.
    pub checksum: u64,
    /// The checkpoint that wrote the page, according to the parent. It is [`Generation::NONE`] if the view is so old that the
    /// page's checksum is no longer known. The operation must then be retried on a new view.
    pub generation: Generation,
    /// The number of write-outs (jobs that write dirty pages) that had started when the fault was created. If another has started
    /// since, the page may have been reused, so a mismatch is not corruption.
    pub write_out: u64,
    /// The kind of operation that missed the page.
    pub access: PageAccess,
}

/// The kind of operation that missed a page. It decides how much the loader reads around the page.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum PageAccess {
    /// Any operation other than a full scan.
    Lookup,
    /// A full scan of `revisions`.
    HistoryScan,
    /// A full scan of another tree.
    IndexScan,
}

impl PageFault {
    pub(super) fn pages(&self) -> std::ops::Range<u32> {
        self.page.0..self.page.0 + self.count
    }
}

impl PageAccessError {
    /// Marks missing pages as those of an operation that reads all of `tree`, so that they are loaded in large requests.
    pub(crate) fn in_full_scan(mut self, tree: TreeId) -> Self {
        let access = if tree == TreeId::Revisions {
            PageAccess::HistoryScan
        } else {
            PageAccess::IndexScan
        };

        if let PageAccessError::NeedPages(faults) = &mut self {
            for fault in faults {
                fault.access = access;
            }
        }
        self
    }
}

/// A page whose contents differ from what was written.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
#[error("page {page} at offset {offset} of the page file is corrupt: {kind}")]
pub struct Corruption {
    /// The corrupt page.
    pub page: PageNumber,
    /// The page's byte offset in the file.
    pub offset: u64,
    /// How the page is corrupt.
    pub kind: CorruptionKind,
}

/// The ways in which a page can be corrupt.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
pub enum CorruptionKind {
    /// The page does not match the checksum in its parent.
    #[error("checksum {found:016x} instead of {expected:016x} (generation {generation})")]
    Checksum {
        /// The checksum in the parent.
        expected: u64,
        /// The checksum of the bytes read.
        found: u64,
        /// The checkpoint that wrote the page, according to the parent.
        generation: Generation,
    },
    /// The page is an older version or a different page than its parent refers to.
    #[error("it is page {page} of generation {generation}, expected generation {expected}")]
    Misplaced {
        /// The number in the page's own header.
        page: PageNumber,
        /// The generation in the page's own header.
        generation: Generation,
        /// The generation in the parent.
        expected: Generation,
    },
    /// The page is past the end of the file.
    #[error("it is past the end of the file ({length} bytes)")]
    BeyondEnd {
        /// Length of the file in bytes.
        length: u64,
    },
    /// The read failed.
    #[error("read failed: {0}")]
    Unreadable(String),
    /// The checksum is valid or unknown, but the contents are inconsistent, internally or with the tree.
    #[error("{0}")]
    Malformed(&'static str),
}

impl Corruption {
    /// Reports corruption of `page`.
    #[must_use]
    pub fn new(page: PageNumber, kind: CorruptionKind) -> Self {
        Corruption {
            page,
            offset: page.offset(),
            kind,
        }
    }

    /// Reports a page with inconsistent contents.
    #[must_use]
    pub fn malformed(page: PageNumber, what: &'static str) -> Self {
        Corruption::new(page, CorruptionKind::Malformed(what))
    }
}

impl From<Corruption> for PageAccessError {
    fn from(corruption: Corruption) -> Self {
        PageAccessError::Damage(Box::new(corruption))
    }
}

/// No free pages are left for operations that grow the store.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
#[error("no space: {free_bytes} bytes free, {reserve_bytes} kept in reserve")]
pub struct NoSpace {
    /// Bytes of unused pages that have file space.
    pub free_bytes: u64,
    /// Bytes that only deletes, compaction and truncation may use.
    pub reserve_bytes: u64,
}

impl From<NoSpace> for PageAccessError {
    fn from(no_space: NoSpace) -> Self {
        PageAccessError::NoSpace(no_space)
    }
}
