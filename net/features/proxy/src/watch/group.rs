//! Groups of identical watchers, and the feeds (upstream watches) that supply their events.
//!
//! Every watcher starts with its own feed, so that the cluster authorizes each client, determines its start revision and sends its
//! historical events. Once a feed has caught up with an older feed, its watchers move to the older feed. Each watcher tracks the
//! next revision that it expects, so no event is delivered twice.
//!
//! Only watchers with the same credentials share a feed. The cluster ends a watch when its user loses access, and it could not do
//! that for a client that gets the events of another user's watch.

use super::block::EncodedEvents;
use super::client::Client;
use crate::upstream::{Call, Identity, Message};
use bytes::Bytes;
use reeve_api::etcdserverpb::{
    ResponseHeader, WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
    watch_request::RequestUnion,
};
use std::collections::BTreeMap;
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
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct Topic {
    pub(super) identity: Identity,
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
    /// Whether the client has received the `created` response.
    pub(super) is_created: bool,
    /// Whether it requested periodic progress notifications.
    pub(super) progress_notify_enabled: bool,
    /// Whether it accepts fragmented responses.
    pub(super) accepts_fragments: bool,
    /// Whether it has a pending progress request.
    pub(super) awaits_progress: bool,
}

impl Watcher {
    /// `header` is the latest one of the watcher's feed.
    fn report_position(&self, header: ResponseHeader) {
        let revision = self.next - 1;
        if self.is_created && (1..=header.revision).contains(&revision) {
            self.client.send(&WatchResponse {
                header: Some(ResponseHeader { revision, ..header }),
                watch_id: self.id,
                ..WatchResponse::default()
            });
        }
    }
}

/// The address of a watcher's client, and its ID. The watcher keeps the client alive, so the address is unique.
type WatcherKey = (usize, i64);

fn watcher_key(client: &Arc<Client>, id: i64) -> WatcherKey {
    (Arc::as_ptr(client).addr(), id)
}

/// A group's feeds by number, and so oldest first.
type Feeds = BTreeMap<u64, Feed>;

/// An upstream watch that serves some of a group's watchers.
pub(super) struct Feed {
    pub(super) number: u64,
    pub(super) watchers: BTreeMap<WatcherKey, Watcher>,
    /// The credentials of the upstream stream.
    call: Arc<Call>,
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
    pub(super) fn new(
        number: u64,
        call: Arc<Call>,
        watchers: Vec<Watcher>,
        task: AbortHandle,
    ) -> Self {
        let expected = watchers.iter().map(|watcher| watcher.next).min();
        let mut feed = Feed {
            number,
            watchers: BTreeMap::new(),
            call,
            next: expected.unwrap_or_default(),
            is_live: false,
            is_synced: false,
            last_progress: None,
            header: ResponseHeader::default(),
            requests: mpsc::channel(1).0,
            task,
        };
        feed.attach(watchers);
        feed
    }

    fn attach(&mut self, watchers: impl IntoIterator<Item = Watcher>) {
        for watcher in watchers {
            watcher.client.set_feed(watcher.id, self.number);
            let key = watcher_key(&watcher.client, watcher.id);
            self.watchers.insert(key, watcher);
        }
    }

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
    /// Open a new upstream watch for the remaining watchers.
    Reopen,
    End,
}

/// All watchers of a topic.
#[derive(Default)]
pub(super) struct Group {
    pub(super) topic: Topic,
    feeds: Mutex<Feeds>,
}

impl Group {
    pub(super) fn new(topic: Topic) -> Self {
        Group {
            topic,
            feeds: Mutex::default(),
        }
    }

    pub(super) fn feeds(&self) -> MutexGuard<'_, Feeds> {
        self.feeds.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Prepares a new upstream stream for a feed. Returns its credentials, and the request queue with the
    /// create request in it. Returns `None` if the feed is no longer needed.
    pub(super) fn begin(&self, number: u64) -> Option<(Arc<Call>, mpsc::Receiver<Message>)> {
        let mut feeds = self.feeds();
        let feed = feeds.get_mut(&number)?;
        // Skip revisions that all watchers have seen; they may be compacted by now.
        let expected = feed.watchers.values().map(|watcher| watcher.next).min()?;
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
        Some((Arc::clone(&feed.call), receiver))
    }

