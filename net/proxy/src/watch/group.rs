//! Groups of identical watchers, and the feeds (upstream watches) that supply their events.
//!
//! Every watcher starts with its own feed, so that the cluster authorizes each client, determines its start revision and sends its
//! historical events. Once a feed has caught up with an older feed, its watchers move to the older feed. Each watcher tracks the
//! next revision that it expects, so no event is delivered twice.
//!
//! A member that lags behind can create a watch for a client that has lost its permission, and end that watch when it catches up.
//! A watcher therefore leaves its own feed only after a linearizable read with its credentials has confirmed the permission.

use super::block::EncodedEvents;
use super::client::Client;
use crate::upstream::{Call, Identity, Message};
use bytes::Bytes;
use reeve_api::etcdserverpb::{
    ResponseHeader, WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
    watch_request::RequestUnion,
};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::mpsc;
use tokio::task::AbortHandle;
use tonic::Status;

/// The capacity of a feed's request queue.
const REQUEST_QUEUE_LENGTH: usize = 16;

/// All events up to the revision of a progress response are assumed to arrive within this time.
const PROGRESS_SETTLE_TIME: Duration = Duration::from_secs(30);

/// The parameters that identical watchers share, with the namespace applied.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Topic {
    pub(super) key: Bytes,
    pub(super) range_end: Bytes,
    pub(super) prev_kv: bool,
    pub(super) filters: Vec<i32>,
    /// Whether the stream must end when the cluster has no leader.
    pub(super) needs_leader: bool,
}

/// One watcher of a client.
pub(super) struct Watcher {
    pub(super) client: Arc<Client>,
    pub(super) id: i64,
    /// The next revision it expects; 0 to start after the current one.
    pub(super) next: i64,
    pub(super) call: Arc<Call>,
    /// Whether the client has received the `created` response.
    pub(super) is_created: bool,
    /// Whether its permission has been confirmed. Only the first watcher of a feed can be unconfirmed.
    pub(super) is_confirmed: bool,
    /// Whether it requested periodic progress notifications.
    pub(super) progress_notify_enabled: bool,
    /// Whether it accepts fragmented responses.
    pub(super) accepts_fragments: bool,
    /// Whether it has a pending progress request.
    pub(super) awaits_progress: bool,
}

impl Watcher {
    pub(super) fn is(&self, client: &Arc<Client>, id: i64) -> bool {
        self.id == id && Arc::ptr_eq(&self.client, client)
    }
}

/// An upstream watch that serves some of a group's watchers.
pub(super) struct Feed {
    pub(super) number: u64,
    pub(super) watchers: Vec<Watcher>,
    /// The next revision it delivers; 0 until that is known.
    pub(super) next: i64,
    /// Whether the upstream watch has been created and not cancelled.
    pub(super) is_live: bool,
    /// Whether the feed has delivered all historical events.
    pub(super) is_synced: bool,
    /// The time and revision of the last recorded progress response.
    pub(super) last_progress: Option<(Instant, i64)>,
    /// The latest response header.
    pub(super) header: ResponseHeader,
    /// Sends requests upstream.
    pub(super) requests: mpsc::Sender<Message>,
    pub(super) task: AbortHandle,
}

impl Feed {
    fn request_progress(&self) {
        // Errors are ignored. Sending fails if the feed has no upstream stream, or if its queue is full and so already holds a
        // progress request.
        let progress = request(RequestUnion::ProgressRequest(WatchProgressRequest {}));
        let _ = self.requests.try_send(progress);
    }

    /// Records a progress response, and returns the revision up to which all events are known to have arrived, or 0. Older etcd
    /// releases can send a progress response before the last events that it covers, so its revision is trusted only after
    /// [`PROGRESS_SETTLE_TIME`].
    fn record_progress(&mut self, revision: i64) -> i64 {
        match self.last_progress {
            Some((since, _)) if since.elapsed() < PROGRESS_SETTLE_TIME => 0,
            settled => {
                self.last_progress = Some((Instant::now(), revision));
                settled.map_or(0, |(_, revision)| revision)
            }
        }
    }
}

