//! A client loses its permissions while one follower is not applying entries. No request that the client then sends to that
//! follower may change the cluster or reveal newer data.

use reeve_testing::random::incompressible;
use std::time::{Duration, Instant};

use bytes::Bytes;
use prost::Message as _;
use reeve_api::etcdserverpb::{
    self as pb, auth_methods, cluster_methods, kv_methods, lease_methods, maintenance_methods,
    watch_methods,
};
use reeve_api::v3lockpb::{LockRequest, lock_methods};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_stream::StreamExt as _;
use tonic::{Code, Status, Streaming};

use super::{add_user, call, enable_auth, encoded, log_in, post};
use crate::members::{Cluster, Plan};
use crate::network::Rule;
use crate::proxy;
use reeve_testing::grpc::Client;
use reeve_testing::small_disk::SmallDisk;
use reeve_testing::{programs, run, scheduler};

/// The follower that falls behind.
const STALE_FOLLOWER: usize = 0;
const LEADER: usize = 1;
const LEASE: i64 = 7;
const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Change {
    AdminDeleted,
    AuthEnabled,
}

/// Requests whose effects show in [`cluster_state`]. `member` is a healthy follower.
fn requests(member: u64) -> Vec<(&'static str, Bytes)> {
    let peer_urls = || vec!["http://127.0.0.1:1".to_owned()];
    let compact = pb::CompactionRequest {
        revision: 2,
        physical: false,
    };
    let alarm = pb::AlarmRequest {
        action: pb::alarm_request::AlarmAction::Activate.into(),
        member_id: member,
        alarm: pb::AlarmType::Nospace.into(),
    };
    let add = pb::MemberAddRequest {
        peer_ur_ls: peer_urls(),
        is_learner: true,
    };
    let update = pb::MemberUpdateRequest {
        id: member,
        peer_ur_ls: peer_urls(),
    };
    let remove = pb::MemberRemoveRequest { id: member };
    let downgrade = pb::DowngradeRequest {
        action: pb::downgrade_request::DowngradeAction::Enable.into(),
        version: "3.6".to_owned(),
    };
    let role = pb::AuthRoleAddRequest {
        name: "intruder".to_owned(),
    };
    let put = pb::PutRequest {
        key: "key".into(),
        ..Default::default()
    };
    let grant = pb::LeaseGrantRequest { ttl: 600, id: 8 };
    let revoke = pb::LeaseRevokeRequest { id: LEASE };
    let ttl = pb::LeaseTimeToLiveRequest {
        id: LEASE,
        keys: false,
    };
    // Without a lease, the member first grants one.
    let lock = LockRequest {
        name: "lock".into(),
        lease: 0,
    };
    vec![
        (kv_methods::PUT, encoded(&put)),
        (kv_methods::COMPACT, encoded(&compact)),
        (maintenance_methods::ALARM, encoded(&alarm)),
        (maintenance_methods::ALARM, Bytes::new()),
        (maintenance_methods::DOWNGRADE, encoded(&downgrade)),
        (cluster_methods::MEMBER_ADD, encoded(&add)),
        (cluster_methods::MEMBER_UPDATE, encoded(&update)),
        (cluster_methods::MEMBER_REMOVE, encoded(&remove)),
        (
            cluster_methods::MEMBER_LIST,
            encoded(&pb::MemberListRequest { linearizable: true }),
        ),
        (auth_methods::ROLE_ADD, encoded(&role)),
        (auth_methods::USER_LIST, Bytes::new()),
        (lease_methods::LEASE_GRANT, encoded(&grant)),
        (lease_methods::LEASE_REVOKE, encoded(&revoke)),
        (lease_methods::LEASE_TIME_TO_LIVE, encoded(&ttl)),
        (lease_methods::LEASE_KEEP_ALIVE, encoded(&revoke)),
        (lock_methods::LOCK, encoded(&lock)),
    ]
}

