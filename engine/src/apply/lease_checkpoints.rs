//! Stores lease checkpoints in the rows of their leases.

use super::Context;
use crate::command::LeaseCheckpoint;
use crate::lease;
use crate::pages::Outcome;
use crate::rows::{Step, Writer};

impl<W: Writer> Context<'_, W> {
    /// Stores the checkpoints, and removes each from `unsaved`. A lease that has been revoked is skipped.
    pub(super) fn save_lease_checkpoints(
        &mut self,
        unsaved: &mut std::vec::IntoIter<LeaseCheckpoint>,
    ) -> Outcome<Step<()>> {
        while let Some(&LeaseCheckpoint { id, seconds }) = unsaved.as_slice().first() {
            if let Some(row) = lease::load_lease(self.store, id)? {
                lease::save_lease(self.store, id, row.with_checkpoint(seconds))?;
            }
            unsaved.next();
            if !self.budget.take() {
                return Ok(Step::Yield);
            }
        }
        Ok(Step::Done(()))
    }
}
