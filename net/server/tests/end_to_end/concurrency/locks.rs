//! `v3lockpb.Lock`.

use reeve_api::etcdserverpb::ResponseHeader;
use reeve_api::v3lockpb::{
    LockRequest, LockResponse, UnlockRequest, UnlockResponse, lock_methods::LOCK,
    lock_methods::UNLOCK,
};

use super::{Comparable, Scenario, compare, with_header};
use reeve_testing::grpc::Client;
use reeve_testing::server::Launch;
use reeve_testing::{run, scheduler};

with_header!(LockResponse, UnlockResponse);

fn lock_request(lease: i64) -> LockRequest {
    LockRequest {
        name: "jobs".into(),
        lease,
    }
}

impl Scenario {
    async fn unlock(&mut self, key: &'static str) {
        let request = UnlockRequest { key: key.into() };
        self.call::<UnlockResponse>(UNLOCK, &request).await;
    }
}

#[test]
fn locks_pass_from_one_client_to_the_next() {
    let _permit = scheduler::shared();
    compare("locks", async |scenario| {
        scenario.grant(&[1, 2, 3]).await;
        scenario.call::<LockResponse>(LOCK, &lock_request(1)).await;
        scenario.call::<LockResponse>(LOCK, &lock_request(1)).await;
        let second = scenario.begin::<LockResponse>(LOCK, &lock_request(2)).await;
        let third = scenario.begin::<LockResponse>(LOCK, &lock_request(3)).await;
        scenario.unlock("jobs/1").await;
        scenario.end(second).await;
        scenario.revoke(2).await;
        scenario.end(third).await;
    });
}

#[test]
fn a_client_that_disconnects_leaves_the_queue() {
    let _permit = scheduler::shared();
    compare("abandoned locks", async |scenario| {
        scenario.grant(&[1, 2, 3]).await;
        scenario.call::<LockResponse>(LOCK, &lock_request(1)).await;
        let second = scenario.begin::<LockResponse>(LOCK, &lock_request(2)).await;
        let third = scenario.begin::<LockResponse>(LOCK, &lock_request(3)).await;
        second.abandon();
        scenario.await_deletion(b"jobs/2").await;
        scenario.unlock("jobs/1").await;
        scenario.end(third).await;
    });
}

#[test]
fn a_lock_request_fails_when_its_lease_is_revoked() {
    let _permit = scheduler::shared();
    compare("expired locks", async |scenario| {
        scenario.grant(&[1, 2]).await;
        scenario.call::<LockResponse>(LOCK, &lock_request(1)).await;
        let second = scenario.begin::<LockResponse>(LOCK, &lock_request(2)).await;
        scenario.revoke(2).await;
        scenario.unlock("jobs/1").await;
        scenario.end(second).await;
    });
}

#[test]
fn locks_are_refused_as_by_etcd() {
    let _permit = scheduler::shared();
    compare("refused locks", async |scenario| {
        scenario.call::<LockResponse>(LOCK, &lock_request(77)).await;
        scenario.call::<LockResponse>(LOCK, &lock_request(-1)).await;
        scenario.unlock("").await;
        scenario.unlock("nothing").await;
        let unnamed = LockRequest {
            name: "".into(),
            lease: 5,
        };
        scenario.grant(&[5]).await;
        scenario.call::<LockResponse>(LOCK, &unnamed).await;
    });
}

/// For a request without a lease, the server grants a lease with a TTL of 60 seconds.
#[test]
fn a_lock_request_without_a_lease_gets_a_new_lease() {
    use reeve_api::etcdserverpb::{
        LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, lease_methods::LEASE_TIME_TO_LIVE,
    };
    let _permit = scheduler::shared();
    let server = Launch::under_test().start();
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        let locked: LockResponse = client
            .call(LOCK, &lock_request(0))
            .await
            .expect("lock failed");
        let key = std::str::from_utf8(&locked.key).expect("invalid UTF-8");
        let lease = key.strip_prefix("jobs/").expect("wrong lock prefix");
        let request = LeaseTimeToLiveRequest {
            id: i64::from_str_radix(lease, 16).expect("invalid hex number"),
            keys: true,
        };
        let lease: LeaseTimeToLiveResponse = client
            .call(LEASE_TIME_TO_LIVE, &request)
            .await
            .expect("TimeToLive failed");
        assert_eq!(
            (lease.granted_ttl, &lease.keys[..]),
            (60, &[locked.key][..])
        );
    });
}
