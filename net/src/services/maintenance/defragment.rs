//! Defragment: the room of this member's page file that is not needed goes back to the file system, while it serves.

use super::check_leader;
use crate::grpc::{RequestContext, Router, Status};
use crate::metrics::{Level, Time, observe, shift};
use crate::sequencer::Gate;
use reeve_api::etcdserverpb::{self as pb, maintenance_methods};
use std::rc::Rc;
use std::time::Instant;

/// Registers the method.
pub(super) fn register(router: &mut Router, gate: &Rc<Gate>) {
    let gate = Rc::clone(gate);
    router.unary_message(
        maintenance_methods::DEFRAGMENT,
        move |context, _: pb::DefragmentRequest| defragment(Rc::clone(&gate), context),
    );
}

/// Counts a request that has ended, also one whose client has gone.
struct InProgress;

impl Drop for InProgress {
    fn drop(&mut self) {
        shift(Level::Defragmentations, -1);
    }
}

/// Answers when it is done. The answer has no header.
async fn defragment(
    gate: Rc<Gate>,
    context: RequestContext,
) -> Result<pb::DefragmentResponse, Status> {
    check_leader(&gate, &context)?;
    let begun = Instant::now();
    shift(Level::Defragmentations, 1);
    let _in_progress = InProgress;
    gate.defragment().await?;
    observe(Time::Defragmentation, begun.elapsed());
    Ok(pb::DefragmentResponse::default())
}
