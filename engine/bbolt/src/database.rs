//! Reads a bbolt file.

use crate::meta::{DecodedMeta, HEAD_BYTES, Meta};
use crate::page::{Header, Page};
use crate::records::Records;
use crate::{BUCKET_BYTES, FileError, KIND_BRANCH, bytes::u64_at};
use std::io;

/// The length of the SHA-256 hash that etcd appends to a snapshot.
pub const HASH_BYTES: u64 = 32;

/// The page size is a power of two in this range.
const PAGE_SIZES: std::ops::RangeInclusive<u32> = 1024..=1 << 20;

/// The maximum size of a leaf with its overflow pages, enough for a few of the largest values.
const LEAF_LIMIT: u64 = 256 << 20;

/// The maximum size of a branch page. Its keys are short.
const BRANCH_LIMIT: u64 = 1 << 20;

/// Random access to the bytes of a file.
pub trait Source {
    /// The length of the file.
    fn length(&self) -> u64;

    /// Fills `into` with the bytes starting at `offset`.
    ///
    /// # Errors
    /// An I/O error, or the file is too short.
    fn read(&self, offset: u64, into: &mut [u8]) -> io::Result<()>;
}

impl<T: AsRef<[u8]>> Source for T {
    fn length(&self) -> u64 {
        self.as_ref().len() as u64
    }

    fn read(&self, offset: u64, into: &mut [u8]) -> io::Result<()> {
        let start = usize::try_from(offset).unwrap_or(usize::MAX);
        let end = start.saturating_add(into.len());
        let found = self.as_ref().get(start..end);
        into.copy_from_slice(found.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }
}

/// An open bbolt file: a snapshot, or the database of a running or killed server.
#[derive(Debug)]
pub struct Database<S> {
    source: S,
    meta: Meta,
}

/// A named collection of records.
#[derive(Clone, Debug)]
pub struct Bucket {
    pub(crate) root: u64,
    /// The bucket's leaf, if it is small enough to be stored inline.
    pub(crate) inline: Vec<u8>,
}

impl Bucket {
    /// Decodes the value of a bucket element.
    pub(crate) fn decode(value: &[u8]) -> Option<Self> {
        let root = u64_at(value, 0)?;
        let inline = value.get(BUCKET_BYTES..)?;
        let inline = if root == 0 { inline } else { &[] };
        Some(Bucket {
            root,
            inline: inline.to_vec(),
        })
    }
}

impl<S: Source> Database<S> {
    /// Reads and validates the meta pages.
    ///
    /// # Errors
    /// [`FileError`] if the file is not a bbolt file, or is corrupt or truncated.
    pub fn open(source: S) -> Result<Self, FileError> {
        let first = read_meta(&source, 0)?;
        let second = match first {
            DecodedMeta::Meta(meta) => read_meta(&source, u64::from(meta.page_bytes))?,
            // Without a valid first meta page the page size is unknown, so the second must be searched for.
            _ => find_second_meta(&source)?,
        };
        let meta = match (first, second) {
            (DecodedMeta::Meta(first), DecodedMeta::Meta(second)) => {
                // Between transactions both meta pages are valid. Use the one with the higher transaction ID.
                if first.transaction > second.transaction {
                    first
                } else {
                    second
                }
            }
            (DecodedMeta::Meta(meta), _) | (_, DecodedMeta::Meta(meta)) => meta,
            (DecodedMeta::OtherVersion(version), _) => return Err(FileError::Version(version)),
            (DecodedMeta::Corrupt, _) | (_, DecodedMeta::Corrupt) => {
                return Err(FileError::MetaDamaged);
            }
            _ => return Err(FileError::Foreign),
        };
        let database = Database { source, meta };
        database.check_length()?;
        Ok(database)
    }

    fn check_length(&self) -> Result<(), FileError> {
        let Meta {
            page_bytes, pages, ..
        } = self.meta;
        if !PAGE_SIZES.contains(&page_bytes) || !page_bytes.is_power_of_two() {
            return Err(FileError::MetaDamaged);
        }
        let (found, expected) = (self.source.length(), self.bytes());
        if found < expected {
            return Err(FileError::Short { found, expected });
        }
        if pages < 3 || self.meta.root >= pages {
            return Err(FileError::MetaDamaged);
        }
        Ok(())
    }

