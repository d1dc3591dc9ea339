//! Describes each published root to the host, with the watch events since the previous one.

use super::PublishedRoot;
use reeve_engine::mvcc::Events;

/// The revision that the host knows, and the events after it.
///
/// Invariant: each [`PublishedRoot`] begins at the revision where the previous one ended. It has either all events in between or
/// none.
#[derive(Debug)]
pub(super) struct Publisher {
    revision: i64,
    events: Events,
}

impl Publisher {
    pub(super) fn new(revision: i64) -> Self {
        let events = Events::new();
        Publisher { revision, events }
    }

    /// The revision of the last published root.
    pub(super) fn revision(&self) -> i64 {
        self.revision
    }

    /// The buffer that collects the events of the next root.
    pub(super) fn events_mut(&mut self) -> &mut Events {
        &mut self.events
    }

    /// Describes the root that was just published, unless its revision is unchanged.
    pub(super) fn advance(&mut self, revision: i64) -> Option<PublishedRoot> {
        if revision == self.revision {
            return None;
        }
        if self.events.has_gap() {
            return Some(self.advance_without_events(revision));
        }
        Some(PublishedRoot {
            after_revision: std::mem::replace(&mut self.revision, revision),
            revision,
            events: Some(std::mem::take(&mut self.events)),
        })
    }

    /// Describes a root without its events, so that watchers catch up from the store.
    pub(super) fn advance_without_events(&mut self, revision: i64) -> PublishedRoot {
        self.events.clear();
        PublishedRoot {
            after_revision: std::mem::replace(&mut self.revision, revision),
            revision,
            events: None,
        }
    }
}
