//! Visits the watchers of one client connection, for the list of clients.

use super::{Hub, WATCHERS_PER_SLICE};
use crate::runtime::client_load::ClientLoad;
use crate::runtime::reactor::yield_if_needed;
use crate::services::watch::index::WatchedKeys;

/// Attributes a stream to its connection until it is dropped.
pub(in super::super) struct ListedStream<'a>(&'a ClientLoad, u64);

impl<'a> ListedStream<'a> {
    pub(in super::super) fn new(client: &'a ClientLoad, stream: u64) -> Self {
        client.watch_streams.borrow_mut().insert(stream);
        ListedStream(client, stream)
    }
}

impl Drop for ListedStream<'_> {
    fn drop(&mut self) {
        self.0.watch_streams.borrow_mut().remove(&self.1);
    }
}

/// A watcher as an operator sees it.
pub(in crate::services) struct WatcherState<'a> {
    pub(in crate::services) id: i64,
    pub(in crate::services) keys: &'a WatchedKeys,
    /// The revisions whose events have not been queued for it yet.
    pub(in crate::services) lag: i64,
}

impl WatcherState<'_> {
    /// The `range_end` of its request.
    pub(in crate::services) fn range_end(&self) -> &[u8] {
        match self.keys {
            WatchedKeys::Key(_) => &[],
            WatchedKeys::Range(_, end) => end,
            WatchedKeys::From(_) => &[0],
        }
    }
}

impl Hub {
    /// Calls `visit` for each watcher of a connection. It yields, so it may miss watchers that are created meanwhile.
    pub(in crate::services) async fn visit_watchers(
        &self,
        client: &ClientLoad,
        mut visit: impl FnMut(WatcherState<'_>),
    ) {
        let streams = client.watch_streams.borrow().clone();
        for stream in streams {
            let mut next = Some(i64::MIN);
            while let Some(first) = next {
                next = self.visit_slice(stream, first, &mut visit);
                yield_if_needed().await;
            }
        }
    }

    /// Visits some watchers of a stream, starting at the watch ID `first`. Returns the ID to continue at.
    fn visit_slice(
        &self,
        stream: u64,
        first: i64,
        visit: &mut impl FnMut(WatcherState<'_>),
    ) -> Option<i64> {
        let state = self.state.borrow();
        let mut numbers = state.streams.get(&stream)?.watchers.range(first..);
        let revision = self.current_revision().unwrap_or(state.revision);

        let slice = numbers.by_ref().take(WATCHERS_PER_SLICE);
        for watcher in slice.filter_map(|(_, number)| state.watchers.get(number)) {
            let missing = (revision + 1).saturating_sub(watcher.next_revision);
            visit(WatcherState {
                id: watcher.id,
                keys: &watcher.group.watched,
                lag: if watcher.live { 0 } else { missing.max(0) },
            });
        }
        numbers.next().map(|(id, _)| *id)
    }
}
