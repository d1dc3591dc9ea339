//! Removes the parts of a response that may differ between two equivalent servers.

use bytes::Bytes;
use reeve_api::etcdserverpb::range_request::SortTarget;
use reeve_api::etcdserverpb::*;
use reeve_api::mvccpb::KeyValue;

use super::call::{Call, Identity, Outcome, Reply};

/// The placeholder for the server's own IDs and term.
const MASKED: u64 = 1;
/// Go's sort is stable up to this many elements. Beyond that, the order of ties is undefined.
const STABLE_SORT_MAX_LEN: usize = 12;
/// The most seconds that a lease's TTL can decrease during a test.
const LEASE_SLACK: i64 = 6 * 3600;
/// A new leader may extend a lease by this many seconds, to allow for the election.
const ELECTION_SLACK: i64 = 5;

/// Masks IDs, and sorts lists whose order is undefined.
pub(super) fn outcome(call: &Call, outcome: Outcome, identity: &Identity) -> Outcome {
    let mut outcome = outcome;
    if let Ok(reply) = &mut outcome {
        header(reply, identity);
        match (call, reply) {
            (Call::Range(request) | Call::RangeStream(request), Reply::Range(response)) => {
                range(request, response);
            }
            (Call::Txn(request), Reply::Txn(response)) => transaction(request, response),
            (Call::TimeToLive(_), Reply::TimeToLive(response)) => time_to_live(response),
            (Call::Leases, Reply::Leases(response)) => {
                response.leases.sort_by_key(|lease| lease.id);
            }
            (Call::Members(_), Reply::Members(response)) => members(response, identity),
            _ => {}
        }
    }
    outcome
}

fn header(reply: &mut Reply, identity: &Identity) {
    let header = match reply {
        Reply::Range(response) => &mut response.header,
        Reply::Put(response) => &mut response.header,
        Reply::DeleteRange(response) => &mut response.header,
        Reply::Txn(response) => &mut response.header,
        Reply::Compact(response) => &mut response.header,
        Reply::Grant(response) => &mut response.header,
        Reply::Revoke(response) => &mut response.header,
        Reply::KeepAlive(response) => &mut response.header,
        Reply::TimeToLive(response) => &mut response.header,
        Reply::Leases(response) => &mut response.header,
        Reply::HashKv(response) => &mut response.header,
        Reply::Members(response) => &mut response.header,
    };
    if let Some(header) = header {
        mask_header(header, identity);
    }
}

/// Masks the server's own IDs and term. Any other value remains and shows up as a difference.
pub(super) fn mask_header(header: &mut ResponseHeader, identity: &Identity) {
    let mask = |value: &mut u64, own: u64| {
        if *value == own {
            *value = MASKED;
        }
    };
    mask(&mut header.cluster_id, identity.cluster);
    mask(&mut header.member_id, identity.member);
    mask(&mut header.raft_term, identity.term);
}

fn members(response: &mut MemberListResponse, identity: &Identity) {
    for member in &mut response.members {
        let position = identity.members.iter().position(|id| *id == member.id);
        member.id = position.expect("unknown member ID") as u64;
        for url in member.peer_ur_ls.iter_mut().chain(&mut member.client_ur_ls) {
            let (host, _port) = url.rsplit_once(':').expect("missing port");
            *url = host.to_string();
        }
    }
    // Sort again: the server orders members by their real IDs, which differ between the two clusters.
    response.members.sort_by_key(|member| member.id);
}

fn time_to_live(response: &mut LeaseTimeToLiveResponse) {
    response.keys.sort();
    let remaining_ttl = response.ttl;
    let granted = response.granted_ttl;
    if granted > 0 && (granted - LEASE_SLACK..=granted + ELECTION_SLACK).contains(&remaining_ttl) {
        response.ttl = granted;
    }
}

fn transaction(request: &TxnRequest, response: &mut TxnResponse) {
    let branch = if response.succeeded {
        &request.success
    } else {
        &request.failure
    };
    for (request, response) in branch.iter().zip(&mut response.responses) {
        match (&request.request, &mut response.response) {
            (
                Some(request_op::Request::RequestRange(request)),
                Some(response_op::Response::ResponseRange(response)),
            ) => range(request, response),
            (
                Some(request_op::Request::RequestTxn(request)),
                Some(response_op::Response::ResponseTxn(response)),
            ) => transaction(request, response),
            _ => {}
        }
    }
}

fn range(request: &RangeRequest, response: &mut RangeResponse) {
    leave_out_leases_of_keys_only(request, response);
    normalize_order(request, response);
}

/// etcd 3.7 omits the lease from `keys_only` results unless they are sorted by value. Reeve does not copy this bug; see
/// docs/compatibility.md. `engine/tests/mvcc_rules` tests Reeve's behavior.
fn leave_out_leases_of_keys_only(request: &RangeRequest, response: &mut RangeResponse) {
    if request.keys_only && request.sort_target != SortTarget::Value as i32 {
        for pair in &mut response.kvs {
            pair.lease = 0;
        }
    }
}

/// Orders key-values with equal sort values (ties) by key. If the limit cuts through a group of ties, it is undefined which of them
/// are returned, so their keys are masked.
fn normalize_order(request: &RangeRequest, response: &mut RangeResponse) {
    let target = match SortTarget::try_from(request.sort_target) {
        Ok(SortTarget::Key) | Err(_) => return,
        Ok(target) => target,
    };
    let sorted_count = response.count.max(response.kvs.len() as i64) as usize;
    if sorted_count <= STABLE_SORT_MAX_LEN {
        return;
    }
    let by_value = target == SortTarget::Value;
    let is_tie = |a: &KeyValue, b: &KeyValue| match target {
        // The values determined the order but are not in the response, so treat all results as ties.
        SortTarget::Value if request.keys_only => true,
        SortTarget::Value => a.value == b.value,
        SortTarget::Version => a.version == b.version,
        SortTarget::Create => a.create_revision == b.create_revision,
        _ => a.mod_revision == b.mod_revision,
    };
    let is_truncated = response.more;
    let groups = response.kvs.chunk_by_mut(is_tie).count();
    for (index, group) in response.kvs.chunk_by_mut(is_tie).enumerate() {
        group.sort_by(|a, b| a.key.cmp(&b.key));
        if is_truncated && index + 1 == groups {
            group
                .iter_mut()
                .for_each(|pair| *pair = masked_key_value(pair, by_value));
        }
    }
}

fn masked_key_value(pair: &KeyValue, by_value: bool) -> KeyValue {
    KeyValue {
        value: if by_value {
            pair.value.clone()
        } else {
            Bytes::new()
        },
        ..KeyValue::default()
    }
}