fn request(union: RequestUnion) -> Message {
    Message::encode(&WatchRequest {
        request_union: Some(union),
    })
}

/// What a feed does after a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NextStep {
    Continue,
    /// Continue, and confirm the first watcher's permission so that the watchers can move to an older feed.
    Confirm,
    /// Open a new upstream watch for the remaining watchers.
    Reopen,
    End,
}

/// All watchers of a topic.
#[derive(Default)]
pub(super) struct Group {
    pub(super) topic: Topic,
    feeds: Mutex<Vec<Feed>>,
}

impl Group {
    pub(super) fn new(topic: Topic) -> Self {
        Group {
            topic,
            feeds: Mutex::default(),
        }
    }

    pub(super) fn feeds(&self) -> MutexGuard<'_, Vec<Feed>> {
        self.feeds.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Prepares a new upstream stream for a feed. Returns the credentials of its first watcher, and the request queue with the
    /// create request in it. Returns `None` if the feed is no longer needed.
    pub(super) fn begin(&self, number: u64) -> Option<(Arc<Call>, mpsc::Receiver<Message>)> {
        let mut feeds = self.feeds();
        let feed = feeds.iter_mut().find(|feed| feed.number == number)?;
        let call = Arc::clone(&feed.watchers.first()?.call);
        // Skip revisions that all watchers have seen; they may be compacted by now.
        let expected = feed.watchers.iter().map(|watcher| watcher.next).min()?;
        feed.next = feed.next.max(expected);
        let (requests, receiver) = mpsc::channel(REQUEST_QUEUE_LENGTH);
        let create = WatchCreateRequest {
            key: self.topic.key.clone(),
            range_end: self.topic.range_end.clone(),
            start_revision: feed.next,
            progress_notify: true,
            filters: self.topic.filters.clone(),
            prev_kv: self.topic.prev_kv,
            ..WatchCreateRequest::default()
        };
        let _ = requests.try_send(request(RequestUnion::CreateRequest(create)));
        feed.requests = requests;
        (feed.is_live, feed.is_synced, feed.last_progress) = (false, false, None);
        Some((call, receiver))
    }

    /// Delivers an upstream response. Returns the feed's next step, and the number of watchers beyond the first that shared the
    /// response.
    pub(super) fn deliver(&self, number: u64, response: WatchResponse) -> (NextStep, usize) {
        let mut feeds = self.feeds();
        let Some(index) = feeds.iter().position(|feed| feed.number == number) else {
            return (NextStep::End, 0);
        };
        let Some(feed) = feeds.get_mut(index) else {
            return (NextStep::End, 0);
        };
        if let Some(header) = response.header {
            feed.header = ResponseHeader {
                revision: header.revision.max(feed.header.revision),
                ..header
            };
        }
        let mut coalesced = 0;
        if response.created && response.canceled {
            on_rejected(feed, &response);
        } else if response.canceled {
            on_cancelled(feed, &response);
        } else if response.created {
            on_created(feed, &response);
        } else if response.events.is_empty() {
            on_progress(feed, &response);
        } else {
            coalesced = feed.watchers.len().saturating_sub(1);
            on_events(feed, response);
        }
        if feed.watchers.is_empty() {
            feeds.remove(index);
            return (NextStep::End, coalesced);
        }
        if !feed.is_live {
            return (NextStep::Reopen, coalesced);
        }
        (join_older(&mut feeds, index), coalesced)
    }

    /// Records that the permission of the feed's first watcher has been confirmed.
    pub(super) fn confirm(&self, number: u64) -> NextStep {
        let mut feeds = self.feeds();
        let Some(index) = feeds.iter().position(|feed| feed.number == number) else {
            return NextStep::End;
        };
        if let Some(watcher) = feeds[index].watchers.first_mut() {
            watcher.is_confirmed = true;
        }
        join_older(&mut feeds, index)
    }

    /// Ends the streams of all clients that have a watcher on this feed.
    pub(super) fn fail(&self, number: u64, status: &Status) {
        let mut feeds = self.feeds();
        if let Some(index) = feeds.iter().position(|feed| feed.number == number) {
            for watcher in feeds.remove(index).watchers {
                watcher.client.end(status.clone());
            }
        }
    }

