//! Progress notifications before the member ends a stream. Without one, a client resumes a quiet watch at its last event, which may
//! have been compacted long ago.

use super::{Hub, WATCHERS_PER_SLICE};
use crate::runtime::reactor;
use futures_lite::future;
use std::time::Duration;

/// How long to wait for the delivery task, which may be waiting for the disk, and then for a client that does not read.
const TIMEOUT: Duration = Duration::from_secs(1);

/// How often to check whether a full stream has capacity again.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// A progress request for this stream only makes the hub catch up.
const NO_STREAM: u64 = u64::MAX;

impl Hub {
    /// Reports the hub's revision to each watcher of `stream` that has had every event up to it. A watcher whose events
    /// were withheld gets the revision before them.
    pub(in super::super) async fn send_final_progress(&self, stream: u64) {
        // A member that has failed may have diverged.
        if self.handle.published.failure().is_some() {
            return;
        }
        let timeout = || async {
            reactor::sleep(TIMEOUT).await;
        };
        // The hub skips the revisions without watched events only when it runs.
        future::or(self.request_progress(NO_STREAM), timeout()).await;
        let mut next = Some(i64::MIN);
        while let Some(first) = next {
            future::or(self.until_capacity(stream), timeout()).await;
            next = self.notify_slice(stream, first);
            reactor::yield_if_needed().await;
        }
    }

    async fn until_capacity(&self, stream: u64) {
        let is_congested = || {
            let streams = &self.state.borrow().streams;
            streams
                .get(&stream)
                .is_some_and(|open| open.sink.is_congested())
        };
        while is_congested() {
            reactor::sleep(POLL_INTERVAL).await;
        }
    }

    /// Notifies a bounded number of watchers, from the watch ID `first`. Returns the next ID, unless the stream is full.
    fn notify_slice(&self, stream: u64, first: i64) -> Option<i64> {
        let state = self.state.borrow();
        let open = state.streams.get(&stream)?;
        let is_congested = open.sink.is_congested();
        // etcd also ends its streams at a shutdown, and some clients expect an event in every response.
        let only_if_requested = self.handle.is_shutting_down();
        let mut watchers = open.watchers.range(first..);
        for (id, number) in watchers.by_ref().take(WATCHERS_PER_SLICE) {
            // During a delivery, some watchers are ahead of the hub.
            if let Some(watcher) = state.watchers.get(number)
                && (watcher.options.progress_notify || !only_if_requested)
                && watcher.next_revision <= state.revision + 1
            {
                if watcher.can_report_progress(state.revision) {
                    self.send_progress(open, *id, state.revision);
                } else if open.sink.is_withheld() && watcher.start < watcher.next_revision {
                    self.send_progress(open, *id, watcher.next_revision - 1);
                }
            }
        }
        watchers.next().map(|(id, _)| *id).filter(|_| !is_congested)
    }
}
