//! Keeps old values from filling the quota. etcd's v2 store has no history, so its users have never configured compaction.

use super::txn;
use crate::backend::{Credentials, RpcError, Session};
use crate::path::KeyPath;
use crate::rules::Write;
use reeve_api::etcdserverpb::{self as pb, kv_methods};
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::Mutex;

/// The revisions to keep, tried in turn until enough space is free. etcd keeps 1,000 events.
const KEPT_REVISIONS: [i64; 4] = [1000, 100, 10, 1];

/// The space that a write is assumed to take in addition to its value.
const WRITE_OVERHEAD_BYTES: u64 = 1024;

/// Compacts the store once three quarters of the space that the last compaction left free are in use.
#[derive(Default)]
pub(crate) struct History {
    /// The fewest bytes in use since the last compaction.
    baseline: AtomicU64,
    /// Writes wait for a compaction, or they could use up the rest of the quota while it runs.
    compacting: Mutex<()>,
}

impl History {
    /// Runs before each write.
    pub(crate) async fn make_space(&self, caller: &Session, write: &Write) {
        let backend = &caller.backend;
        let bytes = write.value.len() as u64 + WRITE_OVERHEAD_BYTES;
        let is_due = || {
            backend.space().is_some_and(|(used, quota)| {
                let baseline = self.baseline.fetch_min(used, Ordering::Relaxed).min(used);
                let left = quota.saturating_sub(baseline);
                // Close to the quota, a quarter may be too little for the writes that are in flight.
                let min_free = (left / 4).max(left.min(wanted_space(quota, bytes)) / 2);
                used + bytes + min_free >= quota
            })
        };
        if !is_due() || check_write_permission(caller, &write.path).await.is_err() {
            return;
        }
        let _guard = self.compacting.lock().await;
        if !is_due() {
            return;
        }
        let is_short_of_space = || {
            let space = backend.space();
            space.is_some_and(|(used, quota)| used + bytes + wanted_space(quota, bytes) > quota)
        };
        let session = Session {
            credentials: Credentials::Member,
            ..caller.clone()
        };
        for kept in KEPT_REVISIONS {
            match compact(&session, kept).await {
                Ok(()) | Err(RpcError::Compacted(_)) if is_short_of_space() => {}
                Ok(()) | Err(RpcError::Compacted(_)) => break,
                // The write reports an unavailable cluster, and the next one tries again.
                Err(_) => return,
            }
        }
        let (used, _) = backend.space().unwrap_or_default();
        self.baseline.store(used, Ordering::Relaxed);
    }
}

/// The free space for which fewer than 1,000 revisions are kept. It does not depend on the size of the current data, which is unknown.
fn wanted_space(quota: u64, write_bytes: u64) -> u64 {
    (quota / 8).min(1000 * write_bytes)
}

/// Changes nothing: a transaction needs the permissions of both branches, and one without comparisons always succeeds.
async fn check_write_permission(
    caller: &Session,
    path: &KeyPath,
) -> Result<pb::TxnResponse, RpcError> {
    let request = pb::TxnRequest {
        failure: vec![txn::delete(path, false)],
        ..pb::TxnRequest::default()
    };
    caller.call(kv_methods::TXN, &request).await
}

async fn compact(session: &Session, kept: i64) -> Result<(), RpcError> {
    let probe = pb::RangeRequest {
        key: KeyPath::default().key(),
        serializable: true,
        count_only: true,
        ..pb::RangeRequest::default()
    };
    let response: pb::RangeResponse = session.call(kv_methods::RANGE, &probe).await?;
    let request = pb::CompactionRequest {
        revision: txn::revision(response.header.as_ref()) - kept,
        physical: true,
    };
    if request.revision < 1 {
        return Ok(());
    }
    session.call(kv_methods::COMPACT, &request).await
}
