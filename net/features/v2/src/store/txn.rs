//! Constructors for v3 requests.

use crate::path::KeyPath;
use crate::record::Record;
use bytes::Bytes;
use prost::Message as _;
use reeve_api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use reeve_api::etcdserverpb::request_op::Request;
use reeve_api::etcdserverpb::{self as pb, Compare, RequestOp};

pub(super) fn revision(header: Option<&pb::ResponseHeader>) -> i64 {
    header.map_or(0, |header| header.revision)
}

pub(super) fn operation(request: Request) -> RequestOp {
    RequestOp {
        request: Some(request),
    }
}

pub(super) fn put_request(path: &KeyPath, record: &Record) -> pb::PutRequest {
    pb::PutRequest {
        key: path.key(),
        value: record.encode_to_vec().into(),
        ..pb::PutRequest::default()
    }
}

pub(super) fn put(path: &KeyPath, record: &Record) -> RequestOp {
    operation(Request::RequestPut(put_request(path, record)))
}

/// Deletes a key, or a directory with its descendants.
pub(super) fn delete(path: &KeyPath, subtree: bool) -> RequestOp {
    operation(Request::RequestDeleteRange(pb::DeleteRangeRequest {
        key: path.key(),
        range_end: if subtree {
            path.subtree_end()
        } else {
            Bytes::new()
        },
        prev_kv: false,
    }))
}

/// An operation that changes nothing but requires write permission on the subtree. It puts a delete into a branch that never runs,
/// and v3 authorizes both branches of a transaction.
pub(super) fn require_write_permission(path: &KeyPath) -> RequestOp {
    operation(Request::RequestTxn(pb::TxnRequest {
        failure: vec![delete(path, true)],
        ..pb::TxnRequest::default()
    }))
}

/// Compares the node's mod revision with `revision`. Revision 0 matches a missing key.
pub(super) fn modified_at(path: &KeyPath, revision: i64) -> Compare {
    equals(path, CompareTarget::Mod, TargetUnion::ModRevision(revision))
}

/// Compares the node's create revision with `revision`. Revision 0 matches a missing key.
pub(super) fn created_at(path: &KeyPath, revision: i64) -> Compare {
    let expected = TargetUnion::CreateRevision(revision);
    equals(path, CompareTarget::Create, expected)
}

pub(super) fn has_no_children(path: &KeyPath) -> Compare {
    Compare {
        key: path.descendants_start(),
        range_end: path.subtree_end(),
        ..created_at(path, 0)
    }
}

pub(super) fn is_file(path: &KeyPath) -> Compare {
    let bound = TargetUnion::Value(crate::record::BEFORE_ALL_FILES.into());
    Compare {
        result: CompareResult::Greater.into(),
        ..equals(path, CompareTarget::Value, bound)
    }
}

fn equals(path: &KeyPath, target: CompareTarget, expected: TargetUnion) -> Compare {
    Compare {
        result: CompareResult::Equal.into(),
        target: target.into(),
        key: path.key(),
        range_end: Bytes::new(),
        target_union: Some(expected),
    }
}
