//! Reads a snapshot file or an etcd database file.

use crate::version::Version;
use aws_lc_rs::digest::{Context, SHA256};
use reeve_bbolt::{Bucket, Database, FileError, HASH_BYTES, Source, schema};
use reeve_datadir::failure::Failure;
use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

/// The read size for hashing.
const CHUNK_BYTES: usize = 1 << 20;

/// Adapts a file to the [`Source`] trait of the bbolt reader.
#[derive(Debug)]
pub struct FileSource {
    file: File,
    length: u64,
}

impl Source for FileSource {
    fn length(&self) -> u64 {
        self.length
    }

    fn read(&self, offset: u64, into: &mut [u8]) -> io::Result<()> {
        self.file.read_exact_at(into, offset)
    }
}

/// An open database file and its path.
#[derive(Debug)]
pub struct SnapshotFile {
    /// The path, for error messages.
    pub path: PathBuf,
    /// The bbolt database in the file.
    pub database: Database<FileSource>,
}

impl SnapshotFile {
    /// Opens a file.
    pub fn open(path: &Path) -> Result<Self, Failure> {
        let open = || {
            let file = File::open(path)?;
            let length = file.metadata()?.len();
            Ok(FileSource { file, length })
        };
        let source = open().map_err(|error: io::Error| Failure::at(path, error))?;
        let database = Database::open(source).map_err(|source| Failure::File {
            path: path.to_path_buf(),
            source,
        })?;
        Ok(SnapshotFile {
            path: path.to_path_buf(),
            database,
        })
    }

    /// Adds the file's path to an error.
    pub fn named(&self, source: FileError) -> Failure {
        Failure::File {
            path: self.path.clone(),
            source,
        }
    }

    /// Opens a bucket that every etcd database must have. Fails if it is missing.
    pub fn bucket(&self, name: &'static str) -> Result<Bucket, Failure> {
        let found = self.database.bucket(name.as_bytes());
        let found = found.map_err(|error| self.named(error))?;
        found.ok_or_else(|| self.named(FileError::NoBucket(name)))
    }

    /// Calls `record` for each record of a bucket. A missing bucket, as in files from older versions, counts as empty.
    pub fn each(
        &self,
        name: &str,
        mut record: impl FnMut(&[u8], &[u8]) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let with_path = |error| self.named(error);
        let Some(bucket) = self.database.bucket(name.as_bytes()).map_err(with_path)? else {
            return Ok(());
        };
        let mut records = self.database.records(bucket);
        while let Some(found) = records.next().map_err(with_path)? {
            record(found.key, found.value)?;
        }
        Ok(())
    }

    /// The value of a key in a bucket.
    pub fn value(&self, bucket: &str, key: &[u8]) -> Result<Option<Vec<u8>>, Failure> {
        let mut value = None;
        self.each(bucket, |found, bytes| {
            if found == key {
                value = Some(bytes.to_vec());
            }
            Ok(())
        })?;
        Ok(value)
    }

    /// A number in the bucket `meta`; 0 if it is absent.
    pub(crate) fn meta_number(&self, key: &[u8]) -> Result<u64, Failure> {
        let Some(bytes) = self.value(schema::META, key)? else {
            return Ok(0);
        };
        let bytes = bytes.try_into();
        let bytes = bytes.map_err(|_| self.unreadable("the bucket \"meta\""))?;
        Ok(u64::from_be_bytes(bytes))
    }

    /// The storage version, which etcd records since 3.6. Fails if it is newer than this Reeve release supports.
    pub fn storage_version(&self) -> Result<Option<Version>, Failure> {
        let Some(text) = self.value(schema::META, schema::STORAGE_VERSION)? else {
            return Ok(None);
        };
        let version = Version::parse(&String::from_utf8_lossy(&text));
        let version = version.ok_or_else(|| self.unreadable("the storage version"))?;
        if version > Version::NEWEST_READABLE {
            let newest = Version::NEWEST_READABLE;
            let what = format!(
                "storage version {version} is newer than {newest}: use a newer Reeve, or downgrade etcd first"
            );
            return Err(Failure::at(&self.path, what));
        }
        Ok(Some(version))
    }

    /// The error for a record that etcd would not have written.
    pub fn unreadable(&self, what: &str) -> Failure {
        Failure::at(
            &self.path,
            format!("{what} cannot be read: the file is corrupt, or was written by a newer etcd"),
        )
    }

    /// Verifies the SHA-256 hash at the end of the file.
    pub fn check_hash(&self) -> Result<(), Failure> {
        if !self.database.has_hash() {
            let what = "snapshot missing hash but --skip-hash-check=false: the file may be a copy of member/snap/db, or truncated";
            return Err(Failure::at(&self.path, what));
        }
        let source = self.database.source();
        let disk = |error: io::Error| Failure::at(&self.path, error);
        let mut left = source.length - HASH_BYTES;
        let mut expected = [0; HASH_BYTES as usize];
        source.read(left, &mut expected).map_err(disk)?;
        let mut digest = Context::new(&SHA256);
        let mut file = File::open(&self.path).map_err(disk)?;
        let mut chunk = vec![0; CHUNK_BYTES];
        while left > 0 {
            let length = usize::try_from(left)
                .unwrap_or(CHUNK_BYTES)
                .min(CHUNK_BYTES);
            file.read_exact(&mut chunk[..length]).map_err(disk)?;
            digest.update(&chunk[..length]);
            left -= length as u64;
        }
        let actual = digest.finish();
        if actual.as_ref() == expected {
            return Ok(());
        }
        let hex = |hash: &[u8]| hash.iter().map(|byte| format!("{byte:02x}")).collect();
        Err(Failure::Hash {
            path: self.path.clone(),
            expected: hex(&expected),
            actual: hex(actual.as_ref()),
        })
    }
}
