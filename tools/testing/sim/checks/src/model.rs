//! A model of etcd's KV API: the response and the events of a transaction, given the state before it.

use crate::ledger::{Ledger, contains};
use bytes::Bytes;
use reeve_api::etcdserverpb::compare::{CompareResult, TargetUnion};
use reeve_api::etcdserverpb::range_request::SortOrder;
use reeve_api::etcdserverpb::request_op::Request;
use reeve_api::etcdserverpb::response_op::Response;
use reeve_api::etcdserverpb::{self as pb};
use reeve_api::mvccpb::event::EventType;
use reeve_api::mvccpb::{Event, KeyValue};
use std::collections::BTreeMap;

/// The expected outcome of a transaction. The responses have no headers.
pub(crate) struct Outcome {
    pub(crate) succeeded: bool,
    pub(crate) responses: Vec<Response>,
    pub(crate) events: Vec<Event>,
}

/// A transaction in progress.
struct Transaction<'a> {
    ledger: &'a Ledger,
    /// The revision before the transaction.
    base: i64,
    /// The keys that the transaction has written. `None` is a deletion.
    changes: BTreeMap<Bytes, Option<KeyValue>>,
    events: Vec<Event>,
}

/// Runs `request` on the state at revision `base`.
pub(crate) fn evaluate(ledger: &Ledger, base: i64, request: &pb::TxnRequest) -> Outcome {
    let mut transaction = Transaction {
        ledger,
        base,
        changes: BTreeMap::new(),
        events: Vec::new(),
    };
    let (succeeded, responses) = transaction.run(request);
    Outcome {
        succeeded,
        responses,
        events: transaction.events,
    }
}

/// The operations of the branch that a transaction takes.
pub(crate) fn branch(request: &pb::TxnRequest, succeeded: bool) -> impl Iterator<Item = &Request> {
    let operations = [&request.failure, &request.success][usize::from(succeeded)];
    operations.iter().flat_map(|operation| &operation.request)
}

/// The transaction itself, and the transactions that are nested in either branch.
#[must_use]
pub fn with_nested(request: &pb::TxnRequest) -> Vec<&pb::TxnRequest> {
    let mut all = vec![request];
    for operation in branch(request, true).chain(branch(request, false)) {
        if let Request::RequestTxn(nested) = operation {
            all.extend(with_nested(nested));
        }
    }
    all
}

