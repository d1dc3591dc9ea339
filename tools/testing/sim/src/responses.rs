//! Checks the clients' requests and responses with the checks that both simulators share.

use super::history::{Kind, Request, Response, values_of};
use super::options::{MILLISECOND, SECOND};
use super::{SimResult, finding};
use bytes::Bytes;
use reeve_api::etcdserverpb::compare::{CompareTarget, TargetUnion};
use reeve_api::etcdserverpb::{self as pb, request_op, response_op};
use reeve_sim_checks::{
    Causes, Leases, Ledger, StateAtRequest, check_response, explain_revisions, is_read_only,
};

/// Checks every KV and lease response, and that every revision has a cause. A member's clock may be fast by `skew_permille`.
pub(crate) fn check(
    requests: &[Request],
    ledger: &mut Ledger,
    skew_permille: u64,
) -> SimResult<Causes> {
    let mut in_doubt = Vec::new();
    for request in requests {
        if matches!(request.response, Response::Done { revision } if revision < request.applied_before)
        {
            return Err(finding!(
                "not linearizable: the response has a stale revision: {request:?}"
            ));
        }
        let Some(txn) = txn_of(request) else {
            continue;
        };
        let before = StateAtRequest {
            revision: request.applied_before,
            compacted: 0,
        };
        if let Some(response) = txn_response_of(request, &txn) {
            check_response(ledger, before, &txn, response).map_err(|violation| {
                finding!(
                    "{violation}\nrequest {} to member {}",
                    request.number,
                    request.recipient
                )
            })?;
        } else if request.response == Response::Unknown && !is_read_only(&txn) {
            in_doubt.push((before, txn));
        }
    }
    let leases = check_leases(requests, skew_permille)?;
    Ok(explain_revisions(ledger, in_doubt, &leases, |_| false)?)
}

/// The transaction that is equivalent to a KV request.
fn txn_of(request: &Request) -> Option<pb::TxnRequest> {
    use request_op::Request::{RequestDeleteRange, RequestPut, RequestRange};
    let [value, second_value] = values_of(request.number).map(Bytes::from);
    let operation = |request| pb::RequestOp {
        request: Some(request),
    };
    let put = |key, value, lease| {
        let key = Bytes::copy_from_slice(key);
        operation(RequestPut(pb::PutRequest {
            key,
            value,
            lease,
            ..Default::default()
        }))
    };
    let get = |key, serializable| {
        let key = Bytes::copy_from_slice(key);
        operation(RequestRange(pb::RangeRequest {
            key,
            serializable,
            ..Default::default()
        }))
    };
    let always = |success| pb::TxnRequest {
        success,
        ..Default::default()
    };
    let put_if = |key, expected, put| pb::TxnRequest {
        compare: vec![pb::Compare {
            key: Bytes::copy_from_slice(key),
            target: CompareTarget::Mod.into(),
            target_union: Some(TargetUnion::ModRevision(expected)),
            ..Default::default()
        }],
        success: vec![put],
        failure: vec![get(key, false)],
    };
    Some(match &request.kind {
        Kind::Read { key } => always(vec![get(key, false)]),
        Kind::SerializableRead(key) => always(vec![get(key, true)]),
        Kind::Put { key, lease } => always(vec![put(key, value, *lease)]),
        Kind::PutTwo { first, second } => {
            always(vec![put(first, value, 0), put(second, second_value, 0)])
        }
        Kind::Delete { key } => {
            let key = key.clone().into();
            always(vec![operation(RequestDeleteRange(
                pb::DeleteRangeRequest {
                    key,
                    ..Default::default()
                },
            ))])
        }
        Kind::Swap { key, expected } => put_if(key, *expected, put(key, value, 0)),
        _ => return None,
    })
}

/// The response to `txn` that is equivalent to the request's; `None` if the request failed.
fn txn_response_of(request: &Request, txn: &pb::TxnRequest) -> Option<pb::TxnResponse> {
    use response_op::Response::{ResponseDeleteRange, ResponsePut, ResponseRange};
    let (revision, has_written) = match request.response {
        Response::Wrote { revision } => (revision, true),
        Response::Saw { revision, .. } => (revision, false),
        _ => return None,
    };
    let response = match (&request.kind, &request.response) {
        (Kind::Delete { .. }, _) => ResponseDeleteRange(pb::DeleteRangeResponse {
            deleted: has_written.into(),
            ..Default::default()
        }),
        (_, Response::Saw { found, .. }) => ResponseRange(pb::RangeResponse {
            kvs: found.iter().cloned().collect(),
            count: found.is_some().into(),
            ..Default::default()
        }),
        _ => ResponsePut(pb::PutResponse::default()),
    };
    let response = Some(response);
    Some(pb::TxnResponse {
        header: Some(pb::ResponseHeader {
            revision,
            ..Default::default()
        }),
        succeeded: has_written || txn.compare.is_empty(),
        responses: vec![pb::ResponseOp { response }; txn.success.len()],
    })
}

/// Checks that no response reports a lease as expired too early, or with the wrong TTL. Returns what the leases were promised.
fn check_leases(requests: &[Request], skew_permille: u64) -> SimResult<Leases> {
    let granted_ttl = |lease: i64| match requests[lease as usize - 1].kind {
        Kind::Grant { seconds } => Ok(seconds),
        _ => Err(finding!("lease {lease} was never granted")),
    };
    let mut leases = Leases::default();
    for request in requests {
        let lease = match (&request.kind, &request.response) {
            (Kind::Grant { .. }, _) => request.number.cast_signed(),
            (Kind::KeepAlive { lease }, Response::KeptAlive { ttl: 1.. }) => *lease,
            _ => continue,
        };
        let lifetime = granted_ttl(lease)?.unsigned_abs() * SECOND / (1000 + skew_permille) * 1000;
        leases.promise(lease, request.sent_at + lifetime - 5 * MILLISECOND);
    }
    for request in requests {
        let (Some(ended), Kind::KeepAlive { lease } | Kind::TimeToLive { lease }) =
            (request.ended, &request.kind)
        else {
            continue;
        };
        match request.response {
            Response::KeptAlive { ttl: 0 } | Response::TimeToLive { ttls: None } => {
                leases.check_end(*lease, ended)?;
            }
            Response::KeptAlive { ttl }
            | Response::TimeToLive {
                ttls: Some((ttl, _)),
            } if ttl != granted_ttl(*lease)? => {
                return Err(finding!("response has the wrong TTL: {request:?}"));
            }
            _ => {}
        }
    }
    Ok(leases)
}
