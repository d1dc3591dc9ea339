//! Verifies KV responses against the ledger, and the ledger against the requests.

use super::leases::Leases;
use super::ledger::Ledger;
use super::model::{branch, describe, evaluate, with_nested};
use super::permissions::{Permissions, RequiredPermission, User, needs_of};
use crate::report::{self, fail};
use crate::scheduler::now;
use reeve_api::etcdserverpb::request_op::Request;
use reeve_api::etcdserverpb::response_op::Response;
use reeve_api::etcdserverpb::{TxnRequest, TxnResponse};
use reeve_api::mvccpb::Event;
use reeve_api::mvccpb::event::EventType;
use std::cell::RefCell;
use std::rc::Rc;

/// The first byte of the keys that the Lock service creates. The Lock check covers them instead of the model.
const LOCK_ZONE: u8 = b'd';

/// The circumstances in which a request was sent.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Invocation {
    pub(crate) user: User,
    pub(crate) time: u64,
    /// The highest revision that any member had applied. A linearizable request must not see an older one.
    pub(crate) revision: i64,
    /// The highest revision whose compaction had been acknowledged.
    pub(crate) compacted: i64,
}

/// What the clients have requested and observed.
#[derive(Default)]
pub(crate) struct History {
    pub(crate) ledger: Rc<RefCell<Ledger>>,
    pub(crate) permissions: Permissions,
    pub(crate) leases: Leases,
    /// The highest revision that may have been compacted, and the highest whose compaction has been acknowledged.
    pub(crate) compaction_requested: i64,
    pub(crate) compaction_acknowledged: i64,
    /// The writes that got no definite response. Each may take effect at any later time.
    in_doubt: Vec<(Invocation, TxnRequest)>,
}

/// The operations of all branches, including nested ones.
fn requests(txn: &TxnRequest) -> impl Iterator<Item = &Request> {
    let txns = with_nested(txn).into_iter();
    txns.flat_map(|txn| branch(txn, true).chain(branch(txn, false)))
}

fn has_written(response: &Response) -> bool {
    match response {
        Response::ResponseRange(_) => false,
        Response::ResponsePut(_) => true,
        Response::ResponseDeleteRange(delete) => delete.deleted > 0,
        Response::ResponseTxn(txn) => txn
            .responses
            .iter()
            .flat_map(|one| &one.response)
            .any(has_written),
    }
}

fn is_serializable(txn: &TxnRequest) -> bool {
    let is_serializable =
        |request: &Request| matches!(request, Request::RequestRange(range) if range.serializable);
    requests(txn).next().is_some() && requests(txn).all(is_serializable)
}

/// Removes what the model does not compute: headers, and the values and leases of a `keys_only` range.
fn normalize(request: &Request, response: &mut Response) {
    match response {
        Response::ResponseRange(range) => {
            range.header = None;
            if matches!(request, Request::RequestRange(request) if request.keys_only) {
                for pair in &mut range.kvs {
                    pair.value.clear();
                    pair.lease = 0;
                }
            }
        }
        Response::ResponsePut(put) => put.header = None,
        Response::ResponseDeleteRange(delete) => delete.header = None,
        Response::ResponseTxn(txn) => {
            txn.header = None;
            if let Request::RequestTxn(nested) = request {
                let responses = txn.responses.iter_mut().flat_map(|one| &mut one.response);
                branch(nested, txn.succeeded)
                    .zip(responses)
                    .for_each(|(one, its)| normalize(one, its));
            }
        }
    }
}

/// The start of a value's debug output, which can be megabytes long.
fn excerpt(value: &impl std::fmt::Debug) -> String {
    format!("{value:?}").chars().take(600).collect()
}

impl History {
    pub(crate) fn invoke(&self, user: User) -> Invocation {
        Invocation {
            user,
            time: now(),
            revision: self.ledger.borrow().revision(),
            compacted: self.compaction_acknowledged,
        }
    }

    /// Checks that the user may have held the permissions in `needs` at some time from `since` on.
    pub(crate) fn check_permissions(
        &self,
        user: User,
        needs: &[RequiredPermission],
        since: u64,
        what: &str,
    ) {
        if let Some((zone, permission)) = self.permissions.first_missing(user, needs, since) {
            let zone = char::from(zone);
            fail!(
                Permission,
                "{what} succeeded for {user:?} without permission {permission} on zone {zone}"
            );
        }
    }

    /// Records a request whose outcome is unknown.
    pub(crate) fn record_in_doubt(&mut self, invocation: Invocation, request: TxnRequest) {
        if !requests(&request).all(|request| matches!(request, Request::RequestRange(_))) {
            report::count("writes in doubt");
            self.in_doubt.push((invocation, request));
        }
    }

