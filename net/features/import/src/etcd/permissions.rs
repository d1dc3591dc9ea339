//! Detects transactions that etcd 3.7 denies, but that an older etcd may have applied.
//!
//! Older releases do not check nested transactions, or the `lease` and `prev_kv` of a put in a transaction. A data directory does
//! not record the patch release that wrote it, so the outcome of such a transaction cannot be determined from the WAL.

use crate::new_store::NewStore;
use reeve_api::etcdserverpb::{TxnRequest, request_op::Request};
use reeve_datadir::failure::Failure;
use reeve_engine::auth::{AuthState, Caller, Need, PermissionCache, PermissionCheck};
use reeve_engine::mvcc::{Budget, Step};

/// Whether `txn` can write, and passes the permission checks that all etcd releases make.
pub(super) fn older_etcd_may_write(
    store: &mut NewStore<'_>,
    auth: &AuthState,
    caller: &Caller<'_>,
    txn: &TxnRequest,
) -> Result<bool, Failure> {
    if !has_writes(txn) {
        return Ok(false);
    }
    let mut reduced_txn = txn.clone();
    for branch in [&mut reduced_txn.success, &mut reduced_txn.failure] {
        branch.retain(|operation| !matches!(operation.request, Some(Request::RequestTxn(_))));
        for operation in branch {
            if let Some(Request::RequestPut(put)) = &mut operation.request {
                (put.lease, put.prev_kv) = (0, false);
            }
        }
    }
    let reduced_txn = reeve_node::requests::txn(&reduced_txn);
    let needs = Need::of_txn(&reduced_txn);
    let (mut check, mut cache) = (PermissionCheck::default(), PermissionCache::default());
    let budget = &mut Budget::unlimited();
    let step = store.read(|store| check.step(store, &mut cache, auth, caller, &needs, budget))?;
    Ok(!matches!(step, Step::Refused(_)))
}

fn has_writes(txn: &TxnRequest) -> bool {
    let mut operations = txn.success.iter().chain(&txn.failure);
    operations.any(|operation| match &operation.request {
        Some(Request::RequestPut(_) | Request::RequestDeleteRange(_)) => true,
        Some(Request::RequestTxn(nested)) => has_writes(nested),
        _ => false,
    })
}
