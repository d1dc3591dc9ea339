//! Responses to progress requests.
//!
//! A client resumes all watchers of a stream after the reported revision. A revision that is too high therefore loses events, and
//! one below an earlier response repeats them.
//!
//! As in etcd, a request is ignored if a watcher of the stream lags, unless it lags because of the disk. Under steady writes, such
//! a watcher may never become live, so the response waits only until it has passed the revision of the request.

use super::{Hub, HubState, Stream, send};
use crate::runtime::planted::{Bug, is_planted};
use crate::runtime::reactor::Signal;
use reeve_api::etcdserverpb as pb;
use std::rc::Rc;

/// The watch ID of a response that applies to all watchers of its stream.
const ALL_WATCHERS: i64 = -1;

/// A request that waits for the hub.
pub(super) struct ProgressRequest {
    stream: u64,
    /// The request is handled when the hub reaches this revision.
    revision: i64,
    handled: Rc<Signal>,
}

/// The revisions of a stream's requests that wait for lagging watchers. The requests in between share a response with the newest.
#[derive(Clone, Copy)]
pub(super) struct OwedProgress {
    oldest: i64,
    newest: i64,
}

impl HubState {
    /// Schedules another check of a stream that is owed a response. The check runs between two revisions.
    pub(super) fn retry_progress(&mut self, stream: u64) {
        if (self.streams.get(&stream)).is_some_and(|open| open.owed_progress.is_some()) {
            self.progress_retries.insert(stream);
        }
    }
}

impl Hub {
    /// Responds to a progress request once the events that are now in the event ring have been delivered. So if a client requests
    /// progress after its write has completed, the reported revision includes that write.
    pub(in super::super) async fn request_progress(&self, stream: u64) {
        let handled = Rc::<Signal>::default();
        let request = ProgressRequest {
            stream,
            revision: self.handle.events.revision(),
            handled: Rc::clone(&handled),
        };
        self.state.borrow_mut().progress_requests.push_back(request);

        self.wakeup.raise();
        handled.wait().await;
    }

    /// Continues a stream whose events and progress were withheld.
    pub(in super::super) fn resume_withheld(&self, stream: u64) {
        self.state.borrow_mut().retry_progress(stream);
        self.wakeup.raise();
    }

    /// Responds to the progress requests that are due. Must not be called while a revision is partly delivered.
    pub(super) fn respond_to_progress_requests(&self, state: &mut HubState) {
        while let Some(stream) = state.progress_retries.pop_first() {
            self.report_progress(state, stream);
        }

        while state
            .progress_requests
            .front()
            .is_some_and(|request| request.revision <= state.revision)
            && let Some(request) = state.progress_requests.pop_front()
        {
            if let Some(open) = state.streams.get_mut(&request.stream) {
                let newest = request.revision;
                let oldest = open.owed_progress.map_or(newest, |owed| owed.oldest);
                open.owed_progress = Some(OwedProgress { oldest, newest });
            }
            self.report_progress(state, request.stream);
            request.handled.raise();
        }
    }

    /// Sends the response that a stream is owed, drops it, or leaves it for a retry.
    fn report_progress(&self, state: &mut HubState, stream: u64) {
        let Some(open) = state.streams.get_mut(&stream) else {
            return;
        };
        // Progress would reveal that the watched keys have not changed.
        if open.sink.is_withheld() {
            return;
        }

        let owed = open.owed_progress.take();
        let Some(owed) = owed.filter(|_| !open.watchers.is_empty()) else {
            return;
        };

        // Every watcher has received all its events up to `passed`.
        let (mut passed, mut last_start) = (state.revision, 0);
        for watcher in open.watchers.values().filter_map(|n| state.watchers.get(n)) {
            last_start = last_start.max(watcher.start);
            if watcher.can_report_progress(state.revision) {
                continue;
            }
            if !watcher.lags_for_pages {
                return;
            }
            passed = passed.min(watcher.next_revision - 1);
        }

        // Only the confirmation of a new watcher can be ahead of the hub, and the response does not wait for that revision.
        let sent = open.sent_revision.get().min(state.revision);
        if passed < owed.oldest.max(last_start).max(sent) {
            open.owed_progress = Some(owed);
            return;
        }

        self.send_progress(open, ALL_WATCHERS, passed);
        open.owed_progress = (passed < owed.newest).then_some(OwedProgress {
            oldest: owed.newest,
            ..owed
        });
    }

    /// Reports `revision` as the progress of the watcher `id`.
    pub(super) fn send_progress(&self, stream: &Stream, id: i64, revision: i64) {
        stream.record_sent(revision);

        let revision = revision - i64::from(is_planted(Bug::ProgressGoesBackwards));
        let response = pb::WatchResponse {
            header: Some(self.handle.header(revision)),
            watch_id: id,
            ..pb::WatchResponse::default()
        };
        send(&stream.sink, &response);
    }
}
