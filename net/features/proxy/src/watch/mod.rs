//! Watch coalescing: identical watches of clients with the same credentials share one upstream watch.

mod block;
pub(crate) mod body;
mod client;
mod group;

pub(crate) use client::Responses;

use crate::namespace::Namespace;
use crate::upstream::{Call, Cluster, Identity, Message};
use client::Client;
use group::{Feed, Group, NextStep, Topic, Watcher};
use prost::Message as _;
use reeve_api::etcdserverpb::{
    ResponseHeader, WatchCreateRequest, WatchRequest, WatchResponse, watch_methods,
    watch_request::RequestUnion,
};
use reeve_platform::backoff::Backoff;
use reeve_platform::log;
use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::MetadataMap;
use tonic::{Code, Status, Streaming};

/// The maximum watchers per client stream.
const MAX_WATCHERS: usize = 16_384;

/// The initial and maximum delay between attempts to reach the cluster.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(20), Duration::from_secs(1));

/// After this long without a response, a feed (upstream watch) sends a progress request. If the watch is interrupted later, it can
/// then resume from the reported revision instead of from its last event, which may have been compacted. If the progress request
/// gets no response either, the proxy fails over.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// The delay before more parked watchers resume, if those that resumed last have not caused the client's queue to drain again.
const RESUME_DELAY: Duration = Duration::from_secs(1);

/// After this many consecutive non-retryable errors, a feed passes the error to its clients.
const MAX_REJECTIONS: u32 = 3;

/// All watches of the proxy.
pub(crate) struct Watches {
    cluster: Arc<Cluster>,
    namespace: Namespace,
    groups: Mutex<HashMap<Topic, Arc<Group>>>,
    next_feed_number: AtomicU64,
    /// The number of upstream responses that coalescing has saved.
    coalesced: AtomicU64,
}

impl Watches {
    pub(crate) fn new(cluster: Arc<Cluster>, namespace: Namespace) -> Self {
        Watches {
            cluster,
            namespace,
            groups: Mutex::default(),
            next_feed_number: AtomicU64::new(0),
            coalesced: AtomicU64::new(0),
        }
    }

    fn groups(&self) -> MutexGuard<'_, HashMap<Topic, Arc<Group>>> {
        self.groups.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the number of watchers that share another watcher's upstream watch, and the number of upstream responses that
    /// sharing has saved.
    pub(crate) fn coalesced(&self) -> (u64, u64) {
        let groups = self.groups();
        let watchers = groups.values().flat_map(|group| {
            let feeds = group.feeds();
            let coalesced = feeds
                .values()
                .map(|feed| feed.watchers.len().saturating_sub(1));
            coalesced.collect::<Vec<_>>()
        });
        (
            watchers.sum::<usize>() as u64,
            self.coalesced.load(Ordering::Relaxed),
        )
    }

    /// Serves a client's watch stream.
    pub(crate) fn serve(
        self: Arc<Self>,
        metadata: &MetadataMap,
        requests: Streaming<Message>,
    ) -> Responses {
        let client = Arc::new(Client::default());
        let call = Arc::new(Call::new(watch_methods::WATCH, metadata).without_deadline());
        tokio::spawn(self.handle_requests(Arc::clone(&client), call, requests));
        Responses(client)
    }

    /// Handles a client's requests until it disconnects.
    async fn handle_requests(
        self: Arc<Self>,
        client: Arc<Client>,
        call: Arc<Call>,
        mut requests: Streaming<Message>,
    ) {
        let mut is_sending = true;
        let mut resume_at = tokio::time::Instant::now();
        while !client.is_disconnected() {
            if let Some(status) = client.take_interruption() {
                for (id, group) in client.groups() {
                    group.report_position(&client, id);
                }
                client.end(status);
                break;
            }
            tokio::select! {
                request = requests.message(), if is_sending && !client.is_full() => match request {
                    Ok(Some(message)) => match WatchRequest::decode(message.into_bytes()) {
                        Ok(request) => self.handle_request(&client, &call, request),
                        Err(error) => {
                            client.end(Status::internal(format!("grpc: error unmarshalling request: {error}")));
                            is_sending = false;
                        }
                    },
                    // The client has closed its sending side but may still receive events.
                    Ok(None) => is_sending = false,
                    // Usually this means that the client has disconnected. If it has not, it receives the error.
                    Err(status) => {
                        client.end(status);
                        break;
                    }
                },
                () = client.queue_drained.notified() => self.resume(&client, &call),
                () = tokio::time::sleep_until(resume_at), if client.has_unsynced() => {
                    resume_at = tokio::time::Instant::now() + RESUME_DELAY;
                    self.resume(&client, &call);
                }
            }
        }
        for (id, group) in client.groups() {
            group.remove(&client, id);
            client.remove(id);
            self.remove_if_empty(&group.topic);
        }
    }

