//! The only write that is accepted while the space quota is exceeded.
//!
//! Kubernetes' API server updates `compact_rev_key` in a transaction before each compaction, and does not compact if that fails. If
//! this write were rejected, a full store would never be compacted.

use reeve_engine::command::{Body, Operation};
use std::sync::{Mutex, PoisonError};

const KEY: &[u8] = b"compact_rev_key";

/// The value is a revision in decimal.
const MAX_VALUE_BYTES: usize = 20;

/// The maximum number of exempt writes between two compactions. An API server sends one every five minutes.
const MAX_WRITES: u32 = 1000;

/// The revision of the last compaction, and the number of exempt writes since then.
#[derive(Debug, Default)]
pub(super) struct QuotaExemption(Mutex<(i64, u32)>);

impl QuotaExemption {
    /// Whether this command may exceed the quota. `compacted` is the revision of the last compaction.
    pub(super) fn admits(&self, body: &Body<'_>, compacted: i64) -> bool {
        if !announces_compaction(body) {
            return false;
        }
        let mut used = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if used.0 != compacted {
            *used = (compacted, 0);
        }
        used.1 = used.1.saturating_add(1);
        used.1 <= MAX_WRITES
    }
}

fn announces_compaction(body: &Body<'_>) -> bool {
    let Body::Txn(txn) = body else {
        return false;
    };
    let [Operation::Put(put)] = &txn.success[..] else {
        return false;
    };
    put.key == KEY
        && put.value.len() <= MAX_VALUE_BYTES
        && !put.ignore_value
        && matches!(txn.failure[..], [] | [Operation::Range(_)])
}

#[cfg(test)]
mod tests {
    use super::*;
    use reeve_engine::command::{Put, Txn};

    fn txn(key: &'static [u8], value: &'static [u8]) -> Body<'static> {
        Body::Txn(Txn {
            success: vec![Operation::Put(Put {
                key,
                value,
                ..Put::default()
            })],
            ..Txn::default()
        })
    }

    #[test]
    fn the_exemption_cannot_grow_the_store_without_bound() {
        let exemption = QuotaExemption::default();
        assert!(!exemption.admits(&txn(b"other", b"7"), 0));
        assert!(!exemption.admits(&txn(KEY, &[b'7'; 21]), 0));
        let admitted = (0..2 * MAX_WRITES).filter(|_| exemption.admits(&txn(KEY, b"7"), 0));
        assert_eq!(admitted.count(), MAX_WRITES as usize);
        assert!(exemption.admits(&txn(KEY, b"7"), 7));
    }
}
