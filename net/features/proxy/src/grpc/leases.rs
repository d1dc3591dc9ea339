//! Coalesces lease keep-alives. Clients with the same credentials share one upstream stream, and one renewal serves all requests
//! that were waiting for that lease when it was sent.

use super::keys::read;
use crate::upstream::{Call, Cluster, Identity, Message};
use prost::Message as _;
use reeve_api::etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse, lease_methods};
use std::collections::HashMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, Interval, interval, sleep, sleep_until, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::MetadataMap;
use tonic::{Code, Status, Streaming};

/// The maximum renewals in flight per client stream, equal to a member's limit.
const MAX_IN_FLIGHT: usize = 4096;

/// An unused upstream stream is closed after this time.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// The proxy fails over if a member sends no response for this long. The timeout is short, so that leases do not expire meanwhile.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Delay between attempts.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// After this many failed attempts, the clients receive the error.
const MAX_ATTEMPTS: u32 = 30;

/// While a member is silent, the proxy checks this often whether a client has given up on its renewal.
const ABANDONMENT_INTERVAL: Duration = Duration::from_millis(500);

/// A reserved slot in a client's response queue, so that a slow client cannot block the others.
struct ResponseSlot {
    permit: mpsc::OwnedPermit<Result<Message, Status>>,
    queue: mpsc::Sender<Result<Message, Status>>,
}

impl ResponseSlot {
    /// Returns `None` if the client has disconnected.
    async fn reserve(queue: mpsc::Sender<Result<Message, Status>>) -> Option<Self> {
        let permit = queue.clone().reserve_owned().await.ok()?;
        Some(ResponseSlot { permit, queue })
    }

    fn is_awaited(&self) -> bool {
        !self.queue.is_closed()
    }
}

/// The requests for one lease that have no response yet.
#[derive(Default)]
struct Waiters {
    sent: Vec<ResponseSlot>,
    /// These need the next renewal, because their clients count the TTL from a time after the one in flight was sent.
    later: Vec<ResponseSlot>,
}

impl Waiters {
    /// Returns whether a renewal is to be sent now.
    fn add(&mut self, slot: ResponseSlot) -> bool {
        let is_first = self.sent.is_empty();
        let slots = if is_first {
            &mut self.sent
        } else {
            &mut self.later
        };
        slots.push(slot);
        is_first
    }

    /// Completes the renewal in flight. Returns whether another one is to be sent.
    fn respond(&mut self, response: &Message) -> bool {
        for slot in self.sent.drain(..) {
            slot.permit.send(Ok(response.clone()));
        }
        self.prepare_renewal()
    }

    /// Lets the next renewal serve all clients that still wait. Returns whether there are any.
    fn prepare_renewal(&mut self) -> bool {
        self.sent.append(&mut self.later);
        self.sent.retain(ResponseSlot::is_awaited);
        !self.sent.is_empty()
    }

    fn fail(self, status: &Status) {
        for slot in self.sent.into_iter().chain(self.later) {
            slot.permit.send(Err(status.clone()));
        }
    }

    fn is_abandoned(&self) -> bool {
        !(self.sent.iter().chain(&self.later)).any(ResponseSlot::is_awaited)
    }
}

/// Resolves once the member is silent and no client waits for one of the renewals. Their stream must then end, or the member would
/// serve that renewal however late.
async fn abandonment(pending: &HashMap<i64, Waiters>, checks: &mut Interval, heard_at: Instant) {
    loop {
        checks.tick().await;
        let is_silent = heard_at.elapsed() >= ABANDONMENT_INTERVAL;
        if is_silent && pending.values().any(Waiters::is_abandoned) {
            return;
        }
    }
}

fn not_responding() -> Status {
    Status::unavailable("the server is not responding")
}

/// Pending renewals: the lease ID and the slot for the response.
type Requests = mpsc::Receiver<(i64, ResponseSlot)>;

/// The upstream keep-alive streams, one per client identity.
pub(super) struct Renewals {
    cluster: Arc<Cluster>,
    streams: Mutex<HashMap<Identity, mpsc::Sender<(i64, ResponseSlot)>>>,
}

