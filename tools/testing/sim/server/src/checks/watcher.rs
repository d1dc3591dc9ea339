//! Checks etcd's watch guarantees for one watcher, across reconnections.
//!
//! Each response must contain exactly the ledger's matching events from the watcher's next revision up to the response's last
//! revision. That makes events ordered, unique, reliable, atomic and resumable.

use super::history::History;
use super::ledger::{Ledger, contains};
use super::model::describe;
use super::permissions::{READ, User, needs_of_range};
use crate::report::{self, fail};
use crate::scheduler::now;
use reeve_api::etcdserverpb::{WatchCreateRequest, WatchResponse};
use reeve_api::mvccpb::Event;

pub(crate) struct Watcher {
    /// The request that resumes the watcher. Its `start_revision` is the next revision to deliver, or 0 if that is not known yet.
    request: WatchCreateRequest,
    user: User,
    /// When the watcher was last requested.
    requested_at: u64,
    /// The server has confirmed the watcher on the current stream.
    pub(crate) is_created: bool,
    /// The events of a response whose last fragment has not arrived.
    fragments: Vec<Event>,
}

fn revision_of(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |pair| pair.mod_revision)
}

impl Watcher {
    pub(crate) fn new(user: User, request: WatchCreateRequest) -> Self {
        Watcher {
            request,
            user,
            requested_at: 0,
            is_created: false,
            fragments: Vec::new(),
        }
    }

    /// The request that creates or resumes the watcher on a new stream.
    pub(crate) fn resume(&mut self) -> WatchCreateRequest {
        self.requested_at = now();
        self.is_created = false;
        self.fragments.clear();
        self.request.clone()
    }

    /// The events up to revision `last` that the watcher has not received.
    fn pending<'a>(&'a self, ledger: &'a Ledger, last: i64) -> impl Iterator<Item = &'a Event> {
        let request = &self.request;
        let revisions = (request.start_revision..=last).flat_map(|revision| ledger.get(revision));
        let events = revisions.flat_map(|revision| &revision.events);
        // The filters NOPUT and NODELETE have the same numbers as the event types that they remove.
        events.filter(|event| {
            let is_watched = |key: &[u8]| contains(&request.key, &request.range_end, key);
            event.kv.iter().all(|pair| is_watched(&pair.key))
                && !request.filters.contains(&event.r#type)
        })
    }

    /// Whether the watcher has received all events that any member has applied.
    pub(crate) fn has_caught_up(&self, ledger: &Ledger) -> bool {
        self.is_created && self.pending(ledger, ledger.revision()).next().is_none()
    }

    /// Checks a response for this watcher.
    pub(crate) fn receive(&mut self, history: &History, response: WatchResponse) {
        let revision = response.header.map_or(0, |header| header.revision);
        if response.created {
            self.is_created = true;
            if self.request.start_revision == 0 {
                self.request.start_revision = revision + 1;
            }
        } else if response.compact_revision != 0 {
            report::count("watchers compacted");
            let (next, compacted) = (self.request.start_revision, response.compact_revision);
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
        let ledger = history.ledger.borrow();
        if revision > ledger.revision() {
            fail!(
                Watch,
                "progress at revision {revision}, which no member has applied"
            );
        } else if revision + 1 < self.request.start_revision {
            let seen = self.request.start_revision - 1;
            fail!(
                Watch,
                "progress at revision {revision} after revision {seen}"
            );
        } else if self.pending(&ledger, revision).next().is_some() {
            let missing = describe(self.pending(&ledger, revision));
            fail!(
                Watch,
                "progress at revision {revision} before the events {missing}"
            );
        }
        self.request.start_revision = self.request.start_revision.max(revision + 1);
    }

    fn check_events(&mut self, history: &History, header_revision: i64) {
        let (events, ledger) = (std::mem::take(&mut self.fragments), history.ledger.borrow());
        report::count_many("watch events checked", events.len() as u64);
        let last = events.last().map_or(0, revision_of);
        let expected: Vec<&Event> = self.pending(&ledger, last).collect();
        let matches = |(got, expected): (&Event, &&Event)| {
            let may_be_compacted = history.compaction_requested >= revision_of(got);
            let has_previous = self.request.prev_kv && (got.prev_kv.is_some() || !may_be_compacted);
            (got.r#type, &got.kv) == (expected.r#type, &expected.kv)
                && got.prev_kv.as_ref() == expected.prev_kv.as_ref().filter(|_| has_previous)
        };
        let common_prefix = events
            .iter()
            .zip(&expected)
            .take_while(|pair| matches(*pair));
        let common_prefix = common_prefix.count();
        if common_prefix < events.len().max(expected.len()) || last > header_revision {
            let got = describe(&events[common_prefix..]);
            let (expected, request) = (
                describe(expected[common_prefix..].iter().copied()),
                &self.request,
            );
            fail!(
                Watch,
                "at revision {header_revision}, got {got} instead of {expected} for {request:?}"
            );
        }
        // A stale member may accept a watcher, but must not send it events from after the permission was revoked.
        let since = self.requested_at.min(ledger.before(last));
        let needs = needs_of_range(&self.request.key, &self.request.range_end, READ);
        history.check_permissions(self.user, &needs, since, "a watch");
        self.request.start_revision = last + 1;
    }
}
