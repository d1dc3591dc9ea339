//! Watches of many clients. Those that are equal cost the cluster one watch.

mod block;
mod client;
mod group;

pub(crate) use client::Responses;

use crate::namespace::Namespace;
use crate::upstream::{Call, Cluster, Message};
use client::Client;
use group::{Feed, Group, Receiver, Then, Topic};
use prost::Message as _;
use reeve_api::etcdserverpb::{
    ResponseHeader, WatchCreateRequest, WatchRequest, WatchResponse, watch_methods,
    watch_request::RequestUnion,
};
use reeve_log as log;
use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::MetadataMap;
use tonic::{Code, Status, Streaming};

/// Watchers that one stream may have.
const MOST_WATCHERS: usize = 16_384;

/// Between two attempts to reach the cluster, at first and in the end.
const PAUSES: (Duration, Duration) = (Duration::from_millis(20), Duration::from_secs(1));

/// After this time without events the cluster is asked how far it is. An interrupted watch goes on from there, and not from its last
/// event, which may be compacted by then. If that has no answer either, another member is asked.
const SILENCE: Duration = Duration::from_secs(60);

/// Refusals in a row, after which a feed believes the cluster.
const BELIEVED: u32 = 3;

/// All watches.
pub(crate) struct Watches {
    cluster: Arc<Cluster>,
    namespace: Namespace,
    groups: Mutex<HashMap<Topic, Arc<Group>>>,
    feeds: AtomicU64,
    /// Responses that served more than one watcher, for each of the others.
    spared: AtomicU64,
}

impl Watches {
    pub(crate) fn new(cluster: Arc<Cluster>, namespace: Namespace) -> Self {
        Watches {
            cluster,
            namespace,
            groups: Mutex::default(),
            feeds: AtomicU64::new(0),
            spared: AtomicU64::new(0),
        }
    }

    fn groups(&self) -> MutexGuard<'_, HashMap<Topic, Arc<Group>>> {
        self.groups.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// How many watchers share a watch of the cluster with an earlier one, and how many responses that has saved.
    pub(crate) fn spared(&self) -> (u64, u64) {
        let groups = self.groups();
        let watchers = groups.values().flat_map(|group| {
            let feeds = group.feeds();
            let spared = feeds
                .iter()
                .map(|feed| feed.receivers.len().saturating_sub(1));
            spared.collect::<Vec<_>>()
        });
        (
            watchers.sum::<usize>() as u64,
            self.spared.load(Ordering::Relaxed),
        )
    }

    /// Serves a client's stream.
    pub(crate) fn serve(
        self: Arc<Self>,
        metadata: &MetadataMap,
        requests: Streaming<Message>,
    ) -> Responses {
        let client = Arc::new(Client::default());
        let call = Arc::new(Call::new(watch_methods::WATCH, metadata).unlimited());
        tokio::spawn(self.follow(Arc::clone(&client), call, requests));
        Responses(client)
    }

    /// Does what a client asks for, until it goes.
    async fn follow(
        self: Arc<Self>,
        client: Arc<Client>,
        call: Arc<Call>,
        mut requests: Streaming<Message>,
    ) {
        let mut asks = true;
        while !client.has_gone() {
            tokio::select! {
                request = requests.message(), if asks && !client.is_full() => match request {
                    Ok(Some(message)) => match WatchRequest::decode(message.into_bytes()) {
                        Ok(request) => self.answer(&client, &call, request),
                        Err(error) => {
                            client.end(Status::internal(format!("grpc: error unmarshalling request: {error}")));
                            asks = false;
                        }
                    },
                    // Who asks no more may still listen.
                    Ok(None) => asks = false,
                    // It has mostly gone. If not, it is told what was wrong with its request.
                    Err(status) => {
                        client.end(status);
                        break;
                    }
                },
                () = client.emptied.notified() => {
                    for receiver in client.take_behind() {
                        if let Some(group) = client.group(receiver.id) {
                            self.open(&group.topic, receiver);
                        }
                    }
                }
            }
        }
        for (id, group) in client.groups() {
            group.remove(&client, id);
            client.remove(id);
            self.sweep(&group.topic);
        }
    }

