//! Killing the leader's process must cause a failover. Resetting the connections of a healthy member must not.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::{assert_writes, start_workload, work_for_a_while};
use crate::history::assert_consistent;
use crate::members::{Cluster, Plan, statuses};
use reeve_testing::grpc::Client;
use reeve_testing::programs::{self, Oracle};
use reeve_testing::random::Random;
use reeve_testing::{env_number, report_figures, run, scheduler};

/// An election timeout so long that failover within a test cannot depend on it.
const LONG_ELECTION: Duration = Duration::from_secs(40);
/// The interval between puts that probe for a new leader.
const PROBE_INTERVAL: Duration = Duration::from_millis(2);

/// Starts a cluster in which member 0 is the leader and no follower's election timeout expires during a test.
fn start_with_long_election_timeout(plan: Plan) -> Cluster {
    let mut cluster = plan.start_with(|member, launch| {
        let election = if member == 0 {
            3000
        } else {
            LONG_ELECTION.as_millis()
        };
        launch.argument(format!("--election-timeout={election}"))
    });
    cluster.make_leader(0);
    cluster
}

#[test]
fn a_put_that_was_forwarded_to_a_killed_leader_succeeds_without_an_election_timeout() {
    let _permit = scheduler::shared();
    if !programs::only_for_reeve(
        "a_put_that_was_forwarded_to_a_killed_leader_succeeds_without_an_election_timeout",
    ) {
        return;
    }
    let mut cluster = start_with_long_election_timeout(Plan::new(3).without_proxies());
    run(async {
        let mut client = Client::connect(&cluster.members[1].endpoint()).await;
        cluster.pause(0);
        let mut writer = client.clone();
        let put = tokio::spawn(async move { writer.put(b"key", b"value").await });
        sleep(Duration::from_millis(300)).await;
        cluster.kill(0);
        let put = timeout(LONG_ELECTION / 2, put).await;
        let put = put.expect("no failover before the election timeout");
        put.expect("the task panicked").expect("put failed");
        let read = client.get(b"key").await.expect("read failed");
        assert_eq!(read.kvs[0].version, 1, "the put must be applied once");
    });
}

#[test]
fn resetting_the_connections_of_a_healthy_member_causes_no_election() {
    let _permit = scheduler::shared();
    let cluster = start_with_long_election_timeout(Plan::new(3).latency_ms(1));
    let endpoints = cluster.endpoints();
    run(async {
        let mut client = Client::connect(&endpoints[1]).await;
        let term = |read: reeve_api::etcdserverpb::RangeResponse| {
            read.header.map(|header| header.raft_term)
        };
        let before = client.get(b"key").await.map(term).expect("read failed");
        for member in [0, 2, 0, 0, 1, 0] {
            cluster.network().reset(member);
            sleep(Duration::from_millis(600)).await;
            let after = client.get(b"key").await.map(term).expect("read failed");
            assert_eq!(after, before, "{:?}", statuses(&endpoints).await);
        }
    });
}

#[test]
fn failover_keeps_histories_linearizable_with_latency_between_members() {
    let test = "failover_keeps_histories_linearizable_with_latency_between_members";
    let _permit = scheduler::shared();
    let mut random = Random::with_logged_seed(test);
    let mut cluster = Plan::new(3).start();
    let workload = start_workload(&cluster, &mut random);
    for milliseconds in [1, 30] {
        let latency = Duration::from_millis(milliseconds);
        cluster.network().set_latency(latency);
        workload.next_round();
        work_for_a_while(&mut random);
        let leader = cluster.leader();
        cluster.kill(leader);
        assert_writes(&workload, &mut cluster, &format!("a kill at {latency:?}"));
        cluster.restart(leader);
    }
    assert_consistent(test, &workload.finish(), &cluster);
}

/// Kills the leader. Returns the time from the signal until a put sent after it succeeds.
fn kill_leader(cluster: &mut Cluster) -> Duration {
    let leader = cluster.leader();
    let outage = run(async {
        let follower = cluster.members[(leader + 1) % 3].endpoint();
        let mut client = Client::connect(&follower).await;
        client.put(b"key", b"before").await.expect("put failed");
        let killed_at = Instant::now();
        cluster.kill(leader);
        // Probes run concurrently, because a probe that is lost with the leader may block until its request timeout.
        let mut probes = JoinSet::new();
        loop {
            let mut client = client.clone();
            probes.spawn(async move { client.put(b"key", b"after").await });
            if let Ok(Some(Ok(Ok(_)))) = timeout(PROBE_INTERVAL, probes.join_next()).await {
                return killed_at.elapsed();
            }
            assert!(
                killed_at.elapsed() < super::RECOVERY_TIMEOUT,
                "timed out: no new leader"
            );
        }
    });
    cluster.restart(leader);
    // Wait until every member has reconnected and caught up.
    std::thread::sleep(Duration::from_secs(3));
    outage
}

/// The time of each failover, in milliseconds and in ascending order.
fn failover_times(program: PathBuf, kills: u64) -> Vec<f64> {
    let mut cluster = Plan::new(3).program(program).without_proxies().start();
    std::thread::sleep(Duration::from_secs(3));
    let mut times: Vec<Duration> = (0..kills).map(|_| kill_leader(&mut cluster)).collect();
    times.sort_unstable();
    times
        .iter()
        .map(|time| time.as_micros() as f64 / 1e3)
        .collect()
}

/// Three members with default flags. `REEVE_LEADER_KILLS` sets the number of kills.
#[test]
#[ignore = "a benchmark: run it with REEVE_BIN set to a release build"]
fn failover_benchmark() {
    let _permit = scheduler::exclusive();
    let kills = env_number("REEVE_LEADER_KILLS", 11).max(1);
    let reeve = failover_times(programs::under_test(), kills);
    let etcd =
        Oracle::find("failover_benchmark").map(|oracle| failover_times(oracle.etcd(), kills));
    report_figures(&serde_json::json!({ "etcd_ms": etcd, "reeve_ms": reeve }));
}
