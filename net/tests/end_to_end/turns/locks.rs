//! `v3lockpb.Lock`.

use reeve_api::etcdserverpb::ResponseHeader;
use reeve_api::v3lockpb::{
    LockRequest, LockResponse, UnlockRequest, UnlockResponse, lock_methods::LOCK,
    lock_methods::UNLOCK,
};

use super::{Shown, Story, compare, with_header};
use reeve_testing::grpc::Client;
use reeve_testing::server::Launch;
use reeve_testing::{run, scheduler};

with_header!(LockResponse, UnlockResponse);

fn by(lease: i64) -> LockRequest {
    LockRequest {
        name: "jobs".into(),
        lease,
    }
}

impl Story {
    async fn unlock(&mut self, key: &'static str) {
        let request = UnlockRequest { key: key.into() };
        self.call::<UnlockResponse>(UNLOCK, &request).await;
    }
}

#[test]
fn locks_pass_from_one_client_to_the_next() {
    let _permit = scheduler::shared();
    compare("locks", async |story| {
        story.grant(&[1, 2, 3]).await;
        story.call::<LockResponse>(LOCK, &by(1)).await;
        story.call::<LockResponse>(LOCK, &by(1)).await;
        let second = story.begin::<LockResponse>(LOCK, &by(2)).await;
        let third = story.begin::<LockResponse>(LOCK, &by(3)).await;
        story.unlock("jobs/1").await;
        story.end(second).await;
        story.revoke(2).await;
        story.end(third).await;
    });
}

#[test]
fn a_client_that_goes_away_gives_up_its_place() {
    let _permit = scheduler::shared();
    compare("abandoned locks", async |story| {
        story.grant(&[1, 2, 3]).await;
        story.call::<LockResponse>(LOCK, &by(1)).await;
        let second = story.begin::<LockResponse>(LOCK, &by(2)).await;
        let third = story.begin::<LockResponse>(LOCK, &by(3)).await;
        second.abandon();
        story.until_gone(b"jobs/2").await;
        story.unlock("jobs/1").await;
        story.end(third).await;
    });
}

#[test]
fn a_lease_that_ends_while_its_client_waits_ends_the_waiting() {
    let _permit = scheduler::shared();
    compare("expired locks", async |story| {
        story.grant(&[1, 2]).await;
        story.call::<LockResponse>(LOCK, &by(1)).await;
        let second = story.begin::<LockResponse>(LOCK, &by(2)).await;
        story.revoke(2).await;
        story.unlock("jobs/1").await;
        story.end(second).await;
    });
}

#[test]
fn locks_are_refused_as_by_etcd() {
    let _permit = scheduler::shared();
    compare("refused locks", async |story| {
        story.call::<LockResponse>(LOCK, &by(77)).await;
        story.call::<LockResponse>(LOCK, &by(-1)).await;
        story.unlock("").await;
        story.unlock("nothing").await;
        let unnamed = LockRequest {
            name: "".into(),
            lease: 5,
        };
        story.grant(&[5]).await;
        story.call::<LockResponse>(LOCK, &unnamed).await;
    });
}

/// A client without a lease gets one of a minute.
#[test]
fn a_lease_is_granted_where_none_is_named() {
    use reeve_api::etcdserverpb::{
        LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, lease_methods::LEASE_TIME_TO_LIVE,
    };
    let _permit = scheduler::shared();
    let server = Launch::under_test().start();
    run(async {
        let mut client = Client::connect(&server.endpoint()).await;
        let locked: LockResponse = client.call(LOCK, &by(0)).await.expect("a lock");
        let key = std::str::from_utf8(&locked.key).expect("a name");
        let lease = key.strip_prefix("jobs/").expect("a key below the name");
        let request = LeaseTimeToLiveRequest {
            id: i64::from_str_radix(lease, 16).expect("a lease"),
            keys: true,
        };
        let lease: LeaseTimeToLiveResponse = client
            .call(LEASE_TIME_TO_LIVE, &request)
            .await
            .expect("a lease");
        assert_eq!(
            (lease.granted_ttl, &lease.keys[..]),
            (60, &[locked.key][..])
        );
    });
}
