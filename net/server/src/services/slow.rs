//! Logs slow requests in etcd's format.
//!
//! Only the sizes of values are logged, never their contents. The contents of auth requests are not logged at all.

mod access;
mod cause;
mod entries;
mod stages;
mod streamed;

pub(super) use access::{Visibility, log_request};
pub(crate) use entries::log_slow_entry;
pub(super) use streamed::StreamTimer;

use crate::metrics::{self, Count};
use crate::protocols::grpc::{CallOutcome, SlowCall, SlowCalls, decode};
use crate::protocols::traces::Tracer;
use crate::replica::published::Published;
use crate::replica::sequencer::{RequestSettings, SequencerHandle};
use crate::runtime::log::TimeValue;
use bytes::Bytes;
use cause::log_with_cause;
use prost::Message;
use reeve_api::etcdserverpb as pb;
use reeve_api::etcdserverpb::request_op::Request;
use reeve_api::etcdserverpb::{kv_methods, maintenance_methods};
use reeve_api::v3electionpb::election_methods;
use reeve_api::v3lockpb::lock_methods;
use stages::{Role, Steps};
use std::fmt::Write as _;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

/// Descriptions of requests are truncated to this many bytes.
const CONTENT_BYTES: usize = 4 * 1024;

/// The hooks that log requests slower than `--warning-unary-request-duration`, and the stages of slow key-value requests.
pub(super) fn calls(handle: &SequencerHandle) -> SlowCalls {
    let limit = handle.settings.slow_request;
    let (published, own) = (Arc::clone(&handle.published), handle.identity.member);
    SlowCalls {
        limit: limit.min(stages::TRACE_THRESHOLD),
        report: Box::new(move |call: &SlowCall<'_>| {
            if !is_long_by_design(call) {
                report(call, role(&published, own, call.took), limit);
            }
        }),
        trace: Tracer::hook(),
    }
}

/// Whether the caller has asked to wait: for a sampling interval, a lock's holder, or a pass over the whole store.
fn is_long_by_design(call: &SlowCall<'_>) -> bool {
    match call.context.path() {
        lock_methods::LOCK
        | election_methods::CAMPAIGN
        | maintenance_methods::DEFRAGMENT
        | maintenance_methods::HASH
        | maintenance_methods::HASH_KV => true,
        kv_methods::COMPACT => (call.request.cloned())
            .and_then(|request| decode::<pb::CompactionRequest>(request).ok())
            .is_some_and(|request| request.physical),
        path => path.starts_with("/clientspb."),
    }
}

/// This member's role during a call that has just ended.
fn role(published: &Published, own: u64, took: Duration) -> Role {
    let was_elected_late = (published.elected_at()).is_some_and(|at| at.elapsed() < took / 2);
    match published.leader() {
        0 => Role::Leaderless,
        _ if was_elected_late => Role::Leaderless,
        _ if published.reads_are_linearizable() => Role::OnlyVoter,
        leader if leader == own => Role::Leader,
        _ => Role::Follower,
    }
}

/// The counts and sizes of a request and its response, as etcd computes them. They are -1 for methods other than Range, Put,
/// DeleteRange and Txn.
#[derive(Debug, PartialEq, Eq)]
struct Stats {
    request_count: i64,
    request_bytes: i64,
    response_count: i64,
    response_bytes: i64,
    content: String,
}

fn report(call: &SlowCall<'_>, role: Role, limit: Duration) {
    let stats = Stats::of(call);
    let steps = Steps::of(call, role);
    let cause = steps.cause();
    if call.took > stages::TRACE_THRESHOLD {
        stages::log_trace(call, &stats, &steps);
    }
    if call.took <= limit {
        return;
    }
    let began = SystemTime::now().checked_sub(call.took);
    log_with_cause!(
        warn,
        cause,
        "request stats",
        "start time" => TimeValue(began.unwrap_or(SystemTime::UNIX_EPOCH)),
        "time spent" => call.took,
        "remote" => call.context.remote().to_string(),
        "response type" => call.context.path(),
        "request count" => stats.request_count,
        "request size" => stats.request_bytes,
        "response count" => stats.response_count,
        "response size" => stats.response_bytes,
        "request content" => stats.content,
    );
}

