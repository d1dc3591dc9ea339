//! Follows one watcher across reconnections, and checks its responses and its permission.

use super::history::History;
use super::permissions::{READ, User, needs_of_range};
use crate::report::{self, fail};
use reeve_api::etcdserverpb::{WatchCreateRequest, WatchResponse};
use reeve_api::mvccpb::Event;
use reeve_sim_checks::{Ledger, WatchCursor};

pub(crate) struct Watcher {
    cursor: WatchCursor,
    user: User,
    /// The server has confirmed the watcher on the current stream.
    pub(crate) is_created: bool,
    /// The events of a response whose last fragment has not arrived.
    fragments: Vec<Event>,
}

impl Watcher {
    pub(crate) fn new(user: User, request: WatchCreateRequest) -> Self {
        Watcher {
            cursor: WatchCursor { request },
            user,
            is_created: false,
            fragments: Vec::new(),
        }
    }

    /// The request that creates or resumes the watcher on a new stream.
    pub(crate) fn resume(&mut self) -> WatchCreateRequest {
        self.is_created = false;
        self.fragments.clear();
        self.cursor.request.clone()
    }

    /// Whether the watcher has received all events that any member has applied.
    pub(crate) fn has_caught_up(&self, ledger: &Ledger) -> bool {
        self.is_created && self.cursor.has_caught_up(ledger)
    }

    /// Checks a response for this watcher.
    pub(crate) fn receive(&mut self, history: &History, response: WatchResponse) {
        let revision = response.header.map_or(0, |header| header.revision);
        if response.created {
            self.is_created = true;
            if self.cursor.request.start_revision == 0 {
                self.cursor.request.start_revision = revision + 1;
            }
        } else if response.compact_revision != 0 {
            report::count("watchers compacted");
            let (next, compacted) = (
                self.cursor.request.start_revision,
                response.compact_revision,
            );
            if next >= compacted || compacted > history.compaction_requested {
                fail!(
                    Watch,
                    "a watcher at revision {next} was cancelled as compacted at {compacted}"
                );
            }
        } else if !response.events.is_empty() {
            self.fragments.extend(response.events);
            if response.fragment {
                report::count("watch fragments");
            } else {
                self.check_events(history, revision);
            }
        } else if !response.canceled {
            self.check_progress(history, revision);
        }
    }

    /// Checks the claim that the watcher has received all events up to `revision`.
    pub(crate) fn check_progress(&mut self, history: &History, revision: i64) {
        report::count("progress notifications checked");
        report::unless_violated(
            self.cursor
                .check_progress(&history.ledger.borrow(), revision),
        );
    }

    fn check_events(&mut self, history: &History, header_revision: i64) {
        let (events, ledger) = (std::mem::take(&mut self.fragments), history.ledger.borrow());
        report::count_many("watch events checked", events.len() as u64);
        let compacted = history.compaction_requested;
        report::unless_violated(self.cursor.check_events(
            &ledger,
            &events,
            header_revision,
            compacted,
        ));
        // A watcher gets an event only if its user has had the permission at some time since that write, however old the watcher
        // or stale its member is.
        let request = &self.cursor.request;
        let since = ledger.before(request.start_revision - 1);
        let needs = needs_of_range(&request.key, &request.range_end, READ);
        history.check_permissions(self.user, &needs, since, "a watch");
    }
}