    /// Delivers an upstream response. Returns the feed's next step, and the number of watchers beyond the first that shared the
    /// response.
    pub(super) fn deliver(&self, number: u64, response: WatchResponse) -> (NextStep, usize) {
        let mut feeds = self.feeds();
        let Some(feed) = feeds.get_mut(&number) else {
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
            on_events(&self.topic, feed, response);
        }
        if feed.watchers.is_empty() {
            feeds.remove(&number);
            return (NextStep::End, coalesced);
        }
        if !feed.is_live {
            return (NextStep::Reopen, coalesced);
        }
        (join_older(&mut feeds, number), coalesced)
    }

    /// Sends a progress notification with the revision up to which a watcher has had all events. Otherwise its client would resume
    /// a quiet watch at its last event, which may have been compacted.
    pub(super) fn report_position(&self, client: &Arc<Client>, id: i64) {
        let feeds = self.feeds();
        if let Some(feed) = client.feed(id).and_then(|number| feeds.get(&number))
            && let Some(watcher) = feed.watchers.get(&watcher_key(client, id))
        {
            watcher.report_position(feed.header);
        }
    }

    /// Ends the streams of all clients that have a watcher on this feed.
    pub(super) fn fail(&self, number: u64, status: &Status) {
        let mut feeds = self.feeds();
        if let Some(feed) = feeds.remove(&number) {
            for watcher in feed.watchers.values() {
                watcher.client.end(status.clone());
            }
        }
    }

    /// Removes a watcher. Returns its feed's latest header, and whether the client has received the `created` response.
    pub(super) fn remove(&self, client: &Arc<Client>, id: i64) -> Option<(ResponseHeader, bool)> {
        let mut feeds = self.feeds();
        let number = client.feed(id)?;
        let feed = feeds.get_mut(&number)?;
        let is_created = feed.watchers.remove(&watcher_key(client, id))?.is_created;
        let header = feed.header;
        if feed.watchers.is_empty() {
            feed.task.abort();
            feeds.remove(&number);
        }
        Some((header, is_created))
    }

    /// Sends a progress request on a feed.
    pub(super) fn probe(&self, number: u64) {
        let feeds = self.feeds();
        if let Some(feed) = feeds.get(&number) {
            feed.request_progress();
        }
    }

    /// Sends a progress request on each feed that serves this client. The cluster ignores progress requests while it sends
    /// historical events, so a repeated request is forwarded even if one is already pending.
    pub(super) fn request_progress(&self, client: &Arc<Client>) {
        for feed in self.feeds().values_mut() {
            let mut is_awaited = false;
            let keys = watcher_key(client, i64::MIN)..=watcher_key(client, i64::MAX);
            for (_, watcher) in feed.watchers.range_mut(keys) {
                (watcher.awaits_progress, is_awaited) = (true, true);
            }
            if is_awaited {
                feed.request_progress();
            }
        }
    }
}

/// The cluster rejected the watch, which removes all watchers of the feed.
fn on_rejected(feed: &mut Feed, response: &WatchResponse) {
    feed.is_live = false;
    for watcher in std::mem::take(&mut feed.watchers).into_values() {
        watcher.client.remove(watcher.id);
        if watcher.is_created {
            // The watcher was authorized earlier. Some clients ignore a cancellation. After an error, a client logs in again, and
            // resumes the watchers that are still permitted without losing events.
            watcher.report_position(feed.header);
            let status = Status::unavailable(response.cancel_reason.clone());
            watcher.client.interrupt(status);
        } else {
            watcher.client.send(response);
        }
    }
}