impl Stats {
    fn of(call: &SlowCall<'_>) -> Self {
        let message = match call.outcome {
            CallOutcome::Message(message) => Some(message),
            CallOutcome::Pieces(_) | CallOutcome::Failure(_) => None,
        };
        let (request_count, response_count) = match call.context.path() {
            kv_methods::RANGE | kv_methods::RANGE_STREAM => (0, message.map_or(0, range_count)),
            kv_methods::PUT => (1, 0),
            kv_methods::DELETE_RANGE => (0, message.map_or(0, deleted_count)),
            kv_methods::TXN => (message.map_or(0, operation_count), 0),
            _ => {
                return Stats {
                    request_count: -1,
                    request_bytes: -1,
                    response_count: -1,
                    response_bytes: -1,
                    content: String::new(),
                };
            }
        };
        let response_bytes = match call.outcome {
            CallOutcome::Message(message) => message.len(),
            CallOutcome::Pieces(bytes) => bytes,
            CallOutcome::Failure(_) => 0,
        };
        let describe = |request: &Bytes| content(call.context.path(), request);
        Stats {
            request_count,
            request_bytes: call.request_bytes as i64,
            response_count,
            response_bytes: response_bytes as i64,
            content: call.request.map_or_else(String::new, describe),
        }
    }
}

// Partial response messages with only the counted fields. Decoding them skips the key-values, of which there may be millions.

#[derive(Clone, PartialEq, Message)]
struct RangeCount {
    #[prost(int64, tag = "4")]
    count: i64,
}

#[derive(Clone, PartialEq, Message)]
struct DeleteCount {
    #[prost(int64, tag = "2")]
    deleted: i64,
}

#[derive(Clone, PartialEq, Message)]
struct TxnResponses {
    #[prost(message, repeated, tag = "3")]
    responses: Vec<()>,
}

fn decode_response<M: Message + Default>(message: &[u8]) -> M {
    M::decode(message).unwrap_or_default()
}

fn range_count(message: &[u8]) -> i64 {
    decode_response::<RangeCount>(message).count
}

fn deleted_count(message: &[u8]) -> i64 {
    decode_response::<DeleteCount>(message).deleted
}

fn operation_count(message: &[u8]) -> i64 {
    decode_response::<TxnResponses>(message).responses.len() as i64
}

/// Describes a request.
fn content(path: &str, request: &Bytes) -> String {
    let mut text = String::new();
    let request = request.clone();
    match path {
        kv_methods::RANGE | kv_methods::RANGE_STREAM => {
            range(&decode(request).unwrap_or_default(), &mut text)
        }
        kv_methods::PUT => put(&decode(request).unwrap_or_default(), &mut text),
        kv_methods::DELETE_RANGE => delete(&decode(request).unwrap_or_default(), &mut text),
        kv_methods::TXN => txn(&decode(request).unwrap_or_default(), &mut text),
        _ => {}
    }
    text.truncate(text.floor_char_boundary(CONTENT_BYTES));
    text.trim_end().to_owned()
}

/// Appends a field unless it is empty. Keys may be megabytes long, so the value is truncated to the log's limit before it is
/// escaped.
fn bytes(name: &str, value: &[u8], to: &mut String) {
    if !value.is_empty() {
        let remaining = CONTENT_BYTES.saturating_sub(to.len());
        let value = value.get(..remaining).unwrap_or(value);
        // Writing to a string cannot fail.
        let _ = write!(to, "{name}:\"{}\" ", value.escape_ascii());
    }
}