    /// Resumes some of a client's parked watchers, with one feed per topic.
    fn resume(self: &Arc<Self>, client: &Client, call: &Arc<Call>) {
        if client.is_disconnected() || client.is_full() {
            return;
        }
        for (topic, watchers) in client.take_unsynced() {
            self.open(&topic, call, watchers);
        }
    }

    fn handle_request(
        self: &Arc<Self>,
        client: &Arc<Client>,
        call: &Arc<Call>,
        request: WatchRequest,
    ) {
        match request.request_union {
            Some(RequestUnion::CreateRequest(request)) => self.create(client, call, request),
            Some(RequestUnion::CancelRequest(request)) => {
                let id = request.watch_id;
                let Some(group) = client.group(id) else {
                    return;
                };
                // An unsynced watcher belongs to no feed.
                let (header, is_created) = group
                    .remove(client, id)
                    .unwrap_or((ResponseHeader::default(), true));
                client.remove(id);
                let mut reply = WatchResponse {
                    header: Some(header),
                    watch_id: id,
                    created: !is_created,
                    ..WatchResponse::default()
                };
                if !is_created {
                    client.send(&reply);
                }
                (reply.created, reply.canceled) = (false, true);
                client.send(&reply);
                self.remove_if_empty(&group.topic);
            }
            Some(RequestUnion::ProgressRequest(_)) => {
                client.request_progress();
                for group in distinct_groups(client) {
                    group.request_progress(client);
                }
            }
            None => {}
        }
    }

    fn create(
        self: &Arc<Self>,
        client: &Arc<Client>,
        call: &Arc<Call>,
        mut request: WatchCreateRequest,
    ) {
        let refuse = |reason: String| {
            client.send(&WatchResponse {
                header: Some(ResponseHeader::default()),
                watch_id: -1,
                created: true,
                canceled: true,
                cancel_reason: reason,
                ..WatchResponse::default()
            });
        };
        if client.watchers() >= MAX_WATCHERS {
            return refuse(format!(
                "too many watchers: the limit is {MAX_WATCHERS} per stream"
            ));
        }
        // Validate before allocating a watch ID. etcd does not consume an ID for these errors, and clients may depend on that.
        if request.start_revision < 0 {
            let reason = "etcdserver: mvcc: required revision has been compacted";
            return refuse(reason.to_owned());
        }
        let (key, end) = (&*request.key, &*request.range_end);
        if !end.is_empty() && end != b"\0" && key >= end {
            return refuse("mvcc: watcher range is empty".to_owned());
        }
        let Some(id) = client.allocate_id(request.watch_id) else {
            return refuse("mvcc: duplicate watch ID provided on the WatchStream".to_owned());
        };
        self.namespace
            .add_to_range(&mut request.key, &mut request.range_end);
        request.filters.sort_unstable();
        request.filters.dedup();
        let topic = Topic {
            identity: Identity::of(&call.metadata),
            key: request.key,
            range_end: request.range_end,
            prev_kv: request.prev_kv,
            filters: request.filters,
            needs_leader: call
                .metadata
                .get("hasleader")
                .is_some_and(|value| value == "true"),
        };
        let watcher = Watcher {
            client: Arc::clone(client),
            id,
            next: request.start_revision,
            is_created: false,
            progress_notify_enabled: request.progress_notify,
            accepts_fragments: request.fragment,
            awaits_progress: false,
        };
        self.open(&topic, call, vec![watcher]);
    }

    /// Starts a new feed for watchers of one client, whose credentials are in `call`.
    fn open(self: &Arc<Self>, topic: &Topic, call: &Arc<Call>, watchers: Vec<Watcher>) {
        let mut groups = self.groups();
        let group = groups.entry(topic.clone());
        let group = Arc::clone(group.or_insert_with(|| Arc::new(Group::new(topic.clone()))));
        for watcher in &watchers {
            watcher.client.add(watcher.id, Arc::clone(&group));
        }
        let number = self.next_feed_number.fetch_add(1, Ordering::Relaxed);
        // Hold the lock so that the feed is inserted before its task looks for it.
        let mut feeds = group.feeds();
        let task = tokio::spawn(Arc::clone(self).feed(Arc::clone(&group), number));
        let feed = Feed::new(number, Arc::clone(call), watchers, task.abort_handle());
        feeds.insert(number, feed);
    }