impl Renewals {
    pub(super) fn new(cluster: Arc<Cluster>) -> Self {
        Renewals {
            cluster,
            streams: Mutex::default(),
        }
    }

    /// Serves a client's keep-alive stream.
    pub(super) fn serve(
        self: Arc<Self>,
        metadata: MetadataMap,
        mut requests: Streaming<Message>,
    ) -> ReceiverStream<Result<Message, Status>> {
        let (responses, receiver) = mpsc::channel(MAX_IN_FLIGHT);
        tokio::spawn(async move {
            let read_requests = async {
                while let Some(message) = requests.message().await? {
                    let request: LeaseKeepAliveRequest = read(message.into_bytes())?;
                    let Some(slot) = ResponseSlot::reserve(responses.clone()).await else {
                        break;
                    };
                    self.renew(&metadata, request.id, slot).await;
                }
                Ok(())
            };
            let outcome: Result<(), Status> = tokio::select! {
                outcome = read_requests => outcome,
                () = responses.closed() => Ok(()),
            };
            if let Err(status) = outcome {
                let _ = responses.send(Err(status)).await;
            }
        });
        ReceiverStream::new(receiver)
    }

    /// Renews the proxy's own lease. Returns its TTL in seconds, or 0 if it has expired.
    pub(super) async fn renew_once(self: &Arc<Self>, lease: i64) -> Result<i64, Status> {
        let (responses, mut receiver) = mpsc::channel(1);
        let shutting_down = || Status::unavailable("the proxy is shutting down");
        let slot = ResponseSlot::reserve(responses)
            .await
            .ok_or_else(shutting_down)?;
        self.renew(&MetadataMap::new(), lease, slot).await;
        let response = receiver.recv().await.ok_or_else(shutting_down)??;
        let response = LeaseKeepAliveResponse::decode(response.into_bytes());
        response
            .map(|response| response.ttl)
            .map_err(|error| Status::internal(error.to_string()))
    }

    async fn renew(self: &Arc<Self>, metadata: &MetadataMap, lease: i64, slot: ResponseSlot) {
        let identity = Identity::of(metadata);
        let mut renewal = (lease, slot);
        loop {
            let stream = {
                let mut streams = self.streams.lock().unwrap_or_else(PoisonError::into_inner);
                let stream = streams.entry(identity.clone()).or_insert_with(|| {
                    let (sender, receiver) = mpsc::channel(MAX_IN_FLIGHT);
                    let call =
                        Call::new(lease_methods::LEASE_KEEP_ALIVE, metadata).without_deadline();
                    tokio::spawn(Arc::clone(self).boxed(identity.clone(), call, receiver));
                    sender
                });
                stream.clone()
            };
            match stream.send(renewal).await {
                Ok(()) => return,
                // The stream has just been closed for being idle.
                Err(mpsc::error::SendError(unsent)) => renewal = unsent,
            }
            self.remove_closed(&identity);
        }
    }

    /// Removes a stream that has closed.
    fn remove_closed(&self, identity: &Identity) {
        let mut streams = self.streams.lock().unwrap_or_else(PoisonError::into_inner);
        if streams.get(identity).is_some_and(mpsc::Sender::is_closed) {
            streams.remove(identity);
        }
    }