fn number(name: &str, value: i64, to: &mut String) {
    if value != 0 {
        let _ = write!(to, "{name}:{value} ");
    }
}

fn name(name: &str, value: &str, to: &mut String) {
    let _ = write!(to, "{name}:{value} ");
}

fn bool_field(name: &str, value: bool, to: &mut String) {
    if value {
        let _ = write!(to, "{name}:true ");
    }
}

/// Appends the description of a range request.
pub(super) fn range(request: &pb::RangeRequest, to: &mut String) {
    bytes("key", &request.key, to);
    bytes("range_end", &request.range_end, to);
    number("limit", request.limit, to);
    number("revision", request.revision, to);
    if request.sort_order != 0 {
        name("sort_order", request.sort_order().as_str_name(), to);
    }
    if request.sort_target != 0 {
        name("sort_target", request.sort_target().as_str_name(), to);
    }
    bool_field("serializable", request.serializable, to);
    bool_field("keys_only", request.keys_only, to);
    bool_field("count_only", request.count_only, to);
    number("min_mod_revision", request.min_mod_revision, to);
    number("max_mod_revision", request.max_mod_revision, to);
    number("min_create_revision", request.min_create_revision, to);
    number("max_create_revision", request.max_create_revision, to);
}

fn put(request: &pb::PutRequest, to: &mut String) {
    bytes("key", &request.key, to);
    number("value_size", request.value.len() as i64, to);
    number("lease", request.lease, to);
    bool_field("prev_kv", request.prev_kv, to);
    bool_field("ignore_value", request.ignore_value, to);
    bool_field("ignore_lease", request.ignore_lease, to);
}

fn delete(request: &pb::DeleteRangeRequest, to: &mut String) {
    bytes("key", &request.key, to);
    bytes("range_end", &request.range_end, to);
    bool_field("prev_kv", request.prev_kv, to);
}

fn txn(request: &pb::TxnRequest, to: &mut String) {
    for compare in &request.compare {
        to.push_str("compare:<");
        if compare.result != 0 {
            name("result", compare.result().as_str_name(), to);
        }
        if compare.target != 0 {
            name("target", compare.target().as_str_name(), to);
        }
        bytes("key", &compare.key, to);
        bytes("range_end", &compare.range_end, to);
        close(to);
    }
    for (name, operations) in [("success", &request.success), ("failure", &request.failure)] {
        for operation in operations {
            let _ = write!(to, "{name}:<");
            match &operation.request {
                Some(Request::RequestRange(request)) => {
                    message_field("request_range", request, range, to);
                }
                Some(Request::RequestPut(request)) => {
                    message_field("request_put", request, put, to);
                }
                Some(Request::RequestDeleteRange(request)) => {
                    message_field("request_delete_range", request, delete, to);
                }
                Some(Request::RequestTxn(request)) => {
                    message_field("request_txn", request, txn, to);
                }
                None => {}
            }
            close(to);
        }
    }
}

fn message_field<M>(name: &str, request: &M, show: fn(&M, &mut String), to: &mut String) {
    let _ = write!(to, "{name}:<");
    show(request, to);
    close(to);
}

fn close(to: &mut String) {
    to.truncate(to.trim_end().len());
    to.push_str("> ");
}

/// Logs a range that took longer than `--warning-apply-duration` to read.
pub(super) fn log_slow_range(
    settings: &RequestSettings,
    took: Duration,
    page_wait: Duration,
    request: &pb::RangeRequest,
    found: Option<(i64, u64)>,
) {
    let Some(text) = count_slow_range(settings, took, request) else {
        return;
    };
    let response = found.map_or_else(String::new, |(count, bytes)| {
        format!("range_response_count:{count} size:{bytes}")
    });
    log_with_cause!(
        warn,
        cause::of_read(page_wait, Duration::ZERO, took),
        "apply request took too long",
        "took" => took,
        "expected-duration" => settings.slow_apply,
        "prefix" => "read-only range ",
        "request" => text,
        "response" => response,
    );
}

