//! The branch selection of transactions. [`apply`](crate::apply) executes those that write, and the caller of [`BranchTask`] runs
//! the ranges of those that only read.
//!
//! A transaction has three stages, each of which may take several slices (bounded steps). First all compares are evaluated,
//! including those of nested transactions in the chosen branches. Then the operations of those branches are validated, and finally
//! they are executed in order. As in etcd, the first two stages see the state before the transaction.

use super::compare::Compares;
use super::history::ReadPoint;
use super::key_values::KeyValues;
use super::range::RangeProgress;
use super::response::ResponseBudget;
use super::state::State;
use super::write::validate_put;
use crate::btree::View;
use crate::command::{DeleteRange, Operation, Put, RangeRequest, Txn};
use crate::pages::Outcome;
use crate::rows::{Budget, Refusal, Step};

/// The result of a transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TxnResult {
    /// Whether the compares held.
    pub succeeded: bool,
    /// One result for each operation of the executed branch.
    pub results: Vec<OperationResult>,
}

/// The result of one operation in a transaction. Each `revision` goes into that operation's response header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OperationResult {
    /// The result of a range.
    Range {
        /// The current revision at that point in the transaction.
        revision: i64,
        /// The number of keys in the range.
        count: i64,
        /// Whether the limit excluded key-values.
        more: bool,
        /// The key-values.
        pairs: KeyValues,
    },
    /// The result of a put.
    Put {
        /// The transaction's revision.
        revision: i64,
        /// The previous key-value, if `prev_kv` was set.
        previous: Option<KeyValues>,
    },
    /// The result of a delete.
    DeleteRange {
        /// The transaction's revision, or the preceding one if the transaction has changed nothing so far.
        revision: i64,
        /// How many keys were deleted.
        deleted: i64,
        /// The deleted key-values, if `prev_kv` was set.
        previous: KeyValues,
    },
    /// A nested transaction; its header has no revision.
    Txn(TxnResult),
}

/// One element of the chosen branches, flattened into execution order.
#[derive(Debug)]
pub enum FlatOperation<'a> {
    /// A read of a key or a key range.
    Range(&'a RangeRequest<'a>),
    /// A write of one key.
    Put(&'a Put<'a>),
    /// A deletion of a key or a key range.
    DeleteRange(&'a DeleteRange<'a>),
    /// The start of a nested transaction. Its operations follow.
    Txn {
        /// Whether its compares held.
        succeeded: bool,
        /// The length of its chosen branch, in which a nested transaction counts as one operation.
        operations: usize,
    },
    /// An operation without a request, which is refused.
    Unset,
}

/// The progress of a transaction, kept between slices.
#[derive(Debug, Default)]
pub(crate) struct TxnProgress {
    /// Whether the compares held, for each transaction reached, in pre-order.
    decisions: Vec<bool>,
    compares: Compares,
    /// The revision before the transaction, if the views may be newer.
    as_of: Option<i64>,
    decided: bool,
    checked: usize,
    pub(crate) next: usize,
    /// A range that takes several slices.
    pub(crate) range: Option<(RangeProgress, KeyValues)>,
    pub(crate) results: Vec<OperationResult>,
}

