//! Calls every method as every kind of caller, and compares the results with etcd's.

use super::{AuthServer, describe, run};
use bytes::Bytes;
use prost::Message;
use reeve_api::etcdserverpb::{
    self as pb, auth_methods, cluster_methods, kv_methods, lease_methods, maintenance_methods,
    watch_methods,
};
use reeve_testing::grpc::Client;
use reeve_testing::programs::Oracle;
use reeve_testing::scheduler;
use reeve_testing::server::Launch;
use std::collections::BTreeMap;
use std::time::Duration;

fn bytes(message: &impl Message) -> Bytes {
    message.encode_to_vec().into()
}

/// One request per method, or several if the required permissions depend on the request. No request affects the result of another.
#[allow(clippy::too_many_lines, reason = "a row for each method")]
fn requests() -> Vec<(&'static str, Bytes)> {
    let key = || Bytes::from_static(b"b");
    let none = Bytes::new;
    let alarm = |action| pb::AlarmRequest {
        action,
        alarm: 1,
        ..Default::default()
    };
    let role_name = || "role".to_owned();
    let peer_urls = vec!["http://127.0.0.1:1".to_owned()];
    let update = bytes(&pb::MemberUpdateRequest {
        id: 77,
        peer_ur_ls: peer_urls.clone(),
    });
    let add = bytes(&pb::MemberAddRequest {
        peer_ur_ls: peer_urls,
        is_learner: true,
    });
    let mut all = vec![
        (
            kv_methods::RANGE,
            bytes(&pb::RangeRequest {
                key: key(),
                ..Default::default()
            }),
        ),
        (
            kv_methods::PUT,
            bytes(&pb::PutRequest {
                key: key(),
                ..Default::default()
            }),
        ),
        (
            kv_methods::DELETE_RANGE,
            bytes(&pb::DeleteRangeRequest {
                key: key(),
                range_end: Bytes::from_static(b"a"),
                ..Default::default()
            }),
        ),
        (kv_methods::TXN, none()),
        (
            kv_methods::COMPACT,
            bytes(&pb::CompactionRequest {
                revision: 1 << 40,
                ..Default::default()
            }),
        ),
        (
            lease_methods::LEASE_GRANT,
            bytes(&pb::LeaseGrantRequest {
                ttl: 1 << 40,
                ..Default::default()
            }),
        ),
        (
            lease_methods::LEASE_REVOKE,
            bytes(&pb::LeaseRevokeRequest { id: 77 }),
        ),
        (
            lease_methods::LEASE_TIME_TO_LIVE,
            bytes(&pb::LeaseTimeToLiveRequest {
                id: 77,
                keys: false,
            }),
        ),
        (
            lease_methods::LEASE_TIME_TO_LIVE,
            bytes(&pb::LeaseTimeToLiveRequest { id: 77, keys: true }),
        ),
        (lease_methods::LEASE_LEASES, none()),
        (cluster_methods::MEMBER_LIST, none()),
        (cluster_methods::MEMBER_ADD, add),
        (
            cluster_methods::MEMBER_ADD,
            bytes(&pb::MemberAddRequest {
                peer_ur_ls: vec!["nonsense".to_owned()],
                is_learner: true,
            }),
        ),
        (cluster_methods::MEMBER_UPDATE, update),
        (
            cluster_methods::MEMBER_REMOVE,
            bytes(&pb::MemberRemoveRequest { id: 77 }),
        ),
        (
            cluster_methods::MEMBER_PROMOTE,
            bytes(&pb::MemberPromoteRequest { id: 77 }),
        ),
        (maintenance_methods::STATUS, none()),
        (maintenance_methods::HASH, none()),
        (maintenance_methods::HASH_KV, none()),
        (
            maintenance_methods::MOVE_LEADER,
            bytes(&pb::MoveLeaderRequest { target_id: 77 }),
        ),
        (auth_methods::AUTH_STATUS, none()),
        (auth_methods::AUTH_ENABLE, none()),
        (auth_methods::USER_LIST, none()),
        (auth_methods::ROLE_LIST, none()),
        (
            auth_methods::USER_ADD,
            bytes(&pb::AuthUserAddRequest {
                name: "ann".to_owned(),
                ..Default::default()
            }),
        ),
        (
            auth_methods::USER_DELETE,
            bytes(&pb::AuthUserDeleteRequest {
                name: "nobody".to_owned(),
            }),
        ),
        (
            auth_methods::USER_CHANGE_PASSWORD,
            bytes(&pb::AuthUserChangePasswordRequest {
                name: "nobody".to_owned(),
                password: "x".to_owned(),
                ..Default::default()
            }),
        ),
        (
            auth_methods::USER_GRANT_ROLE,
            bytes(&pb::AuthUserGrantRoleRequest {
                user: "nobody".to_owned(),
                role: role_name(),
            }),
        ),
        (
            auth_methods::USER_REVOKE_ROLE,
            bytes(&pb::AuthUserRevokeRoleRequest {
                name: "nobody".to_owned(),
                role: role_name(),
            }),
        ),
        (auth_methods::ROLE_ADD, none()),
        (
            auth_methods::ROLE_ADD,
            bytes(&pb::AuthRoleAddRequest { name: role_name() }),
        ),
        (auth_methods::ROLE_DELETE, none()),
        (auth_methods::ROLE_GRANT_PERMISSION, none()),
        (
            auth_methods::ROLE_REVOKE_PERMISSION,
            bytes(&pb::AuthRoleRevokePermissionRequest {
                role: role_name(),
                ..Default::default()
            }),
        ),
        (auth_methods::AUTHENTICATE, none()),
    ];
    all.extend([0, 1, 2].map(|action| (maintenance_methods::ALARM, bytes(&alarm(action)))));
    let names = ["", "ann", "root", "cid", "nobody"];
    let users = names.map(|name| pb::AuthUserGetRequest {
        name: name.to_owned(),
    });
    all.extend(users.map(|request| (auth_methods::USER_GET, bytes(&request))));
    let names = ["", "role", "root", "nothing"];
    let roles = names.map(|role| pb::AuthRoleGetRequest {
        role: role.to_owned(),
    });
    all.extend(roles.map(|request| (auth_methods::ROLE_GET, bytes(&request))));
    all
}

