//! The LeaseKeepAlive stream, and forwarding of lease requests to the leader.
//!
//! A renewal takes a round trip to a quorum, and clients renew all their leases through one stream. So the requests that have
//! arrived are renewed as one batch, and several batches are in flight at once. Responses keep the order of the requests.

use super::errors;
use super::failover::unless_left_behind;
use super::require_leader::check_leader;
use crate::metrics::{Count, count};
use crate::protocols::grpc::{
    RequestContext, RequestStream, ResponseSink, Status, decode_streamed,
};
use crate::replica::failure::Failure;
use crate::replica::sequencer::{LeaseQuery, Reply, SequencerHandle};
use crate::runtime::planted::{Bug, is_planted};
use crate::runtime::reactor::{self, Task, yield_if_needed};
use prost::Message;
use reeve_api::etcdserverpb as pb;
use reeve_engine::auth::Need;
use reeve_engine::command::Interval;
use reeve_engine::mvcc::State;
use reeve_node::{AuthStamp, LeaseRequest, LeaseResponse};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll, ready};

/// The maximum number of renewals in one batch.
const MAX_BATCH: usize = 1024;

/// The maximum number of batches in flight per stream. Further requests are held back by flow control.
const MAX_BATCHES: usize = 4;

/// The responses to a batch, up to its first failure.
#[derive(Default)]
struct RenewedBatch {
    header: Option<pb::ResponseHeader>,
    /// Lease id and TTL.
    leases: Vec<(i64, i64)>,
    /// Ends the stream after these responses.
    failure: Option<Status>,
}

impl RenewedBatch {
    fn new(
        header: pb::ResponseHeader,
        ids: Vec<i64>,
        responses: Vec<LeaseResponse>,
    ) -> Result<Self, Status> {
        let mut leases = Vec::with_capacity(ids.len());
        for (id, response) in ids.into_iter().zip(responses) {
            let LeaseResponse::KeptAlive(ttl) = response else {
                let text = format!("unexpected response to a keepalive: {response:?}");
                return Err(Status::internal(text));
            };
            count(Count::LeasesRenewed, u64::from(ttl > 0));
            leases.push((id, ttl));
        }
        Ok(RenewedBatch {
            header: Some(header),
            leases,
            failure: None,
        })
    }
}

struct Stream {
    handle: Rc<SequencerHandle>,
    context: RequestContext,
    requests: RequestStream,
    sink: ResponseSink,
    in_flight: VecDeque<Task<RenewedBatch>>,
    /// The outcome of the request stream, once it has ended.
    end: Option<Result<(), Status>>,
}

/// Serves one stream. A shutdown ends it once the renewals in flight have their responses.
pub(super) async fn keep_alive(
    handle: Rc<SequencerHandle>,
    context: RequestContext,
    requests: RequestStream,
    sink: ResponseSink,
) -> Result<(), Status> {
    check_leader(&handle, &context)?;
    let mut stream = Stream {
        handle: Rc::clone(&handle),
        context,
        requests,
        sink,
        in_flight: VecDeque::new(),
        end: None,
    };
    let mut shutdown = pin!(handle.until_shutdown());

    while let Some(renewed) = poll_fn(|cx| stream.poll_renewed(shutdown.as_mut(), cx)).await {
        let header = renewed.header;
        let client = &stream.context.connection.load;
        client.record_renewals(&renewed.leases);
        for (id, ttl) in renewed.leases {
            let response = pb::LeaseKeepAliveResponse { header, id, ttl };
            // Pushing without waiting is bounded, because no new batch is read while the sink is full.
            if stream.sink.push(response.encode_to_vec().into()).is_err() {
                return Ok(());
            }
        }
        if let Some(status) = renewed.failure {
            return Err(status);
        }
        yield_if_needed().await;
    }
    stream.end.unwrap_or(Ok(()))
}