    /// Boxes the future, because the compiler cannot infer `Send` for a recursive async function.
    fn boxed(
        self: Arc<Self>,
        identity: Identity,
        call: Call,
        renewals: Requests,
    ) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        Box::pin(self.run(identity, call, renewals))
    }

    /// Maintains an upstream stream as long as it is in use.
    async fn run(self: Arc<Self>, identity: Identity, call: Call, mut renewals: Requests) {
        let mut slots_by_lease = HashMap::<i64, Waiters>::new();
        let mut attempts = 0;
        loop {
            slots_by_lease.retain(|_, waiters| waiters.prepare_renewal());
            if slots_by_lease.is_empty() {
                let Ok(Some((lease, slot))) = timeout(IDLE_TIMEOUT, renewals.recv()).await else {
                    break;
                };
                slots_by_lease.entry(lease).or_default().later.push(slot);
                continue;
            }
            match self
                .exchange(&call, &mut renewals, &mut slots_by_lease)
                .await
            {
                EndReason::Idle => break,
                EndReason::Failed(status, has_responded) => {
                    attempts = if has_responded { 1 } else { attempts + 1 };
                    let retryable = [Code::Unavailable, Code::Cancelled, Code::Unknown];
                    let is_final = !retryable.contains(&status.code());
                    if is_final || attempts >= MAX_ATTEMPTS {
                        slots_by_lease
                            .drain()
                            .for_each(|(_, waiters)| waiters.fail(&status));
                        attempts = 0;
                    }
                    sleep(RETRY_DELAY).await;
                }
            }
        }
        renewals.close();
        self.remove_closed(&identity);
        // Requests that arrived while this stream was closing are sent on a new stream.
        while let Some((lease, slot)) = renewals.recv().await {
            self.renew(&call.metadata, lease, slot).await;
        }
    }

    /// Uses one upstream stream until it fails or becomes idle.
    async fn exchange(
        &self,
        call: &Call,
        renewals: &mut Requests,
        slots_by_lease: &mut HashMap<i64, Waiters>,
    ) -> EndReason {
        let (requests, receiver) = mpsc::unbounded_channel();
        // This channel is unbounded, but each request holds a response slot, and those are limited.
        let send_renewal = |lease| {
            let request = LeaseKeepAliveRequest { id: lease };
            let _ = requests.send(Message::encode(&request));
        };
        slots_by_lease.keys().copied().for_each(send_renewal);
        let request_stream = tokio_stream::wrappers::UnboundedReceiverStream::new(receiver);
        let mut checks = interval(ABANDONMENT_INTERVAL);
        let opened = tokio::select! {
            opened = self.cluster.stream(call, request_stream) => opened,
            () = abandonment(slots_by_lease, &mut checks, Instant::now()) => Err(not_responding()),
        };
        let (member, mut responses) = match opened {
            Ok(opened) => opened,
            Err(status) => return EndReason::Failed(status, false),
        };
        let (mut has_responded, mut last_response) = (false, Instant::now());
        let end_with_error = |status: Status, has_responded| {
            self.cluster.record_failure(&member, &status);
            EndReason::Failed(Status::new(status.code(), status.message()), has_responded)
        };
        loop {
            let max_wait = if slots_by_lease.is_empty() {
                IDLE_TIMEOUT
            } else {
                RESPONSE_TIMEOUT
            };
            tokio::select! {
                response = responses.message() => {
                    let end_of_stream_error = || Status::unavailable("the server ended the stream");
                    let response = match response.and_then(|response| response.ok_or_else(end_of_stream_error)) {
                        Ok(response) => response,
                        Err(status) => return end_with_error(status, has_responded),
                    };
                    (has_responded, last_response) = (true, Instant::now());
                    let read = LeaseKeepAliveResponse::decode(response.clone().into_bytes());
                    let lease = read.unwrap_or_default().id;
                    let mut waiters = slots_by_lease.remove(&lease).unwrap_or_default();
                    if waiters.respond(&response) {
                        send_renewal(lease);
                        slots_by_lease.insert(lease, waiters);
                    }
                }
                next = renewals.recv() => match next {
                    Some((_, slot)) if !slot.is_awaited() => {}
                    Some((lease, slot)) => {
                        if slots_by_lease.is_empty() {
                            last_response = Instant::now();
                        }
                        if slots_by_lease.entry(lease).or_default().add(slot) {
                            send_renewal(lease);
                        }
                    }
                    None => return EndReason::Idle,
                },
                () = abandonment(slots_by_lease, &mut checks, last_response), if !slots_by_lease.is_empty() => {
                    return end_with_error(not_responding(), has_responded);
                }
                () = sleep_until(last_response + max_wait) => {
                    if slots_by_lease.is_empty() {
                        return EndReason::Idle;
                    }
                    return end_with_error(not_responding(), has_responded);
                }
            }
        }
    }
}

/// Why an upstream stream ended.
enum EndReason {
    Idle,
    /// The error, and whether the stream had delivered any response.
    Failed(Status, bool),
}