/// The first response on a stream, or its final status.
async fn first_stream_result(client: &mut Client, path: &str, request: Bytes) -> String {
    let (send, requests) = tokio::sync::mpsc::channel(1);
    send.send(request).await.expect("the stream must be open");
    if path == kv_methods::RANGE_STREAM {
        // etcd waits for the end of the request stream, even with only one request.
        drop(send);
    }
    let requests = tokio_stream::wrappers::ReceiverStream::new(requests);
    let response = async {
        let mut responses = client.stream_raw(path, requests).await?;
        responses.message().await
    };
    match tokio::time::timeout(Duration::from_secs(20), response).await {
        Err(_) => "nothing".to_owned(),
        Ok(Ok(None)) => "end of stream".to_owned(),
        Ok(Ok(Some(response))) if path == watch_methods::WATCH => {
            let response = pb::WatchResponse::decode(response).expect("no valid response");
            format!(
                "canceled: {}, {}",
                response.canceled, response.cancel_reason
            )
        }
        Ok(Ok(Some(_))) => "a response".to_owned(),
        Ok(Err(status)) => describe(&status),
    }
}

fn watch(key: &'static [u8], range_end: &'static [u8], start_revision: i64) -> Bytes {
    let create = pb::WatchCreateRequest {
        key: Bytes::from_static(key),
        range_end: Bytes::from_static(range_end),
        start_revision,
        ..Default::default()
    };
    let request = pb::watch_request::RequestUnion::CreateRequest(create);
    bytes(&pb::WatchRequest {
        request_union: Some(request),
    })
}

async fn call_all_methods(launch: Launch) -> BTreeMap<String, String> {
    let auth = AuthServer::start(launch, &[(0, "a", "b")]).await;
    let unknown_token = auth.anonymous.clone().with("token", "abcdefghijklmnop.1");
    let garbled = auth.anonymous.clone().with("authorization", "Bearer x.y.z");
    let callers = [
        ("nobody", auth.anonymous.clone()),
        ("stranger", unknown_token),
        ("garbled", garbled),
        ("ann", auth.ann.clone()),
        ("root", auth.root.clone()),
    ];
    let mut responses = BTreeMap::new();
    for (name, mut client) in callers {
        for (number, (path, request)) in requests().into_iter().enumerate() {
            if name == "root" && path == cluster_methods::MEMBER_ADD {
                continue;
            }
            let response = match client.call_raw(path, request).await {
                Ok(_) => "a response".to_owned(),
                Err(status) => describe(&status),
            };
            responses.insert(format!("{path} {number} as {name}"), response);
        }
        let range = pb::RangeRequest {
            key: Bytes::from_static(b"b"),
            ..Default::default()
        };
        let keep_alive = pb::LeaseKeepAliveRequest { id: 77 };
        for (number, (path, request)) in [
            (kv_methods::RANGE_STREAM, bytes(&range)),
            (lease_methods::LEASE_KEEP_ALIVE, bytes(&keep_alive)),
            (watch_methods::WATCH, watch(b"a", b"", 0)),
            (watch_methods::WATCH, watch(b"b", b"", 0)),
            (watch_methods::WATCH, watch(b"a", b"\0", 0)),
            (watch_methods::WATCH, watch(b"", b"\0", 0)),
            (watch_methods::WATCH, watch(b"b", b"a", 0)),
            (watch_methods::WATCH, watch(b"b", b"a", -1)),
        ]
        .into_iter()
        .enumerate()
        {
            let response = first_stream_result(&mut client, path, request).await;
            responses.insert(format!("{path} stream {number} as {name}"), response);
        }
    }
    responses
}

#[test]
fn every_method_is_authorized_as_in_etcd() {
    let _permit = scheduler::shared();
    let Some(oracle) = Oracle::find("every_method_is_authorized_as_in_etcd") else {
        return;
    };
    let expected = run(call_all_methods(Launch::program(oracle.etcd())));
    let actual = run(call_all_methods(Launch::under_test()));
    let mut differences = Vec::new();
    for (call, expected) in &expected {
        let actual = &actual[call];
        if actual != expected {
            differences.push(format!("{call}\n  - {expected}\n  + {actual}"));
        }
    }
    assert!(
        differences.is_empty(),
        "{} of {} differ (- etcd, + under test):\n{}",
        differences.len(),
        expected.len(),
        differences.join("\n")
    );
}
