//! Lease checkpoints.

use std::time::Duration;

use crate::members::{Cluster, Plan};
use reeve_api::etcdserverpb::{self as pb, lease_methods};
use reeve_testing::grpc::Client;
use reeve_testing::http1::Http;
use reeve_testing::tier::{self, Tier};
use reeve_testing::{programs, run, scheduler, wait_until};

const WAIT_TIMEOUT: Duration = Duration::from_secs(90);
const LEASE: i64 = 7;
const TTL: i64 = 3600;

fn grant(endpoint: &str) {
    let request = pb::LeaseGrantRequest {
        ttl: TTL,
        id: LEASE,
    };
    let _: pb::LeaseGrantResponse = run(async {
        let mut client = Client::connect(endpoint).await;
        let response = client.call(lease_methods::LEASE_GRANT, &request).await;
        response.expect("failed to grant the lease")
    });
}

fn remaining(cluster: &mut Cluster) -> i64 {
    let leader = cluster.leader();
    let request = pb::LeaseTimeToLiveRequest {
        id: LEASE,
        keys: false,
    };
    let response: pb::LeaseTimeToLiveResponse = run(async {
        let mut client = Client::connect(&cluster.members[leader].endpoint()).await;
        let response = client
            .call(lease_methods::LEASE_TIME_TO_LIVE, &request)
            .await;
        response.expect("failed to read the TTL")
    });
    response.ttl
}

/// The number of entries with lease checkpoints that a member has applied since its start.
fn checkpoints(endpoint: &str) -> f64 {
    let metrics = Http::connect(endpoint)
        .request("GET", "/metrics", &[], "")
        .body;
    let name = "etcd_server_apply_duration_seconds_count";
    let samples = reeve_doctor::metrics::lines(&metrics, name);
    let counts = samples.filter(|(labels, _)| labels.contains("LeaseCheckpoint"));
    counts.map(|(_, count)| count).sum()
}

#[test]
fn a_lease_keeps_its_time_through_a_leader_change_and_a_restart_of_all_members() {
    let test = "a_lease_keeps_its_time_through_a_leader_change_and_a_restart_of_all_members";
    if !tier::includes(Tier::Ci) || !programs::only_for_reeve(test) {
        return;
    }
    let _permit = scheduler::shared();
    let plan = Plan::new(3).without_proxies();
    let mut cluster = plan.start_with(|member, launch| match member {
        0 => launch.arguments(&[
            "--experimental-enable-lease-checkpoint",
            "--experimental-enable-lease-checkpoint-persist",
        ]),
        _ => launch,
    });
    cluster.make_leader(0);
    grant(&cluster.members[0].endpoint());
    // In the term of its grant, a lease would get its first checkpoint only after a minute.
    cluster.make_leader(2);
    let endpoint = cluster.members[2].endpoint();
    // Each checkpoint takes at least a second off the lease. A new leader adds an election timeout.
    wait_until!(
        WAIT_TIMEOUT,
        checkpoints(&endpoint) >= 4.0,
        "no checkpoints"
    );

    cluster.make_leader(1);
    assert!((TTL - 300..TTL - 2).contains(&remaining(&mut cluster)));
    (0..3).for_each(|member| cluster.kill(member));
    (0..3).for_each(|member| cluster.respawn(member));
    cluster.leader();
    cluster
        .members
        .iter()
        .for_each(|member| assert!(member.wait_until_ready()));
    assert!((TTL - 300..TTL - 2).contains(&remaining(&mut cluster)));
}