impl Transaction<'_> {
    fn run(&mut self, request: &pb::TxnRequest) -> (bool, Vec<Response>) {
        let succeeded = request.compare.iter().all(|compare| self.holds(compare));
        let responses = branch(request, succeeded).map(|request| match request {
            Request::RequestRange(range) => Response::ResponseRange(self.range(range)),
            Request::RequestPut(put) => Response::ResponsePut(self.put(put)),
            Request::RequestDeleteRange(delete) => {
                Response::ResponseDeleteRange(self.delete(delete))
            }
            Request::RequestTxn(nested) => {
                let (succeeded, responses) = self.run(nested);
                let wrap = |response| pb::ResponseOp {
                    response: Some(response),
                };
                Response::ResponseTxn(pb::TxnResponse {
                    header: None,
                    succeeded,
                    responses: responses.into_iter().map(wrap).collect(),
                })
            }
        });
        (succeeded, responses.collect())
    }

    /// The current key-values of a range, including the transaction's own changes.
    fn pairs(&self, start: &[u8], end: &[u8]) -> Vec<&KeyValue> {
        let mut pairs = self.ledger.range(start, end, self.base);
        if !self.changes.is_empty() {
            pairs.retain(|pair| !self.changes.contains_key(&pair.key));
            let written = self.changes.values().flatten();
            pairs.extend(written.filter(|pair| contains(start, end, &pair.key)));
            pairs.sort_by(|one, other| one.key.cmp(&other.key));
        }
        pairs
    }

    /// As in etcd, a nested compare sees the state before the outermost transaction.
    fn holds(&self, compare: &pb::Compare) -> bool {
        let pairs = self
            .ledger
            .range(&compare.key, &compare.range_end, self.base);
        if pairs.is_empty() {
            let is_of_value = matches!(compare.target_union, Some(TargetUnion::Value(_)));
            return !is_of_value && holds_for(compare, &KeyValue::default());
        }
        pairs.into_iter().all(|pair| holds_for(compare, pair))
    }

    fn range(&self, request: &pb::RangeRequest) -> pb::RangeResponse {
        let (start, end) = (&request.key, &request.range_end);
        let mut pairs = match request.revision {
            0 => self.pairs(start, end),
            revision => self.ledger.range(start, end, revision),
        };
        let count = pairs.len() as i64;
        pairs.retain(|pair| !request.count_only && pair.mod_revision >= request.min_mod_revision);
        if request.sort_order() == SortOrder::Descend {
            pairs.reverse();
        }
        let more = request.limit > 0 && pairs.len() as i64 > request.limit;
        if more {
            pairs.truncate(request.limit as usize);
        }
        pb::RangeResponse {
            header: None,
            kvs: pairs.into_iter().cloned().collect(),
            more,
            count,
        }
    }

    fn put(&mut self, request: &pb::PutRequest) -> pb::PutResponse {
        let previous = match self.changes.get(&request.key) {
            Some(changed) => changed.clone(),
            None => {
                let mut pairs = self.ledger.range(&request.key, &[], self.base);
                pairs.pop().cloned()
            }
        };
        let revision = self.base + 1;
        let before = previous.as_ref();
        let pair = KeyValue {
            key: request.key.clone(),
            create_revision: before.map_or(revision, |pair| pair.create_revision),
            mod_revision: revision,
            version: before.map_or(1, |pair| pair.version + 1),
            value: before
                .filter(|_| request.ignore_value)
                .map_or(&request.value, |pair| &pair.value)
                .clone(),
            lease: before
                .filter(|_| request.ignore_lease)
                .map_or(request.lease, |pair| pair.lease),
        };
        self.changes.insert(pair.key.clone(), Some(pair.clone()));
        self.events.push(Event {
            r#type: EventType::Put.into(),
            kv: Some(pair),
            prev_kv: previous.clone(),
        });
        pb::PutResponse {
            header: None,
            prev_kv: previous.filter(|_| request.prev_kv),
        }
    }

    fn delete(&mut self, request: &pb::DeleteRangeRequest) -> pb::DeleteRangeResponse {
        let pairs = self.pairs(&request.key, &request.range_end);
        let pairs: Vec<KeyValue> = pairs.into_iter().cloned().collect();
        for pair in &pairs {
            self.changes.insert(pair.key.clone(), None);
            self.events.push(Event {
                r#type: EventType::Delete.into(),
                kv: Some(KeyValue {
                    key: pair.key.clone(),
                    mod_revision: self.base + 1,
                    ..KeyValue::default()
                }),
                prev_kv: Some(pair.clone()),
            });
        }
        pb::DeleteRangeResponse {
            header: None,
            deleted: pairs.len() as i64,
            prev_kvs: if request.prev_kv { pairs } else { Vec::new() },
        }
    }
}

fn holds_for(compare: &pb::Compare, pair: &KeyValue) -> bool {
    let order = match &compare.target_union {
        Some(TargetUnion::ModRevision(revision)) => pair.mod_revision.cmp(revision),
        Some(TargetUnion::CreateRevision(revision)) => pair.create_revision.cmp(revision),
        Some(TargetUnion::Version(version)) => pair.version.cmp(version),
        Some(TargetUnion::Value(value)) => pair.value.cmp(value),
        Some(TargetUnion::Lease(lease)) => pair.lease.cmp(lease),
        None => unreachable!("clients must send an operand"),
    };
    match compare.result() {
        CompareResult::Equal => order.is_eq(),
        CompareResult::NotEqual => order.is_ne(),
        CompareResult::Greater => order.is_gt(),
        CompareResult::Less => order.is_lt(),
    }
}
