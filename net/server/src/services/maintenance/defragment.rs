//! The Defragment RPC: returns the unused space of this member's page file to the file system, while the member keeps serving.

use super::check_leader;
use crate::metrics::{DurationHistogram, Gauge, adjust_gauge, observe};
use crate::protocols::grpc::{RequestContext, Router, Status};
use crate::replica::sequencer::SequencerHandle;
use reeve_api::etcdserverpb::{self as pb, maintenance_methods};
use std::rc::Rc;
use std::time::Instant;

/// Registers the method.
pub(super) fn register(router: &mut Router, handle: &Rc<SequencerHandle>) {
    let handle = Rc::clone(handle);
    router.unary_message(
        maintenance_methods::DEFRAGMENT,
        move |context, _: pb::DefragmentRequest| defragment(Rc::clone(&handle), context),
    );
}

/// Decrements the gauge of running defragmentations when dropped, so that cancelled requests are covered too.
struct InProgress;

impl Drop for InProgress {
    fn drop(&mut self) {
        adjust_gauge(Gauge::Defragmentations, -1);
    }
}

/// Responds when the defragmentation is complete. The response has no header.
async fn defragment(
    handle: Rc<SequencerHandle>,
    context: RequestContext,
) -> Result<pb::DefragmentResponse, Status> {
    check_leader(&handle, &context)?;
    let started_at = Instant::now();
    adjust_gauge(Gauge::Defragmentations, 1);
    let _in_progress = InProgress;
    handle.defragment().await?;
    observe(DurationHistogram::Defragmentation, started_at.elapsed());
    Ok(pb::DefragmentResponse::default())
}
