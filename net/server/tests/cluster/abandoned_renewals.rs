//! The proxy passes on that a client has given up on a renewal, which must then not extend the lease.

use std::thread::sleep;
use std::time::{Duration, Instant};

use crate::members::{Cluster, Plan};
use crate::network::Rule;
use crate::proxy;
use reeve_api::etcdserverpb::{self as pb, lease_methods};
use reeve_testing::grpc::Client;
use reeve_testing::{programs, run, scheduler, wait};

const TIMEOUT: Duration = Duration::from_secs(60);
const TTL: i64 = 3600;

/// The remaining TTL, and the term.
fn remaining(endpoint: &str, id: i64) -> (i64, Option<u64>) {
    let request = pb::LeaseTimeToLiveRequest { id, keys: false };
    let response: pb::LeaseTimeToLiveResponse = wait::until_ok(TIMEOUT, || {
        run(async {
            let mut client = Client::connect(endpoint).await;
            let path = lease_methods::LEASE_TIME_TO_LIVE;
            client.call(path, &request).await
        })
    });
    (response.ttl, response.header.map(|header| header.raft_term))
}

/// Whether a renewal during a partition has extended its lease. `None` if an election has.
fn is_renewed(cluster: &mut Cluster) -> Option<bool> {
    let follower = cluster.follower();
    let member = cluster.members[follower].endpoint();
    let (_proxy, endpoint) = &proxy::start(&member);

    let (granted, granted_at) = run(async {
        let mut client = Client::connect(endpoint).await;
        let grant = pb::LeaseGrantRequest { ttl: TTL, id: 0 };
        let granted = client.call(lease_methods::LEASE_GRANT, &grant).await;
        let granted: pb::LeaseGrantResponse = granted.ok()?;
        let renewal = pb::LeaseKeepAliveRequest { id: granted.id };
        let path = lease_methods::LEASE_KEEP_ALIVE;
        client
            .call::<pb::LeaseKeepAliveResponse>(path, &renewal)
            .await
            .ok()?;
        let granted_at = Instant::now();

        cluster.network().isolate(follower, Rule::Cut);
        let renewing = client.call::<pb::LeaseKeepAliveResponse>(path, &renewal);
        let _ = tokio::time::timeout(Duration::from_millis(500), renewing).await;
        Some((granted, granted_at))
    })?;

    sleep(Duration::from_millis(2500));
    let healed_after = granted_at.elapsed().as_secs().cast_signed();
    cluster.network().heal();

    // The first response shows that the follower is back. Every resend is due within the pause after it.
    remaining(&member, granted.id);
    sleep(Duration::from_millis(700));
    let (ttl, term) = remaining(&member, granted.id);
    let is_same_term = term == granted.header.map(|header| header.raft_term);
    is_same_term.then_some(ttl > TTL - healed_after)
}

#[test]
fn a_follower_that_returns_does_not_renew_the_lease_of_a_proxys_client_that_has_gone() {
    let _permit = scheduler::shared();
    if !programs::only_for_reeve("abandoned renewals") {
        return;
    }
    let mut cluster = Plan::new(3).start();
    assert_eq!((0..10).find_map(|_| is_renewed(&mut cluster)), Some(false));
}