    /// Checks a successful response.
    pub(crate) fn check_response(
        &self,
        invocation: Invocation,
        request: &TxnRequest,
        response: TxnResponse,
    ) {
        report::count("KV responses checked");
        let revision = response.header.map_or(0, |header| header.revision);
        let mut since = invocation.time;
        if is_serializable(request) {
            // A serializable read is authorized against the same, possibly old, state that it reads.
            since = since.min(self.ledger.borrow().before(revision));
        }
        self.check_permissions(invocation.user, &needs_of(request), since, "a KV request");
        if let Err(reason) = self.compare(invocation, request, response, revision) {
            let request = excerpt(request);
            fail!(
                Linearizability,
                "response at revision {revision}: {reason}\nrequest: {request}"
            );
        }
    }

    fn compare(
        &self,
        invocation: Invocation,
        request: &TxnRequest,
        response: TxnResponse,
        revision: i64,
    ) -> Result<(), String> {
        let ledger = &mut *self.ledger.borrow_mut();
        let responses = response.responses.into_iter();
        let mut responses: Vec<Response> = responses.flat_map(|one| one.response).collect();
        let has_written = responses.iter().any(has_written);
        let base = revision - i64::from(has_written);
        if revision > ledger.revision() {
            return Err("no member has applied that revision".to_owned());
        }
        let is_compacted = |request: &Request| matches!(request, Request::RequestRange(range) if (1..invocation.compacted).contains(&range.revision));
        if !is_serializable(request) {
            if base < invocation.revision {
                let applied = invocation.revision;
                return Err(format!("revision {applied} was applied before the request"));
            }
            if requests(request).any(is_compacted) {
                return Err("the requested revision was compacted".to_owned());
            }
        }
        let mut expected = evaluate(ledger, base, request);
        for all in [&mut responses, &mut expected.responses] {
            let requests = branch(request, expected.succeeded);
            requests.zip(all).for_each(|(one, its)| normalize(one, its));
        }
        if response.succeeded != expected.succeeded || responses != expected.responses {
            let (got, expected) = (excerpt(&responses), excerpt(&expected.responses));
            return Err(format!("\ngot {got}\nexpected {expected}"));
        }
        match ledger.get_mut(revision).filter(|_| has_written) {
            Some(recorded) if recorded.is_explained => {
                Err("another write has the same revision".to_owned())
            }
            Some(recorded) if recorded.events != expected.events => {
                let (got, expected) = (describe(&recorded.events), describe(&expected.events));
                Err(format!("its events are {got} instead of {expected}"))
            }
            Some(recorded) => {
                recorded.is_explained = true;
                Ok(())
            }
            None => Ok(()),
        }
    }

    /// Checks that each revision without an acknowledged write comes from a write in doubt, a lock or the end of a lease. Call it
    /// after all clients have finished.
    pub(crate) fn explain_revisions(&mut self) {
        let ledger = Rc::clone(&self.ledger);
        let ledger = ledger.borrow();
        for revision in 0..=ledger.revision() {
            let Some(recorded) = ledger.get(revision).filter(|one| !one.is_explained) else {
                continue;
            };
            let events = &recorded.events;
            let is_lock = |event: &Event| event.kv.iter().all(|pair| pair.key[0] == LOCK_ZONE);
            if events.iter().all(is_lock) || self.explain_by_write(&ledger, revision, events) {
                continue;
            }
            match ended_lease(&ledger, revision, events) {
                Some(lease) => self.leases.ended(lease, recorded.applied_at),
                None => fail!(
                    Linearizability,
                    "no request could have caused {}",
                    describe(events)
                ),
            }
        }
    }

    fn explain_by_write(&mut self, ledger: &Ledger, revision: i64, events: &[Event]) -> bool {
        let explains = |(invocation, request): &(Invocation, TxnRequest)| {
            invocation.revision < revision
                && evaluate(ledger, revision - 1, request).events == events
                && self
                    .permissions
                    .first_missing(invocation.user, &needs_of(request), invocation.time)
                    .is_none()
        };
        let Some(index) = self.in_doubt.iter().position(explains) else {
            return false;
        };
        report::count("writes in doubt that were applied");
        // Values are unique, so a put can explain only one revision. Deletions can be identical, so it is unknown which was used.
        if events.iter().any(|event| event.r#type() == EventType::Put) {
            self.in_doubt.remove(index);
        }
        true
    }
}

/// If a revision deletes exactly the keys of one lease, returns that lease.
fn ended_lease(ledger: &Ledger, revision: i64, events: &[Event]) -> Option<i64> {
    let lease = events.first()?.prev_kv.as_ref()?.lease;
    let is_attached = |event: &Event| {
        let previous = event.prev_kv.as_ref();
        event.r#type() == EventType::Delete && previous.is_some_and(|pair| pair.lease == lease)
    };
    let deletes_all_attached_keys = || {
        ledger
            .leased(revision)
            .iter()
            .all(|pair| pair.lease != lease)
    };
    (lease != 0 && events.iter().all(is_attached) && deletes_all_attached_keys()).then_some(lease)
}
