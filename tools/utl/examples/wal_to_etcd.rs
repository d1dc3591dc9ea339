//! Converts the entries in a stopped member's WAL to etcd's format, for the validators of etcd's robustness framework
//! (`tools/testing/suites/robustness`).
//!
//! Usage: `wal_to_etcd SEGMENT...`. The output is a stream of length-delimited `raftpb.Entry` messages in WAL order, so an entry
//! replaces all earlier ones at or above its index. Entries that cannot change keys or leases are empty.

use bytes::Bytes;
use prost::Message;
use reeve_api::etcdserverpb::compare::{CompareTarget as Target, TargetUnion};
use reeve_api::etcdserverpb::{self as pb, request_op::Request};
use reeve_engine::command::{self, Body, Command, CompareTarget, Operation, Relation};
use reeve_engine::disk::BLOCK_BYTES;
use reeve_engine::value;
use reeve_engine::wal::{Finding, Record, SegmentInspector};
use std::error::Error;
use std::io::Write as _;

type Outcome<T> = Result<T, Box<dyn Error>>;

/// The entry kind of commands.
const COMMAND: u8 = 0;

/// etcd's `raftpb.Entry`.
#[derive(Message)]
struct RaftEntry {
    #[prost(uint64, tag = "2")]
    term: u64,
    #[prost(uint64, tag = "3")]
    index: u64,
    #[prost(bytes = "vec", tag = "4")]
    data: Vec<u8>,
}

/// The part of etcd's `InternalRaftRequest` that the framework's model covers.
#[derive(Message)]
struct RaftRequest {
    #[prost(message, optional, tag = "4")]
    put: Option<pb::PutRequest>,
    #[prost(message, optional, tag = "5")]
    delete_range: Option<pb::DeleteRangeRequest>,
    #[prost(message, optional, tag = "6")]
    txn: Option<pb::TxnRequest>,
    #[prost(message, optional, tag = "7")]
    compaction: Option<pb::CompactionRequest>,
    #[prost(message, optional, tag = "8")]
    lease_grant: Option<pb::LeaseGrantRequest>,
    #[prost(message, optional, tag = "9")]
    lease_revoke: Option<pb::LeaseRevokeRequest>,
}

fn main() -> Outcome<()> {
    let mut output = std::io::stdout().lock();
    for path in std::env::args_os().skip(1) {
        let segment = std::fs::read(path)?;
        let mut blocks = segment.chunks_exact(BLOCK_BYTES);
        let mut inspector = SegmentInspector::new(blocks.next().ok_or("empty WAL segment")?)?;
        // A killed member can leave a torn tail, so corrupt blocks are skipped. The framework rejects a log with a gap.
        for found in blocks.flat_map(|block| inspector.push(block)) {
            let Finding::Record(Record::Entry(entry)) = found.finding else {
                continue;
            };
            let mut converted = RaftEntry {
                term: entry.term,
                index: entry.index,
                data: Vec::new(),
            };
            if entry.kind == COMMAND {
                converted.data = request(&entry.data)?.encode_to_vec();
            }
            output.write_all(&converted.encode_length_delimited_to_vec())?;
        }
    }
    Ok(output.flush()?)
}

fn request(data: &[u8]) -> Outcome<RaftRequest> {
    let command = Command::parse(data)?;
    let is_packed = command::has_packed_values(data);
    let mut request = RaftRequest::default();
    match &command.body {
        Body::Put(body) => request.put = Some(put(body, is_packed)?),
        Body::DeleteRange(body) => request.delete_range = Some(delete_range(body)),
        Body::Txn(body) => request.txn = Some(txn(body, is_packed)?),
        Body::Compact(body) => request.compaction.get_or_insert_default().revision = body.revision,
        Body::LeaseGrant(body) => request.lease_grant.get_or_insert_default().id = body.id,
        Body::LeaseRevoke(body) => request.lease_revoke.get_or_insert_default().id = body.id,
        Body::MemberAttributes(_)
        | Body::Quota(_)
        | Body::ClusterVersion(_)
        | Body::LeaseCheckpoints(_)
        | Body::Alarm(_)
        | Body::Auth(_)
        | Body::Settings(_)
        | Body::Downgrade(_) => {}
    }
    Ok(request)
}

fn put(put: &command::Put<'_>, is_packed: bool) -> Outcome<pb::PutRequest> {
    let value = if is_packed {
        value::unpack(put.value).ok_or("corrupt packed value")?
    } else {
        put.value.into()
    };
    Ok(pb::PutRequest {
        key: Bytes::copy_from_slice(put.key),
        value: Bytes::copy_from_slice(&value),
        lease: put.lease,
        ..Default::default()
    })
}

fn delete_range(delete: &command::DeleteRange<'_>) -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest {
        key: Bytes::copy_from_slice(delete.key),
        range_end: Bytes::copy_from_slice(delete.range_end),
        ..Default::default()
    }
}

fn txn(txn: &command::Txn<'_>, is_packed: bool) -> Outcome<pb::TxnRequest> {
    let branch = |operations: &[Operation<'_>]| -> Outcome<_> {
        let operations = operations.iter();
        operations.map(|op| operation(op, is_packed)).collect()
    };
    Ok(pb::TxnRequest {
        compare: txn.compares.iter().map(compare).collect::<Outcome<_>>()?,
        success: branch(&txn.success)?,
        failure: branch(&txn.failure)?,
    })
}

fn compare(compare: &command::Compare<'_>) -> Outcome<pb::Compare> {
    let (target, operand) = match (compare.relation, compare.target) {
        (Relation::Equal, CompareTarget::Version(version)) => {
            (Target::Version, TargetUnion::Version(version))
        }
        (Relation::Equal, CompareTarget::Mod(revision)) => {
            (Target::Mod, TargetUnion::ModRevision(revision))
        }
        _ => return Err(format!("the framework's model does not support {compare:?}").into()),
    };
    Ok(pb::Compare {
        key: Bytes::copy_from_slice(compare.key),
        target: target as i32,
        target_union: Some(operand),
        ..Default::default()
    })
}

fn operation(operation: &Operation<'_>, is_packed: bool) -> Outcome<pb::RequestOp> {
    let request = match operation {
        Operation::Put(body) => Request::RequestPut(put(body, is_packed)?),
        Operation::DeleteRange(body) => Request::RequestDeleteRange(delete_range(body)),
        Operation::Range(range) => Request::RequestRange(pb::RangeRequest {
            key: Bytes::copy_from_slice(range.key),
            range_end: Bytes::copy_from_slice(range.range_end),
            limit: range.limit,
            keys_only: range.keys_only,
            ..Default::default()
        }),
        Operation::Txn(_) | Operation::Unset => {
            return Err(format!("the framework's model does not support {operation:?}").into());
        }
    };
    Ok(pb::RequestOp {
        request: Some(request),
    })
}
