//! Logs Raft entries that were slow to apply, in etcd's format.

use super::cause::{self, log_with_cause};
use super::{CONTENT_BYTES, bool_field, bytes, close, message_field, number};
use crate::metrics::{self, Count};
use reeve_api::lease_to_hex;
use reeve_engine::command::{Body, Command, DeleteRange, Operation, Put, RangeRequest, Txn};
use std::fmt::Write as _;
use std::time::Duration;

/// Logs an entry if it took longer than `--warning-apply-duration` to apply.
pub(crate) fn log_slow_entry(limit: Duration, took: Duration, command: &[u8]) {
    if took <= limit {
        return;
    }
    metrics::count(Count::SlowApplies, 1);
    let mut text = String::new();
    if let Ok(command) = Command::parse(command) {
        body(&command.body, &mut text);
    }
    text.truncate(text.floor_char_boundary(CONTENT_BYTES));
    log_with_cause!(
        warn,
        cause::of_entry(took),
        "apply request took too long",
        "took" => took,
        "expected-duration" => limit,
        "prefix" => "",
        "request" => text.trim_end(),
        "response" => "",
    );
}

/// Appends the description of a command. Auth commands are logged without any details.
fn body(body: &Body<'_>, to: &mut String) {
    match body {
        Body::Put(request) => message_field("put", request, put, to),
        Body::DeleteRange(request) => message_field("delete_range", request, delete, to),
        Body::Txn(request) => message_field("txn", request, txn, to),
        Body::Compact(request) => message_field("compaction", &request.revision, revision, to),
        Body::LeaseGrant(request) => {
            // Writing to a string cannot fail.
            let _ = write!(
                to,
                "lease_grant:<ttl:{}-second id:{}> ",
                request.ttl,
                lease_to_hex(request.id)
            );
        }
        Body::LeaseRevoke(request) => {
            let _ = write!(to, "lease_revoke:<id:{}> ", lease_to_hex(request.id));
        }
        Body::Quota(_) => to.push_str("prefix_quota"),
        Body::Auth(_) => to.push_str("auth"),
        Body::Alarm(_) => to.push_str("alarm"),
        Body::Settings(_) => to.push_str("settings_set"),
        Body::Downgrade(_) => to.push_str("downgrade_info_set"),
        Body::MemberAttributes(_) => to.push_str("cluster_member_attr_set"),
        Body::LeaseCheckpoints(_) => to.push_str("lease_checkpoint"),
        Body::ClusterVersion(_) => to.push_str("cluster_version_set"),
    }
}

fn revision(revision: &i64, to: &mut String) {
    number("revision", *revision, to);
}

fn put(put: &Put<'_>, to: &mut String) {
    bytes("key", put.key, to);
    number("value_size", put.value.len() as i64, to);
    number("lease", put.lease, to);
    bool_field("prev_kv", put.prev_kv, to);
    bool_field("ignore_value", put.ignore_value, to);
    bool_field("ignore_lease", put.ignore_lease, to);
}

fn delete(delete: &DeleteRange<'_>, to: &mut String) {
    bytes("key", delete.key, to);
    bytes("range_end", delete.range_end, to);
    bool_field("prev_kv", delete.prev_kv, to);
}

fn range(range: &RangeRequest<'_>, to: &mut String) {
    bytes("key", range.key, to);
    bytes("range_end", range.range_end, to);
    number("limit", range.limit, to);
    number("revision", range.revision, to);
}

fn txn(txn: &Txn<'_>, to: &mut String) {
    for compare in &txn.compares {
        to.push_str("compare:<");
        bytes("key", compare.key, to);
        bytes("range_end", compare.range_end, to);
        close(to);
    }
    for (name, operations) in [("success", &txn.success), ("failure", &txn.failure)] {
        for operation in operations {
            // The rest would be truncated anyway.
            if to.len() > CONTENT_BYTES {
                return;
            }
            message_field(name, operation, write_operation, to);
        }
    }
}

fn write_operation(operation: &Operation<'_>, to: &mut String) {
    match operation {
        Operation::Range(request) => message_field("request_range", request, range, to),
        Operation::Put(request) => message_field("request_put", request, put, to),
        Operation::DeleteRange(request) => {
            message_field("request_delete_range", request, delete, to);
        }
        Operation::Txn(request) => message_field("request_txn", request, txn, to),
        Operation::Unset => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_shown_without_values_and_secrets() {
        let put = Put {
            key: b"k",
            value: b"secret",
            ..Put::default()
        };
        let delete = DeleteRange {
            key: b"a",
            range_end: b"\0",
            ..DeleteRange::default()
        };
        let inner = Txn {
            success: vec![Operation::Put(put)],
            ..Txn::default()
        };
        let outer = Txn {
            success: vec![Operation::Txn(inner)],
            failure: vec![Operation::DeleteRange(delete)],
            ..Txn::default()
        };
        let mut text = String::new();
        body(&Body::Txn(outer), &mut text);
        let inner = "request_txn:<success:<request_put:<key:\"k\" value_size:6>>>";
        let other = "request_delete_range:<key:\"a\" range_end:\"\\x00\">";
        let expected = format!("txn:<success:<{inner}> failure:<{other}>> ");
        assert_eq!(text, expected);
    }
}
