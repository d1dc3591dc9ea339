//! Reads a node and its ancestors at one revision.

use super::txn;
use crate::backend::{RpcError, Session};
use crate::path::KeyPath;
use crate::record::{Record, index_of};
use crate::rules::{Location, State};
use reeve_api::etcdserverpb::{self as pb, kv_methods, request_op, response_op};
use reeve_api::mvccpb::KeyValue;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Consistency {
    Linearizable,
    /// This member's current state.
    Local,
    /// This member's state at a revision.
    At(i64),
}

/// The keys that a lookup reads.
#[derive(Clone, Debug)]
pub(super) struct Query {
    /// The paths to read, outermost ancestor first. The last one is the node itself.
    paths: Vec<KeyPath>,
    counts_children: bool,
}

/// The result of a [`Query`].
#[derive(Clone, Debug)]
pub(super) struct Lookup {
    pub(super) query: Query,
    pub(super) revision: i64,
    pub(super) state: State,
    /// The deepest of the paths that exists, which is the node itself or an ancestor, with its v3 key-value.
    pub(super) innermost: Option<(KeyPath, KeyValue)>,
}

impl Query {
    pub(super) fn operations(&self, consistency: Consistency) -> Vec<pb::RequestOp> {
        let get = |path: &KeyPath| pb::RangeRequest {
            key: path.key(),
            serializable: consistency != Consistency::Linearizable,
            revision: match consistency {
                Consistency::At(revision) => revision,
                Consistency::Linearizable | Consistency::Local => 0,
            },
            ..pb::RangeRequest::default()
        };
        let count_children = |path: &KeyPath| pb::RangeRequest {
            key: path.descendants_start(),
            range_end: path.subtree_end(),
            count_only: true,
            ..get(path)
        };
        let counted_path = self.paths.last().filter(|_| self.counts_children);
        let ranges = self.paths.iter().map(get);
        let ranges = ranges.chain(counted_path.map(count_children));
        let requests = ranges.map(request_op::Request::RequestRange);
        requests.map(txn::operation).collect()
    }

    /// Interprets a response that starts with the results of [`Query::operations`].
    pub(super) fn interpret(self, response: pb::TxnResponse) -> Lookup {
        let revision = txn::revision(response.header.as_ref());
        let results = response.responses.into_iter();
        let mut ranges = results.filter_map(|result| match result.response {
            Some(response_op::Response::ResponseRange(range)) => Some(range),
            _ => None,
        });
        let (mut innermost, mut missing) = (None, None);
        for (path, mut range) in self.paths.iter().zip(ranges.by_ref()) {
            match range.kvs.pop() {
                Some(stored) => (innermost, missing) = (Some((path.clone(), stored)), None),
                None => missing = missing.or(Some(path)),
            }
        }
        let record = innermost.as_ref();
        let record = record.map(|(path, stored)| (path, Record::of(stored)));
        let location = match (record, missing) {
            // The root directory always exists and has no indexes.
            (root, _) if self.paths.iter().all(KeyPath::is_root) => Location::Found(Record {
                history_start: root.map_or(0, |(_, root)| root.history_start),
                ..Record::directory()
            }),
            (Some((_, record)), None) => Location::Found(record),
            (Some((path, record)), _) if !record.is_directory() => {
                Location::BelowFile(path.clone())
            }
            (_, missing) => Location::Missing(missing.cloned().unwrap_or_default()),
        };
        let state = State {
            index: index_of(revision),
            location,
            has_children: ranges.next().is_some_and(|range| range.count > 0),
        };
        Lookup {
            query: self,
            revision,
            state,
            innermost,
        }
    }

    async fn run(self, session: &Session, consistency: Consistency) -> Result<Lookup, RpcError> {
        let request = pb::TxnRequest {
            success: self.operations(consistency),
            ..pb::TxnRequest::default()
        };
        Ok(self.interpret(session.call(kv_methods::TXN, &request).await?))
    }
}

impl Lookup {
    /// Whether the lookup is inconclusive: none of the paths that were read exists, and further ancestors were not read.
    pub(super) fn is_partial(&self) -> bool {
        let outermost = self.query.paths.first();
        self.innermost.is_none() && outermost.is_some_and(|path| path.depth() > 1)
    }
}

/// Reads `path` and its ancestors. Ancestors that the caller has no permission to read are left out.
pub(super) async fn look_up(
    session: &Session,
    path: &KeyPath,
    counts_children: bool,
    consistency: Consistency,
) -> Result<Lookup, RpcError> {
    let ancestors_and_self = path.ancestors_and_self();
    let read_from = |outermost: usize| {
        let query = Query {
            paths: ancestors_and_self[outermost..].to_vec(),
            counts_children,
        };
        query.run(session, consistency)
    };
    let mut result = read_from(0).await;
    if !matches!(result, Err(RpcError::Denied(_))) {
        return result;
    }
    // A role usually covers only one subtree. Retry with one more ancestor each time, until an existing node is found or permission
    // is denied.
    for outermost in (1..ancestors_and_self.len()).rev() {
        match read_from(outermost).await {
            Ok(lookup) if lookup.is_partial() => result = Ok(lookup),
            Err(RpcError::Denied(_)) => break,
            other => return other,
        }
    }
    result
}
