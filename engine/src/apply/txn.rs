//! Transactions that write.

use super::deletes::Deletes;
use super::parsed::ParsedCommand;
use super::{Applied, Context};
use crate::command::DeleteRange;
use crate::mvcc::{FlatOperation, KeyValues, OperationResult, TxnProgress, TxnResult};
use crate::pages::Outcome;
use crate::quota::BranchCheck;
use crate::rows::{Step, Writer};
use bytes::Bytes;

type FlatOperations<'a> = Vec<FlatOperation<'a>>;

self_cell::self_cell!(
    /// A transaction and, once its compares are evaluated, the operations of the chosen branches.
    struct ParsedTxn {
        owner: ParsedCommand,
        #[covariant]
        dependent: FlatOperations,
    }

    impl {Debug}
);

/// The progress of a writing transaction, kept between slices (bounded steps).
#[derive(Debug, Default)]
pub(super) struct TxnWork {
    parsed: Option<ParsedTxn>,
    progress: TxnProgress,
    quota_check: BranchCheck,
    /// A deletion that takes several slices.
    deletion: Option<(Deletes, KeyValues)>,
}

impl TxnWork {
    /// `command` must hold a transaction that has already been parsed successfully.
    pub(super) fn step<W: Writer>(
        &mut self,
        command: &Bytes,
        context: &mut Context<'_, W>,
    ) -> Outcome<Step<Applied>> {
        let parsed = self
            .parsed
            .get_or_insert_with(|| ParsedTxn::new(ParsedCommand::of(command), |_| Vec::new()));
        let progress = &mut self.progress;
        let before = context.applier.read_point(0);
        let checked = parsed.with_dependent_mut(|command, flat| {
            progress.decide_and_check(context.store, command.txn(), flat, before, context.budget)
        });
        match checked? {
            Step::Done(()) => {}
            Step::Refused(refusal) => return Ok(Step::Refused(refusal)),
            Step::Yield => return Ok(Step::Yield),
        }

        let flat = parsed.borrow_dependent();
        match context.check_quotas(&mut self.quota_check, flat)? {
            Step::Done(()) => {}
            Step::Refused(refusal) => return Ok(Step::Refused(refusal)),
            Step::Yield => return Ok(Step::Yield),
        }

        while let Some(operation) = flat.get(progress.next) {
            if !context.budget.take() {
                return Ok(Step::Yield);
            }
            match execute(operation, progress, &mut self.deletion, context)? {
                Step::Done(result) => progress.results.push(result),
                Step::Yield => return Ok(Step::Yield),
                Step::Refused(refusal) => {
                    unreachable!("a validated operation was refused: {refusal}")
                }
            }
            progress.next += 1;
        }
        Ok(Step::Done(Applied::Txn {
            revision: context.read_point().current,
            result: progress.take_result(flat),
        }))
    }
}

fn execute<W: Writer>(
    operation: &FlatOperation<'_>,
    progress: &mut TxnProgress,
    deletion: &mut Option<(Deletes, KeyValues)>,
    context: &mut Context<'_, W>,
) -> Outcome<Step<OperationResult>> {
    Ok(match operation {
        FlatOperation::Range(range) if context.response.is_wanted() => {
            let point = context.read_point();
            let (response, budget) = (&mut *context.response, &mut *context.budget);
            return progress.range(context.store, range, point, response, budget);
        }
        FlatOperation::Range(_) => {
            // No response is being built. Discard the state of a range that started before the response became too large.
            progress.range = None;
            Step::Done(OperationResult::Range {
                revision: context.read_point().current,
                count: 0,
                more: false,
                pairs: KeyValues::default(),
            })
        }
        FlatOperation::Put(put) => {
            let (revision, previous) = context.put(put)?;
            Step::Done(OperationResult::Put { revision, previous })
        }
        FlatOperation::DeleteRange(delete) => return delete_range(delete, deletion, context),
        FlatOperation::Txn { succeeded, .. } => Step::Done(OperationResult::Txn(TxnResult {
            succeeded: *succeeded,
            results: Vec::new(),
        })),
        FlatOperation::Unset => unreachable!("an empty operation passed validation"),
    })
}

fn delete_range<W: Writer>(
    request: &DeleteRange<'_>,
    deletion: &mut Option<(Deletes, KeyValues)>,
    context: &mut Context<'_, W>,
) -> Outcome<Step<OperationResult>> {
    let (deletes, pairs) = deletion.get_or_insert_default();
    let previous = request.prev_kv.then_some(&mut *pairs);
    if deletes.step(&request.interval(), context, previous)? == Step::Yield {
        return Ok(Step::Yield);
    }
    let result = OperationResult::DeleteRange {
        revision: context.read_point().current,
        deleted: deletes.deleted(),
        previous: std::mem::take(pairs),
    };
    *deletion = None;
    Ok(Step::Done(result))
}