impl TxnProgress {
    /// Runs the first two stages: evaluates the compares and validates the chosen operations. It puts those into `flat`, in
    /// execution order and without an entry for the outermost transaction. All slices must get the same `flat`.
    pub(crate) fn decide_and_check<'a, V: View>(
        &mut self,
        view: &V,
        txn: &'a Txn<'a>,
        flat: &mut Vec<FlatOperation<'a>>,
        before: ReadPoint,
        budget: &mut Budget,
    ) -> Outcome<Step<()>> {
        if !self.decided {
            if self.decide(view, txn, &mut 0, before, budget)? == Step::Yield {
                return Ok(Step::Yield);
            }
            self.decided = true;
            *flat = self.flatten(txn);
        }

        let current = self.as_of.unwrap_or(before.current);
        let before = ReadPoint { current, ..before };
        while let Some(operation) = flat.get(self.checked) {
            if !budget.take() {
                return Ok(Step::Yield);
            }
            if let Some(refusal) = validate_operation(view, operation, before)? {
                return Ok(Step::Refused(refusal));
            }
            self.checked += 1;
        }
        Ok(Step::Done(()))
    }

    /// Chooses the branch of `txn` and of the transactions nested in that branch. `reached` counts the transactions visited, so
    /// that decisions from earlier slices are reused.
    fn decide<V: View>(
        &mut self,
        view: &V,
        txn: &Txn<'_>,
        reached: &mut usize,
        before: ReadPoint,
        budget: &mut Budget,
    ) -> Outcome<Step<()>> {
        let succeeded = match self.decisions.get(*reached) {
            Some(&succeeded) => succeeded,
            None => {
                let at = self.as_of.unwrap_or(before.current);
                let step = self
                    .compares
                    .step(view, &txn.compares, at, before, budget)?;
                let Step::Done(succeeded) = step else {
                    return Ok(Step::Yield);
                };
                self.compares = Compares::default();
                self.decisions.push(succeeded);
                succeeded
            }
        };
        *reached += 1;
        for operation in branch(txn, succeeded) {
            if let Operation::Txn(nested) = operation
                && self.decide(view, nested, reached, before, budget)? == Step::Yield
            {
                return Ok(Step::Yield);
            }
        }
        Ok(Step::Done(()))
    }

    fn flatten<'a>(&self, txn: &'a Txn<'a>) -> Vec<FlatOperation<'a>> {
        let mut flat = Vec::with_capacity(txn.success.len().max(txn.failure.len()));
        let mut decisions = self.decisions.iter().copied();
        let succeeded = decisions.next().unwrap_or(false);
        flatten_branch(branch(txn, succeeded), &mut decisions, &mut flat);
        flat
    }

    pub(crate) fn range<V: View>(
        &mut self,
        view: &V,
        request: &RangeRequest<'_>,
        point: ReadPoint,
        response: &mut ResponseBudget,
        budget: &mut Budget,
    ) -> Outcome<Step<OperationResult>> {
        let (progress, pairs) = self.range.get_or_insert_default();
        progress.search.sort_value_bytes = response.sort_value_bytes();
        let step = progress.step(view, request, point, budget, &mut |pair| {
            if response.take(pair.encoded_length()) {
                pairs.push(&pair);
            }
        });
        response.check_sort(progress.search.sort_memory().required);
        let step = step?;
        if request.range_end.is_empty() {
            // A walk over several keys charges their bytes itself. Without this charge, one slice could copy gigabytes of values.
            budget.take_bytes(pairs.encoded_bytes() as u64);
        }
        let summary = match step {
            Step::Done(summary) => summary,
            Step::Refused(refusal) => return Ok(Step::Refused(refusal)),
            Step::Yield => return Ok(Step::Yield),
        };
        let pairs = std::mem::take(pairs);
        self.range = None;
        Ok(Step::Done(OperationResult::Range {
            revision: summary.revision,
            count: summary.count,
            more: summary.more,
            pairs,
        }))
    }

    /// Turns the flat list of results into a nested one.
    pub(crate) fn take_result(&mut self, flat: &[FlatOperation<'_>]) -> TxnResult {
        let mut results = std::mem::take(&mut self.results).into_iter().zip(flat);
        let succeeded = self.decisions.first().copied().unwrap_or(false);
        TxnResult {
            succeeded,
            results: nest(&mut results, usize::MAX),
        }
    }
}

/// Takes `count` results, each with its nested results.
fn nest<'f, 'a: 'f>(
    results: &mut impl Iterator<Item = (OperationResult, &'f FlatOperation<'a>)>,
    count: usize,
) -> Vec<OperationResult> {
    let mut nested = Vec::new();
    while nested.len() < count {
        let Some((mut result, flat)) = results.next() else {
            break;
        };
        if let (OperationResult::Txn(txn), FlatOperation::Txn { operations, .. }) =
            (&mut result, flat)
        {
            txn.results = nest(results, *operations);
        }
        nested.push(result);
    }
    nested
}

fn branch<'a, 'b>(txn: &'b Txn<'a>, succeeded: bool) -> &'b [Operation<'a>] {
    if succeeded {
        &txn.success
    } else {
        &txn.failure
    }
}

