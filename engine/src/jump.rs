//! The revision jump: a cluster that may have lost writes skips every revision that a client can have seen.
//!
//! The lost writes left no trace, and neither did earlier recoveries from the same data. Only the time is known to have advanced,
//! so the revision rises to a *floor* that grows with the date, faster than a cluster writes. All earlier revisions then count as
//! compacted.
//!
//! The row `jump` of the `meta` tree holds a [`JumpState`], as a log index (8 bytes little-endian) or 0 while the jump is due. No
//! hash covers it.

use crate::btree::{TreeId, View};
use crate::pages::Outcome;
use crate::rows::{Writer, bad_record};
use std::time::Duration;

const KEY: &[u8] = b"jump";

/// 2026-01-01T00:00:00Z, in milliseconds since the Unix epoch.
const FLOOR_EPOCH_MS: i64 = 1_767_225_600_000;

/// 100,000 writes per second. The floor stays below 10^14, up to which Lua prints numbers exactly, until 2057.
const FLOOR_PER_MS: u64 = 100;

/// The jump from a revision that is not below the floor, as when the clock is wrong.
const FALLBACK_AMOUNT: u64 = 1_000_000_000;

/// The highest revision that a jump reaches. Snapshots with a higher one are refused.
const HIGHEST_TARGET: i64 = i64::MAX / 2;

/// A smaller lead of the revision over the floor is explained by the skew between the members' clocks.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(60);

/// The floor at a time in milliseconds since the Unix epoch. It is at least 1.
#[must_use]
pub fn floor_at(time_ms: i64) -> u64 {
    let elapsed_ms = u64::try_from(time_ms.saturating_sub(FLOOR_EPOCH_MS)).unwrap_or(0);
    elapsed_ms.saturating_mul(FLOOR_PER_MS).max(1)
}

/// How long the floor needs from this time to reach `revision`, unless that is within the skew of clocks. Until then, two recoveries
/// from the same data can issue the same revisions.
#[must_use]
pub fn lead_over_clock(revision: i64, time_ms: i64) -> Option<Duration> {
    let reached_ms = FLOOR_EPOCH_MS.saturating_add_unsigned(revision.unsigned_abs() / FLOOR_PER_MS);
    let lead_ms = u64::try_from(reached_ms.saturating_sub(time_ms)).ok()?;
    Some(Duration::from_millis(lead_ms)).filter(|lead| *lead > CLOCK_TOLERANCE)
}

/// How far the revision rises.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Jump {
    /// To this result of [`floor_at`].
    ToFloor(u64),
    /// By the amount that the operator has chosen.
    By(u64),
}

impl Jump {
    /// The revision after the jump.
    #[must_use]
    pub fn target(self, revision: i64) -> i64 {
        let current = revision.unsigned_abs();
        let amount = match self {
            // There is no minimum amount. It would lead past the floor, and a second recovery would land on the same revision.
            Jump::ToFloor(floor) if floor > current => floor - current,
            Jump::ToFloor(_) => FALLBACK_AMOUNT,
            Jump::By(amount) => amount,
        };
        let raised = revision.saturating_add_unsigned(amount);
        raised.min(HIGHEST_TARGET).max(revision)
    }
}

/// What a store records about its last jump.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JumpState {
    /// The store was restored, and the entry that first sets the cluster version is to jump. This has no effect afterwards.
    Due,
    /// The entry with this index has jumped.
    AppliedAt(u64),
}

impl JumpState {
    pub(crate) fn load(view: &impl View) -> Outcome<Option<Self>> {
        let Some(record) = view.get(TreeId::Meta, KEY)? else {
            return Ok(None);
        };
        let Some(row) = record.inline().first_chunk() else {
            return bad_record(TreeId::Meta, KEY, "the revision jump is truncated");
        };
        Ok(Some(match u64::from_le_bytes(*row) {
            0 => JumpState::Due,
            index => JumpState::AppliedAt(index),
        }))
    }

    /// Writes the row.
    ///
    /// # Errors
    /// [`PageAccessError`](crate::pages::PageAccessError). The call can be retried.
    pub fn save(self, store: &mut impl Writer) -> Outcome<()> {
        let index = match self {
            JumpState::Due => 0,
            JumpState::AppliedAt(index) => index,
        };
        store.insert(TreeId::Meta, KEY, &index.to_le_bytes(), None, true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const YEAR_MS: i64 = 31_557_600_000;

    #[test]
    fn a_later_recovery_passes_the_writes_of_an_earlier_one_from_any_backup() {
        let start_ms = FLOOR_EPOCH_MS + YEAR_MS;
        let target =
            |after_ms, revision| Jump::ToFloor(floor_at(start_ms + after_ms)).target(revision);
        let first = target(0, 22);

        // The backup is older than the first jump, or was taken just after it.
        for backup in [3, 22, first, first + 5] {
            let (second, third) = (target(1000, backup), target(2000, backup));
            assert!(second >= first + 100_000, "{backup}");
            assert!(third >= second + 100_000, "{backup}");
        }
    }

    #[test]
    fn a_revision_leads_only_a_clock_that_is_well_behind_its_jump() {
        let jumped_ms = FLOOR_EPOCH_MS + YEAR_MS;
        let revision = Jump::ToFloor(floor_at(jumped_ms)).target(22);
        let lead = |behind_ms| lead_over_clock(revision, jumped_ms - behind_ms);

        assert_eq!([-1000, 0, 5000].map(lead), [None; 3]);
        assert_eq!(lead(3_600_000), Some(Duration::from_secs(3600)));
        assert_eq!(lead_over_clock(22, jumped_ms), None);
        assert!(lead_over_clock(22, 0).is_some());
    }

    #[test]
    fn the_floor_has_at_most_14_digits_for_three_decades() {
        assert!(floor_at(FLOOR_EPOCH_MS + 31 * YEAR_MS) < 10_u64.pow(14));
    }

    #[test]
    fn a_clock_that_is_behind_the_revision_still_raises_it() {
        for (time_ms, revision) in [(0, 1), (i64::MIN, 22), (FLOOR_EPOCH_MS + 1, 100)] {
            let target = Jump::ToFloor(floor_at(time_ms)).target(revision);
            assert_eq!(target, revision + 1_000_000_000);
        }
        assert_eq!(Jump::ToFloor(floor_at(i64::MAX)).target(1), HIGHEST_TARGET);
        assert_eq!(Jump::By(7).target(22), 29);
    }
}
