//! The `hasleader` metadata, with which a client requires that the member has a leader.

use super::errors;
use crate::protocols::grpc::{RequestContext, Status};
use crate::replica::sequencer::SequencerHandle;

/// Rejects a call that requires a leader (`hasleader` metadata) while there is none. A planned transfer between ranked members
/// is no outage, so the call then waits for the new leader like any other.
pub(crate) fn check_leader(
    handle: &SequencerHandle,
    context: &RequestContext,
) -> Result<(), Status> {
    let wants_leader = context.metadata().get("hasleader") == Some("true");
    if wants_leader && handle.published.leader() == 0 && !handle.published.expects_new_leader() {
        Err(errors::no_leader())
    } else {
        Ok(())
    }
}

/// Serves a stream. If the client requires a leader (`hasleader` metadata), the stream fails once this member has had no leader for
/// some time.
pub(crate) async fn with_leader(
    handle: &SequencerHandle,
    context: &RequestContext,
    stream: impl Future<Output = Result<(), Status>>,
) -> Result<(), Status> {
    if context.metadata().get("hasleader") != Some("true") {
        return stream.await;
    }
    let leaderless = async {
        handle.leaderless().await;
        Err(errors::no_leader())
    };
    futures_lite::future::or(stream, leaderless).await
}
