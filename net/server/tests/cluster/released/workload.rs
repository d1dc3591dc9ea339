//! The workload that creates the fixtures. It writes a few examples of every kind of stored state. The first release's fixtures
//! have neither users nor values of medium size.

use bytes::Bytes;
use prost::Message as _;
use reeve_api::authpb::Permission;
use reeve_api::etcdserverpb::request_op::Request;
use reeve_api::etcdserverpb::{
    AuthRoleAddRequest, AuthRoleGrantPermissionRequest, AuthUserAddRequest,
    AuthUserGrantRoleRequest, CompactionRequest, CompactionResponse, DeleteRangeRequest,
    DeleteRangeResponse, LeaseGrantRequest, LeaseGrantResponse, LeaseRevokeRequest,
    LeaseRevokeResponse, PutRequest, PutResponse, RequestOp, TxnRequest, TxnResponse, auth_methods,
    kv_methods, lease_methods,
};

use reeve_testing::grpc::Client;

/// Long enough that the leases are still alive when the fixtures are opened years later.
const TTL: i64 = 4_000_000_000;
const LEASES: std::ops::Range<i64> = 1000..1006;
const KEYS: u64 = 150;

/// Value sizes of Kubernetes objects, and those around the size of a page.
const MEDIUM_SIZES: [usize; 9] = [
    2000, 3000, 4096, 8000, 8192, 16_384, 33_000, 65_536, 100_000,
];

pub fn put(key: impl Into<Bytes>, value: impl Into<Bytes>, lease: i64) -> PutRequest {
    PutRequest {
        key: key.into(),
        value: value.into(),
        lease,
        ..PutRequest::default()
    }
}

pub fn delete(key: &str, end: &str) -> DeleteRangeRequest {
    DeleteRangeRequest {
        key: Bytes::copy_from_slice(key.as_bytes()),
        range_end: Bytes::copy_from_slice(end.as_bytes()),
        ..DeleteRangeRequest::default()
    }
}

/// Runs the whole workload, which is deterministic.
pub async fn populate(endpoint: &str) {
    let mut client = Client::connect(endpoint).await;
    for id in LEASES {
        let request = LeaseGrantRequest { id, ttl: TTL + id };
        let granted = client.call(lease_methods::LEASE_GRANT, &request).await;
        let _: LeaseGrantResponse = granted.expect("lease grant failed");
    }
    for round in 0..4 {
        write(&mut client, round).await;
        add_user(&mut client, round).await;
        if round == 2 {
            compact(&mut client, 60).await;
        }
    }
}

/// Overwrites part of what a release has stored, and compacts the history.
pub async fn resume(endpoint: &str) {
    let mut client = Client::connect(endpoint).await;
    write(&mut client, 5).await;
    compact(&mut client, 20).await;
    for size in MEDIUM_SIZES.into_iter().step_by(2) {
        let found = client.get(format!("medium/{size}").as_bytes()).await;
        assert!(found.expect("get failed").kvs[0].value == medium_value(size, 5));
    }
}

/// A value that compresses well, but whose bytes depend on the offset, the size and the round.
fn medium_value(size: usize, round: u64) -> Vec<u8> {
    let byte = |offset: usize| ((offset + size + round as usize) % 251) as u8;
    (0..size).map(byte).collect()
}

async fn add_user(client: &mut Client, round: u64) {
    let (user, role) = (format!("user{round}"), format!("role{round}"));
    let add_user = AuthUserAddRequest {
        name: user.clone(),
        password: "password".to_owned(),
        ..AuthUserAddRequest::default()
    };
    let add_role = AuthRoleAddRequest { name: role.clone() };
    let permit = AuthRoleGrantPermissionRequest {
        name: role.clone(),
        perm: Some(Permission {
            perm_type: round as i32 % 3,
            key: format!("key/{round}").into(),
            range_end: "key0".into(),
        }),
    };
    let grant = AuthUserGrantRoleRequest { user, role };
    for (path, request) in [
        (auth_methods::USER_ADD, add_user.encode_to_vec()),
        (auth_methods::ROLE_ADD, add_role.encode_to_vec()),
        (auth_methods::ROLE_GRANT_PERMISSION, permit.encode_to_vec()),
        (auth_methods::USER_GRANT_ROLE, grant.encode_to_vec()),
    ] {
        client.call_raw(path, request.into()).await.expect(path);
    }
}

async fn write(client: &mut Client, round: u64) {
    let mut puts = Vec::new();
    for number in (round..KEYS).step_by(1 + round as usize) {
        let value = format!("value {number} of round {round}").repeat(1 + number as usize % 30);
        let lease = match number % 10 {
            3 => LEASES.start + (number / 10) as i64 % 3,
            _ => 0,
        };
        puts.push(put(format!("key/{number:03}"), value, lease));
    }
    // Long keys, long values and binary data.
    let long = format!("long/{round}/").into_bytes();
    puts.push(put([&long[..], &[b'k'; 3000]].concat(), "", 0));
    puts.push(put("large", vec![b'a' + round as u8; 700_000], 0));
    puts.push(put("larger than a page", vec![round as u8; 20_000], 0));
    puts.push(put(vec![0, round as u8, 255], vec![255, 0], 0));
    // Every second size is written only once, so that its value is still current after its revision has been compacted.
    let sizes = MEDIUM_SIZES
        .into_iter()
        .step_by(if round == 0 { 1 } else { 2 });
    puts.extend(sizes.map(|size| put(format!("medium/{size}"), medium_value(size, round), 0)));
    for request in &puts {
        let written = client.call(kv_methods::PUT, request).await;
        let _: PutResponse = written.expect("put failed");
    }
    for (key, end) in [("key/010", ""), ("key/020", "key/025"), ("none", "")] {
        let deleted = client
            .call(kv_methods::DELETE_RANGE, &delete(key, end))
            .await;
        let _: DeleteRangeResponse = deleted.expect("delete failed");
    }
    let operation = |request| RequestOp {
        request: Some(request),
    };
    let transaction = TxnRequest {
        success: vec![
            operation(Request::RequestPut(put("txn/a", format!("{round}"), 0))),
            operation(Request::RequestDeleteRange(delete("key/030", "key/032"))),
            operation(Request::RequestPut(put("txn/b", "", LEASES.start))),
        ],
        ..TxnRequest::default()
    };
    let result = client.call(kv_methods::TXN, &transaction).await;
    let _: TxnResponse = result.expect("txn failed");
    // Revoking the lease deletes its key.
    let id = LEASES.end - 1 - round as i64 / 2;
    if round.is_multiple_of(2) {
        let request = put("leased", "for a while", id);
        let written = client.call(kv_methods::PUT, &request).await;
        let _: PutResponse = written.expect("put failed");
        let request = LeaseRevokeRequest { id };
        let revoked = client.call(lease_methods::LEASE_REVOKE, &request).await;
        let _: LeaseRevokeResponse = revoked.expect("lease revoke failed");
    }
}

/// Compacts all but the last `kept` revisions.
pub async fn compact(client: &mut Client, kept: i64) {
    let revision = client.put(b"txn/a", b"last").await.expect("put failed") - kept;
    let request = CompactionRequest {
        revision,
        physical: true,
    };
    let compacted = client.call(kv_methods::COMPACT, &request).await;
    let _: CompactionResponse = compacted.expect("compaction failed");
}