fn flatten_branch<'a>(
    operations: &'a [Operation<'a>],
    decisions: &mut impl Iterator<Item = bool>,
    flat: &mut Vec<FlatOperation<'a>>,
) {
    for operation in operations {
        match operation {
            Operation::Range(range) => flat.push(FlatOperation::Range(range)),
            Operation::Put(put) => flat.push(FlatOperation::Put(put)),
            Operation::DeleteRange(delete) => flat.push(FlatOperation::DeleteRange(delete)),
            Operation::Unset => flat.push(FlatOperation::Unset),
            Operation::Txn(nested) => {
                let succeeded = decisions.next().unwrap_or(false);
                let inner = branch(nested, succeeded);
                flat.push(FlatOperation::Txn {
                    succeeded,
                    operations: inner.len(),
                });
                flatten_branch(inner, decisions, flat);
            }
        }
    }
}

/// Validates an operation against the state before the transaction, and returns the reason to refuse it, if any.
fn validate_operation<V: View>(
    view: &V,
    operation: &FlatOperation<'_>,
    before: ReadPoint,
) -> Outcome<Option<Refusal>> {
    let ReadPoint { current, compacted } = before;
    Ok(match operation {
        FlatOperation::Put(put) => return validate_put(view, put, compacted),
        // Only revision 0 always means the current revision here. Unlike in a standalone range, a negative revision is checked
        // against the compacted revision.
        FlatOperation::Range(range) if range.revision == 0 => None,
        FlatOperation::Range(range) if range.revision > current => {
            Some(Refusal::FutureRevision { current })
        }
        FlatOperation::Range(range) if range.revision < compacted => {
            Some(Refusal::Compacted { compacted })
        }
        FlatOperation::Range(range) if range.key.is_empty() => Some(Refusal::KeyNotProvided),
        FlatOperation::DeleteRange(delete) if delete.key.is_empty() => {
            Some(Refusal::KeyNotProvided)
        }
        FlatOperation::Unset => Some(Refusal::KeyNotFound),
        FlatOperation::Range(_) | FlatOperation::DeleteRange(_) | FlatOperation::Txn { .. } => None,
    })
}

/// Chooses and checks the branches of a transaction as of a revision, without executing them. Each slice may use a newer view.
#[derive(Debug)]
pub struct BranchTask<'r> {
    txn: &'r Txn<'r>,
    flat: Vec<FlatOperation<'r>>,
    progress: TxnProgress,
}

impl<'r> BranchTask<'r> {
    /// Creates a task that evaluates the compares at `revision`.
    #[must_use]
    pub fn new(txn: &'r Txn<'r>, revision: i64) -> Self {
        let progress = TxnProgress {
            as_of: Some(revision),
            ..TxnProgress::default()
        };
        Self {
            txn,
            flat: Vec::new(),
            progress,
        }
    }

    /// Runs one slice. When done, returns whether the outermost compares held, and the chosen operations. `state` is that of `view`.
    ///
    /// # Errors
    /// [`PageAccessError`](crate::pages::PageAccessError) if pages must be loaded first, or if data is corrupt.
    pub fn step<V: View>(
        &mut self,
        view: &V,
        state: &State,
        budget: &mut Budget,
    ) -> Outcome<Step<(bool, Vec<FlatOperation<'r>>)>> {
        let progress = &mut self.progress;
        let compacted = state.compacted;
        if progress.as_of < Some(compacted) {
            return Ok(Step::Refused(Refusal::Compacted { compacted }));
        }
        let step = progress.decide_and_check(
            view,
            self.txn,
            &mut self.flat,
            ReadPoint::of(state),
            budget,
        )?;
        let succeeded = progress.decisions.first() == Some(&true);
        Ok(match step {
            Step::Done(()) => Step::Done((succeeded, progress.flatten(self.txn))),
            other => refused_or_yield(other),
        })
    }
}

fn refused_or_yield<A, B>(step: Step<A>) -> Step<B> {
    match step {
        Step::Refused(refusal) => Step::Refused(refusal),
        Step::Done(_) | Step::Yield => Step::Yield,
    }
}
