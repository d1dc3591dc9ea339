//! Progress notifications for clients that wait for a watch to reach the revision of a read.
//!
//! To serve a consistent read from its cache, the Kubernetes API server gets the key that is a resource's prefix, only to learn the
//! store's revision. It then waits until its watch of that prefix has reached the revision, and requests progress only every
//! 100 ms. Such a read is recognizable, so the watcher is notified as soon as it has received all events up to that revision.
//! Other reads cause no notifications.

use super::{Hub, HubState};
use crate::protocols::grpc::{ConnectionInfo, RequestContext};
use crate::runtime::planted::{Bug, is_planted};
use crate::services::watch::index::{WatchedKeys, WatcherNumber};
use crate::services::watch::watcher::Watcher;
use bytes::Bytes;
use reeve_api::etcdserverpb as pb;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Instant;

/// One read notifies at most this many watchers, the newest first.
const WATCHERS_PER_READ: usize = 4;

/// The maximum number of notifications that wait for their watchers to catch up. Beyond that, the oldest is dropped, and its client
/// has to request progress.
const MAX_PENDING: usize = 1024;

/// A connection, the start of a watched range without a trailing slash, and a watcher of that range.
type Subscription = (u32, Bytes, WatcherNumber);

#[derive(Default)]
pub(super) struct ReadProgress {
    /// The watchers that a read can notify, with the revision of their last such notification.
    subscriptions: BTreeMap<Subscription, i64>,
    connections: BTreeMap<WatcherNumber, u32>,
    /// The revisions that clients wait for.
    pending: BTreeSet<(i64, WatcherNumber)>,
}

/// The API server reads `/registry/pods` and watches `/registry/pods/`.
fn prefix(key: &Bytes) -> Bytes {
    key.slice(..key.len() - usize::from(key.ends_with(b"/")))
}

fn subscription(connection: u32, number: WatcherNumber, watcher: &Watcher) -> Option<Subscription> {
    match &watcher.group.watched {
        // A read of a watched single key returns its value, so the client has nothing to wait for.
        WatchedKeys::Key(_) => None,
        WatchedKeys::Range(start, _) | WatchedKeys::From(start) => {
            Some((connection, prefix(start), number))
        }
    }
}

impl ReadProgress {
    pub(super) fn remove(&mut self, number: WatcherNumber, watcher: &Watcher) {
        if let Some(connection) = self.connections.remove(&number)
            && let Some(subscription) = subscription(connection, number, watcher)
        {
            self.subscriptions.remove(&subscription);
        }
    }

    pub(super) fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    /// The approximate memory of the subscriptions. Their keys are shared with the watchers.
    pub(super) fn bytes(&self) -> usize {
        self.subscriptions.len() * 2 * size_of::<(Subscription, i64, WatcherNumber, u32)>()
    }
}

/// Reports a range that was served at `revision`, in case its client now waits for a watcher.
#[inline]
pub(in crate::services) fn report_read(
    context: &RequestContext,
    request: &pb::RangeRequest,
    revision: i64,
) {
    if let Some(observer) = context.connection.read_observer.get()
        && !request.serializable
        && request.revision <= 0
        && (request.range_end.is_empty() || request.count_only)
    {
        observer.on_read(&request.key, revision);
    }
}

impl Hub {
    /// Lets the reads of `connection` notify the new watcher `id` of `stream`, which has set `progress_notify`.
    pub(in super::super) fn notify_on_reads(
        self: &Rc<Self>,
        connection: &ConnectionInfo,
        stream: u64,
        id: i64,
    ) {
        let state = &mut *self.state.borrow_mut();
        let connection_id = connection.load.id;
        if self.notifies_on_reads
            && let Some(open) = state.streams.get(&stream)
            && let Some(&number) = open.watchers.get(&id)
            && let Some(watcher) = state.watchers.get(&number)
            && let Some(subscription) = subscription(connection_id, number, watcher)
        {
            state.read_progress.subscriptions.insert(subscription, 0);
            let connections = &mut state.read_progress.connections;
            connections.insert(number, connection_id);
            self.count_memory(state);
            let hub = Rc::clone(self);
            let observer = move |key: &Bytes, revision| hub.on_read(connection_id, key, revision);
            connection.read_observer.get_or_init(|| observer.into());
        }
    }

    fn on_read(&self, connection: u32, key: &Bytes, revision: i64) {
        let state = &mut *self.state.borrow_mut();
        let progress = &mut state.read_progress;
        let matching = (connection, prefix(key), 0)..=(connection, prefix(key), WatcherNumber::MAX);
        let newest = progress.subscriptions.range(matching).rev();
        for (&(_, _, number), &notified) in newest.take(WATCHERS_PER_READ) {
            if notified < revision {
                progress.pending.insert((revision, number));
                state.awaited_revision = state.awaited_revision.max(revision);
                self.wakeup.raise();
            }
            if is_planted(Bug::ProgressAheadOfEvents)
                && let Some(watcher) = state.watchers.get(&number)
                && let Some(stream) = state.streams.get(&watcher.stream)
            {
                self.send_progress(stream, watcher.id, revision);
            }
        }
        while progress.pending.len() > MAX_PENDING {
            progress.pending.pop_first();
        }
    }

    /// Sends the notifications whose revisions have been delivered. Must not be called while a revision is partly delivered.
    pub(super) fn notify_readers(&self, state: &mut HubState) {
        if state.read_progress.pending.is_empty() {
            return;
        }
        let mut pending = std::mem::take(&mut state.read_progress.pending);
        pending.retain(|&(revision, number)| !self.try_notify(state, number, revision));
        state.read_progress.pending = pending;
    }

    /// Notifies a watcher whose client waits for `awaited`. Returns false if that must be tried again later.
    fn try_notify(&self, state: &mut HubState, number: WatcherNumber, awaited: i64) -> bool {
        let progress = &mut state.read_progress;
        let Some(watcher) = state.watchers.get_mut(&number) else {
            return true;
        };
        if watcher.start > awaited {
            // The client already has everything before the start revision.
            return true;
        }
        let is_ahead = watcher.next_revision > state.revision + 1;
        if state.revision < awaited || is_ahead || !watcher.can_report_progress(state.revision) {
            return false;
        }
        if let Some(&connection) = progress.connections.get(&number)
            && let Some(subscription) = subscription(connection, number, watcher)
            && let Some(notified) = progress.subscriptions.get_mut(&subscription)
            && *notified < awaited
            && let Some(stream) = state.streams.get(&watcher.stream)
        {
            if stream.sink.is_full() {
                return false;
            }
            (*notified, watcher.last_sent) = (state.revision, Instant::now());
            self.send_progress(stream, watcher.id, state.revision);
        }
        true
    }
}