/// Logs a range that has failed after waiting longer than `--warning-apply-duration` for its read index, as without a quorum.
pub(super) fn log_failed_range(
    settings: &RequestSettings,
    took: Duration,
    request: &pb::RangeRequest,
    error: &str,
) {
    let Some(text) = count_slow_range(settings, took, request) else {
        return;
    };
    log_with_cause!(
        warn,
        cause::of_read(Duration::ZERO, took, took),
        "apply request took too long",
        "took" => took,
        "expected-duration" => settings.slow_apply,
        "prefix" => "read-only range ",
        "request" => text,
        "response" => "",
        "error" => error,
    );
}

/// Counts a range if it was slow, and then returns its description.
fn count_slow_range(
    settings: &RequestSettings,
    took: Duration,
    request: &pb::RangeRequest,
) -> Option<String> {
    if took <= settings.slow_apply {
        return None;
    }
    metrics::count(Count::SlowApplies, 1);
    let mut text = String::new();
    range(request, &mut text);
    text.truncate(text.floor_char_boundary(CONTENT_BYTES));
    Some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn operation(request: Request) -> pb::RequestOp {
        pb::RequestOp {
            request: Some(request),
        }
    }

    #[test]
    fn responses_are_counted_without_decoding_their_key_values() {
        let ranged = pb::RangeResponse {
            count: 3,
            ..Default::default()
        };
        let deleted = pb::DeleteRangeResponse {
            deleted: 4,
            ..Default::default()
        };
        let transacted = pb::TxnResponse {
            succeeded: true,
            responses: vec![pb::ResponseOp::default(); 5],
            ..Default::default()
        };
        assert_eq!(range_count(&ranged.encode_to_vec()), 3);
        assert_eq!(deleted_count(&deleted.encode_to_vec()), 4);
        assert_eq!(operation_count(&transacted.encode_to_vec()), 5);
    }

    #[test]
    fn long_keys_are_truncated() {
        let request = pb::RangeRequest {
            key: vec![0; 1 << 20].into(),
            range_end: vec![1; 1 << 20].into(),
            ..Default::default()
        };
        let mut text = String::new();
        range(&request, &mut text);
        assert!(text.starts_with("key:\"\\x00") && text.len() < 5 * CONTENT_BYTES);
    }

    #[test]
    fn requests_are_shown_without_their_values() {
        let put = pb::PutRequest {
            key: Bytes::from_static(b"a\n"),
            value: Bytes::from_static(b"secret"),
            lease: 7,
            ..Default::default()
        };
        let describe = |path, message: Vec<u8>| content(path, &message.into());
        assert_eq!(
            describe(kv_methods::PUT, put.encode_to_vec()),
            "key:\"a\\n\" value_size:6 lease:7"
        );
        let read = pb::RangeRequest {
            key: Bytes::from_static(b"k"),
            keys_only: true,
            ..Default::default()
        };
        let inner = pb::TxnRequest {
            success: vec![operation(Request::RequestPut(put))],
            ..Default::default()
        };
        let txn = pb::TxnRequest {
            compare: vec![pb::Compare {
                key: Bytes::from_static(b"c"),
                target_union: Some(pb::compare::TargetUnion::Value("secret".into())),
                ..Default::default()
            }],
            success: vec![operation(Request::RequestTxn(inner))],
            failure: vec![operation(Request::RequestRange(read))],
        };
        let text = describe(kv_methods::TXN, txn.encode_to_vec());
        assert_eq!(
            text,
            "compare:<key:\"c\"> success:<request_txn:<success:<request_put:<key:\"a\\n\" value_size:6 \
             lease:7>>>> failure:<request_range:<key:\"k\" keys_only:true>>"
        );
        assert_eq!(
            describe("/etcdserverpb.Auth/Authenticate", vec![10, 1, 97]),
            ""
        );
    }
}