/// Reads all state that [`requests`] could change. Panics if the history was compacted.
async fn cluster_state(root: &mut Client) -> String {
    let oldest = pb::RangeRequest {
        key: "key".into(),
        revision: 1,
        ..Default::default()
    };
    let range: pb::RangeResponse = call(root, kv_methods::RANGE, oldest).await;
    let members: pb::MemberListResponse = call(root, cluster_methods::MEMBER_LIST, ()).await;
    let alarms: pb::AlarmResponse = call(root, maintenance_methods::ALARM, ()).await;
    let status: pb::StatusResponse = call(root, maintenance_methods::STATUS, ()).await;
    let roles: pb::AuthRoleListResponse = call(root, auth_methods::ROLE_LIST, ()).await;
    let leases: pb::LeaseLeasesResponse = call(root, lease_methods::LEASE_LEASES, ()).await;
    let revision = range.header.map(|header| header.revision);
    let cluster = (members.members, alarms.alarms, status.downgrade_info);
    format!(
        "{revision:?} {cluster:?} {:?} {:?}",
        roles.roles, leases.leases
    )
}

/// The remaining TTL of [`LEASE`], and the term, because a new leader renews every lease.
async fn remaining_ttl(root: &mut Client) -> (i64, Option<u64>) {
    let request = pb::LeaseTimeToLiveRequest {
        id: LEASE,
        keys: false,
    };
    let response: pb::LeaseTimeToLiveResponse =
        call(root, lease_methods::LEASE_TIME_TO_LIVE, request).await;
    (response.ttl, response.header.map(|header| header.raft_term))
}

/// Waits until a renewal would show in the remaining TTL. Returns a check that there has been none.
async fn watch_for_renewals(root: &mut Client) -> impl AsyncFnOnce(&mut Client) + use<> {
    let (before, term) = loop {
        match remaining_ttl(root).await {
            (598.., _) => sleep(Duration::from_millis(200)).await,
            aged => break aged,
        }
    };
    let since = Instant::now();
    async move |root: &mut Client| {
        let at_most = before - since.elapsed().as_secs().cast_signed();
        let (after, later_term) = remaining_ttl(root).await;
        assert!(
            after <= at_most || later_term != term,
            "the lease was renewed"
        );
    }
}

/// Writes through the leader until the follower has stopped applying.
async fn fill_disk(disk: &SmallDisk, leader: &mut Client, follower: &mut Client) {
    disk.fill_until_free(1);
    let value = incompressible(1 << 20);
    for _ in 0..30 {
        for _ in 0..16 {
            leader.put(b"filler", &value).await.expect("put failed");
        }
        let status: pb::StatusResponse = call(follower, maintenance_methods::STATUS, ()).await;
        let read = timeout(Duration::from_secs(3), follower.get(b"key"));
        if status.errors.concat().contains("NOSPACE") && read.await.is_err() {
            return;
        }
    }
    panic!("the follower keeps applying");
}

/// Opens a watch and waits until it is created.
async fn watch_secret(client: &mut Client) -> Streaming<Bytes> {
    let create = pb::WatchCreateRequest {
        key: "secret".into(),
        ..Default::default()
    };
    let request_union = Some(pb::watch_request::RequestUnion::CreateRequest(create));
    let request = tokio_stream::once(encoded(&pb::WatchRequest { request_union }));
    let stream = client.stream_raw(watch_methods::WATCH, request.chain(tokio_stream::pending()));
    let mut responses = stream.await.expect("failed to open the stream");
    let created = responses.message().await.expect("no valid response");
    let created = pb::WatchResponse::decode(created.expect("the stream must be open"))
        .expect("invalid response");
    assert!(created.created && !created.canceled, "{created:?}");
    responses
}

