//! Errors from reading and writing bbolt files.

use std::io;

/// Why a file cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// An I/O error.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The file is not a bbolt file.
    #[error("it is not a bbolt file (expected an etcd snapshot or member/snap/db)")]
    Foreign,
    /// The file has an unknown format version.
    #[error("it has bbolt format version {0}, but only version 2 is supported")]
    Version(u32),
    /// Neither meta page has a valid checksum.
    #[error("both of its meta pages are corrupt")]
    MetaDamaged,
    /// The file is truncated.
    #[error("it is truncated: {found} of {expected} bytes")]
    Short {
        /// The actual length.
        found: u64,
        /// The expected length.
        expected: u64,
    },
    /// A page is corrupt.
    #[error("it is corrupt: page {page} {what}")]
    Damaged {
        /// The number of the page.
        page: u64,
        /// What is wrong with it.
        what: &'static str,
    },
    /// A bucket that every etcd database has is missing.
    #[error("it has no bucket {0:?}, so it is not an etcd database")]
    NoBucket(&'static str),
}

/// Why a file cannot be written. Each of these is a misuse of the writer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WriteError {
    /// Buckets or records were not added in key order.
    #[error("a record of the snapshot is out of order")]
    Disordered,
    /// A record was added before any bucket, or the file has no bucket.
    #[error("a record of the snapshot belongs to no bucket")]
    NoBucket,
    /// The records differ from those of the measuring pass.
    #[error("the snapshot changed after it was measured")]
    Differs,
}
