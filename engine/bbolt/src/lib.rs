//! A reader and a writer for bbolt files, the format of etcd's database and snapshots.
//!
//! A [`FileWriter`] streams such a file from ordered records, using little memory. A [`Database`] reads one, and rejects files that
//! are corrupt, truncated or in another format. Neither opens files: the reader uses a [`Source`], and the caller takes the
//! writer's output.
//!
//! ```text
//! file      equally sized pages, numbered from 0. Pages 0 and 1 are meta pages; the valid one with the higher
//!           transaction ID is used. In a snapshot, etcd appends the SHA-256 hash of the file.
//! page      number (u64), kind (u16), element count (u16), overflow page count (u32); elements; keys and values
//! meta      magic (u32), version (u32), page size (u32), flags (u32), root page (u64), sequence (u64),
//!           freelist page (u64), page count (u64), transaction ID (u64), FNV-1a of the preceding fields (u64)
//! leaf      for each element: flags (u32, 1: a bucket), offset from the element to its key (u32), key length (u32),
//!           value length (u32). The value follows the key.
//! branch    for each element: offset from the element to its key (u32), key length (u32), child page (u64)
//! bucket    root page (u64), sequence (u64); if the root page is 0, the bucket's only leaf follows inline
//! ```
//!
//! Numbers are little-endian. Each bucket is a tree, stored as a value of the root tree.
//!
//! This crate is internal to Reeve, and its interface can change in any release.

mod bytes;
mod database;
mod error;
mod meta;
mod page;
mod records;
pub mod schema;
mod tree;
mod writer;

pub use database::{Bucket, Database, HASH_BYTES, Source};
pub use error::{FileError, WriteError};
pub use records::{Record, Records};
pub use writer::{FileWriter, Layout};

/// The page size of written files. The reader also accepts other sizes.
pub const PAGE_BYTES: usize = 4096;

const PAGE_HEADER_BYTES: usize = 16;
const ELEMENT_BYTES: usize = 16;
const BUCKET_BYTES: usize = 16;

const KIND_BRANCH: u16 = 1;
const KIND_LEAF: u16 = 2;
const KIND_META: u16 = 4;
const KIND_FREE: u16 = 16;

/// Flag of an element whose value is a bucket.
const IS_BUCKET: u32 = 1;