/// Handles the cluster's cancellation of the watch. If the cause is a compaction, watchers that have already received the compacted
/// revisions continue.
fn on_cancelled(feed: &mut Feed, response: &WatchResponse) {
    feed.is_live = false;
    let compacted = response.compact_revision;
    let is_behind = feed.next < compacted;
    feed.watchers.retain(|_, watcher| {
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
    if feed
        .watchers
        .values()
        .any(|watcher| watcher.awaits_progress)
    {
        feed.request_progress();
    }
    for watcher in feed.watchers.values_mut() {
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
    for watcher in feed.watchers.values_mut() {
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
            watcher.client.offer(vec![Message::encode(&reply)], 0);
        }
    }
}

fn on_events(topic: &Topic, feed: &mut Feed, mut response: WatchResponse) {
    let events = std::mem::take(&mut response.events);
    let block = EncodedEvents::new(&events);
    let last = block.last;
    feed.next = feed.next.max(last + 1);
    // The header of historical events may have just their last revision. So the feed has caught up only at the highest revision that
    // any response has reported, including the one to its creation, or with a progress notification.
    feed.is_synced |= last >= feed.header.revision;
    // The watchers of a client that expect the same events form one batch, so the events count once against its queue.
    let batch_of =
        |watcher: &Watcher| (Arc::as_ptr(&watcher.client), watcher.next.max(block.first));
    let watchers = feed.watchers.values_mut();
    let mut watchers: Vec<_> = watchers.filter(|watcher| watcher.next <= last).collect();
    watchers.sort_by_key(|watcher| batch_of(watcher));
    let mut unsynced = Vec::new();
    for batch in watchers.chunk_by_mut(|left, right| batch_of(left) == batch_of(right)) {
        let (client, next) = (Arc::clone(&batch[0].client), batch[0].next);
        let batch_events = if next > block.first {
            &EncodedEvents::new(events.iter().filter(|event| revision_of(event) >= next))
        } else {
            &block
        };
        let mut messages = Vec::with_capacity(batch.len());
        for watcher in &*batch {
            response.watch_id = watcher.id;
            messages.extend(batch_events.messages(&response, watcher.accepts_fragments));
        }
        let is_queued = client.offer(messages, batch_events.len());
        for watcher in batch {
            if is_queued {
                watcher.next = last + 1;
            } else {
                // There were no events in between, so a compaction of those revisions must not cancel the watcher.
                watcher.next = watcher.next.max(block.first);
                unsynced.push(watcher_key(&client, watcher.id));
            }
        }
    }
    for watcher in unsynced.iter().filter_map(|key| feed.watchers.remove(key)) {
        let client = Arc::clone(&watcher.client);
        client.mark_unsynced(topic, watcher);
    }
}

pub(super) fn revision_of(event: &reeve_api::mvccpb::Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}

/// Moves a feed's watchers to an older feed that will deliver every revision they expect.
fn join_older(feeds: &mut Feeds, number: u64) -> NextStep {
    let Some(feed) = feeds.get(&number) else {
        return NextStep::End;
    };
    let older = feeds
        .range(..number)
        .find(|(_, other)| other.is_live && other.is_synced && other.next <= feed.next);
    let Some((&older, _)) = older else {
        return NextStep::Continue;
    };
    if let Some(moved) = feeds.remove(&number)
        && let Some(feed) = feeds.get_mut(&older)
    {
        let is_awaited = moved
            .watchers
            .values()
            .any(|watcher| watcher.awaits_progress);
        feed.attach(moved.watchers.into_values());
        if is_awaited {
            feed.request_progress();
        }
    }
    NextStep::End
}

#[cfg(test)]
mod tests {
    use super::super::client::{MAX_RESUMED_TOPICS, Responses};
    use super::*;
    use prost::Message as _;
    use reeve_api::mvccpb::{Event, KeyValue};
    use tokio_stream::StreamExt as _;

    /// A group with one feed, which has one client and watcher for each expected revision.
    fn group(expected: &[i64]) -> (Group, Vec<Responses>) {
        let group = Group::default();
        let clients: Vec<Arc<Client>> = expected.iter().map(|_| Arc::default()).collect();
        let watchers = clients
            .iter()
            .zip(expected)
            .map(|(client, next)| watcher(client, 7, *next));
        add_feed(&group, 0, watchers.collect());
        (group, clients.into_iter().map(Responses).collect())
    }

    fn watcher(client: &Arc<Client>, id: i64, next: i64) -> Watcher {
        Watcher {
            client: Arc::clone(client),
            id,
            next,
            is_created: true,
            progress_notify_enabled: false,
            accepts_fragments: false,
            awaits_progress: false,
        }
    }

    fn add_feed(group: &Group, number: u64, watchers: Vec<Watcher>) {
        let task = tokio::spawn(async {}).abort_handle();
        let mut feed = Feed::new(number, Arc::new(Call::internal("")), watchers, task);
        (feed.is_live, feed.is_synced) = (true, true);
        group.feeds().insert(number, feed);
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
        assert_eq!(group.feeds()[&0].next, 20);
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
    async fn no_watcher_moves_to_a_feed_that_still_delivers_history() {
        for caught_up in [events(30), response(30)] {
            let (group, clients) = group(&[5]);
            group.deliver(
                0,
                WatchResponse {
                    created: true,
                    ..response(30)
                },
            );
            add_feed(&group, 1, vec![watcher(&clients[0].0, 1, 31)]);

            group.deliver(0, events(8));
            assert_eq!(group.deliver(1, events(31)).0, NextStep::Continue);

            group.deliver(0, caught_up);
            assert_eq!(group.deliver(1, events(32)).0, NextStep::End);
        }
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
        assert_eq!(next(&mut clients[0]).await.header, response(4).header);
        let status = clients[0].0.take_interruption().unwrap();
        assert_eq!(status.code(), tonic::Code::Unavailable);
    }

    #[tokio::test]
    async fn shared_events_count_once_and_parked_watchers_resume_together() {
        let (group, client) = (Arc::<Group>::default(), Arc::<Client>::default());
        (0..5000).for_each(|id| client.add(id, Arc::clone(&group)));
        add_feed(
            &group,
            0,
            (0..5000).map(|id| watcher(&client, id, 1)).collect(),
        );
        for revision in [1, 2, 3, 600] {
            assert!(!client.has_unsynced());
            let mut large = events(revision);
            large.events[0].kv.as_mut().unwrap().value = vec![0; 1 << 20].into();
            group.deliver(0, large);
        }
        client.remove(9);
        let parked = client.take_unsynced();
        assert_eq!((parked.len(), parked[0].1.len()), (1, 4999));
        assert!(
            parked[0]
                .1
                .iter()
                .all(|watcher| watcher.next == 600 && watcher.id != 9)
        );
    }

    #[tokio::test]
    async fn watchers_of_one_client_keep_their_own_revisions() {
        let (group, mut client) = (Group::default(), Responses(Arc::default()));
        let watchers =
            [(0, 6), (1, 4), (2, 7), (3, 5)].map(|(id, next)| watcher(&client.0, id, next));
        add_feed(&group, 0, watchers.into());
        let mut both = events(5);
        both.events.extend(events(6).events);
        group.deliver(0, both);
        group.deliver(0, events(7));
        let mut received = vec![Vec::new(); 4];
        for _ in 0..7 {
            let reply = next(&mut client).await;
            let id = usize::try_from(reply.watch_id).unwrap();
            received[id].extend(reply.events.iter().map(revision_of));
        }
        assert_eq!(received, [&[6, 7][..], &[5, 6, 7], &[7], &[5, 6, 7]]);
    }

    #[test]
    fn a_bounded_number_of_topics_resume_in_round_robin_order() {
        let client = Arc::<Client>::default();
        for id in 0..48 {
            let topic = Topic {
                key: format!("{id:02}").into(),
                ..Topic::default()
            };
            client.mark_unsynced(&topic, watcher(&client, id, 1));
        }
        let mut resumed = Vec::new();
        while resumed.len() < 96 {
            let topics = client.take_unsynced();
            assert_eq!(topics.len(), MAX_RESUMED_TOPICS);
            for (topic, mut watchers) in topics {
                resumed.push(watchers[0].id);
                client.mark_unsynced(&topic, watchers.remove(0));
            }
        }
        assert!(resumed.into_iter().eq((0..48).chain(0..48)));
    }

    #[tokio::test]
    async fn a_watcher_that_has_moved_can_be_removed() {
        let (group, clients) = group(&[5]);
        let client = &clients[0].0;
        add_feed(
            &group,
            1,
            vec![watcher(client, 1, 5), watcher(client, 2, 5)],
        );
        assert_eq!(group.deliver(1, response(4)).0, NextStep::End);
        for id in [2, 7, 1] {
            assert!(group.remove(client, id).is_some());
            assert!(group.remove(client, id).is_none());
        }
        assert!(group.feeds().is_empty());
    }
}
