//! Types for running long operations in *slices*, which are steps with a bounded amount of work.

use super::Refusal;
use crate::pages::{Outcome, PageSpace};

/// The result of one slice of a task.
///
/// A slice may also fail with [`PageAccessError::NeedPages`](crate::pages::PageAccessError::NeedPages). The caller then loads
/// those pages and steps the same task again, which resumes the work.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step<T> {
    /// The task has finished and must not be stepped again.
    Done(T),
    /// The request is refused. The task has changed nothing and must not be stepped again.
    Refused(Refusal),
    /// The budget is spent. Let other work run, and then step the task again.
    Yield,
}

/// Steps a task until it is done or refused. Blocks while missing pages are loaded.
///
/// # Errors
/// Any [`PageAccessError`](crate::pages::PageAccessError) other than missing pages.
pub fn run_to_end<T>(
    space: &PageSpace,
    mut step: impl FnMut() -> Outcome<Step<T>>,
) -> Outcome<Result<T, Refusal>> {
    loop {
        match space.with_pages(&mut step)? {
            Step::Done(value) => return Ok(Ok(value)),
            Step::Refused(refusal) => return Ok(Err(refusal)),
            Step::Yield => {}
        }
    }
}

/// The amount of work allowed in one slice. One unit is roughly one record read or changed, which takes between 50 nanoseconds and
/// 2 microseconds.
#[derive(Clone, Copy, Debug)]
pub struct Budget {
    left: u32,
}

impl Budget {
    /// Reading this many bytes of keys and values costs one additional unit.
    pub const BYTES_PER_UNIT: usize = 512;

    /// A budget of `units` units, but at least one, so that every slice makes progress.
    #[must_use]
    pub fn new(units: u32) -> Self {
        Self { left: units.max(1) }
    }

    /// A budget that is never spent.
    #[must_use]
    pub fn unlimited() -> Self {
        Self { left: u32::MAX }
    }

    /// Spends one unit. Returns false if none was left.
    #[inline]
    pub fn take(&mut self) -> bool {
        let left = self.left > 0;
        // An unlimited budget never decreases.
        if self.left != u32::MAX {
            self.left = self.left.saturating_sub(1);
        }
        left
    }

    /// Spends `units` units, or all that are left if there are fewer. Returns false if none is left afterwards.
    pub(crate) fn take_up_to(&mut self, units: u32) -> bool {
        if self.left != u32::MAX {
            self.left = self.left.saturating_sub(units);
        }
        self.left > 0
    }

    /// Spends the units for reading this many bytes.
    #[inline]
    pub(crate) fn take_bytes(&mut self, bytes: u64) {
        let units = bytes / Self::BYTES_PER_UNIT as u64;
        self.take_up_to(u32::try_from(units).unwrap_or(u32::MAX));
    }

    /// The units that are left.
    #[must_use]
    pub fn left(&self) -> u32 {
        self.left
    }
}
