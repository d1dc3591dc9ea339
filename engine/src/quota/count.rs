//! Applies a [`QuotaChange`], which includes counting the keys that a prefix already holds.

use super::{Amount, Growth, PrefixQuota, QuotaTable};
use crate::command::QuotaChange;
use crate::mvcc::{Flow, Mixer, ReadPoint, Walk};
use crate::pages::Outcome;
use crate::rows::{Budget, Refusal, Step, Writer};

/// The progress of one command, kept between slices (bounded steps).
#[derive(Debug, Default)]
pub(crate) struct QuotaWork {
    walk: Walk,
    found: Growth,
}

impl QuotaWork {
    /// Runs one slice. The table changes only in the last one, which also adds the result to `digest`.
    pub(crate) fn step(
        &mut self,
        change: &QuotaChange<'_>,
        table: &mut QuotaTable,
        store: &mut impl Writer,
        point: ReadPoint,
        budget: &mut Budget,
        digest: &mut Mixer,
    ) -> Outcome<Step<()>> {
        let QuotaChange { prefix, limit, .. } = *change;
        if limit == Amount::default() {
            table.remove(store, prefix)?;
            digest.bytes(prefix);
            return Ok(Step::Done(()));
        }
        let (used, start) = match table.get(prefix) {
            Some(quota) => (quota.used, quota.uncounted.as_deref()),
            None if table.has_room_for(prefix) => (Amount::default(), Some(prefix)),
            None => return Ok(Step::Refused(Refusal::InvalidQuota)),
        };

        // Only the command decides where the count stops, because the budget and the pages in memory differ between members. If
        // the row cannot be written yet, the next slice stops at the same key again.
        let mut uncounted = None;
        if let Some(start) = start {
            let found = &mut self.found;
            let step = (self.walk).step_lengths(store, start, point, budget, |key, length| {
                if !key.starts_with(prefix) {
                    return Flow::Stop;
                }
                if found.keys.cast_unsigned() >= change.count_keys {
                    uncounted = Some(key.to_vec());
                    return Flow::Stop;
                }
                *found += Growth::of(key, None, Some(length));
                Flow::Continue
            })?;
            if step == Step::Yield {
                return Ok(Step::Yield);
            }
        }

        let used = self.found.added_to(used);
        let quota = PrefixQuota {
            prefix: prefix.to_vec(),
            limit,
            used,
            uncounted,
        };
        table.set(store, quota)?;
        digest.bytes(prefix);
        digest.numbers([limit.bytes, limit.keys, used.bytes, used.keys].map(u64::cast_signed));
        Ok(Step::Done(()))
    }
}