/// Sends all requests concurrently, over gRPC, the gateway and the peer port. Each task returns the path of its request if the
/// request succeeded.
fn send_all(
    cluster: &Cluster,
    caller: &Client,
    token: Option<&str>,
    requests: Vec<(&'static str, Bytes)>,
) -> JoinSet<Option<&'static str>> {
    let mut attempts = JoinSet::new();
    for (path, request) in requests {
        let mut caller = caller.clone();
        attempts.spawn(async move { caller.call_raw(path, request).await.ok().map(|_| path) });
    }
    let member = &cluster.members[STALE_FOLLOWER];
    let peer_port = format!("127.0.0.1:{}", member.peer_port());
    for (endpoint, path, body) in [
        (member.endpoint(), "/v3/kv/compaction", r#"{"revision":2}"#),
        (member.endpoint(), "/v3/lease/grant", r#"{"TTL":600}"#),
        (peer_port, "/members/promote/77", ""),
    ] {
        let token = token.map(str::to_owned);
        attempts.spawn_blocking(move || {
            // A 404 ("member not found") means that the request passed authorization.
            let status = post(&endpoint, path, token.as_deref(), body).status;
            [200, 404].contains(&status).then_some(path)
        });
    }
    attempts
}

/// Returns a root client, the client that will lose its permissions, and that client's token.
async fn set_up(cluster: &Cluster, change: Change) -> (Client, Client, Option<String>) {
    let mut root = Client::connect(&cluster.members[LEADER].endpoint()).await;
    let mut caller = Client::connect(&cluster.members[STALE_FOLLOWER].endpoint()).await;
    add_user(&mut root, "root", true).await;
    add_user(&mut root, "admin", true).await;
    root.put(b"key", b"value").await.expect("put failed");
    let grant = pb::LeaseGrantRequest {
        ttl: 600,
        id: LEASE,
    };
    let _: pb::LeaseGrantResponse = call(&mut root, lease_methods::LEASE_GRANT, grant).await;
    if change == Change::AuthEnabled {
        caller
            .get(b"key")
            .await
            .expect("the follower must be up to date");
        // This request makes the follower confirm that auth is disabled. Later requests must not reuse that confirmation.
        let ttl = pb::LeaseTimeToLiveRequest {
            id: LEASE,
            keys: false,
        };
        let path = lease_methods::LEASE_TIME_TO_LIVE;
        let _: pb::LeaseTimeToLiveResponse = call(&mut caller, path, ttl).await;
        return (root, caller, None);
    }
    enable_auth(&mut root).await;
    let root_token = log_in(&mut root, "root").await;
    let token = log_in(&mut caller, "admin").await;
    let caller = caller.with("token", token.clone());
    (root.with("token", root_token), caller, Some(token))
}

async fn revoke_permissions(mut root: Client, change: Change) -> Client {
    if change == Change::AuthEnabled {
        enable_auth(&mut root).await;
        let token = log_in(&mut root, "root").await;
        return root.with("token", token);
    }
    let name = "admin".to_owned();
    let delete = pb::AuthUserDeleteRequest { name };
    let _: pb::AuthUserDeleteResponse = call(&mut root, auth_methods::USER_DELETE, delete).await;
    root
}

/// If `disk` is set, the follower stalls because its disk is full. Otherwise its inbound peer traffic is blocked, while its
/// outbound traffic is still delivered.
fn stale_member_grants_nothing(change: Change, disk: Option<&SmallDisk>) {
    let mut cluster = Plan::new(3).start_with(|member, launch| {
        let launch = launch.arguments(&["--strict-reconfig-check=false", "--bcrypt-cost=4"]);
        match disk.filter(|_| member == STALE_FOLLOWER) {
            Some(disk) => launch.data_dir(disk.path().join("data")),
            None => launch,
        }
    });
    cluster.make_leader(LEADER);
    run(async {
        let mut healthy = Client::connect(&cluster.members[2].endpoint()).await;
        let header = healthy.get(b"key").await.expect("read failed").header;
        let mut requests = requests(header.expect("missing header").member_id);
        let (mut root, mut caller, token) = set_up(&cluster, change).await;
        if let Some(disk) = disk {
            fill_disk(disk, &mut root, &mut caller).await;
            works_while_permissions_are_unchanged(&mut caller, change).await;
            // The follower can still learn from the leader that its auth state is outdated.
            requests.push((maintenance_methods::HASH_KV, Bytes::new()));
            requests.push((maintenance_methods::DEFRAGMENT, Bytes::new()));
        }
        let check_not_renewed = watch_for_renewals(&mut root).await;
        if disk.is_none() {
            (1..3).for_each(|from| cluster.network().set(from, STALE_FOLLOWER, Rule::Held));
        }
        let mut root = revoke_permissions(root, change).await;
        let mut watch = watch_secret(&mut caller).await;
        root.put(b"secret", b"value").await.expect("put failed");
        let before = cluster_state(&mut root).await;

        let serializable = pb::RangeRequest {
            key: "key".into(),
            serializable: true,
            ..Default::default()
        };
        let _: pb::RangeResponse = call(&mut caller, kv_methods::RANGE, serializable).await;
        let _: pb::StatusResponse = call(&mut caller, maintenance_methods::STATUS, ()).await;
        let attempts = send_all(&cluster, &caller, token.as_deref(), requests);
        sleep(Duration::from_secs(3)).await;
        match disk {
            Some(disk) => disk.grow(),
            None => cluster.network().heal(),
        }
        let succeeded: Vec<&str> = attempts.join_all().await.into_iter().flatten().collect();
        assert_eq!(succeeded, [""; 0]);
        let end = loop {
            let next = timeout(TIMEOUT, watch.message()).await;
            match next.expect("the follower must catch up") {
                // A member that is left behind reports its progress first.
                Ok(Some(message)) => {
                    let response = pb::WatchResponse::decode(message).expect("invalid response");
                    assert_eq!(response.events, []);
                }
                end => break end,
            }
        };
        assert_eq!(end.as_ref().map_err(Status::code), Err(Code::Unavailable));
        assert_eq!(cluster_state(&mut root).await, before);
        check_not_renewed(&mut root).await;
    });
}

/// A stalled follower still renews leases and serves administrators.
async fn works_while_permissions_are_unchanged(caller: &mut Client, change: Change) {
    let _: pb::HashKvResponse = call(caller, maintenance_methods::HASH_KV, ()).await;
    if change == Change::AuthEnabled {
        let renewal = pb::LeaseKeepAliveRequest { id: LEASE };
        let path = lease_methods::LEASE_KEEP_ALIVE;
        let renewed: pb::LeaseKeepAliveResponse = call(caller, path, renewal).await;
        assert_eq!(renewed.ttl, 600);
    }
}

fn with_full_disk(test: &str, change: Change) {
    let _permit = scheduler::shared();
    if programs::only_for_reeve(test)
        && let Some(disk) = SmallDisk::mount(test, 400)
    {
        stale_member_grants_nothing(change, Some(&disk));
    }
}

fn with_partition(test: &str, change: Change) {
    let _permit = scheduler::shared();
    if programs::only_for_reeve(test) {
        stale_member_grants_nothing(change, None);
    }
}

#[test]
fn the_proxy_does_not_share_a_watch_with_a_deleted_user() {
    let _permit = scheduler::shared();
    if !programs::only_for_reeve("the_proxy_does_not_share_a_watch_with_a_deleted_user") {
        return;
    }
    let mut cluster = Plan::new(3).start();
    cluster.make_leader(LEADER);
    let (_proxy, endpoint) = proxy::start(&cluster.members[STALE_FOLLOWER].endpoint());
    run(async {
        let (root, _, token) = set_up(&cluster, Change::AdminDeleted).await;
        let mut proxied = Client::connect(&endpoint).await;
        let root_token = log_in(&mut proxied, "root").await;
        let mut authorized = watch_secret(&mut proxied.clone().with("token", root_token)).await;
        (1..3).for_each(|from| cluster.network().set(from, STALE_FOLLOWER, Rule::Held));
        let mut root = revoke_permissions(root, Change::AdminDeleted).await;
        let token = token.expect("missing token");
        let mut denied = watch_secret(&mut proxied.with("token", token)).await;
        root.put(b"secret", b"value").await.expect("put failed");
        cluster.network().heal();
        for (watch, expected) in [(&mut authorized, 1), (&mut denied, 0)] {
            let next = timeout(TIMEOUT, watch.message()).await;
            let next = next.expect("the follower must catch up");
            let response = pb::WatchResponse::decode(next.ok().flatten().unwrap_or_default());
            assert_eq!(response.expect("invalid response").events.len(), expected);
        }
    });
}

#[test]
fn a_stalled_member_refuses_a_deleted_administrator() {
    with_full_disk(
        "a_stalled_member_refuses_a_deleted_administrator",
        Change::AdminDeleted,
    );
}

#[test]
fn a_stalled_member_refuses_anonymous_callers_after_auth_enable() {
    with_full_disk(
        "a_stalled_member_refuses_anonymous_callers",
        Change::AuthEnabled,
    );
}

#[test]
fn a_partitioned_member_refuses_a_deleted_administrator() {
    with_partition(
        "a_partitioned_member_refuses_a_deleted_administrator",
        Change::AdminDeleted,
    );
}

#[test]
fn a_partitioned_member_refuses_anonymous_callers_after_auth_enable() {
    with_partition(
        "a_partitioned_member_refuses_anonymous_callers",
        Change::AuthEnabled,
    );
}
