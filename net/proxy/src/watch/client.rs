//! One client's watch stream: its response queue and its watchers.

use super::group::{Group, Watcher};
use crate::upstream::Message;
use reeve_api::etcdserverpb::{ResponseHeader, WatchResponse};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use tokio::sync::Notify;
use tonic::Status;

/// The maximum bytes queued for a client. Beyond this, its watchers become unsynced: they stop getting events, and resume from
/// their next revision once the queue has drained. A single message is accepted whatever its size.
const MAX_QUEUED_BYTES: usize = 4 << 20;

/// The maximum messages queued for a client.
const MAX_QUEUED_MESSAGES: usize = 4096;

/// A client's watch stream.
#[derive(Default)]
pub(super) struct Client {
    queue: Mutex<Queue>,
    state: Mutex<State>,
    /// Notified when the queue has drained or the client has disconnected.
    pub(super) queue_drained: Notify,
}

/// Responses that wait to be sent.
#[derive(Default)]
struct Queue {
    messages: VecDeque<Result<Message, Status>>,
    bytes: usize,
    waker: Option<Waker>,
    is_disconnected: bool,
}

impl Queue {
    fn is_full(&self) -> bool {
        self.bytes >= MAX_QUEUED_BYTES || self.messages.len() >= MAX_QUEUED_MESSAGES
    }
}

/// The stream's watchers.
#[derive(Default)]
struct State {
    groups: BTreeMap<i64, Arc<Group>>,
    next_id: i64,
    /// Watchers that were detached from their feed (upstream watch) because the queue was full.
    unsynced: Vec<Watcher>,
    progress: Progress,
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

    /// Queues all of the messages, or returns false if the queue is full.
    pub(super) fn offer(&self, messages: Vec<Message>) -> bool {
        let mut queue = self.queue();
        if queue.is_full() {
            return false;
        }
        for message in messages {
            queue.bytes += message.len();
            queue.messages.push_back(Ok(message));
        }
        wake(queue);
        true
    }

    /// Queues a control response, even if the queue is full.
    pub(super) fn send(&self, response: &WatchResponse) {
        let message = Message::encode(response);
        let mut queue = self.queue();
        queue.bytes += message.len();
        queue.messages.push_back(Ok(message));
        wake(queue);
    }

    /// Ends the stream with an error.
    pub(super) fn end(&self, status: Status) {
        let mut queue = self.queue();
        queue.messages.push_back(Err(status));
        wake(queue);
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

    /// Removes a watcher.
    pub(super) fn remove(&self, id: i64) {
        let mut state = self.state();
        state.groups.remove(&id);
        state.unsynced.retain(|watcher| watcher.id != id);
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
    pub(super) fn mark_unsynced(&self, watcher: Watcher) {
        self.state().unsynced.push(watcher);
        // The queue may have drained in the meantime.
        if self.queue().messages.is_empty() {
            self.queue_drained.notify_one();
        }
    }

    pub(super) fn take_unsynced(&self) -> Vec<Watcher> {
        std::mem::take(&mut self.state().unsynced)
    }

    /// Starts collecting the progress of all watchers.
    pub(super) fn request_progress(&self) {
        let mut state = self.state();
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
        let Some(message) = queue.messages.pop_front() else {
            queue.waker = Some(cx.waker().clone());
            return Poll::Pending;
        };
        queue.bytes -= message.as_ref().map_or(0, Message::len);
        if queue.messages.is_empty() {
            self.0.queue_drained.notify_one();
        }
        Poll::Ready(Some(message))
    }
}

impl Drop for Responses {
    fn drop(&mut self) {
        let mut queue = self.0.queue();
        queue.is_disconnected = true;
        queue.messages.clear();
        queue.bytes = 0;
        drop(queue);
        self.0.queue_drained.notify_one();
    }
}
