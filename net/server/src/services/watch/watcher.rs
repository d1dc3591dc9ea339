//! The state and options of a watcher.

use super::index::Group;
use crate::runtime::planted::{Bug, is_planted};
use reeve_engine::mvcc::{ChangeKind, Event};
use std::rc::Rc;
use std::time::Instant;

/// The options of a watch request.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct WatchOptions {
    pub(super) prev_kv: bool,
    pub(super) fragment: bool,
    pub(super) no_put: bool,
    pub(super) no_delete: bool,
    pub(super) progress_notify: bool,
}

impl WatchOptions {
    /// Whether an event passes the filters.
    pub(super) fn passes(self, event: &Event<'_>) -> bool {
        match event.kind {
            ChangeKind::Delete => !self.no_delete,
            ChangeKind::Create | ChangeKind::Put => !self.no_put,
        }
    }
}

/// One watcher.
#[derive(Debug)]
pub(super) struct Watcher {
    /// The stream that it belongs to.
    pub(super) stream: u64,
    /// The watch ID that the client uses.
    pub(super) id: i64,
    pub(super) group: Rc<Group>,
    pub(super) options: WatchOptions,
    /// The requested start revision, or 0 for future events only.
    pub(super) start: i64,
    /// The first revision whose events the watcher has not received.
    pub(super) next_revision: i64,
    /// The store's revision when the watcher was created. The hub may skip events up to this revision although they match, so the
    /// watcher must read those from the store.
    pub(super) created_revision: i64,
    /// Whether the watcher receives events as they happen ("synced" in etcd), instead of catching up from the store.
    pub(super) live: bool,
    /// The watcher has waited for the disk since it was last live.
    pub(super) lags_for_pages: bool,
    /// When the last message was sent to the watcher.
    pub(super) last_sent: Instant,
}

impl Watcher {
    /// Whether `revision` may be reported as the watcher's progress: the watcher is live and its start revision is not later.
    pub(super) fn can_report_progress(&self, revision: i64) -> bool {
        (self.live || is_planted(Bug::ProgressWhileLagging)) && self.start <= revision
    }

    /// Whether the event ring can deliver all further events to the watcher, if the hub has reached `revision`.
    pub(super) fn has_caught_up(&self, revision: i64) -> bool {
        self.next_revision > revision
            && (self.next_revision > self.created_revision || is_planted(Bug::SkippedEventsLost))
    }

    /// Makes the watcher catch up from the store, starting no earlier than `revision`.
    pub(super) fn lag_from(&mut self, revision: i64) {
        self.live = false;
        self.next_revision = self.next_revision.max(revision);
    }

    /// Whether the event passes its filters and has not been delivered to it yet.
    pub(super) fn wants(&self, event: &Event<'_>) -> bool {
        self.options.passes(event) && event.revision.main >= self.next_revision
    }
}
