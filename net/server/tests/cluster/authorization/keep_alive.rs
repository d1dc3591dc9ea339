//! Keepalives while the members apply the revocation of a lease with many keys.

use reeve_api::etcdserverpb::request_op::Request;
use reeve_api::etcdserverpb::{
    self as pb, auth_methods, kv_methods, lease_methods, maintenance_methods,
};
use tonic::{Code, Status};

use super::{add_user, call, enable_auth, log_in};
use crate::members::Plan;
use reeve_testing::grpc::Client;
use reeve_testing::{programs, run, scheduler};

const LARGE: i64 = 1;
const SESSION: i64 = 2;
const KEYS: usize = 50_000;

fn leased_put(key: String, lease: i64) -> pb::PutRequest {
    pb::PutRequest {
        key: key.into(),
        lease,
        ..Default::default()
    }
}

async fn grant(client: &mut Client, id: i64) {
    let grant = pb::LeaseGrantRequest { ttl: 600, id };
    let _: pb::LeaseGrantResponse = call(client, lease_methods::LEASE_GRANT, grant).await;
}

async fn renew(client: &mut Client) -> Result<pb::LeaseKeepAliveResponse, Status> {
    let request = pb::LeaseKeepAliveRequest { id: SESSION };
    client.call(lease_methods::LEASE_KEEP_ALIVE, &request).await
}

/// Revokes a large lease. Returns whether a renewal and a serializable read on `member` both began and ended while it applied that.
async fn renews_during_a_revocation(root: &mut Client, member: &mut Client) -> bool {
    grant(root, LARGE).await;
    for first in (0..KEYS).step_by(5000) {
        let puts = (first..first + 5000).map(|number| pb::RequestOp {
            request: Some(Request::RequestPut(leased_put(
                format!("app/{number}"),
                LARGE,
            ))),
        });
        let txn = pb::TxnRequest {
            success: puts.collect(),
            ..Default::default()
        };
        let _: pb::TxnResponse = call(root, kv_methods::TXN, txn).await;
    }
    member.get(b"app/0").await.expect("read failed");
    let before: pb::StatusResponse = call(member, maintenance_methods::STATUS, ()).await;
    let mut revoker = root.clone();
    let revocation = tokio::spawn(async move {
        let revoke = pb::LeaseRevokeRequest { id: LARGE };
        let _: pb::LeaseRevokeResponse =
            call(&mut revoker, lease_methods::LEASE_REVOKE, revoke).await;
    });
    // The Raft index of a status is the commit index.
    while call::<pb::StatusResponse>(member, maintenance_methods::STATUS, ())
        .await
        .raft_index
        == before.raft_index
    {}
    assert_eq!(renew(member).await.expect("renewal failed").ttl, 600);
    let read = pb::RangeRequest {
        key: "app/0".into(),
        serializable: true,
        ..Default::default()
    };
    let read: pb::RangeResponse = call(member, kv_methods::RANGE, read).await;
    revocation.await.expect("revocation failed");
    read.count == 1
}

/// Adds the user `app`, who may use the keys under `app/`.
async fn add_application(root: &mut Client) {
    add_user(root, "app", false).await;
    let name = || "app".to_owned();
    let role = pb::AuthRoleAddRequest { name: name() };
    let _: pb::AuthRoleAddResponse = call(root, auth_methods::ROLE_ADD, role).await;
    let perm = Some(reeve_api::authpb::Permission {
        perm_type: reeve_api::authpb::permission::Type::Readwrite.into(),
        key: "app/".into(),
        range_end: "app0".into(),
    });
    let grant = pb::AuthRoleGrantPermissionRequest { name: name(), perm };
    let path = auth_methods::ROLE_GRANT_PERMISSION;
    let _: pb::AuthRoleGrantPermissionResponse = call(root, path, grant).await;
    let grant = pb::AuthUserGrantRoleRequest {
        user: name(),
        role: name(),
    };
    let _: pb::AuthUserGrantRoleResponse = call(root, auth_methods::USER_GRANT_ROLE, grant).await;
}

#[test]
fn a_keepalive_does_not_wait_for_the_revocation_of_another_lease() {
    let _permit = scheduler::shared();
    if !programs::only_for_reeve("keepalives during a revocation") {
        return;
    }
    let plan = Plan::new(2).stable_leader().without_proxies();
    let mut cluster = plan.start_with(|_, launch| launch.argument("--max-txn-ops=5000"));
    let (leader, follower) = (cluster.leader(), cluster.follower());
    run(async {
        let mut root = Client::connect(&cluster.members[leader].endpoint()).await;
        let mut app = Client::connect(&cluster.members[follower].endpoint()).await;
        grant(&mut root, SESSION).await;
        let put = leased_put("app/session".to_owned(), SESSION);
        let _: pb::PutResponse = call(&mut root, kv_methods::PUT, put).await;
        for has_auth in [false, true] {
            if has_auth {
                add_user(&mut root, "root", true).await;
                add_application(&mut root).await;
                enable_auth(&mut root).await;
                root = root.clone().with("token", log_in(&mut root, "root").await);
                app = app.clone().with("token", log_in(&mut app, "app").await);
            }
            // On a busy machine, the revocation may finish before the test gets to run.
            let mut attempts = 0;
            while !renews_during_a_revocation(&mut root, &mut app).await {
                attempts += 1;
                assert!(attempts < 5, "the renewal waited (auth: {has_auth})");
            }
        }
        let put = leased_put("secret".to_owned(), SESSION);
        let _: pb::PutResponse = call(&mut root, kv_methods::PUT, put).await;
        let refused = renew(&mut app).await.map_err(|status| status.code());
        assert_eq!(refused, Err(Code::PermissionDenied));
    });
}
