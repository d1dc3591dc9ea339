//! A watcher, and what its client asked for.

use super::index::Group;
use reeve_engine::mvcc::{ChangeKind, Event};
use std::rc::Rc;
use std::time::Instant;

/// What a client asked for.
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
    /// The call that it belongs to.
    pub(super) stream: u64,
    /// What the client calls it.
    pub(super) id: i64,
    pub(super) group: Rc<Group>,
    pub(super) options: WatchOptions,
    /// The revision that its client wanted to start at; 0 for what came from then on.
    pub(super) start: i64,
    /// The first revision whose events it has not been given.
    pub(super) next_revision: i64,
    /// It is given events as they come.
    pub(super) live: bool,
    /// When it last was told something.
    pub(super) last_sent: Instant,
}

impl Watcher {
    /// Whether it has been given everything up to this revision, and that is not before its start.
    pub(super) fn is_at(&self, revision: i64) -> bool {
        self.live && self.start <= revision
    }

    /// It is to read from the store, from this revision on at the earliest.
    pub(super) fn lag_from(&mut self, revision: i64) {
        self.live = false;
        self.next_revision = self.next_revision.max(revision);
    }

    /// Whether it is to have this event, and has not had it.
    pub(super) fn wants(&self, event: &Event<'_>) -> bool {
        self.options.passes(event) && event.revision.main >= self.next_revision
    }
}
