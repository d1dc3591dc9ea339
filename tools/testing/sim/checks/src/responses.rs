//! Verifies KV responses against the ledger. Every request is represented as a transaction.

use crate::ledger::describe;
use crate::model::{branch, evaluate, with_nested};
use crate::{Ledger, Violation};
use reeve_api::etcdserverpb::request_op::Request;
use reeve_api::etcdserverpb::response_op::Response;
use reeve_api::etcdserverpb::{TxnRequest, TxnResponse};

/// The state of the cluster when a request was sent.
#[derive(Clone, Copy, Debug)]
pub struct StateAtRequest {
    /// The highest revision that any member had applied. A linearizable request must not see an older one.
    pub revision: i64,
    /// The highest revision whose compaction had been acknowledged.
    pub compacted: i64,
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

/// Whether no branch of the transaction writes.
#[must_use]
pub fn is_read_only(txn: &TxnRequest) -> bool {
    requests(txn).all(|request| matches!(request, Request::RequestRange(_)))
}

/// Whether the transaction consists of serializable reads, which may be arbitrarily stale.
#[must_use]
pub fn is_serializable(txn: &TxnRequest) -> bool {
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

/// Checks a successful response, and matches a write to its revision.
///
/// # Errors
/// If the response is stale, or differs from the model's.
pub fn check_response(
    ledger: &mut Ledger,
    before: StateAtRequest,
    request: &TxnRequest,
    response: TxnResponse,
) -> Result<(), Violation> {
    let revision = response.header.map_or(0, |header| header.revision);
    compare(ledger, before, request, response, revision).map_err(|reason| {
        let request = excerpt(request);
        Violation::Linearizability(format!(
            "response at revision {revision}: {reason}\nrequest: {request}"
        ))
    })
}

fn compare(
    ledger: &mut Ledger,
    before: StateAtRequest,
    request: &TxnRequest,
    response: TxnResponse,
    revision: i64,
) -> Result<(), String> {
    let responses = response.responses.into_iter();
    let mut responses: Vec<Response> = responses.flat_map(|one| one.response).collect();
    let has_written = responses.iter().any(has_written);
    let base = revision - i64::from(has_written);
    if revision > ledger.revision() {
        return Err("no member has applied that revision".to_owned());
    }
    let is_compacted = |request: &Request| matches!(request, Request::RequestRange(range) if (1..before.compacted).contains(&range.revision));
    if !is_serializable(request) {
        if base < before.revision {
            let applied = before.revision;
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Leases, explain_revisions};
    use reeve_api::etcdserverpb::{self as pb, RequestOp, ResponseOp};

    fn txn(request: Request) -> TxnRequest {
        let request = Some(request);
        TxnRequest {
            success: vec![RequestOp { request }],
            ..TxnRequest::default()
        }
    }

    fn put() -> TxnRequest {
        txn(Request::RequestPut(pb::PutRequest {
            key: "k".into(),
            ..pb::PutRequest::default()
        }))
    }

    fn state(revision: i64) -> StateAtRequest {
        StateAtRequest {
            revision,
            compacted: 0,
        }
    }

    fn response_at(revision: i64, response: Response) -> TxnResponse {
        let response = Some(response);
        TxnResponse {
            header: Some(pb::ResponseHeader {
                revision,
                ..pb::ResponseHeader::default()
            }),
            succeeded: true,
            responses: vec![ResponseOp { response }],
        }
    }

    /// A ledger in which [`put`] was applied `times` times.
    fn ledger_with_puts(times: i64) -> Ledger {
        let mut ledger = Ledger::default();
        for base in 1..=times {
            let mut events = evaluate(&ledger, base, &put()).events;
            events[0].prev_kv = None;
            ledger.record(base + 1, events.remove(0), 1).unwrap();
        }
        ledger
    }

    #[test]
    fn a_stale_read_is_detected() {
        let get = txn(Request::RequestRange(pb::RangeRequest {
            key: "k".into(),
            ..pb::RangeRequest::default()
        }));
        let empty = response_at(1, Response::ResponseRange(pb::RangeResponse::default()));
        let mut ledger = ledger_with_puts(1);
        assert_eq!(
            check_response(&mut ledger, state(1), &get, empty.clone()),
            Ok(())
        );
        assert!(check_response(&mut ledger, state(2), &get, empty).is_err());
    }

    #[test]
    fn lost_and_repeated_writes_are_detected() {
        for times in 0..3 {
            let mut ledger = ledger_with_puts(times);
            let response = response_at(2, Response::ResponsePut(pb::PutResponse::default()));
            let checked = check_response(&mut ledger, state(1), &put(), response).and_then(|()| {
                explain_revisions(&ledger, Vec::new(), &Leases::default(), |_| false)
            });
            assert_eq!(
                checked.is_ok(),
                times == 1,
                "applied {times} times: {checked:?}"
            );
        }
    }
}
