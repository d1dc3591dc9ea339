//! Decides whether a write fits in the quotas, before it changes anything.

use super::{Growth, QuotaTable};
use crate::btree::View;
use crate::command::{Interval, Put};
use crate::mvcc::{FlatOperation, Flow, ReadPoint, Walk, single_version};
use crate::pages::Outcome;
use crate::rows::{Budget, Refusal, Step};
use std::collections::{BTreeMap, BTreeSet};

/// Checks a put whose value has `length` bytes, and returns the reason to refuse it, if any.
pub(crate) fn check_put(
    table: &mut QuotaTable,
    view: &impl View,
    put: &Put<'_>,
    length: u64,
    point: ReadPoint,
) -> Outcome<Option<Refusal>> {
    let Some(number) = table.covering_recent(put.key) else {
        return Ok(None);
    };

    // The old value is looked up only near the limit.
    if refusal(table, number, Growth::of(put.key, None, Some(length))).is_none() {
        return Ok(None);
    }
    Ok(refusal(table, number, growth_of(view, put, length, point)?))
}

fn refusal(table: &QuotaTable, number: usize, growth: Growth) -> Option<Refusal> {
    let unit = table.all()[number].exceeded_by(growth)?;
    Some(Refusal::OverQuota { number, unit })
}

fn growth_of(view: &impl View, put: &Put<'_>, length: u64, point: ReadPoint) -> Outcome<Growth> {
    if put.ignore_value {
        return Ok(Growth::default());
    }
    let version = single_version(view, put.key, point.current, point)?;
    let before = version.map(|version| version.value_length());
    Ok(Growth::of(put.key, before, Some(length)))
}

/// The progress of checking the chosen operations of a transaction, kept between slices (bounded steps).
///
/// What counts is the net effect on each prefix, so a full prefix can still replace one key with another. The exception is a key that
/// the transaction puts and then deletes, which etcd's validation lets through in rare cases. It counts as put.
#[derive(Debug, Default)]
pub(crate) struct BranchCheck {
    /// The number of operations whose puts are included in `growth`.
    operations: usize,
    /// The growth of each quota that is not yet known to fit, by its number.
    growth: BTreeMap<usize, Growth>,
    /// The deleted keys of the first quota in `growth`.
    deleted: DeletedKeys,
}

impl BranchCheck {
    /// Runs one slice. `value_length` returns the uncompressed length of a put's value. Further calls after the end do nothing.
    pub(crate) fn step(
        &mut self,
        table: &QuotaTable,
        view: &impl View,
        operations: &[FlatOperation<'_>],
        value_length: impl Fn(&Put<'_>) -> u64,
        point: ReadPoint,
        budget: &mut Budget,
    ) -> Outcome<Step<()>> {
        while let Some(operation) = operations.get(self.operations) {
            if let FlatOperation::Put(put) = operation
                && let Some(number) = table.covering(put.key)
            {
                if !budget.take() {
                    return Ok(Step::Yield);
                }
                let growth = growth_of(view, put, value_length(put), point)?;
                *self.growth.entry(number).or_default() += growth;
            }
            self.operations += 1;
        }

        // A delete may cover millions of keys, so only as many are read as it takes to make the puts fit.
        while let Some(mut entry) = self.growth.first_entry() {
            let number = *entry.key();
            let (quota, growth) = (&table.all()[number], entry.get_mut());
            if quota.exceeded_by(*growth).is_some() {
                let subtract = |key: &[u8], length| {
                    *growth += Growth::of(key, Some(length), None);
                    match quota.exceeded_by(*growth) {
                        Some(_) => Flow::Continue,
                        None => Flow::Stop,
                    }
                };
                let deleted = &mut self.deleted;
                let step =
                    deleted.step(view, operations, &quota.prefix, point, budget, subtract)?;
                if step == Step::Yield {
                    return Ok(Step::Yield);
                }
                self.deleted = DeletedKeys::default();
            }
            if let Some(refusal) = refusal(table, number, entry.remove()) {
                return Ok(Step::Refused(refusal));
            }
        }
        Ok(Step::Done(()))
    }
}

/// A walk over the keys of one prefix that a transaction deletes and does not put.
#[derive(Debug, Default)]
struct DeletedKeys {
    /// The number of finished deletes, in the order of their first keys.
    deletes: usize,
    walk: Walk,
    /// The keys before this one have been visited. Deletes may overlap.
    next_key: Vec<u8>,
}

impl DeletedKeys {
    /// Visits each key once, with the length of its value.
    fn step(
        &mut self,
        view: &impl View,
        operations: &[FlatOperation<'_>],
        prefix: &[u8],
        point: ReadPoint,
        budget: &mut Budget,
        mut visit: impl FnMut(&[u8], u64) -> Flow,
    ) -> Outcome<Step<()>> {
        let (mut put_keys, mut deletes) = (BTreeSet::new(), Vec::new());
        for operation in operations {
            match operation {
                FlatOperation::Put(put) => put_keys.extend([put.key]),
                FlatOperation::DeleteRange(delete) => deletes.push(delete.interval()),
                _ => {}
            }
        }
        deletes.sort_by_key(Interval::start);

        while let Some(interval) = deletes.get(self.deletes) {
            let start = interval.start().max(prefix).max(&self.next_key).to_vec();
            let (next_key, mut flow) = (&mut self.next_key, Flow::Continue);
            let step = (self.walk).step_lengths(view, &start, point, budget, |key, length| {
                if !key.starts_with(prefix) || interval.is_beyond(key) {
                    return Flow::Stop;
                }
                *next_key = [key, &[0]].concat();
                if !put_keys.contains(key) {
                    flow = visit(key, length);
                }
                flow
            })?;
            if step == Step::Yield {
                return Ok(Step::Yield);
            }
            if flow == Flow::Stop {
                break;
            }
            (self.deletes, self.walk) = (self.deletes + 1, Walk::default());
        }
        Ok(Step::Done(()))
    }
}