    /// Removes a watcher. Returns its feed's latest header, and whether the client has received the `created` response.
    pub(super) fn remove(&self, client: &Arc<Client>, id: i64) -> Option<(ResponseHeader, bool)> {
        let mut feeds = self.feeds();
        let position = feeds.iter().enumerate().find_map(|(index, feed)| {
            let position = feed
                .watchers
                .iter()
                .position(|watcher| watcher.is(client, id));
            position.map(|position| (index, position))
        });
        let (index, position) = position?;
        let feed = feeds.get_mut(index)?;
        let is_created = feed.watchers.swap_remove(position).is_created;
        let header = feed.header;
        if feed.watchers.is_empty() {
            feeds.remove(index).task.abort();
        }
        Some((header, is_created))
    }

    /// Removes all watchers of a client in one pass.
    pub(super) fn remove_client(&self, client: &Arc<Client>) {
        self.feeds().retain_mut(|feed| {
            feed.watchers
                .retain(|watcher| !Arc::ptr_eq(&watcher.client, client));
            if feed.watchers.is_empty() {
                feed.task.abort();
            }
            !feed.watchers.is_empty()
        });
    }

    /// Sends a progress request on a feed.
    pub(super) fn probe(&self, number: u64) {
        let feeds = self.feeds();
        if let Some(feed) = feeds.iter().find(|feed| feed.number == number) {
            feed.request_progress();
        }
    }

    /// Sends a progress request on each feed that serves this client. The cluster ignores progress requests while it sends
    /// historical events, so a repeated request is forwarded even if one is already pending.
    pub(super) fn request_progress(&self, client: &Arc<Client>) {
        for feed in self.feeds().iter_mut() {
            let mut is_awaited = false;
            for watcher in &mut feed.watchers {
                if Arc::ptr_eq(&watcher.client, client) {
                    (watcher.awaits_progress, is_awaited) = (true, true);
                }
            }
            if is_awaited {
                feed.request_progress();
            }
        }
    }
}

/// The cluster rejected the watch. Cancels the first watcher and all others with the same credentials.
fn on_rejected(feed: &mut Feed, response: &WatchResponse) {
    feed.is_live = false;
    let Some(identity) = feed
        .watchers
        .first()
        .map(|watcher| Identity::of(&watcher.call.metadata))
    else {
        return;
    };
    let outdated = ["invalid auth token", "revision of auth store is old"];
    let is_outdated = outdated
        .iter()
        .any(|text| response.cancel_reason.contains(text));
    feed.watchers.retain(|watcher| {
        if Identity::of(&watcher.call.metadata) != identity {
            return true;
        }
        watcher.client.remove(watcher.id);
        if !watcher.is_created {
            watcher.client.send(response);
        } else if is_outdated {
            // The watcher was authorized before the upstream connection was lost. Breaking its stream makes the client authenticate
            // again and resume without losing events.
            let status = Status::unavailable(response.cancel_reason.clone());
            watcher.client.end(status);
        } else {
            watcher.client.send(&WatchResponse {
                created: false,
                watch_id: watcher.id,
                ..response.clone()
            });
        }
        false
    });
}

/// Handles the cluster's cancellation of the watch. If the cause is a compaction, watchers that have already received the compacted
/// revisions continue.
fn on_cancelled(feed: &mut Feed, response: &WatchResponse) {
    feed.is_live = false;
    let compacted = response.compact_revision;
    let is_behind = feed.next < compacted;
    feed.watchers.retain(|watcher| {
        if is_behind && watcher.next >= compacted {
            return true;
        }
        watcher.client.remove(watcher.id);
        watcher.client.send(&WatchResponse {
            watch_id: watcher.id,
            ..response.clone()
        });
        false
    });
}

