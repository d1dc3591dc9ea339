//! Counts store operations for the metrics as etcd does: each operation individually, plus one transaction if there are several.
//! This matters because Kubernetes writes only through transactions.

use crate::metrics::{Count, count};
use reeve_engine::mvcc::{OperationResult, TxnResult};

/// The operations of one request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Operations {
    pub(super) ranges: u64,
    pub(super) puts: u64,
    pub(super) deletes: u64,
}

impl Operations {
    /// Adds the operations to the metrics.
    pub(super) fn count(self) {
        count(Count::Ranges, self.ranges);
        count(Count::Puts, self.puts);
        count(Count::Deletes, self.deletes);
        count(Count::Txns, self.transactions());
    }

    fn transactions(self) -> u64 {
        u64::from(self.ranges + self.puts + self.deletes > 1)
    }

    fn add(&mut self, result: &TxnResult) {
        for result in &result.results {
            match result {
                OperationResult::Range { .. } => self.ranges += 1,
                // Reading the previous value counts as a range.
                OperationResult::Put { previous, .. } => {
                    self.puts += 1;
                    self.ranges += u64::from(previous.is_some());
                }
                OperationResult::DeleteRange { previous, .. } => {
                    self.deletes += 1;
                    self.ranges += u64::from(previous.iter().next().is_some());
                }
                OperationResult::Txn(nested) => self.add(nested),
            }
        }
    }
}

/// The number of compares that were evaluated; each counts as a range. Evaluation stops at the first compare that fails. Its
/// position is unknown here, so a failed transaction counts as one.
fn evaluated_compares(compares: usize, succeeded: bool) -> u64 {
    if succeeded { compares as u64 } else { 1 }
}

/// Counts a transaction that was applied.
pub(super) fn count_txn(compares: usize, result: &TxnResult) {
    let compared = Operations {
        ranges: evaluated_compares(compares, result.succeeded),
        ..Operations::default()
    };
    compared.count();
    let mut operations = Operations::default();
    operations.add(result);
    operations.count();
}

/// Counts a read-only transaction whose chosen branch has this many ranges.
pub(super) fn count_read_only_txn(compares: usize, succeeded: bool, ranges: usize) {
    let operations = Operations {
        ranges: evaluated_compares(compares, succeeded) + ranges as u64,
        ..Operations::default()
    };
    operations.count();
}
