//! The Election service: campaigning for leadership and observing the leader.

mod leaders;

use super::failover::end_of_events;
use super::queues::{LockElectionContext, Queue, charge_name, is_delete};
use super::require_leader::{check_leader, with_leader};
use super::stream_guard::StreamGuard;
use super::watch::{InternalWatch, WatchedKeys};
use crate::protocols::grpc::{
    Code, RequestContext, RequestStream, ResponseSink, Router, ServingCharge, Status, decode,
};
use bytes::Bytes;
use leaders::SharedLeaders;
use reeve_api::mvccpb::KeyValue;
use reeve_api::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest,
    ProclaimResponse, ResignRequest, ResignResponse, election_methods,
};
use reeve_engine::command::{DeleteRange, Operation, Put};
use std::rc::Rc;

/// Registers the service.
pub(super) fn register(router: &mut Router, queues: &Rc<LockElectionContext>) {
    let for_campaign = Rc::clone(queues);
    router.unary_waiting(
        election_methods::CAMPAIGN,
        move |context, request, serving| {
            let queues = Rc::clone(&for_campaign);
            async move {
                queues
                    .serve(&context, campaign(&queues, &context, request, serving))
                    .await
            }
        },
    );
    let for_proclaim = Rc::clone(queues);
    router.unary_message(election_methods::PROCLAIM, move |context, request| {
        let queues = Rc::clone(&for_proclaim);
        async move {
            queues
                .serve(&context, proclaim(&queues, &context, request))
                .await
        }
    });
    let for_leader = Rc::clone(queues);
    router.unary_message(election_methods::LEADER, move |context, request| {
        let queues = Rc::clone(&for_leader);
        async move {
            queues
                .serve(&context, leader(&queues, &context, request))
                .await
        }
    });
    let for_resign = Rc::clone(queues);
    router.unary_message(election_methods::RESIGN, move |context, request| {
        let queues = Rc::clone(&for_resign);
        async move {
            queues
                .serve(&context, resign(&queues, &context, request))
                .await
        }
    });
    let for_observe = Rc::clone(queues);
    let leaders = Rc::<SharedLeaders>::default();
    router.endless(election_methods::OBSERVE, move |context, requests, sink| {
        let (queues, leaders) = (Rc::clone(&for_observe), Rc::clone(&leaders));
        async move {
            let (guard_queues, guard_context) = (Rc::clone(&queues), context.clone());
            let observed = observe(queues, &leaders, context, requests, sink);
            let ended = async { Err(end_of_events(&guard_queues.handle).await) };
            let observed = futures_lite::future::or(observed, ended);
            with_leader(&guard_queues.handle, &guard_context, observed).await
        }
    });
}

fn not_leader() -> Status {
    Status::new(Code::Unknown, "election: not leader")
}

/// Requires the `leader` field, which identifies the client's candidacy.
fn require_leader_key(leader: Option<LeaderKey>) -> Result<LeaderKey, Status> {
    leader.ok_or_else(|| Status::new(Code::Unknown, "\"leader\" field must be provided"))
}

async fn campaign(
    queues: &LockElectionContext,
    context: &RequestContext,
    request: CampaignRequest,
    serving: ServingCharge,
) -> Result<CampaignResponse, Status> {
    let _name_charge = charge_name(&request.name)?;
    let lease = queues.lease(context, request.lease).await?;
    let queue = Queue::new(&request.name);
    let mut entry = queues.enter(context, &queue, lease, &request.value).await?;
    let leader = LeaderKey {
        name: queue.name(),
        key: entry.key.clone(),
        rev: entry.revision,
        lease,
    };
    // If the client is already a candidate, update its value if that has changed.
    let is_other = |value: Bytes| value != request.value;
    if entry.value_before.take().is_some_and(is_other) {
        let announced = put_leader_value(queues, context, &leader, &request.value).await;
        if let Err(status) = announced {
            entry.leave();
            return Err(status);
        }
    }
    // The Resign request that ends the wait may need this memory.
    drop((request, serving));
    if queues.wait(&queue, &mut entry).await?.is_none() {
        return Err(not_leader());
    }
    Ok(CampaignResponse {
        header: queues.header(entry.store_revision),
        leader: Some(leader),
    })
}

/// Writes a new value to the leader's key, and returns the revision of the write.
async fn put_leader_value(
    queues: &LockElectionContext,
    context: &RequestContext,
    leader: &LeaderKey,
    value: &[u8],
) -> Result<i64, Status> {
    let put = Operation::Put(Put {
        key: &leader.key,
        value,
        lease: leader.lease,
        ..Put::default()
    });
    let at = (&leader.key[..], leader.rev);
    match queues.if_created_at(context, at, put).await? {
        (revision, true) => Ok(revision),
        (_, false) => Err(not_leader()),
    }
}