    /// Removes the group if it has no watchers.
    fn remove_if_empty(&self, topic: &Topic) {
        let mut groups = self.groups();
        if groups
            .get(topic)
            .is_some_and(|group| group.feeds().is_empty())
        {
            groups.remove(topic);
        }
    }

    /// Maintains an upstream watch as long as it has watchers, failing over between members.
    async fn feed(self: Arc<Self>, group: Arc<Group>, number: u64) {
        let mut rejections = 0;
        let mut backoff = Backoff::new(BACKOFF.0, BACKOFF.1);
        while let Some((call, requests)) = group.begin(number) {
            let stream = self.cluster.stream(&call, ReceiverStream::new(requests));
            let status = match stream.await {
                Ok((member, stream)) => {
                    let (status, has_responded) = match self.forward(&group, number, stream).await {
                        EndReason::Unneeded => break,
                        EndReason::Reopen => continue,
                        EndReason::Failed(status, has_responded) => (status, has_responded),
                    };
                    self.cluster.record_failure(&member, &status);
                    if has_responded {
                        rejections = 0;
                        backoff.reset();
                    }
                    status
                }
                Err(status) => status,
            };
            log::debug!("watch interrupted", "code" => status.code() as i32, "error" => status.message());
            let retryable = [
                Code::Unavailable,
                Code::Cancelled,
                Code::Unknown,
                Code::Internal,
            ];
            rejections += u32::from(!retryable.contains(&status.code()));
            let lost_leader =
                group.topic.needs_leader && status.message() == "etcdserver: no leader";
            if lost_leader || rejections >= MAX_REJECTIONS {
                group.fail(number, &Status::new(status.code(), status.message()));
                break;
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
        self.remove_if_empty(&group.topic);
    }

    /// Delivers the responses of one upstream stream.
    async fn forward(
        &self,
        group: &Group,
        number: u64,
        mut stream: Streaming<Message>,
    ) -> EndReason {
        let (mut has_responded, mut was_probed) = (false, false);
        loop {
            let message = match timeout(IDLE_TIMEOUT, stream.message()).await {
                Ok(Ok(Some(message))) => message,
                Ok(Ok(None)) => {
                    let status = Status::unavailable("the server ended the stream");
                    return EndReason::Failed(status, has_responded);
                }
                Ok(Err(status)) => return EndReason::Failed(status, has_responded),
                Err(_) if was_probed => {
                    let status = Status::unavailable("the server is not responding");
                    return EndReason::Failed(status, has_responded);
                }
                Err(_) => {
                    group.probe(number);
                    was_probed = true;
                    continue;
                }
            };
            was_probed = false;
            let mut response = match WatchResponse::decode(message.into_bytes()) {
                Ok(response) => response,
                Err(error) => {
                    return EndReason::Failed(
                        Status::unavailable(error.to_string()),
                        has_responded,
                    );
                }
            };
            has_responded = true;
            if !self.namespace.is_empty() {
                for event in &mut response.events {
                    self.namespace.strip_from_kvs(&mut event.kv);
                    self.namespace.strip_from_kvs(&mut event.prev_kv);
                }
            }
            let (next_step, coalesced) = group.deliver(number, response);
            self.coalesced
                .fetch_add(coalesced as u64, Ordering::Relaxed);
            match next_step {
                NextStep::Continue => {}
                NextStep::Reopen => return EndReason::Reopen,
                NextStep::End => return EndReason::Unneeded,
            }
        }
    }
}

/// The groups in which a client has watchers, each listed once.
fn distinct_groups(client: &Client) -> Vec<Arc<Group>> {
    let mut groups: Vec<_> = client
        .groups()
        .into_iter()
        .map(|(_, group)| group)
        .collect();
    groups.sort_by_key(Arc::as_ptr);
    groups.dedup_by_key(|group| Arc::as_ptr(group));
    groups
}

/// Why an upstream stream ended.
enum EndReason {
    /// Its watchers are gone or have moved to another feed.
    Unneeded,
    /// The remaining watchers need a new stream, with a later start revision.
    Reopen,
    /// The error, and whether the stream had delivered any response.
    Failed(Status, bool),
}
