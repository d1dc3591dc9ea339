//! A fast path for the transaction with which Kubernetes creates and updates objects: put a key if its mod revision is as expected.
//!
//! If the compare holds, this has the same effect as [`super::txn`] without parsing the command again or tracking nested branches,
//! and it looks the key up only once. Otherwise the transaction takes the general path.

use super::put::PutWork;
use super::{Applied, Context};
use crate::command::Put;
use crate::mvcc::{OperationResult, TxnResult};
use crate::pages::Outcome;
use crate::rows::{Step, Writer};

#[derive(Debug)]
pub(super) struct GuardedPut {
    /// The expected mod revision. It is 0 if the key must not exist.
    expected: i64,
    put: PutWork,
}

impl GuardedPut {
    /// `put` must have been parsed from `command`.
    pub(super) fn new(command: &[u8], put: &Put<'_>, expected: i64) -> Self {
        let put = PutWork::new(command, put);
        Self { expected, put }
    }

    /// Returns `None`, having changed nothing, if the compare fails or the put is invalid or exceeds a quota.
    pub(super) fn step<W: Writer>(
        &self,
        command: &[u8],
        context: &mut Context<'_, W>,
    ) -> Outcome<Option<Step<Applied>>> {
        if !context.budget.take() {
            return Ok(Some(Step::Yield));
        }

        // A put is refused only if the compare holds, which the general path decides.
        let put = self.put.put(command);
        if context.refusal_of(&put)?.is_some() {
            return Ok(None);
        }
        let Some((revision, previous)) = context.put_if(&put, Some(self.expected))? else {
            return Ok(None);
        };
        let result = TxnResult {
            succeeded: true,
            results: vec![OperationResult::Put { revision, previous }],
        };
        Ok(Some(Step::Done(Applied::Txn { revision, result })))
    }
}

#[cfg(test)]
mod tests {
    use super::super::{Applier, ApplyTask, Work};
    use super::*;
    use crate::btree::{Store, StoreOptions, TreeId};
    use crate::command::{
        Body, Compare, CompareTarget, Encoder, Header, Operation, Put, Relation, Txn, ValueEncoding,
    };
    use crate::mvcc::{Budget, Events, LayoutMigrationTask, ResponseMode, State, warm_cache};
    use bytes::Bytes;

    /// A repeated compare selects the general path.
    fn guarded(put: Put<'_>, expected: i64, compares: usize) -> Bytes {
        let compare = Compare {
            key: put.key,
            range_end: b"",
            target: CompareTarget::Mod(expected),
            relation: Relation::Equal,
        };
        let body = Body::Txn(Txn {
            compares: vec![compare; compares],
            success: vec![Operation::Put(put)],
            failure: Vec::new(),
        });
        let encoding = ValueEncoding::Compressed;
        let command = Encoder::new().encode_as(&Header::default(), &body, encoding);
        command.unwrap()
    }

    /// Returns whether the command started on the fast path, and its result.
    fn apply(store: &mut Store, applier: &mut Applier, command: &Bytes) -> (bool, Step<Applied>) {
        let index = applier.state().applied_index + 1;
        let mut task = ApplyTask::new(index, 1, command, ResponseMode::Wanted).unwrap();
        let is_fast = matches!(task.work, Work::GuardedPut(_));
        let step = task.step(applier, store, &mut Budget::unlimited(), &mut Events::new());
        (is_fast, step.unwrap())
    }

    /// The result and the state after each of a series of guarded puts.
    fn apply_series(compares: usize) -> Vec<(Step<Applied>, State)> {
        let mut store = Store::in_memory(StoreOptions::default());
        let mut applier = Applier::open(&store).unwrap();
        // A conflict, a create, a conflict, an unknown lease with and without a conflict, and two updates.
        let series = [(1, 0), (0, 0), (0, 0), (1, 9), (2, 9), (2, 0), (3, 0)];
        let apply = |(index, (expected, lease))| {
            let put = Put {
                key: b"key",
                value: &[7; 10_000],
                lease,
                prev_kv: index % 2 == 0,
                ..Put::default()
            };
            let command = guarded(put, expected, compares);
            let (is_fast, step) = apply(&mut store, &mut applier, &command);
            assert_eq!(is_fast, compares == 1);
            (step, applier.state())
        };
        (1_u64..).zip(series).map(apply).collect()
    }

    /// Members of earlier releases take the general path, and members compare their digests.
    #[test]
    fn both_paths_reach_the_same_results_and_digests() {
        let fast = apply_series(1);
        assert_eq!(fast[6].1.revision, 4);
        assert_eq!(fast, apply_series(2));
    }

    #[test]
    fn an_update_in_a_large_store_reads_its_key_once() {
        let mut store = Store::in_memory(StoreOptions::default());
        let mut applier = Applier::open(&store).unwrap();
        let put = Put {
            key: b"key",
            ..Put::default()
        };
        apply(&mut store, &mut applier, &guarded(put, 0, 1));
        applier.save(&mut store).unwrap();
        let mut migration = LayoutMigrationTask::new();
        while migration.step(&mut store, &mut Budget::new(64)).unwrap() == Step::Yield {}

        let walks =
            |store: &Store| [TreeId::Keys, TreeId::Facts].map(|tree| store.take_walks(tree));
        let update = guarded(put, 2, 1);
        walks(&store);
        warm_cache(&store, [&update[..]].into_iter());
        assert_eq!(walks(&store), [1, 1], "both rows are prefetched");
        apply(&mut store, &mut applier, &update);
        assert_eq!(applier.state().revision, 3);
        assert_eq!(walks(&store), [1, 2], "two reads and one write");
    }
}