    /// The size of all pages ever used, which bbolt reports as the database size.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.meta
            .pages
            .saturating_mul(u64::from(self.meta.page_bytes))
    }

    /// Whether a SHA-256 hash follows the pages, as in snapshots from a server.
    #[must_use]
    pub fn has_hash(&self) -> bool {
        self.source.length() % 512 == HASH_BYTES
    }

    /// The underlying source.
    #[must_use]
    pub fn source(&self) -> &S {
        &self.source
    }

    /// Iterates over the top-level buckets. Each is returned as a record whose key is the bucket's name.
    #[must_use]
    pub fn buckets(&self) -> Records<'_, S> {
        let root = Bucket {
            root: self.meta.root,
            inline: Vec::new(),
        };
        Records::new(self, root)
    }

    /// The records of a bucket.
    #[must_use]
    pub fn records(&self, bucket: Bucket) -> Records<'_, S> {
        Records::new(self, bucket)
    }

    /// Finds a bucket by name.
    ///
    /// # Errors
    /// [`FileError`].
    pub fn bucket(&self, name: &[u8]) -> Result<Option<Bucket>, FileError> {
        let mut buckets = self.buckets();
        while let Some(record) = buckets.next()? {
            if record.key == name {
                return Ok(record.bucket());
            }
        }
        Ok(None)
    }

    /// The number of pages in the file. A scan that reads more than this has read some page twice.
    pub(crate) fn pages(&self) -> u64 {
        self.meta.pages
    }

    /// The number of pages that these bytes occupy.
    pub(crate) fn pages_of(&self, bytes: &[u8]) -> u64 {
        bytes.len() as u64 / u64::from(self.meta.page_bytes)
    }

    /// Reads a page and its overflow pages.
    pub(crate) fn page(&self, number: u64) -> Result<Page, FileError> {
        let corrupt = |what| FileError::Damaged { page: number, what };
        if number < 2 || number >= self.meta.pages {
            return Err(corrupt("does not exist"));
        }
        let page_bytes = u64::from(self.meta.page_bytes);
        let mut bytes = vec![0; self.meta.page_bytes as usize];
        self.source.read(number * page_bytes, &mut bytes)?;
        let header = Header::decode(&bytes).ok_or(corrupt("has no header"))?;
        if header.number != number {
            return Err(corrupt("has the wrong page number"));
        }
        let length = page_bytes * (u64::from(header.overflow) + 1);
        let limit = if header.kind == KIND_BRANCH {
            BRANCH_LIMIT
        } else {
            LEAF_LIMIT
        };
        if length > limit.max(page_bytes) || length / page_bytes > self.meta.pages - number {
            return Err(corrupt("exceeds the size limit"));
        }
        if header.overflow > 0 {
            let first = bytes.len();
            bytes.resize(usize::try_from(length).unwrap_or(first), 0);
            let rest = &mut bytes[first..];
            self.source.read((number + 1) * page_bytes, rest)?;
        }
        Page::new(number, bytes)
    }
}

/// Decodes a possible meta page at `offset`, which may be past the end of the file.
fn read_meta(source: &impl Source, offset: u64) -> Result<DecodedMeta, FileError> {
    let mut bytes = [0; HEAD_BYTES];
    if offset.saturating_add(HEAD_BYTES as u64) > source.length() {
        return Ok(DecodedMeta::Foreign);
    }
    source.read(offset, &mut bytes)?;
    Ok(Meta::decode(&bytes))
}

/// Searches for the second meta page by trying each page size.
fn find_second_meta(source: &impl Source) -> Result<DecodedMeta, FileError> {
    let mut size = *PAGE_SIZES.start();
    while PAGE_SIZES.contains(&size) {
        let found = read_meta(source, u64::from(size))?;
        if matches!(found, DecodedMeta::Meta(meta) if meta.page_bytes == size) {
            return Ok(found);
        }
        size *= 2;
    }
    Ok(DecodedMeta::Foreign)
}
