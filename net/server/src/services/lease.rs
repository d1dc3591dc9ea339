//! The Lease service.

use super::errors::unexpected;
use super::keep_alive::{header, keep_alive, leader_error, query_leader, query_with_stamp};
use super::require_leader::{check_leader, with_leader};
use super::{encode, errors};
use crate::metrics::{Count, DurationHistogram, count, observe};
use crate::protocols::grpc::{RequestContext, Router, Status, decode};
use crate::replica::pager::PagerLane;
use crate::replica::sequencer::{LeaseQuery, Reply, SequencerHandle};
use crate::runtime::reactor::{Priority, yield_if_needed};
use bytes::Bytes;
use prost::Message;
use reeve_api::etcdserverpb as pb;
use reeve_api::etcdserverpb::lease_methods;
use reeve_engine::apply::Applied;
use reeve_engine::auth::Need;
use reeve_engine::command::{Body, LeaseGrant, LeaseRevoke};
use reeve_engine::lease::{LeaseKeysTask, MAX_TTL, clamp_ttl};
use reeve_engine::mvcc::{Budget, Step};
use reeve_node::{LeaseRequest, LeaseResponse};
use reeve_random::SplitMix64;
use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

/// The number of attached keys that are listed per slice (one bounded step, after which the task may yield).
const KEYS_PER_SLICE: u32 = 512;

/// Registers the service.
pub(crate) fn register(router: &mut Router, handle: &Rc<SequencerHandle>, ids: &Rc<LeaseIds>) {
    let ids = Rc::clone(ids);
    let grant_handle = Rc::clone(handle);
    router.unary(lease_methods::LEASE_GRANT, move |context, message| {
        grant(Rc::clone(&grant_handle), Rc::clone(&ids), context, message)
    });
    let revoke_handle = Rc::clone(handle);
    router.unary(lease_methods::LEASE_REVOKE, move |context, message| {
        revoke(Rc::clone(&revoke_handle), context, message)
    });
    let keep_alive_handle = Rc::clone(handle);
    router.endless(
        lease_methods::LEASE_KEEP_ALIVE,
        move |context, requests, sink| {
            let handle = Rc::clone(&keep_alive_handle);
            async move {
                let (guard_handle, guard_context) = (Rc::clone(&handle), context.clone());
                with_leader(
                    &guard_handle,
                    &guard_context,
                    keep_alive(handle, context, requests, sink),
                )
                .await
            }
        },
    );
    let ttl_handle = Rc::clone(handle);
    router.unary_message(
        lease_methods::LEASE_TIME_TO_LIVE,
        move |context, request| time_to_live(Rc::clone(&ttl_handle), context, request),
    );
    let list_handle = Rc::clone(handle);
    router.unary_message(
        lease_methods::LEASE_LEASES,
        move |context, _: pb::LeaseLeasesRequest| leases(Rc::clone(&list_handle), context),
    );
}

/// Generates lease IDs for clients that do not choose their own.
pub(crate) struct LeaseIds {
    rng: RefCell<SplitMix64>,
}

impl LeaseIds {
    /// Creates a generator from a random seed.
    pub(crate) fn new(seed: u64) -> Self {
        LeaseIds {
            rng: RefCell::new(SplitMix64::new(seed)),
        }
    }

    /// A random positive ID.
    pub(super) fn next(&self) -> i64 {
        loop {
            let id = (self.rng.borrow_mut().draw() >> 1).cast_signed();
            if id != 0 {
                return id;
            }
        }
    }
}

async fn grant(
    handle: Rc<SequencerHandle>,
    ids: Rc<LeaseIds>,
    context: RequestContext,
    message: Bytes,
) -> Result<Bytes, Status> {
    check_leader(&handle, &context)?;
    let request: pb::LeaseGrantRequest = decode(message)?;
    if request.ttl > MAX_TTL {
        return Err(errors::lease_ttl_too_large());
    }
    let id = if request.id == 0 {
        ids.next()
    } else {
        request.id
    };
    let response = grant_lease(&handle, &context, id, request.ttl).await?;
    Ok(response.encode_to_vec().into())
}

/// Grants a lease with this id.
pub(super) async fn grant_lease(
    handle: &SequencerHandle,
    context: &RequestContext,
    id: i64,
    ttl: i64,
) -> Result<pb::LeaseGrantResponse, Status> {
    let ttl = clamp_ttl(ttl, handle.settings.minimum_lease_ttl);
    let body = Body::LeaseGrant(LeaseGrant { id, ttl });
    let proposed = handle.authorize_and_propose(context, &[], &body, Priority::Client);
    match proposed.await? {
        Ok(Applied::LeaseGranted { revision, id, ttl }) => {
            count(Count::LeasesGranted, 1);
            // Cap the TTL so that a few very long leases cannot overflow the histogram's sum.
            let capped_ttl = ttl.unsigned_abs().min(1 << 30);
            observe(DurationHistogram::LeaseTtl, Duration::from_secs(capped_ttl));
            Ok(pb::LeaseGrantResponse {
                header: Some(handle.header(revision)),
                id,
                ttl,
                ..pb::LeaseGrantResponse::default()
            })
        }
        other => Err(unexpected(other)),
    }
}