impl Stream {
    /// Starts batches while there is capacity, and returns the result of the oldest batch when it is done. Returns `None` after the
    /// last batch.
    fn poll_renewed(
        &mut self,
        shutdown: Pin<&mut impl Future<Output = ()>>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<RenewedBatch>> {
        while self.end.is_none() && self.in_flight.len() < MAX_BATCHES {
            if is_planted(Bug::KeepAliveOneAtATime) && !self.in_flight.is_empty() {
                break;
            }
            let ids = self.read_batch(cx);
            if ids.is_empty() {
                break;
            }
            let batch = renew(Rc::clone(&self.handle), self.context.clone(), ids);
            self.in_flight.push_back(reactor::spawn(batch));
        }
        if self.end.is_none() && shutdown.poll(cx).is_ready() {
            self.end = Some(Err(errors::stopped()));
        }

        match self.in_flight.front_mut() {
            Some(oldest) => {
                let renewed = ready!(Pin::new(oldest).poll(cx));
                self.in_flight.pop_front();
                Poll::Ready(Some(renewed))
            }
            None if self.end.is_some() => Poll::Ready(None),
            None => Poll::Pending,
        }
    }

    /// Reads the lease IDs of the requests that have arrived. Reads none while the client is not reading its responses.
    fn read_batch(&mut self, cx: &mut Context<'_>) -> Vec<i64> {
        let mut ids = Vec::new();
        match self.sink.poll_ready(cx) {
            Poll::Ready(Ok(())) => {}
            Poll::Ready(Err(_)) => self.end = Some(Ok(())),
            Poll::Pending => return ids,
        }
        while self.end.is_none()
            && ids.len() < MAX_BATCH
            && (ids.is_empty() || !is_planted(Bug::KeepAliveOneAtATime))
            && let Poll::Ready(message) = self.requests.poll_next(cx)
        {
            let decode =
                |bytes| decode_streamed::<pb::LeaseKeepAliveRequest>("lease-keepalive", bytes);
            match message.and_then(|message| message.map(decode).transpose()) {
                Ok(Some(request)) => ids.push(request.id),
                Ok(None) => self.end = Some(Ok(())),
                Err(status) => self.end = Some(Err(status)),
            }
        }
        ids
    }
}

async fn renew(
    handle: Rc<SequencerHandle>,
    context: RequestContext,
    ids: Vec<i64>,
) -> RenewedBatch {
    let outcome = unless_left_behind(&handle, try_renew(&handle, &context, ids)).await;
    outcome.unwrap_or_else(|status| RenewedBatch {
        failure: Some(status),
        ..RenewedBatch::default()
    })
}

async fn try_renew(
    handle: &SequencerHandle,
    context: &RequestContext,
    mut ids: Vec<i64>,
) -> Result<RenewedBatch, Status> {
    if is_planted(Bug::KeepAliveNotForwarded) {
        let responses = vec![LeaseResponse::KeptAlive(1); ids.len()];
        return RenewedBatch::new(header(handle).await?, ids, responses);
    }
    let renewals = |ids: &[i64]| ids.iter().copied().map(LeaseRequest::KeepAlive).collect();

    // Without the root role, the permission depends on the keys of the leases, which a stamp does not cover.
    if let Some(stamp) = handle.stamp(context, &[Need::Root]).await {
        // The header is built before the renewal, as in etcd.
        let header = header(handle).await?;
        if let Some(responses) = query_with_stamp(handle, renewals(&ids), stamp).await? {
            return RenewedBatch::new(header, ids, responses);
        }
    }

    let refused = authorize(handle, context, &ids).await?;
    let header = header(handle).await?;
    let (allowed, failure) = refused.unzip();
    ids.truncate(allowed.unwrap_or(ids.len()));
    let responses = if ids.is_empty() {
        Vec::new()
    } else {
        query_leader(handle, renewals(&ids)).await?
    };
    Ok(RenewedBatch {
        failure,
        ..RenewedBatch::new(header, ids, responses)?
    })
}

/// Authorizes renewals against the cluster's current auth state. Returns the position of the first lease that the caller may not
/// renew, and the reason.
async fn authorize(
    handle: &SequencerHandle,
    context: &RequestContext,
    ids: &[i64],
) -> Result<Option<(usize, Status)>, Status> {
    handle.confirm_auth_state().await.map_err(leader_error)?;
    // The stream may have been admitted before this member had enabled auth.
    handle.wait_for_stream_token(context).await?;
    handle.require_existing_user(context, &[]).await?;
    if is_certainly_allowed(handle, context, ids).await {
        return Ok(None);
    }

    // Whether to refuse depends on the current keys of the leases.
    handle.linearizable().await.map_err(leader_error)?;
    Ok(first_refused(handle, context, ids).await)
}

/// Whether the caller may renew all the leases, whatever the effect of the entries that this member has yet to apply. This spares a
/// renewal the wait for those entries. The auth state must have been confirmed.
async fn is_certainly_allowed(
    handle: &SequencerHandle,
    context: &RequestContext,
    ids: &[i64],
) -> bool {
    if !handle.published.auth().enabled {
        return true;
    }
    // Check the pending keys first. Any that are applied meanwhile are then among the attached keys.
    if !handle.published.reads_are_linearizable() {
        let query = LeaseQuery::PendingKeys(ids.to_vec());
        let Ok(Reply::PendingKeys(Some(keys))) = handle.query_leases(query).await else {
            return false;
        };
        let needs = keys.iter().map(|key| Need::Write(Interval::Key(key)));
        let needs: Vec<_> = needs.collect();
        if handle.require(context, &needs).await.is_err() {
            return false;
        }
    }
    first_refused(handle, context, ids).await.is_none()
}

/// The position of the first lease that the caller may not renew, and the reason.
async fn first_refused(
    handle: &SequencerHandle,
    context: &RequestContext,
    ids: &[i64],
) -> Option<(usize, Status)> {
    if !handle.published.auth().enabled {
        return None;
    }
    for (index, id) in ids.iter().enumerate() {
        if let Err(status) = handle.require(context, &[Need::WriteLease(*id)]).await {
            return Some((index, status));
        }
        yield_if_needed().await;
    }
    None
}

/// The header of a response that concerns only leases.
pub(super) async fn header(handle: &SequencerHandle) -> Result<pb::ResponseHeader, Status> {
    let state = handle.read(|reader| State::load(&reader.view())).await?;
    Ok(handle.header(state.revision))
}

/// Sends a non-empty list of requests to the leader. The responses are in request order.
pub(super) async fn query_leader(
    handle: &SequencerHandle,
    requests: Vec<LeaseRequest>,
) -> Result<Vec<LeaseResponse>, Status> {
    let query = LeaseQuery::Leader(requests, None);
    responses_of(handle.query_leases(query).await)
}

/// Like [`query_leader`], but returns `None` if the leader does not accept the stamp.
pub(super) async fn query_with_stamp(
    handle: &SequencerHandle,
    requests: Vec<LeaseRequest>,
    stamp: AuthStamp,
) -> Result<Option<Vec<LeaseResponse>>, Status> {
    let query = LeaseQuery::Leader(requests, Some(stamp));
    match handle.query_leases(query).await {
        Err(Failure::StampRefused) => Ok(None),
        reply => responses_of(reply).map(Some),
    }
}

fn responses_of(reply: Result<Reply, Failure>) -> Result<Vec<LeaseResponse>, Status> {
    match reply.map_err(leader_error)? {
        Reply::Lease(responses) => Ok(responses),
        other => Err(Status::internal(format!(
            "unexpected response to a lease request: {other:?}"
        ))),
    }
}

/// etcd's error for a lease request that got no response from the leader.
pub(super) fn leader_error(failure: Failure) -> Status {
    match failure {
        Failure::Blocked => errors::no_leader(),
        Failure::TimedOut | Failure::LeaderFailed | Failure::ConnectionLost => errors::timed_out(),
        failure => failure.into(),
    }
}