fn on_created(feed: &mut Feed, response: &WatchResponse) {
    feed.is_live = true;
    let next_revision = feed.header.revision + 1;
    if feed.next == 0 {
        feed.next = next_revision;
    }
    feed.is_synced = feed.next >= next_revision;
    // Repeat any pending progress request, because it was sent on an earlier stream and is lost.
    if feed.watchers.iter().any(|watcher| watcher.awaits_progress) {
        feed.request_progress();
    }
    for watcher in &mut feed.watchers {
        if watcher.next == 0 {
            watcher.next = next_revision;
        }
        if !std::mem::replace(&mut watcher.is_created, true) {
            watcher.client.send(&WatchResponse {
                watch_id: watcher.id,
                ..response.clone()
            });
        }
    }
}

fn on_progress(feed: &mut Feed, response: &WatchResponse) {
    let Some(header) = response.header else {
        return;
    };
    let is_requested = response.watch_id == -1;
    let delivered_revision = if is_requested {
        feed.record_progress(header.revision)
    } else {
        header.revision
    };
    feed.next = feed.next.max(delivered_revision + 1);
    feed.is_synced = true;
    for watcher in &mut feed.watchers {
        let expected_revision = watcher.next;
        watcher.next = expected_revision.max(delivered_revision + 1);
        if is_requested && std::mem::take(&mut watcher.awaits_progress) {
            watcher.client.record_progress_of(watcher.id, header);
        } else if !is_requested
            && watcher.progress_notify_enabled
            && expected_revision <= header.revision + 1
        {
            // The notification is dropped if the client's queue is full.
            let reply = WatchResponse {
                watch_id: watcher.id,
                ..response.clone()
            };
            watcher.client.offer(vec![Message::encode(&reply)]);
        }
    }
}

fn on_events(feed: &mut Feed, mut response: WatchResponse) {
    let events = std::mem::take(&mut response.events);
    let block = EncodedEvents::new(&events);
    let last = block.last;
    feed.next = feed.next.max(last + 1);
    // A response's header has the store's current revision, even for historical events. If that equals the last event's revision,
    // the feed has caught up.
    feed.is_synced |= response
        .header
        .is_some_and(|header| header.revision == last);
    let mut unsynced = Vec::new();
    for (index, watcher) in feed.watchers.iter_mut().enumerate() {
        if watcher.next > last {
            continue;
        }
        let watcher_events = if watcher.next > block.first {
            &EncodedEvents::new(
                events
                    .iter()
                    .filter(|event| revision_of(event) >= watcher.next),
            )
        } else {
            &block
        };
        response.watch_id = watcher.id;
        let messages = watcher_events.messages(&response, watcher.accepts_fragments);
        if watcher.client.offer(messages) {
            watcher.next = last + 1
        } else {
            unsynced.push(index)
        }
    }
    for index in unsynced.into_iter().rev() {
        let watcher = feed.watchers.swap_remove(index);
        let client = Arc::clone(&watcher.client);
        client.mark_unsynced(watcher);
    }
}

pub(super) fn revision_of(event: &reeve_api::mvccpb::Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}

/// Moves a feed's watchers to an older feed that will deliver every revision they expect.
fn join_older(feeds: &mut Vec<Feed>, index: usize) -> NextStep {
    let Some(feed) = feeds.get(index) else {
        return NextStep::End;
    };
    // Feeds are ordered oldest first.
    let older = feeds
        .iter()
        .take(index)
        .position(|other| other.is_live && other.is_synced && other.next <= feed.next);
    let Some(older) = older else {
        return NextStep::Continue;
    };
    if feed.watchers.iter().any(|watcher| !watcher.is_confirmed) {
        return NextStep::Confirm;
    }
    let moved_watchers = feeds.remove(index).watchers;
    if let Some(feed) = feeds.get_mut(older) {
        let is_awaited = moved_watchers.iter().any(|watcher| watcher.awaits_progress);
        feed.watchers.extend(moved_watchers);
        if is_awaited {
            feed.request_progress();
        }
    }
    NextStep::End
}

#[cfg(test)]
mod tests {
    use super::super::client::Responses;
    use super::*;
    use prost::Message as _;
    use reeve_api::mvccpb::{Event, KeyValue};
    use tokio_stream::StreamExt as _;

