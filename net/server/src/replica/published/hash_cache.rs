//! A cache of recent `HashKV` results. After a compaction at some revision, recomputing the hash at that revision would give a
//! different value, because some of the hashed data is gone. As in etcd, the cache returns the earlier result.

use reeve_engine::mvcc::KvHash;
use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};

/// The same capacity as in etcd.
const CAPACITY: usize = 10;

/// The most recent hashes, newest first.
#[derive(Debug, Default)]
pub(crate) struct HashCache(Mutex<VecDeque<KvHash>>);

impl HashCache {
    /// Caches a hash, unless its revision was already compacted.
    pub(crate) fn keep(&self, result: KvHash) {
        if result.hash_revision <= result.compact_revision {
            return;
        }
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|known| known.hash_revision != result.hash_revision);
        all.truncate(CAPACITY - 1);
        all.push_front(result);
    }

    /// The cached hash at `revision`.
    pub(crate) fn at(&self, revision: i64) -> Option<KvHash> {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.iter()
            .find(|known| known.hash_revision == revision)
            .copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recent_hashes_of_uncompacted_revisions_are_cached() {
        let result = |hash_revision, compact_revision, hash| KvHash {
            hash,
            compact_revision,
            hash_revision,
            revision: 100,
        };
        let all = HashCache::default();
        all.keep(result(5, 5, 1));
        assert_eq!(all.at(5), None);
        all.keep(result(5, -1, 2));
        all.keep(result(5, 4, 3));
        assert_eq!(all.at(5), Some(result(5, 4, 3)));
        (6..16).for_each(|revision| all.keep(result(revision, 4, 4)));
        assert!(all.at(5).is_none() && all.at(6).is_some() && all.at(15).is_some());
    }
}
