//! The Watch service.

mod catch_up;
#[cfg(test)]
mod cold_test;
mod deliveries;
mod hub;
mod index;
mod internal;
mod lagging;
mod numbered;
mod outbox;
mod previous;
mod response;
mod retained;
mod revocation;
mod send_timer;
mod streamed;
mod wait_budget;
mod watcher;

pub(crate) use hub::Hub;
pub(super) use hub::{WatcherState, report_read};
pub(crate) use index::WatchedKeys;
pub(crate) use internal::InternalWatch;

#[cfg(test)]
pub(super) use hub::hub_test::{cold_store, handle as test_handle};

use super::failover::end_of_events;
use super::require_leader::{check_leader, with_leader};
use super::watch_guard::WatchGuard;
use crate::protocols::grpc::{
    Code, RequestContext, RequestStream, ResponseSink, Router, Status, decode_streamed,
};
use crate::replica::pager::PagerLane;
use crate::runtime::reactor;
use bytes::Bytes;
use futures_lite::future;
use hub::{Creation, Scratch};
use outbox::{Outbox, Sink};
use prost::Message;
use reeve_api::etcdserverpb::{
    self as pb, watch_create_request::FilterType, watch_methods, watch_request::RequestUnion,
};
use reeve_engine::command::{Interval, Refusal};
use reeve_engine::pages::PageAccessError;
use std::rc::Rc;
use std::time::{Duration, Instant};
use watcher::WatchOptions;

/// How long the delivery task may run before it yields. This one task delivers the events of all writes. Under load it would fall
/// behind with the executor's default time slice, which it would share with all other tasks.
const TIME_SLICE: Duration = Duration::from_millis(3);

/// Registers the service.
pub(crate) fn register(router: &mut Router, hub: &Rc<Hub>) {
    let hub = Rc::clone(hub);
    router.endless(watch_methods::WATCH, move |context, requests, sink| {
        let hub = Rc::clone(&hub);
        async move {
            let (guard_hub, guard_context) = (Rc::clone(&hub), context.clone());
            let guard = WatchGuard::new(hub.handle(), &context).await?;
            let stream = serve(hub, context, &guard, requests, sink);
            with_leader(guard_hub.handle(), &guard_context, stream).await
        }
    });
}

/// Delivers events. Never returns.
pub(crate) async fn run(hub: Rc<Hub>) {
    reactor::with_time_slice(TIME_SLICE, deliver(&hub)).await;
}

async fn deliver(hub: &Rc<Hub>) {
    let mut scratch = Scratch::default();
    loop {
        let mut busy = hub.deliver_live(&mut scratch).await;
        busy |= hub.has_lagging() && catch_up::catch_up(hub, &mut scratch).await;
        busy |= hub.remove_closed();
        let now = Instant::now();
        hub.notify_progress(now);
        hub.check_slow_clients(now);

        if busy {
            reactor::yield_if_needed().await;
        } else if let Some(duration) = hub.max_sleep(now) {
            future::or(hub.wakeup().wait(), reactor::sleep(duration)).await;
        } else {
            // No timer is needed, so an idle server does not wake up.
            hub.wakeup().wait().await;
        }
    }
}

/// Removes the stream from the hub when dropped, so that every way of ending the call is covered.
struct OpenStream {
    hub: Rc<Hub>,
    number: u64,
}

impl Drop for OpenStream {
    fn drop(&mut self) {
        self.hub.close_stream(self.number);
    }
}

async fn serve(
    hub: Rc<Hub>,
    context: RequestContext,
    guard: &Rc<WatchGuard>,
    requests: RequestStream,
    sink: ResponseSink,
) -> Result<(), Status> {
    check_leader(hub.handle(), &context)?;
    let outbox = Outbox::new(sink, guard);
    let stream = OpenStream {
        number: hub.open_stream(Sink::Client(Rc::clone(&outbox))),
        hub,
    };
    stream.hub.set_client(stream.number, &context.connection);
    let _listed = hub::ListedStream::new(&context.connection.load, stream.number);
    // The outbox keeps sending meanwhile, because progress must not overtake the events that are queued there.
    let ended = async {
        let revoked = revocation::until_revoked(&stream.hub, stream.number, guard);
        let status = future::or(end_of_events(stream.hub.handle()), revoked).await;
        stream.hub.send_final_progress(stream.number).await;
        Err(status)
    };
    future::or(exchange(&stream, &outbox, guard, &context, requests), ended).await
}

/// What wakes the task of a stream.
enum StreamEvent {
    Request(Bytes),
    /// The client has closed its side of the stream.
    EndOfRequests,
    FlushNeeded,
}

