//! `snapshot status`: reads and hashes the whole file.

use crate::database_file;
use crate::history::each_change;
use crc32c::crc32c_append;
use reeve_bbolt::schema;
use reeve_datadir::failure::Failure;
use std::collections::HashSet;
use std::path::Path;

/// The output of `etcdutl snapshot status`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Status {
    pub(crate) hash: u32,
    pub(crate) revision: i64,
    pub(crate) total_keys: usize,
    /// The number of records in all buckets, which etcdctl 3.4 and 3.5 print as the number of keys.
    pub(crate) total_records: u64,
    pub(crate) total_bytes: u64,
    pub(crate) version: String,
}

pub(crate) fn status(path: &Path) -> Result<Status, Failure> {
    let file = database_file::open(path)?;
    let with_path = |error| file.named(error);
    let (mut crc, mut total_records) = (0, 0);
    let mut buckets = file.database.buckets();
    while let Some(bucket) = buckets.next().map_err(with_path)? {
        crc = crc32c_append(crc, bucket.key);
        let Some(bucket) = bucket.bucket() else {
            return Err(file.unreadable("a bucket"));
        };
        let mut records = file.database.records(bucket);
        while let Some(record) = records.next().map_err(with_path)? {
            crc = crc32c_append(crc, record.key);
            crc = crc32c_append(crc, record.value);
            total_records += 1;
        }
    }
    let mut keys = HashSet::new();
    let mut last = 0;
    each_change(&file, |revision, _, kv| {
        last = revision.main;
        if revision.is_tombstone {
            keys.remove(kv.key);
        } else {
            keys.insert(kv.key.to_vec());
        }
        Ok(())
    })?;
    let version = file.value(schema::META, schema::STORAGE_VERSION)?;
    let version = String::from_utf8_lossy(&version.unwrap_or_default()).into_owned();
    Ok(Status {
        hash: crc,
        revision: last,
        total_keys: keys.len(),
        total_records,
        total_bytes: file.database.bytes(),
        // The file is untrusted, so it must not be able to control the terminal.
        version: version.replace(char::is_control, "\u{fffd}"),
    })
}