async fn revoke(
    handle: Rc<SequencerHandle>,
    context: RequestContext,
    message: Bytes,
) -> Result<Bytes, Status> {
    check_leader(&handle, &context)?;
    let request: pb::LeaseRevokeRequest = decode(message)?;
    let body = Body::LeaseRevoke(LeaseRevoke {
        id: request.id,
        expired_in_term: 0,
    });
    // Applying checks the permissions on the lease's keys, but lets any caller revoke a lease without keys.
    let proposed = handle.authorize_and_propose(&context, &[], &body, Priority::Client);
    match proposed.await? {
        Ok(Applied::LeaseRevoked { revision, .. }) => {
            Ok(encode::header_only(&handle.header(revision)))
        }
        other => Err(unexpected(other)),
    }
}

async fn time_to_live(
    handle: Rc<SequencerHandle>,
    context: RequestContext,
    request: pb::LeaseTimeToLiveRequest,
) -> Result<pb::LeaseTimeToLiveResponse, Status> {
    check_leader(&handle, &context)?;
    let responses = query_time_to_live(&handle, &context, request.id).await?;
    let [LeaseResponse::TimeToLive(times)] = responses[..] else {
        return Err(Status::internal(format!(
            "unexpected response to a TTL request: {responses:?}"
        )));
    };
    let header = Some(header(&handle).await?);
    let mut response = pb::LeaseTimeToLiveResponse {
        header,
        id: request.id,
        ..Default::default()
    };
    let Some((granted, remaining)) = times else {
        response.ttl = -1;
        return Ok(response);
    };
    (response.granted_ttl, response.ttl) = (granted, remaining);
    if request.keys {
        // The keys are read locally, so first catch up with the leader.
        handle.linearizable().await?;
        response.keys = attached_keys(&handle, &context, request.id).await?;
    }
    Ok(response)
}

async fn query_time_to_live(
    handle: &SequencerHandle,
    context: &RequestContext,
    id: i64,
) -> Result<Vec<LeaseResponse>, Status> {
    let requests = || vec![LeaseRequest::TimeToLive(id)];
    if let Some(stamp) = handle.stamp(context, &[]).await
        && let Some(responses) = query_with_stamp(handle, requests(), stamp).await?
    {
        return Ok(responses);
    }

    handle.confirm_caller(context).await.map_err(leader_error)?;
    handle.require_existing_user(context, &[]).await?;
    query_leader(handle, requests()).await
}

async fn attached_keys(
    handle: &SequencerHandle,
    context: &RequestContext,
    id: i64,
) -> Result<Vec<Bytes>, Status> {
    let mut keys = Vec::new();
    let mut task = LeaseKeysTask::new(id);
    loop {
        let store = handle.store();
        let needs = [Need::ReadLease(id)];
        let step = handle
            .access
            .with_permission(&store.view(), context, &needs, |view| {
                task.step(view, &mut Budget::new(KEYS_PER_SLICE), &mut |key| {
                    keys.push(Bytes::copy_from_slice(key));
                })
            });
        match step {
            Ok(Step::Done(_)) => return Ok(keys),
            Ok(Step::Refused(refusal)) => return Err(refusal.into()),
            Ok(Step::Yield) => yield_if_needed().await,
            Err(error) => store.resolve(error).await?,
        }
    }
}

async fn leases(
    handle: Rc<SequencerHandle>,
    context: RequestContext,
) -> Result<pb::LeaseLeasesResponse, Status> {
    check_leader(&handle, &context)?;
    let ids = match handle.query_leases(LeaseQuery::List).await? {
        Reply::Leases(ids) => ids,
        other => {
            return Err(Status::internal(format!(
                "unexpected response to a lease list request: {other:?}"
            )));
        }
    };
    let needs: Vec<Need<'_>> = ids.iter().map(|id| Need::ReadLease(*id)).collect();
    handle.require_in(PagerLane::Read, &context, &needs).await?;
    let leases = ids.into_iter().map(|id| pb::LeaseStatus { id }).collect();
    Ok(pb::LeaseLeasesResponse {
        header: Some(header(&handle).await?),
        leases,
    })
}