/// Handles the requests of a stream, and sends its deferred responses.
async fn exchange(
    stream: &OpenStream,
    outbox: &Rc<Outbox>,
    guard: &WatchGuard,
    context: &RequestContext,
    mut requests: RequestStream,
) -> Result<(), Status> {
    let sink = Sink::Client(Rc::clone(outbox));
    // A client that has closed its side of the stream keeps receiving events until it resets the call.
    let mut has_requests = true;
    loop {
        // Apply back-pressure to a client that sends requests without reading the responses.
        outbox.flush().await.map_err(|status| {
            if status.code == Code::Canceled {
                super::errors::watch_canceled()
            } else {
                status
            }
        })?;
        stream.hub.resume(stream.number);

        let request = async {
            if !has_requests {
                return std::future::pending().await;
            }
            let message = requests.next().await?;
            Ok::<_, Status>(message.map_or(StreamEvent::EndOfRequests, StreamEvent::Request))
        };
        let flush_needed = async {
            outbox.needs_flush.wait().await;
            Ok(StreamEvent::FlushNeeded)
        };
        let event = future::or(request, flush_needed).await?;
        match event {
            StreamEvent::Request(message) => {
                requests.admit(&message).await?;
                handle_message(stream, &sink, guard, context, message).await?
            }
            StreamEvent::EndOfRequests => has_requests = false,
            StreamEvent::FlushNeeded => {}
        }
    }
}

async fn handle_message(
    stream: &OpenStream,
    sink: &Sink,
    guard: &WatchGuard,
    context: &RequestContext,
    message: Bytes,
) -> Result<(), Status> {
    match decode_streamed::<pb::WatchRequest>("watch", message)?.request_union {
        Some(RequestUnion::CreateRequest(request)) => loop {
            let refusal = match guard.authorize(context, requested_keys(&request)).await {
                Ok(refusal) => refusal,
                Err(status) => {
                    stream.hub.send_final_progress(stream.number).await;
                    return Err(status);
                }
            };
            match create(stream, sink, refusal, context, &request) {
                Ok(()) => break,
                Err(error) => stream.hub.handle().resolve(PagerLane::Read, error).await?,
            }
        },
        Some(RequestUnion::CancelRequest(request)) => {
            stream.hub.cancel(stream.number, request.watch_id)
        }
        Some(RequestUnion::ProgressRequest(_)) => stream.hub.request_progress(stream.number).await,
        None => {}
    }
    Ok(())
}

fn requested_keys(request: &pb::WatchCreateRequest) -> Interval<'_> {
    // The empty key stands for the smallest possible key.
    let key = match request.key.as_ref() {
        [] => &[0],
        key => key,
    };
    Interval::new(key, &request.range_end)
}

fn create(
    stream: &OpenStream,
    sink: &Sink,
    refusal: Option<Refusal>,
    context: &RequestContext,
    request: &pb::WatchCreateRequest,
) -> Result<(), PageAccessError> {
    let refuse = |reason: &str| {
        let response = pb::WatchResponse {
            header: Some(stream.hub.header()?),
            watch_id: -1,
            created: true,
            canceled: true,
            cancel_reason: reason.to_owned(),
            ..pb::WatchResponse::default()
        };
        sink.push(response.encode_to_vec());
        Ok(())
    };
    let has = |filter: FilterType| request.filters.contains(&(filter as i32));
    let (no_put, no_delete) = (has(FilterType::Noput), has(FilterType::Nodelete));
    if request.start_revision < 0 {
        return refuse(&super::errors::compacted().message);
    }
    if let Some(refusal) = refusal {
        let Status { code, message } = refusal.into();
        return refuse(&format!("rpc error: code = {code:?} desc = {message}"));
    }
    // Copy the keys, so that the watcher does not keep the whole request in memory.
    let (key, range_end) = (
        Bytes::copy_from_slice(&request.key),
        Bytes::copy_from_slice(&request.range_end),
    );
    let Some(watched) = WatchedKeys::new(key, range_end) else {
        return refuse("mvcc: watcher range is empty");
    };
    let options = WatchOptions {
        prev_kv: request.prev_kv,
        fragment: request.fragment,
        no_put,
        no_delete,
        progress_notify: request.progress_notify,
    };

    let rolled_back_to = revision_after_rollback(&stream.hub, request.start_revision)?;
    let created = stream.hub.create(
        stream.number,
        request.watch_id,
        &watched,
        options,
        request.start_revision,
    )?;
    match created {
        Creation::Created(id) => {
            if let Some(current) = rolled_back_to {
                stream.hub.cancel_as_compacted(stream.number, id, current);
            } else if options.progress_notify {
                stream
                    .hub
                    .notify_on_reads(&context.connection, stream.number, id);
            }
            Ok(())
        }
        Creation::DuplicateId => refuse("mvcc: duplicate watch ID provided on the WatchStream"),
        Creation::TooMany => refuse("etcdserver: too many watchers for the memory limit"),
    }
}

/// The current revision, if a watcher that begins at `start` shows that this member runs on an older copy of its files.
fn revision_after_rollback(hub: &Hub, start: i64) -> Result<Option<i64>, PageAccessError> {
    let published = &hub.handle().published;
    // A member that has been added since may be ahead of this one.
    if !published.rollback.is_suspected(Instant::now()) || !published.activity.all().is_empty() {
        return Ok(None);
    }

    let current = hub.header()?.revision;
    if start <= current + 1 {
        return Ok(None);
    }
    published.rollback.report(start, current);
    Ok(Some(current))
}
