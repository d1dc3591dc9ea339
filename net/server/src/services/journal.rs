//! The Journal and Lineage services, which continuous backup and undo use.

use crate::metrics::record_overtaken_backup;
use crate::protocols::grpc::{Code, RequestContext, Router, Status};
use crate::replica::auth::Proposer;
use crate::replica::journal::system_time_ms;
use crate::replica::sequencer::SequencerHandle;
use crate::runtime::reactor::Priority;
use bytes::Bytes;
use reeve_api::etcdserverpb::ResponseHeader;
use reeve_api::journalpb::{
    JournalRequest, JournalResponse, LineageRequest, LineageResponse, RevisionAtRequest,
    RevisionAtResponse, RevisionTimesRequest, RevisionTimesResponse, journal_methods,
    lineage_methods,
};
use reeve_engine::auth::Need;
use reeve_engine::command::{Body, ClusterVersion};
use reeve_engine::mvcc::State;
use reeve_node::CLUSTER_VERSION;
use std::rc::Rc;
use std::time::Instant;

/// The maximum number of revisions in a request for their times.
const MAX_REVISIONS: usize = 1000;

/// Registers the services.
pub(super) fn register(router: &mut Router, handle: &Rc<SequencerHandle>) {
    let read_handle = Rc::clone(handle);
    router.unary_message(journal_methods::READ, move |context, request| {
        read(Rc::clone(&read_handle), context, request)
    });
    let lookup_handle = Rc::clone(handle);
    router.unary_message(journal_methods::REVISION_AT, move |_, request| {
        revision_at(Rc::clone(&lookup_handle), request)
    });
    let times_handle = Rc::clone(handle);
    router.unary_message(journal_methods::REVISION_TIMES, move |context, request| {
        revision_times(Rc::clone(&times_handle), context, request)
    });
    let lineage_handle = Rc::clone(handle);
    router.unary_message(lineage_methods::GET, move |_, _: LineageRequest| {
        lineage(Rc::clone(&lineage_handle))
    });
}

/// Waits until the journal holds every acknowledged write. A partitioned member must not report that nothing has changed.
async fn current_header(handle: &SequencerHandle) -> Result<ResponseHeader, Status> {
    handle.linearizable().await?;
    if handle.published.journal.take_needs_mark() {
        // This changes nothing. If it fails, the member's estimate of the time stays behind until the next write.
        let body = Body::ClusterVersion(ClusterVersion {
            version: CLUSTER_VERSION.as_bytes(),
            format: handle.published.agreed_format(),
            jump_floor: 0,
        });
        let _ = handle
            .propose(Proposer::Member, &body, Priority::System)
            .await;
    }
    let state = handle.read(|reader| State::load(&reader.view())).await?;
    Ok(handle.header(state.revision))
}

async fn read(
    handle: Rc<SequencerHandle>,
    context: RequestContext,
    request: JournalRequest,
) -> Result<JournalResponse, Status> {
    let arrived = Instant::now();
    context.connection.load.is_backup.set(true);
    let header = Some(current_header(&handle).await?);

    if request.gap_after_revision > 0 {
        let state = handle.read(|reader| State::load(&reader.view())).await?;
        if request.gap_after_revision < state.compacted {
            record_overtaken_backup(system_time_ms());
        }
    }

    let response = handle.published.journal.read(&request, arrived);
    // The response has the entries that were applied while the call waited.
    handle.require(&context, &[Need::Root]).await?;
    Ok(JournalResponse { header, ..response })
}

async fn revision_at(
    handle: Rc<SequencerHandle>,
    request: RevisionAtRequest,
) -> Result<RevisionAtResponse, Status> {
    let header = Some(current_header(&handle).await?);
    let response = handle.published.journal.revision_at(request.time_ms);
    Ok(RevisionAtResponse { header, ..response })
}

async fn revision_times(
    handle: Rc<SequencerHandle>,
    context: RequestContext,
    request: RevisionTimesRequest,
) -> Result<RevisionTimesResponse, Status> {
    if request.revisions.len() > MAX_REVISIONS {
        let text = "too many revisions: the limit is 1000";
        return Err(Status::new(Code::InvalidArgument, text));
    }
    let header = Some(current_header(&handle).await?);

    // Only root may list the users.
    let mut users = handle.published.journal.revision_users(&request.revisions);
    if handle.require(&context, &[Need::Root]).await.is_err() {
        let caller = handle.access.identify(&context, &handle.published.auth())?;
        let others = users.iter_mut().filter(|user| **user != caller.user);
        others.for_each(Bytes::clear);
    }

    Ok(RevisionTimesResponse {
        header,
        users,
        times_ms: handle.published.journal.revision_times(&request.revisions),
        cluster_identity: handle.published.journal.cluster_identity(),
    })
}

async fn lineage(handle: Rc<SequencerHandle>) -> Result<LineageResponse, Status> {
    let header = Some(current_header(&handle).await?);
    let lineage = handle.read(|reader| reeve_import::lineage::describe(&reader.view()));
    let lineage = Some(lineage.await?);
    Ok(LineageResponse { header, lineage })
}
