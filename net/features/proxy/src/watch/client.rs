//! One client's watch stream: its response queue and its watchers.

use super::group::{Group, Topic, Watcher};
use crate::upstream::Message;
use reeve_api::etcdserverpb::{ResponseHeader, WatchResponse};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use tokio::sync::Notify;
use tonic::Status;

/// The maximum bytes queued for a client. Beyond this, its watchers become unsynced: they stop getting events, and resume from
/// their next revision once the queue has drained. A single batch is accepted whatever its size.
const MAX_QUEUED_BYTES: usize = 4 << 20;

/// The maximum batches queued for a client.
const MAX_QUEUED_BATCHES: usize = 4096;

/// The approximate memory of a queued message apart from its events: the response header and the list of chunks.
const MESSAGE_OVERHEAD_BYTES: usize = 160;

/// The maximum topics that resume at a time. Events that do not fit into the queue are fetched again, so resuming all topics after
/// every drain would make upstream traffic quadratic.
pub(super) const MAX_RESUMED_TOPICS: usize = 16;

/// A client's watch stream.
#[derive(Default)]
pub(super) struct Client {
    queue: Mutex<Queue>,
    state: Mutex<State>,
    /// Notified when the queue has drained, the client has disconnected or the stream is interrupted.
    pub(super) queue_drained: Notify,
}

/// Responses that wait to be sent.
#[derive(Default)]
struct Queue {
    batches: VecDeque<Result<Batch, Status>>,
    bytes: usize,
    waker: Option<Waker>,
    is_disconnected: bool,
}

impl Queue {
    fn is_full(&self) -> bool {
        self.bytes >= MAX_QUEUED_BYTES || self.batches.len() >= MAX_QUEUED_BATCHES
    }

    fn push(&mut self, messages: Vec<Message>, shared_bytes: usize) {
        let bytes = shared_bytes + messages.len() * MESSAGE_OVERHEAD_BYTES;
        self.bytes += bytes;
        self.batches.push_back(Ok(Batch {
            messages: messages.into(),
            bytes,
        }));
    }

    fn pop(&mut self) -> Option<Result<Message, Status>> {
        let mut batch = match self.batches.pop_front()? {
            Ok(batch) => batch,
            Err(status) => return Some(Err(status)),
        };
        let message = batch.messages.pop_front();
        if batch.messages.is_empty() {
            self.bytes -= batch.bytes;
        } else {
            self.batches.push_front(Ok(batch));
        }
        message.map(Ok)
    }
}

/// One or more messages that share their contents.
struct Batch {
    messages: VecDeque<Message>,
    /// The memory that the batch holds until its last message is sent.
    bytes: usize,
}

/// The stream's watchers.
#[derive(Default)]
struct State {
    groups: BTreeMap<i64, Arc<Group>>,
    /// The number of each watcher's latest feed. It is set only under the lock of the watcher's group.
    feeds: BTreeMap<i64, u64>,
    next_id: i64,
    /// Watchers that were detached from their feed (upstream watch) because the queue was full.
    unsynced: BTreeMap<Topic, BTreeMap<i64, Watcher>>,
    /// Topics resume in round-robin order, so that busy ones cannot starve the others.
    last_resumed: Option<Topic>,
    progress: Progress,
    /// The error with which the stream must end, once each watcher has reported its position.
    interruption: Option<Status>,
}

/// A pending progress request.
#[derive(Default)]
struct Progress {
    /// Watchers that have not reported their progress yet.
    pending: BTreeSet<i64>,
    /// The lowest revision reported so far.
    lowest: Option<ResponseHeader>,
}

impl Client {
    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues one or more messages that share `shared_bytes` of contents, or returns false if the queue is full.
    pub(super) fn offer(&self, messages: Vec<Message>, shared_bytes: usize) -> bool {
        let mut queue = self.queue();
        if queue.is_full() {
            return false;
        }
        queue.push(messages, shared_bytes);
        wake(queue);
        true
    }

    /// Queues a control response, even if the queue is full.
    pub(super) fn send(&self, response: &WatchResponse) {
        let message = Message::encode(response);
        let mut queue = self.queue();
        let bytes = message.len();
        queue.push(vec![message], bytes);
        wake(queue);
    }

    /// Ends the stream with an error.
    pub(super) fn end(&self, status: Status) {
        let mut queue = self.queue();
        queue.batches.push_back(Err(status));
        wake(queue);
    }

    /// Has the stream's task end the stream. A feed cannot do that itself, because it must not lock the groups of other watchers.
    pub(super) fn interrupt(&self, status: Status) {
        self.state().interruption = Some(status);
        self.queue_drained.notify_one();
    }

    pub(super) fn take_interruption(&self) -> Option<Status> {
        self.state().interruption.take()
    }

    /// Whether the queue is full, in which case no further requests are read.
    pub(super) fn is_full(&self) -> bool {
        self.queue().is_full()
    }

    pub(super) fn is_disconnected(&self) -> bool {
        self.queue().is_disconnected
    }

