//! Evaluation of a transaction's compares.

use std::cmp::Ordering;

use super::history::{ReadPoint, Version};
use super::walk::{Flow, Walk, WalkSpec, single_version};
use crate::btree::View;
use crate::command::{Compare, CompareTarget, Interval};
use crate::pages::Outcome;
use crate::rows::{Budget, Step};

/// The progress of evaluating one transaction's compares, kept between slices (bounded steps).
#[derive(Debug, Default)]
pub(crate) struct Compares {
    next: usize,
    walk: Walk,
    /// Whether the key range of the compare at `next` contains a key.
    found: bool,
}

impl Compares {
    /// Returns whether all compares hold at revision `at`. Evaluates them in order and stops at the first that fails.
    pub(crate) fn step<V: View>(
        &mut self,
        view: &V,
        compares: &[Compare<'_>],
        at: i64,
        point: ReadPoint,
        budget: &mut Budget,
    ) -> Outcome<Step<bool>> {
        while let Some(compare) = compares.get(self.next) {
            if !budget.take() {
                return Ok(Step::Yield);
            }
            // Comparing a value may require decompressing it, so its size counts against the budget.
            self.walk.reads_values = matches!(compare.target, CompareTarget::Value(_));
            let holds = match compare.interval() {
                Interval::Key(key) => {
                    let version = single_version(view, key, at, point)?;
                    if let Some(version) = version.filter(|_| self.walk.reads_values) {
                        budget.take_bytes(version.value_length());
                    }
                    holds(view, compare, version.as_ref())?
                }
                interval => match self.interval(view, compare, interval, at, point, budget)? {
                    Step::Done(holds) => holds,
                    other => return Ok(other),
                },
            };
            if !holds {
                return Ok(Step::Done(false));
            }
            *self = Self {
                next: self.next + 1,
                ..Self::default()
            };
        }
        Ok(Step::Done(true))
    }

    /// The compare must hold for every key in the range. An empty range counts as one absent key.
    fn interval<V: View>(
        &mut self,
        view: &V,
        compare: &Compare<'_>,
        interval: Interval<'_>,
        at: i64,
        point: ReadPoint,
        budget: &mut Budget,
    ) -> Outcome<Step<bool>> {
        let spec = WalkSpec {
            interval,
            backward: false,
            at,
            point,
        };
        let found = &mut self.found;
        let step = self
            .walk
            .step(view, &spec, budget, &mut |view, _, version| {
                let holds = holds(view, compare, Some(&version))?;
                *found = true;
                Ok(if holds { Flow::Continue } else { Flow::Stop })
            })?;
        Ok(match step {
            Step::Done(Flow::Stop) => Step::Done(false),
            Step::Done(Flow::Continue) if self.found => Step::Done(true),
            Step::Done(Flow::Continue) => Step::Done(holds(view, compare, None)?),
            Step::Refused(refusal) => Step::Refused(refusal),
            Step::Yield => Step::Yield,
        })
    }
}

/// Whether the compare holds for one key. For an absent key all numeric fields are 0, and a compare of the value always fails.
pub(super) fn holds<'v, V: View>(
    view: &'v V,
    compare: &Compare<'_>,
    version: Option<&Version<'v>>,
) -> Outcome<bool> {
    let number = |of: fn(&Version<'v>) -> i64| version.map_or(0, of);
    let ordering = match compare.target {
        CompareTarget::Version(operand) => number(|v| v.version).cmp(&operand),
        CompareTarget::Create(operand) => number(|v| v.create).cmp(&operand),
        CompareTarget::Mod(operand) => number(|v| v.modified.main).cmp(&operand),
        CompareTarget::Lease(operand) => number(|v| v.lease).cmp(&operand),
        CompareTarget::Value(operand) => match version {
            Some(version) => (*version.value(view)?).cmp(operand),
            None => return Ok(false),
        },
        CompareTarget::Unknown => Ordering::Equal,
    };
    Ok(compare.relation.holds(ordering))
}
