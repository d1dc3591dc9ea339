//! Dumps all stored state that clients can see as text, with one item per line so that differences are easy to find.

use std::fmt::Write as _;

use bytes::Bytes;
use reeve_api::etcdserverpb::{
    AuthRoleGetRequest, AuthRoleGetResponse, AuthUserGetRequest, AuthUserGetResponse,
    AuthUserListRequest, AuthUserListResponse, HashKvRequest, HashKvResponse, LeaseLeasesRequest,
    LeaseLeasesResponse, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, MemberListRequest,
    MemberListResponse, RangeRequest, RangeResponse, auth_methods, cluster_methods, kv_methods,
    lease_methods, maintenance_methods,
};
use reeve_api::mvccpb::KeyValue;
use tonic::Status;
use xxhash_rust::xxh3::xxh3_64;

use reeve_testing::grpc::Client;

/// The approximate number of past revisions in a dump.
const SAMPLED_REVISIONS: i64 = 12;

/// Dumps the state of this member.
pub async fn state(endpoint: &str) -> String {
    let mut client = Client::connect(endpoint).await;
    let mut text = String::new();
    let latest = range(&mut client, 0).await.expect("range failed");
    let revision = latest.header.as_ref().map_or(0, |header| header.revision);
    let cluster = latest.header.as_ref().map_or(0, |header| header.cluster_id);
    let _ = writeln!(text, "cluster {cluster:x} revision {revision}");
    // The keys of the large fixture are too many to list. The checksums below cover them.
    let is_listed = |pair: &&KeyValue| !pair.key.starts_with(super::large::PREFIX.as_bytes());
    for pair in latest.kvs.iter().filter(is_listed) {
        let _ = writeln!(text, "key {}", format_key_value(pair));
    }
    let compacted = hash(&mut client, 0)
        .await
        .expect("HashKV failed")
        .compact_revision;
    let step = ((revision - compacted) / SAMPLED_REVISIONS).max(1) as usize;
    let past = (compacted..revision).step_by(step);
    for revision in [1, compacted - 1].into_iter().chain(past).chain([revision]) {
        let listed = match range(&mut client, revision).await {
            Ok(response) => {
                let all: String = response.kvs.iter().map(format_key_value).collect();
                format!(
                    "{} keys, sum {:x}",
                    response.kvs.len(),
                    xxh3_64(all.as_bytes())
                )
            }
            Err(refusal) => format_error(&refusal),
        };
        let hash_text = match hash(&mut client, revision).await {
            Ok(response) => format!(
                "{} since {} at {}",
                response.hash, response.compact_revision, response.hash_revision
            ),
            Err(refusal) => format_error(&refusal),
        };
        let _ = writeln!(text, "at {revision}: {listed}; hash {hash_text}");
    }
    text + &leases(&mut client).await + &members(&mut client).await + &users(&mut client).await
}

async fn users(client: &mut Client) -> String {
    let request = AuthUserListRequest {};
    let listed = client.call(auth_methods::USER_LIST, &request).await;
    let listed: AuthUserListResponse = listed.expect("user list failed");
    let mut text = String::new();
    for name in listed.users {
        let request = AuthUserGetRequest { name };
        let user = client.call(auth_methods::USER_GET, &request).await;
        let user: AuthUserGetResponse = user.expect("user get failed");
        for role in user.roles {
            let _ = write!(text, "user {} role {role}:", request.name);
            let request = AuthRoleGetRequest { role };
            let role = client.call(auth_methods::ROLE_GET, &request).await;
            let role: AuthRoleGetResponse = role.expect("role get failed");
            for permission in role.perm {
                let (key, end) = (
                    format_bytes(&permission.key),
                    format_bytes(&permission.range_end),
                );
                let _ = write!(text, " {} from {key} to {end}", permission.perm_type);
            }
            text.push('\n');
        }
    }
    text
}

async fn range(client: &mut Client, revision: i64) -> Result<RangeResponse, Status> {
    let request = RangeRequest {
        key: Bytes::from_static(b"\0"),
        range_end: Bytes::from_static(b"\0"),
        revision,
        ..RangeRequest::default()
    };
    client.call(kv_methods::RANGE, &request).await
}

async fn hash(client: &mut Client, revision: i64) -> Result<HashKvResponse, Status> {
    let request = HashKvRequest { revision };
    client.call(maintenance_methods::HASH_KV, &request).await
}

fn format_error(refusal: &Status) -> String {
    format!("{:?}: {}", refusal.code(), refusal.message())
}

/// Formats short values in full, and long ones as a length and a checksum.
fn format_bytes(bytes: &[u8]) -> String {
    match bytes.len() {
        0..=60 => format!("\"{}\"", bytes.escape_ascii()),
        length => format!("{length} bytes, sum {:x}", xxh3_64(bytes)),
    }
}

fn format_key_value(pair: &KeyValue) -> String {
    format!(
        "{}: {}; created {} changed {} version {} lease {}",
        format_bytes(&pair.key),
        format_bytes(&pair.value),
        pair.create_revision,
        pair.mod_revision,
        pair.version,
        pair.lease
    )
}

async fn leases(client: &mut Client) -> String {
    let request = LeaseLeasesRequest {};
    let listed = client.call(lease_methods::LEASE_LEASES, &request).await;
    let listed: LeaseLeasesResponse = listed.expect("lease list failed");
    let mut ids: Vec<i64> = listed.leases.iter().map(|lease| lease.id).collect();
    ids.sort_unstable();
    let mut text = String::new();
    for id in ids {
        let request = LeaseTimeToLiveRequest { id, keys: true };
        let path = lease_methods::LEASE_TIME_TO_LIVE;
        let lease: LeaseTimeToLiveResponse = client
            .call(path, &request)
            .await
            .expect("TimeToLive failed");
        let mut keys: Vec<String> = lease.keys.iter().map(|key| format_bytes(key)).collect();
        keys.sort();
        let (granted, keys) = (lease.granted_ttl, keys.join(" "));
        assert!(lease.ttl > 0 && lease.ttl <= granted, "{lease:?}");
        let _ = writeln!(text, "lease {id}: {granted} s, keys {keys}");
    }
    text
}

async fn members(client: &mut Client) -> String {
    let request = MemberListRequest::default();
    let listed = client.call(cluster_methods::MEMBER_LIST, &request).await;
    let listed: MemberListResponse = listed.expect("member list failed");
    let mut lines: Vec<String> = listed
        .members
        .iter()
        .map(|member| {
            format!(
                "member {:x} {} {}\n",
                member.id,
                member.name,
                member.peer_ur_ls.join(",")
            )
        })
        .collect();
    lines.sort();
    lines.concat()
}
