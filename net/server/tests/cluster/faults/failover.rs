//! The failover after a kill of the leader's process.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::members::{Cluster, Plan};
use reeve_testing::grpc::Client;
use reeve_testing::programs::{self, Oracle};
use reeve_testing::{env_number, report_figures, run, scheduler};

/// The interval between puts that probe for a new leader.
const PROBE_INTERVAL: Duration = Duration::from_millis(2);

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
    outage
}

/// The kernel's errors for the dead process's sockets start the election.
#[test]
fn a_killed_leader_is_replaced_without_an_election_timeout() {
    let _permit = scheduler::shared();
    if !programs::only_for_reeve("a_killed_leader_is_replaced_without_an_election_timeout") {
        return;
    }
    let timeouts_ms = [3000, 50_000, 50_000];
    let mut cluster = Plan::new(3).without_proxies().start_with(|member, launch| {
        launch.argument(format!("--election-timeout={}", timeouts_ms[member]))
    });
    cluster.make_leader(0);
    assert!(kill_leader(&mut cluster) < Duration::from_secs(30));
}

/// The time of each failover, in milliseconds and in ascending order.
fn failover_times(program: PathBuf, kills: u64) -> Vec<f64> {
    let mut cluster = Plan::new(3).program(program).without_proxies().start();
    let kill = |_| {
        // Wait until every member has reconnected and caught up.
        std::thread::sleep(Duration::from_secs(3));
        kill_leader(&mut cluster)
    };
    let mut times: Vec<Duration> = (0..kills).map(kill).collect();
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