    fn answer(self: &Arc<Self>, client: &Arc<Client>, call: &Arc<Call>, request: WatchRequest) {
        match request.request_union {
            Some(RequestUnion::CreateRequest(request)) => self.create(client, call, request),
            Some(RequestUnion::CancelRequest(request)) => {
                let id = request.watch_id;
                let Some(group) = client.group(id) else {
                    return;
                };
                // One that was left behind is in no feed.
                let (header, is_created) = group
                    .remove(client, id)
                    .unwrap_or((ResponseHeader::default(), true));
                client.remove(id);
                let mut told = WatchResponse {
                    header: Some(header),
                    watch_id: id,
                    created: !is_created,
                    ..WatchResponse::default()
                };
                if !is_created {
                    client.tell(&told);
                }
                (told.created, told.canceled) = (false, true);
                client.tell(&told);
                self.sweep(&group.topic);
            }
            Some(RequestUnion::ProgressRequest(_)) => {
                client.ask_progress();
                let mut groups = client.groups();
                // Each group is asked once.
                groups.sort_by_key(|(_, group)| Arc::as_ptr(group));
                groups.dedup_by(|a, b| Arc::ptr_eq(&a.1, &b.1));
                for (_, group) in groups {
                    group.ask_progress(client);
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
            client.tell(&WatchResponse {
                header: Some(ResponseHeader::default()),
                watch_id: -1,
                created: true,
                canceled: true,
                cancel_reason: reason,
                ..WatchResponse::default()
            });
        };
        if client.watchers() >= MOST_WATCHERS {
            return refuse(format!(
                "too many watchers: a stream may have {MOST_WATCHERS} of them"
            ));
        }
        // Asked in the cluster, these would use up a number, which clients may count on.
        if request.start_revision < 0 {
            let reason = "etcdserver: mvcc: required revision has been compacted";
            return refuse(reason.to_owned());
        }
        let (key, end) = (&*request.key, &*request.range_end);
        if !end.is_empty() && end != b"\0" && key >= end {
            return refuse("mvcc: watcher range is empty".to_owned());
        }
        let Some(id) = client.number(request.watch_id) else {
            return refuse("mvcc: duplicate watch ID provided on the WatchStream".to_owned());
        };
        self.namespace
            .enter(&mut request.key, &mut request.range_end);
        request.filters.sort_unstable();
        request.filters.dedup();
        let topic = Topic {
            key: request.key,
            range_end: request.range_end,
            prev_kv: request.prev_kv,
            filters: request.filters,
            needs_leader: call
                .metadata
                .get("hasleader")
                .is_some_and(|it| it == "true"),
        };
        let receiver = Receiver {
            client: Arc::clone(client),
            id,
            next: request.start_revision,
            call: Arc::clone(call),
            is_created: false,
            notes_progress: request.progress_notify,
            takes_pieces: request.fragment,
            asks_progress: false,
        };
        self.open(&topic, receiver);
    }

    /// Begins a feed for a watcher.
    fn open(self: &Arc<Self>, topic: &Topic, receiver: Receiver) {
        let mut groups = self.groups();
        let group = groups.entry(topic.clone());
        let group = Arc::clone(group.or_insert_with(|| Arc::new(Group::new(topic.clone()))));
        receiver.client.add(receiver.id, Arc::clone(&group));
        let number = self.feeds.fetch_add(1, Ordering::Relaxed);
        // The feed is there before its task looks for it.
        let mut feeds = group.feeds();
        let task = tokio::spawn(Arc::clone(self).feed(Arc::clone(&group), number));
        feeds.push(Feed {
            number,
            next: receiver.next,
            receivers: vec![receiver],
            is_live: false,
            is_current: false,
            told: None,
            header: ResponseHeader::default(),
            requests: mpsc::channel(1).0,
            task: task.abort_handle(),
        });
    }

    /// Forgets a group without watchers.
    fn sweep(&self, topic: &Topic) {
        let mut groups = self.groups();
        if groups
            .get(topic)
            .is_some_and(|group| group.feeds().is_empty())
        {
            groups.remove(topic);
        }
    }

    /// Keeps a watch in the cluster as long as somebody needs it, from one member to the next.
    async fn feed(self: Arc<Self>, group: Arc<Group>, number: u64) {
        let (mut refusals, mut pause) = (0, PAUSES.0);
        while let Some((call, requests)) = group.begin(number) {
            let stream = self.cluster.stream(&call, ReceiverStream::new(requests));
            let status = match stream.await {
                Ok((member, stream)) => {
                    let (status, has_served) = match self.pass_on(&group, number, stream).await {
                        Ended::Unneeded => break,
                        Ended::Anew => continue,
                        Ended::Failed(status, has_served) => (status, has_served),
                    };
                    self.cluster.note_failure(&member, &status);
                    if has_served {
                        (refusals, pause) = (0, PAUSES.0);
                    }
                    status
                }
                Err(status) => status,
            };
            log::debug!("watch interrupted", "code" => status.code() as i32, "error" => status.message());
            let passes = [
                Code::Unavailable,
                Code::Cancelled,
                Code::Unknown,
                Code::Internal,
            ];
            refusals += u32::from(!passes.contains(&status.code()));
            let lost_leader =
                group.topic.needs_leader && status.message() == "etcdserver: no leader";
            if lost_leader || refusals >= BELIEVED {
                group.fail(number, &Status::new(status.code(), status.message()));
                break;
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(PAUSES.1);
        }
        self.sweep(&group.topic);
    }

    /// Passes a stream's responses on.
    async fn pass_on(&self, group: &Group, number: u64, mut stream: Streaming<Message>) -> Ended {
        let (mut has_served, mut was_asked) = (false, false);
        loop {
            let message = match timeout(SILENCE, stream.message()).await {
                Ok(Ok(Some(message))) => message,
                Ok(Ok(None)) => {
                    let status = Status::unavailable("the server ended the stream");
                    return Ended::Failed(status, has_served);
                }
                Ok(Err(status)) => return Ended::Failed(status, has_served),
                Err(_) if was_asked => {
                    let status = Status::unavailable("the server does not answer");
                    return Ended::Failed(status, has_served);
                }
                Err(_) => {
                    group.ask(number);
                    was_asked = true;
                    continue;
                }
            };
            was_asked = false;
            let mut response = match WatchResponse::decode(message.into_bytes()) {
                Ok(response) => response,
                Err(error) => {
                    return Ended::Failed(Status::unavailable(error.to_string()), has_served);
                }
            };
            has_served = true;
            if !self.namespace.is_empty() {
                for event in &mut response.events {
                    self.namespace.leave_all(&mut event.kv);
                    self.namespace.leave_all(&mut event.prev_kv);
                }
            }
            let (then, spared) = group.deliver(number, response);
            self.spared.fetch_add(spared as u64, Ordering::Relaxed);
            match then {
                Then::GoOn => {}
                Then::Again => return Ended::Anew,
                Then::End => return Ended::Unneeded,
            }
        }
    }
}

/// Why a stream is over.
enum Ended {
    /// Its watchers have gone, or another feed serves them.
    Unneeded,
    /// Those who are left need another one: in somebody else's name, or from a later revision on.
    Anew,
    /// With what was said, and whether it had served.
    Failed(Status, bool),
}
