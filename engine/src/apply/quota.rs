//! Connects the [quotas on prefixes](crate::quota) to the commands that they count, limit and change.

use super::parsed::parse_again;
use super::{Applied, Context, stored_value};
use crate::command::{Body, Put};
use crate::mvcc::{FlatOperation, validate_put};
use crate::pages::Outcome;
use crate::quota::{BranchCheck, QuotaWork, check_put};
use crate::rows::{Refusal, Step, Writer};
use crate::value::StoredValue;

impl<W: Writer> Context<'_, W> {
    #[inline]
    fn has_quotas(&self) -> bool {
        !self.applier.quotas.all().is_empty()
    }

    /// The reason to refuse a put that is its command's only change, if there is one.
    #[inline]
    pub(super) fn refusal_of(&mut self, put: &Put<'_>) -> Outcome<Option<Refusal>> {
        let (store, point) = (&*self.store, self.read_point());
        match validate_put(store, put, point.compacted)? {
            None if self.has_quotas() => {
                let length = stored_value(put, self.has_packed_values).length() as u64;
                check_put(&mut self.applier.quotas, store, put, length, point)
            }
            refusal => Ok(refusal),
        }
    }

    /// Runs one slice of the check of a transaction's validated operations.
    pub(super) fn check_quotas(
        &mut self,
        check: &mut BranchCheck,
        operations: &[FlatOperation<'_>],
    ) -> Outcome<Step<()>> {
        if !self.has_quotas() {
            return Ok(Step::Done(()));
        }
        let (is_packed, point) = (self.has_packed_values, self.read_point());
        let length = |put: &Put<'_>| stored_value(put, is_packed).length() as u64;
        let quotas = &self.applier.quotas;
        check.step(quotas, &*self.store, operations, length, point, self.budget)
    }

    /// Counts the put that has just been applied.
    #[inline]
    pub(super) fn count_put(&mut self, put: &Put<'_>, value: StoredValue<'_>) {
        if self.has_quotas() {
            let before = self.applier.scratch.old_length;
            let kept = before.filter(|_| put.ignore_value);
            let after = kept.unwrap_or(value.length() as u64);
            (self.applier.quotas).note_change(put.key, before, Some(after));
        }
    }

    /// Counts the delete that has just been applied.
    #[inline]
    pub(super) fn count_delete(&mut self, key: &[u8]) {
        if self.has_quotas() {
            let before = self.applier.scratch.old_length;
            self.applier.quotas.note_change(key, before, None);
        }
    }

    pub(super) fn change_quota(
        &mut self,
        command: &[u8],
        work: &mut QuotaWork,
    ) -> Outcome<Step<Applied>> {
        let Body::Quota(change) = parse_again(command).body else {
            unreachable!("the command must change a quota");
        };
        let point = self.read_point();
        let (quotas, digest) = (&mut self.applier.quotas, &mut self.applier.scratch.changed);
        Ok(
            match work.step(&change, quotas, self.store, point, self.budget, digest)? {
                Step::Done(()) => Step::Done(Applied::QuotaChanged),
                Step::Refused(refusal) => Step::Refused(refusal),
                Step::Yield => Step::Yield,
            },
        )
    }
}
