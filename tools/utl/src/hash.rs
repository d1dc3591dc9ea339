//! `hashkv`: computes the hash that `HashKV` returns for the same history.

use crate::database_file;
use crate::history::{Compactions, each_change};
use crc32c::crc32c_append;
use reeve_bbolt::schema::RevisionKey;
use reeve_datadir::failure::Failure;
use std::collections::HashMap;
use std::path::Path;

/// The output of `etcdutl hashkv`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct HistoryHash {
    pub(crate) hash: u32,
    pub(crate) hash_revision: i64,
    pub(crate) compact_revision: i64,
}

/// The hash up to `requested_revision`, or of all revisions if that is 0. `reeve_engine::mvcc::HashKvTask` defines which
/// revisions are included.
pub(crate) fn hash(path: &Path, requested_revision: i64) -> Result<HistoryHash, Failure> {
    let file = database_file::open(path)?;
    let compacted = Compactions::read(&file)?.scheduled;
    let mut current = compacted.max(1);
    let mut newest: HashMap<Vec<u8>, RevisionKey> = HashMap::new();
    each_change(&file, |revision, _, kv| {
        current = current.max(revision.main);
        if requested_revision == 0 || revision.main <= requested_revision {
            newest.insert(kv.key.to_vec(), revision);
        }
        Ok(())
    })?;
    let up_to = if requested_revision == 0 {
        current
    } else {
        requested_revision
    };
    if up_to < compacted {
        let what = "mvcc: required revision has been compacted";
        return Err(Failure::at(path, what));
    }
    if up_to > current {
        return Err(Failure::at(
            path,
            "mvcc: required revision is a future revision",
        ));
    }
    let has_keys = newest.values().any(|revision| !revision.is_tombstone);
    let mut crc = 0;
    crc = crc32c_append(crc, b"key");
    each_change(&file, |revision, value, kv| {
        let is_newest = || newest.get(kv.key) == Some(&revision) && !revision.is_tombstone;
        let counts = match revision.main {
            main if main > up_to => false,
            main if main > compacted => true,
            main if main == compacted && revision.is_tombstone => false,
            _ => !has_keys || is_newest(),
        };
        if counts {
            crc = crc32c_append(crc, &revision.encode());
            crc = crc32c_append(crc, value);
        }
        Ok(())
    })?;
    Ok(HistoryHash {
        hash: crc,
        hash_revision: up_to,
        compact_revision: compacted,
    })
}
