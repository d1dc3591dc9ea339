//! Enumerates the states that a power loss can leave on the simulated disk.

use reeve_random::SplitMix64;
use std::path::Path;

use super::contents::{Change, Contents, NameChange, SECTOR_BYTES};

/// A change that a power loss may undo: submitted and perhaps completed, but not fsynced.
#[derive(Debug, Clone)]
pub(super) struct Unflushed {
    /// The operation's number.
    pub(super) number: u64,
    pub(super) change: Change,
    /// The number of operations that had been submitted when this change completed, or `None` while it is in flight.
    pub(super) completed: Option<u64>,
    /// The change or its fsync failed, so no later fsync makes it durable.
    pub(super) orphaned: bool,
}

/// What a power loss does to one unsynced change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CrashOutcome {
    /// The change reached the device.
    Kept,
    /// The change was lost.
    Lost,
    /// Only these sectors of a write reached the device. Changes other than writes are kept.
    Torn(Vec<bool>),
    /// Power failed while this sector was being written. Earlier sectors are kept, later ones are lost, and its 4 KiB block is
    /// unreadable until it is rewritten. Changes other than writes are kept.
    Unreadable(usize),
}

/// An unsynced change, as passed to the callback that decides its [`CrashOutcome`].
#[derive(Debug, Clone, Copy)]
pub struct AtRisk<'a> {
    /// The number of the operation.
    pub number: u64,
    /// Number of sectors in a write; 1 for other changes.
    pub sectors: usize,
    /// Whether it is a namespace change: a creation, rename or removal.
    pub is_name: bool,
    /// The path, for a namespace change.
    pub path: Option<&'a Path>,
    /// Whether it was still in flight.
    pub in_flight: bool,
}

impl Unflushed {
    pub(super) fn at_risk(&self) -> AtRisk<'_> {
        let path = match &self.change {
            Change::Name(
                NameChange::Create { path, .. }
                | NameChange::CreateDirectory { path }
                | NameChange::Remove { path }
                | NameChange::Rename { to: path, .. },
            ) => Some(path.as_path()),
            _ => None,
        };
        AtRisk {
            number: self.number,
            sectors: self.sectors(),
            is_name: path.is_some(),
            path,
            in_flight: self.completed.is_none(),
        }
    }

    fn sectors(&self) -> usize {
        match &self.change {
            Change::Write { bytes, .. } => bytes.len().div_ceil(SECTOR_BYTES).max(1),
            _ => 1,
        }
    }
}

/// Applies the unsynced changes to the durable state in operation order, according to their outcomes.
pub(super) fn apply_crash(
    durable: &Contents,
    unflushed: &[Unflushed],
    outcomes: &[CrashOutcome],
) -> Contents {
    let mut contents = durable.clone();
    for (unit, outcome) in unflushed.iter().zip(outcomes) {
        match outcome {
            CrashOutcome::Kept => contents.apply(&unit.change),
            CrashOutcome::Lost => {}
            CrashOutcome::Torn(kept) => contents.apply_torn(&unit.change, kept),
            CrashOutcome::Unreadable(sector) => {
                let kept = vec![true; *sector];
                contents.apply_torn(&unit.change, &kept);
                contents.make_unreadable(&unit.change, *sector);
            }
        }
    }
    contents
}

/// All combinations are tried for up to this many unsynced changes.
const MAX_EXHAUSTIVE_CHANGES: usize = 6;

/// The combinations of outcomes to try. For up to six changes, every subset of them is kept. For more changes, the combinations
/// are: all kept, all lost, each change as the only one kept, and each as the only one lost. Each write is also torn in several
/// ways, with the other changes all kept or all lost. Returns an evenly spaced sample of at most `limit` combinations.
pub(super) fn plans(unflushed: &[Unflushed], limit: usize) -> Vec<Vec<CrashOutcome>> {
    let count = unflushed.len();
    let mut plans: Vec<Vec<CrashOutcome>> = if count <= MAX_EXHAUSTIVE_CHANGES {
        let outcome = |subset: usize, unit: usize| match subset >> unit & 1 {
            1 => CrashOutcome::Kept,
            _ => CrashOutcome::Lost,
        };
        (0..1 << count)
            .map(|subset| (0..count).map(|unit| outcome(subset, unit)).collect())
            .collect()
    } else {
        let mut plans = vec![
            vec![CrashOutcome::Kept; count],
            vec![CrashOutcome::Lost; count],
        ];
        for unit in 0..count {
            plans.push(with(
                vec![CrashOutcome::Kept; count],
                unit,
                CrashOutcome::Lost,
            ));
            plans.push(with(
                vec![CrashOutcome::Lost; count],
                unit,
                CrashOutcome::Kept,
            ));
        }
        plans
    };
    for (index, unit) in unflushed.iter().enumerate() {
        for tear in tears(unit.sectors()) {
            for others in [CrashOutcome::Kept, CrashOutcome::Lost] {
                plans.push(with(
                    vec![others; count],
                    index,
                    CrashOutcome::Torn(tear.clone()),
                ));
                if count == 1 {
                    break;
                }
            }
        }
    }
    if plans.len() <= limit {
        return plans;
    }
    (0..limit)
        .map(|index| plans[index * plans.len() / limit].clone())
        .collect()
}

fn with(mut outcomes: Vec<CrashOutcome>, unit: usize, outcome: CrashOutcome) -> Vec<CrashOutcome> {
    outcomes[unit] = outcome;
    outcomes
}

/// Tear patterns for a write of `sectors` sectors: prefixes, single missing sectors, and alternating sectors. Short writes are cut
/// at every sector, long ones only at both ends and in the middle.
fn tears(sectors: usize) -> Vec<Vec<bool>> {
    if sectors < 2 {
        return Vec::new();
    }
    let cuts: Vec<usize> = if sectors <= 16 {
        (1..sectors).collect()
    } else {
        vec![1, sectors / 2, sectors - 1]
    };
    let mut tears: Vec<Vec<bool>> = Vec::new();
    for cut in cuts {
        tears.push((0..sectors).map(|sector| sector < cut).collect());
        tears.push((0..sectors).map(|sector| sector != cut).collect());
    }
    tears.push((0..sectors).map(|sector| sector != 0).collect());
    tears.push((0..sectors).map(|sector| sector % 2 == 0).collect());
    tears
}

/// A seeded generator of crash outcomes.
pub(super) struct CrashRng(SplitMix64);

impl CrashRng {
    pub(super) fn new(seed: u64) -> Self {
        Self(SplitMix64::new(seed))
    }

    /// Draws an outcome: kept, lost or torn with equal probability.
    pub(super) fn outcome(&mut self, unit: AtRisk<'_>) -> CrashOutcome {
        match self.0.draw() % 3 {
            0 => CrashOutcome::Kept,
            1 => CrashOutcome::Lost,
            _ => CrashOutcome::Torn(
                (0..unit.sectors)
                    .map(|_| self.0.draw().is_multiple_of(2))
                    .collect(),
            ),
        }
    }
}
