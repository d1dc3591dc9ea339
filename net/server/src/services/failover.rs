//! Sends clients to another member, because this one shuts down or is left behind by the cluster.

use super::errors;
use crate::protocols::grpc::Status;
use crate::replica::sequencer::SequencerHandle;
use crate::runtime::reactor;
use futures_lite::future;

/// A stream of events ends once the member has been left behind for this many election timeouts. Not every client resumes a stream,
/// so a short stall must end none.
const LEFT_BEHIND_ELECTIONS: u32 = 3;

/// Waits until a stream of events must end, and returns its error. A client could not tell a member that is left behind from a lack
/// of events.
pub(super) async fn end_of_events(handle: &SequencerHandle) -> Status {
    let shutdown = async {
        handle.until_shutdown().await;
        errors::stopped()
    };
    let left_behind = async {
        loop {
            handle.until_left_behind(true).await;
            reactor::sleep(handle.settings.election * LEFT_BEHIND_ELECTIONS).await;
            if handle.published.stall.is_left_behind() {
                return errors::stalled();
            }
        }
    };
    future::or(shutdown, left_behind).await
}

/// Serves a stream that has no end of its own, until a shutdown ends it.
pub(super) async fn until_shutdown(
    handle: &SequencerHandle,
    stream: impl Future<Output = Result<(), Status>>,
) -> Result<(), Status> {
    let shutdown = async {
        handle.until_shutdown().await;
        Err(errors::stopped())
    };
    future::or(stream, shutdown).await
}

/// Runs a step that a client needs to keep its leases or to reopen a stream. It fails early on a member that is left behind,
/// because a lease could expire within the request timeout.
pub(super) async fn unless_left_behind<T>(
    handle: &SequencerHandle,
    step: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    let left_behind = async {
        loop {
            handle.until_left_behind(true).await;
            // This is longer than two round trips to the leader.
            reactor::sleep(handle.settings.election / 4).await;
            // The member's own checkpoints often free the space of a full disk soon.
            if handle.published.stall.is_left_behind() && !handle.published.is_out_of_space() {
                return Err(errors::stalled());
            }
        }
    };
    future::or(step, left_behind).await
}
