//! Checks etcd's watch guarantees for one watcher, across reconnections.
//!
//! Each response must contain exactly the ledger's matching events from the watcher's next revision up to the revision in
//! its header. That makes events ordered, unique, reliable, atomic and resumable.

use crate::ledger::{contains, describe};
use crate::{Ledger, Violation};
use reeve_api::etcdserverpb::WatchCreateRequest;
use reeve_api::mvccpb::Event;

/// A watcher's position in the ledger.
#[derive(Debug)]
pub struct WatchCursor {
    /// The request that resumes the watcher. Its `start_revision` is the next revision to deliver, or 0 if that is not known yet.
    pub request: WatchCreateRequest,
}

fn revision_of(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |pair| pair.mod_revision)
}

impl WatchCursor {
    /// The events up to revision `last` that the watcher has not received.
    fn pending<'a>(&'a self, ledger: &'a Ledger, last: i64) -> impl Iterator<Item = &'a Event> {
        let request = &self.request;
        let revisions = ledger.since(request.start_revision);
        let revisions = revisions.take_while(move |(number, _)| *number <= last);
        let events = revisions.flat_map(|(_, revision)| &revision.events);
        // The filters NOPUT and NODELETE have the same numbers as the event types that they remove.
        events.filter(|event| {
            let is_watched = |key: &[u8]| contains(&request.key, &request.range_end, key);
            event.kv.iter().all(|pair| is_watched(&pair.key))
                && !request.filters.contains(&event.r#type)
        })
    }

    /// Whether the watcher has received all events that any member has applied.
    #[must_use]
    pub fn has_caught_up(&self, ledger: &Ledger) -> bool {
        self.pending(ledger, ledger.revision()).next().is_none()
    }

    /// Checks the claim that the watcher has received all events up to `revision`, and advances past it.
    ///
    /// # Errors
    /// If the progress is ahead of the events, or goes backwards.
    pub fn check_progress(&mut self, ledger: &Ledger, revision: i64) -> Result<(), Violation> {
        let seen = self.request.start_revision - 1;
        let reason = if revision > ledger.revision() {
            "before any member has applied it".to_owned()
        } else if revision < seen {
            format!("after revision {seen}")
        } else if self.pending(ledger, revision).next().is_some() {
            format!(
                "before the events {}",
                describe(self.pending(ledger, revision))
            )
        } else {
            self.request.start_revision = revision + 1;
            return Ok(());
        };
        Err(Violation::Watch(format!(
            "progress at revision {revision} {reason}"
        )))
    }

    /// Checks the events of one response, and advances past them. Events up to revision `compacted` may lack their `prev_kv`.
    ///
    /// # Errors
    /// If they are not exactly the next events of the ledger up to the revision in the response's header.
    pub fn check_events(
        &mut self,
        ledger: &Ledger,
        events: &[Event],
        header_revision: i64,
        compacted: i64,
    ) -> Result<(), Violation> {
        let Some(last) = events.last().map(revision_of) else {
            return Ok(());
        };
        let expected: Vec<&Event> = self.pending(ledger, header_revision).collect();
        let matches = |(got, expected): (&Event, &&Event)| {
            let may_be_compacted = compacted >= revision_of(got);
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
            return Err(Violation::Watch(format!(
                "at revision {header_revision}, got {got} instead of {expected} for {request:?}"
            )));
        }
        self.request.start_revision = last + 1;
        Ok(())
    }
}