    /// Returns the ID for a new watcher: the requested one, or the next free one if that is 0. Returns `None` if the requested ID
    /// is in use.
    pub(super) fn allocate_id(&self, requested: i64) -> Option<i64> {
        let mut state = self.state();
        if requested != 0 {
            return (!state.groups.contains_key(&requested)).then_some(requested);
        }
        while state.groups.contains_key(&state.next_id) {
            state.next_id += 1;
        }
        state.next_id += 1;
        Some(state.next_id - 1)
    }

    pub(super) fn watchers(&self) -> usize {
        self.state().groups.len()
    }

    pub(super) fn group(&self, id: i64) -> Option<Arc<Group>> {
        self.state().groups.get(&id).cloned()
    }

    /// All watcher IDs with their groups.
    pub(super) fn groups(&self) -> Vec<(i64, Arc<Group>)> {
        let state = self.state();
        let all = state
            .groups
            .iter()
            .map(|(id, group)| (*id, Arc::clone(group)));
        all.collect()
    }

    pub(super) fn add(&self, id: i64, group: Arc<Group>) {
        self.state().groups.insert(id, group);
    }

    pub(super) fn feed(&self, id: i64) -> Option<u64> {
        self.state().feeds.get(&id).copied()
    }

    pub(super) fn set_feed(&self, id: i64, number: u64) {
        self.state().feeds.insert(id, number);
    }

    /// Removes a watcher.
    pub(super) fn remove(&self, id: i64) {
        let mut state = self.state();
        state.feeds.remove(&id);
        if let Some(group) = state.groups.remove(&id)
            && let Some(watchers) = state.unsynced.get_mut(&group.topic)
        {
            watchers.remove(&id);
            if watchers.is_empty() {
                state.unsynced.remove(&group.topic);
            }
        }
        let is_last = state.progress.pending.remove(&id) && state.progress.pending.is_empty();
        let lowest = if is_last {
            state.progress.lowest.take()
        } else {
            None
        };
        drop(state);
        self.send_progress(lowest);
    }

    /// Parks a watcher until the queue has drained.
    pub(super) fn mark_unsynced(&self, topic: &Topic, watcher: Watcher) {
        let mut state = self.state();
        let watchers = state.unsynced.entry(topic.clone()).or_default();
        watchers.insert(watcher.id, watcher);
        drop(state);
        // The queue may have drained in the meantime.
        if self.queue().batches.is_empty() {
            self.queue_drained.notify_one();
        }
    }

    pub(super) fn has_unsynced(&self) -> bool {
        !self.state().unsynced.is_empty()
    }

    /// Takes the parked watchers of the next [`MAX_RESUMED_TOPICS`] topics.
    pub(super) fn take_unsynced(&self) -> Vec<(Topic, Vec<Watcher>)> {
        let mut state = self.state();
        let topics = std::iter::from_fn(|| {
            let start = state
                .last_resumed
                .as_ref()
                .map_or(Bound::Unbounded, Bound::Excluded);
            let later = state.unsynced.range((start, Bound::Unbounded));
            let topic = later.chain(&state.unsynced).next()?.0.clone();
            let watchers = state.unsynced.remove(&topic)?;
            state.last_resumed = Some(topic.clone());
            Some((topic, watchers.into_values().collect()))
        });
        topics.take(MAX_RESUMED_TOPICS).collect()
    }

    /// Starts collecting the progress of all watchers. As in etcd, the request is ignored while a watcher is behind.
    pub(super) fn request_progress(&self) {
        let mut state = self.state();
        if !state.unsynced.is_empty() {
            return;
        }
        state.progress = Progress {
            pending: state.groups.keys().copied().collect(),
            lowest: None,
        };
    }

    /// Records that a watcher has received all events up to the header's revision.
    pub(super) fn record_progress_of(&self, id: i64, header: ResponseHeader) {
        let mut state = self.state();
        let progress = &mut state.progress;
        if !progress.pending.remove(&id) {
            return;
        }
        let lowest = progress.lowest.get_or_insert(header);
        lowest.revision = lowest.revision.min(header.revision);
        let lowest = if progress.pending.is_empty() {
            progress.lowest.take()
        } else {
            None
        };
        drop(state);
        self.send_progress(lowest);
    }

    fn send_progress(&self, header: Option<ResponseHeader>) {
        if header.is_some() {
            self.send(&WatchResponse {
                header,
                watch_id: -1,
                ..WatchResponse::default()
            });
        }
    }
}

fn wake(mut queue: MutexGuard<'_, Queue>) {
    let waker = queue.waker.take();
    drop(queue);
    if let Some(waker) = waker {
        waker.wake();
    }
}

/// The response stream. Dropping it marks the client as disconnected.
pub(crate) struct Responses(pub(super) Arc<Client>);

impl tokio_stream::Stream for Responses {
    type Item = Result<Message, Status>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let mut queue = self.0.queue();
        let Some(message) = queue.pop() else {
            queue.waker = Some(cx.waker().clone());
            return Poll::Pending;
        };
        if queue.batches.is_empty() {
            self.0.queue_drained.notify_one();
        }
        Poll::Ready(Some(message))
    }
}

impl Drop for Responses {
    fn drop(&mut self) {
        let mut queue = self.0.queue();
        queue.is_disconnected = true;
        queue.batches.clear();
        queue.bytes = 0;
        drop(queue);
        self.0.queue_drained.notify_one();
    }
}