async fn proclaim(
    queues: &LockElectionContext,
    context: &RequestContext,
    request: ProclaimRequest,
) -> Result<ProclaimResponse, Status> {
    let mut leader = require_leader_key(request.leader)?;
    leader.lease = queues.lease(context, leader.lease).await?;
    let revision = put_leader_value(queues, context, &leader, &request.value).await?;
    let header = queues.header(revision);
    Ok(ProclaimResponse { header })
}

async fn resign(
    queues: &LockElectionContext,
    context: &RequestContext,
    request: ResignRequest,
) -> Result<ResignResponse, Status> {
    let leader = require_leader_key(request.leader)?;
    let delete = Operation::DeleteRange(DeleteRange {
        key: &leader.key,
        ..DeleteRange::default()
    });
    let at = (&leader.key[..], leader.rev);
    // Resigning succeeds even if the client is no longer the leader.
    let (revision, _) = queues.if_created_at(context, at, delete).await?;
    let header = queues.header(revision);
    Ok(ResignResponse { header })
}

async fn leader(
    queues: &LockElectionContext,
    context: &RequestContext,
    request: LeaderRequest,
) -> Result<LeaderResponse, Status> {
    let queue = Queue::new(&request.name);
    queues.handle.linearizable().await?;
    let guard =
        StreamGuard::authorized(&queues.handle, context, &[queue.read_permission()]).await?;
    let (revision, leader) = queues.first(&guard, &queue).await?;
    if leader.is_none() {
        return Err(Status::new(Code::Unknown, "election: no leader"));
    }
    Ok(LeaderResponse {
        header: queues.header(revision),
        kv: leader,
    })
}

/// Streams each leader and each value that it proclaims, until the client disconnects or loses its permission.
async fn observe(
    queues: Rc<LockElectionContext>,
    leaders: &SharedLeaders,
    context: RequestContext,
    requests: RequestStream,
    sink: ResponseSink,
) -> Result<(), Status> {
    check_leader(&queues.handle, &context)?;
    let request: LeaderRequest = decode(requests.single().await?)?;
    let _name_charge = charge_name(&request.name)?;
    let queue = Queue::new(&request.name);
    drop(request);

    let needs = [queue.read_permission()];
    queues.handle.linearizable().await?;
    let guard = StreamGuard::authorized(&queues.handle, &context, &needs).await?;
    let observed = async {
        loop {
            observe_leader(&queues, leaders, &guard, &queue, &sink).await?;
            queues.handle.linearizable().await?;
        }
    };
    guard.protect::<()>(&needs, observed).await
}

/// Streams the values of the current or next leader. Returns when the leader must be read again.
async fn observe_leader(
    queues: &LockElectionContext,
    leaders: &SharedLeaders,
    guard: &StreamGuard,
    queue: &Queue,
    sink: &ResponseSink,
) -> Result<(), Status> {
    let needs = [queue.read_permission()];
    let (revision, leader) = match queues.first(guard, queue).await? {
        (revision, Some(leader)) => (revision, leader),
        (revision, None) => match next_candidate(queues, queue, revision).await? {
            Some(leader) => (leader.mod_revision, leader),
            None => return Ok(()),
        },
    };

    let watch = InternalWatch::new(&queues.hub);
    // Copy the key, so that the watcher does not keep a buffer of events in memory.
    let key = WatchedKeys::Key(Bytes::copy_from_slice(&leader.key));
    // Give up this observer's copy of the value before waiting for anything.
    let leader = leaders.encode(leader);
    watch.add(key, revision + 1).await?;
    guard.require(&needs).await?;
    leader.send(queues.header(revision), sink).await?;

    while let Some(response) = watch.next().await? {
        guard.require(&needs).await?;
        let revision = response.header.map_or(0, |header| header.revision);
        for event in response.events {
            if is_delete(&event) {
                return Ok(());
            }
            if let Some(leader) = event.kv {
                let leader = leaders.encode(leader);
                leader.send(queues.header(revision), sink).await?;
            }
        }
    }
    Ok(())
}

/// Waits for the first candidate to appear after `revision`, at which the election had no candidates. Returns `None` if the watch
/// was cancelled and the caller must read again.
async fn next_candidate(
    queues: &LockElectionContext,
    queue: &Queue,
    revision: i64,
) -> Result<Option<KeyValue>, Status> {
    let watch = InternalWatch::new(&queues.hub);
    watch.add(queue.watched(), revision + 1).await?;
    while let Some(response) = watch.next().await? {
        let candidate = response.events.into_iter().find(|event| !is_delete(event));
        if let Some(event) = candidate {
            return Ok(event.kv);
        }
    }
    Ok(None)
}
