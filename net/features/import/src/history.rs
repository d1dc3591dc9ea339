//! Reads the history from an etcd database: the records of the `key` bucket, and the compaction revisions.

use crate::snapshot_file::SnapshotFile;
use reeve_bbolt::schema::{self, RevisionKey};
use reeve_datadir::failure::Failure;
use reeve_engine::mvcc::{KeyValue, NEVER_COMPACTED};

/// The compaction revisions; [`NEVER_COMPACTED`] if there was no compaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Compactions {
    /// The last compaction that has finished deleting its revisions.
    pub finished: i64,
    /// The last compaction that was scheduled. Earlier revisions cannot be read.
    pub scheduled: i64,
}

impl Compactions {
    /// Reads both revisions from the bucket `meta`.
    pub fn read(file: &SnapshotFile) -> Result<Self, Failure> {
        let revision = |key| -> Result<i64, Failure> {
            let Some(value) = file.value(schema::META, key)? else {
                return Ok(NEVER_COMPACTED);
            };
            let revision = RevisionKey::decode(&value);
            let revision =
                revision.ok_or_else(|| file.unreadable("the revision of a compaction"))?;
            Ok(revision.main)
        };
        let finished = revision(schema::FINISHED_COMPACTION)?;
        let scheduled = revision(schema::SCHEDULED_COMPACTION)?.max(finished);
        Ok(Compactions {
            finished,
            scheduled,
        })
    }
}

/// The current revision of the database, found without reading its history.
pub fn current_revision(file: &SnapshotFile) -> Result<i64, Failure> {
    let last = file.database.records(file.bucket(schema::KEY)?).last_key();
    let last = match last.map_err(|error| file.named(error))? {
        Some(key) => {
            RevisionKey::decode(&key)
                .ok_or_else(|| file.unreadable("a revision"))?
                .main
        }
        None => 1,
    };
    // A compaction can remove the last revision if that revision deleted a key.
    Ok(last.max(Compactions::read(file)?.scheduled))
}

/// Calls `change` for each revision. The placeholder revision that `etcdutl snapshot restore --bump-revision` adds has an empty
/// key.
pub fn each_change(
    file: &SnapshotFile,
    mut change: impl FnMut(RevisionKey, &[u8], KeyValue<'_>) -> Result<(), Failure>,
) -> Result<(), Failure> {
    file.bucket(schema::KEY)?;
    file.each(schema::KEY, |key, value| {
        let revision = RevisionKey::decode(key).ok_or_else(|| file.unreadable("a revision"))?;
        let kv = KeyValue::decode(value).ok_or_else(|| file.unreadable("a key-value"))?;
        change(revision, value, kv)
    })
}
