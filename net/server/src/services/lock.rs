//! The Lock service: distributed mutexes.

use super::errors;
use super::errors::unexpected;
use super::queues::{LockElectionContext, Queue, charge_name};
use crate::protocols::grpc::{Code, RequestContext, Router, ServingCharge, Status};
use crate::replica::auth::Proposer;
use crate::runtime::reactor::Priority;
use reeve_api::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse, lock_methods};
use reeve_engine::apply::Applied;
use reeve_engine::command::{Body, DeleteRange};
use std::rc::Rc;

/// Registers the service.
pub(super) fn register(router: &mut Router, queues: &Rc<LockElectionContext>) {
    let for_lock = Rc::clone(queues);
    router.unary_waiting(lock_methods::LOCK, move |context, request, serving| {
        let queues = Rc::clone(&for_lock);
        async move {
            queues
                .serve(&context, lock(&queues, &context, request, serving))
                .await
        }
    });
    let for_unlock = Rc::clone(queues);
    router.unary_message(lock_methods::UNLOCK, move |context, request| {
        let queues = Rc::clone(&for_unlock);
        async move {
            queues
                .serve(&context, unlock(&queues, &context, request))
                .await
        }
    });
}

async fn lock(
    queues: &LockElectionContext,
    context: &RequestContext,
    request: LockRequest,
    serving: ServingCharge,
) -> Result<LockResponse, Status> {
    let _name_charge = charge_name(&request.name)?;
    let lease = queues.lease(context, request.lease).await?;
    let queue = Queue::new(&request.name);
    let mut entry = queues.enter(context, &queue, lease, b"").await?;
    // The Unlock request that ends the wait may need this memory.
    drop((request, serving));
    let Some(revision) = queues.wait(&queue, &mut entry).await? else {
        return Err(Status::new(Code::Unknown, "mutex: session is expired"));
    };
    Ok(LockResponse {
        header: queues.header(revision),
        key: entry.key.clone(),
    })
}

async fn unlock(
    queues: &LockElectionContext,
    context: &RequestContext,
    request: UnlockRequest,
) -> Result<UnlockResponse, Status> {
    if request.key.is_empty() {
        return Err(errors::empty_key());
    }
    let delete = DeleteRange {
        key: &request.key,
        ..DeleteRange::default()
    };
    let body = Body::DeleteRange(delete);
    let proposer = Proposer::Client(context);
    match queues
        .handle
        .propose(proposer, &body, Priority::Client)
        .await
    {
        Ok(Applied::DeleteRange { revision, .. }) => Ok(UnlockResponse {
            header: queues.header(revision),
        }),
        other => Err(unexpected(other)),
    }
}