    /// A group with one feed, which has one client and watcher for each expected revision.
    fn group(expected: &[i64]) -> (Group, Vec<Responses>) {
        let group = Group::default();
        let clients: Vec<Arc<Client>> = expected.iter().map(|_| Arc::default()).collect();
        let watchers = clients.iter().zip(expected).map(|(client, next)| Watcher {
            client: Arc::clone(client),
            id: 7,
            next: *next,
            call: Arc::new(Call::internal("")),
            is_created: true,
            is_confirmed: true,
            progress_notify_enabled: false,
            accepts_fragments: false,
            awaits_progress: false,
        });
        group.feeds().push(Feed {
            number: 0,
            watchers: watchers.collect(),
            next: expected.iter().copied().min().unwrap_or_default(),
            is_live: true,
            is_synced: true,
            last_progress: None,
            header: ResponseHeader::default(),
            requests: mpsc::channel(1).0,
            task: tokio::spawn(async {}).abort_handle(),
        });
        (group, clients.into_iter().map(Responses).collect())
    }

    fn response(revision: i64) -> WatchResponse {
        let header = ResponseHeader {
            revision,
            ..ResponseHeader::default()
        };
        WatchResponse {
            header: Some(header),
            ..WatchResponse::default()
        }
    }

    fn events(revision: i64) -> WatchResponse {
        let kv = KeyValue {
            mod_revision: revision,
            ..KeyValue::default()
        };
        WatchResponse {
            events: vec![Event {
                kv: Some(kv),
                ..Event::default()
            }],
            ..response(revision)
        }
    }

    async fn next(client: &mut Responses) -> WatchResponse {
        let message = client.next().await.unwrap().unwrap();
        WatchResponse::decode(message.into_bytes()).unwrap()
    }

    #[tokio::test]
    async fn compaction_cancels_only_watchers_that_would_miss_events() {
        let (group, mut clients) = group(&[5, 20]);
        let compacted = WatchResponse {
            canceled: true,
            compact_revision: 10,
            ..response(30)
        };
        assert_eq!(group.deliver(0, compacted.clone()), (NextStep::Reopen, 0));
        let reply = next(&mut clients[0]).await;
        assert_eq!(
            (reply.canceled, reply.watch_id, reply.compact_revision),
            (true, 7, 10)
        );
        // The other watcher resumes at its revision.
        assert!(group.begin(0).is_some());
        assert_eq!(group.feeds()[0].next, 20);
        let created = WatchResponse {
            created: true,
            ..response(30)
        };
        assert_eq!(group.deliver(0, created), (NextStep::Continue, 0));
        assert_eq!(group.deliver(0, events(25)), (NextStep::Continue, 0));
        assert_eq!(next(&mut clients[1]).await.events, events(25).events);
        // If the feed was not behind the compacted revision, a cancellation ends all its watchers.
        assert_eq!(group.deliver(0, compacted), (NextStep::End, 0));
        assert!(next(&mut clients[1]).await.canceled);
    }

    #[tokio::test]
    async fn events_that_follow_an_early_progress_response_are_not_lost() {
        let (group, mut clients) = group(&[5]);
        let reply = WatchResponse {
            watch_id: -1,
            ..response(9)
        };
        assert_eq!(group.deliver(0, reply), (NextStep::Continue, 0));
        assert_eq!(group.deliver(0, events(8)), (NextStep::Continue, 0));
        assert_eq!(next(&mut clients[0]).await.events, events(8).events);
    }

    #[tokio::test]
    async fn an_expired_token_breaks_the_watch_stream() {
        let (group, mut clients) = group(&[5]);
        let refused = |reason: &str| WatchResponse {
            created: true,
            canceled: true,
            cancel_reason: reason.to_owned(),
            ..response(9)
        };
        let outdated =
            refused("rpc error: code = Unauthenticated desc = etcdserver: invalid auth token");
        assert_eq!(group.deliver(0, outdated), (NextStep::End, 0));
        let status = clients[0].next().await.unwrap().unwrap_err();
        assert_eq!(status.code(), tonic::Code::Unavailable);
    }
}
