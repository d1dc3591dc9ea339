//! A fast path for the transaction with which Kubernetes creates and updates objects: put a key if its mod revision is as expected.
//!
//! If the compare holds, this has the same effect as [`super::txn`] without parsing the command again or tracking nested branches.
//! Otherwise the transaction takes the general path.

use super::put::PutWork;
use super::{Applied, Context};
use crate::command::{Compare, CompareTarget, Operation, Relation, Txn};
use crate::mvcc::{OperationResult, TxnResult, single_version};
use crate::pages::Outcome;
use crate::rows::{Step, Writer};

#[derive(Debug)]
pub(super) struct GuardedPut {
    /// The expected mod revision, until the compare has held. It is 0 if the key must not exist.
    expected: Option<i64>,
    put: PutWork,
}

impl GuardedPut {
    /// Returns `None` if `txn`, the body of `command`, has another shape.
    pub(super) fn new(command: &[u8], txn: &Txn<'_>) -> Option<Self> {
        let ([compare], [Operation::Put(put)]) = (&txn.compares[..], &txn.success[..]) else {
            return None;
        };
        match *compare {
            Compare {
                key,
                range_end: [],
                target: CompareTarget::Mod(expected),
                relation: Relation::Equal,
            } if key == put.key => Some(Self {
                expected: Some(expected),
                put: PutWork::new(command, put),
            }),
            _ => None,
        }
    }

    /// Returns `None`, having changed nothing, if the compare fails.
    pub(super) fn step<W: Writer>(
        &mut self,
        command: &[u8],
        context: &mut Context<'_, W>,
    ) -> Outcome<Option<Step<Applied>>> {
        if let Some(expected) = self.expected {
            if !context.budget.take() {
                return Ok(Some(Step::Yield));
            }
            let point = context.read_point();
            let version =
                single_version(&*context.store, self.put.key(command), point.current, point)?;
            if version.map_or(0, |version| version.modified.main) != expected {
                return Ok(None);
            }
            self.expected = None;
        }
        let step = self
            .put
            .step(command, context, |revision, previous| Applied::Txn {
                revision,
                result: TxnResult {
                    succeeded: true,
                    results: vec![OperationResult::Put { revision, previous }],
                },
            });
        step.map(Some)
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Applier, ApplyTask, Work};
    use super::*;
    use crate::btree::{Store, StoreOptions};
    use crate::command::{Body, Encoder, Header, Put, ValueEncoding};
    use crate::mvcc::{Budget, Events, ResponseMode, State};

    /// The result and the state after each of a series of guarded puts. A repeated compare selects the general path.
    fn apply_series(compares: usize) -> Vec<(Step<Applied>, State)> {
        let mut store = Store::in_memory(StoreOptions::default());
        let (mut applier, mut events) = (Applier::open(&store).unwrap(), Events::default());
        let (key, value) = (&b"key"[..], &[7; 10_000]);
        // A conflict, a create, a conflict, an unknown lease and two updates.
        let series = [(1, 0), (0, 0), (0, 0), (2, 9), (2, 0), (3, 0)];
        let apply = |(index, (expected, lease))| {
            let compare = Compare {
                key,
                range_end: b"",
                target: CompareTarget::Mod(expected),
                relation: Relation::Equal,
            };
            let put = Put {
                key,
                value,
                lease,
                prev_kv: index % 2 == 0,
                ..Put::default()
            };
            let body = Body::Txn(Txn {
                compares: vec![compare; compares],
                success: vec![Operation::Put(put)],
                failure: Vec::new(),
            });
            let command = Encoder::new()
                .encode_as(&Header::default(), &body, ValueEncoding::Compressed)
                .unwrap();
            let mut task = ApplyTask::new(index, 1, &command, ResponseMode::Wanted).unwrap();
            assert_eq!(matches!(task.work, Work::GuardedPut(_)), compares == 1);
            let step = task.step(
                &mut applier,
                &mut store,
                &mut Budget::unlimited(),
                &mut events,
            );
            (step.unwrap(), applier.state())
        };
        (1_u64..).zip(series).map(apply).collect()
    }

    /// Members of earlier releases take the general path, and members compare their digests.
    #[test]
    fn both_paths_reach_the_same_results_and_digests() {
        let fast = apply_series(1);
        assert_eq!(fast[5].1.revision, 4);
        assert_eq!(fast, apply_series(2));
    }
}
