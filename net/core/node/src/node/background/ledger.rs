//! Saves the history ledger, and lets it measure the history that it does not know.

use super::context::Context;
use super::housekeeping::Housekeeping;
use crate::NodeError;
use reeve_engine::mvcc::{Budget, Step};
use reeve_engine::pages::PageAccessError;

/// Rows surveyed per turn.
const ROWS_PER_TURN: u32 = 1024;

/// Runs one slice of the ledger's work. Returns whether more is left.
pub(super) fn step(housekeeping: &Housekeeping, cx: &mut Context<'_>) -> Result<bool, NodeError> {
    let ledger = cx.storage.ledger();
    // Writers keep to a sweep's pace, so the disk reads of a survey must not delay it.
    let yields_to_sweep = ledger.complete().is_none() && !housekeeping.is_idle();
    if !ledger.is_due() || yields_to_sweep || !cx.can_run() {
        return Ok(false);
    }

    let (store, ledger) = (&mut cx.storage.store, cx.storage.pipeline.ledger_mut());
    let writes = ledger.is_save_due();
    let step = ledger.step(store, &mut Budget::new(ROWS_PER_TURN));
    if writes {
        store.publish();
    }

    match step {
        Ok(Step::Done(()) | Step::Refused(_)) => return Ok(false),
        // A save that finds no space is skipped.
        Ok(Step::Yield) | Err(PageAccessError::NoSpace(_)) => cx.turn.work_left = true,
        Err(PageAccessError::NeedPages(faults)) => cx.wait_for(faults),
        Err(error) => return Err(NodeError::from_page_error(error)),
    }
    Ok(true)
}
