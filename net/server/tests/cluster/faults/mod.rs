//! Process, network and disk faults under client load. Afterwards, the clients' history must be linearizable and complete.

mod backups;
mod cold_cache;
mod diagnosis;
mod disk_full;
mod failover;
mod kills;
mod overload;
mod partitions;
mod permanent;
pub mod volume;

use std::time::Duration;

use crate::history::Workload;
use crate::members::Cluster;
use reeve_testing::random::Random;

/// The number of concurrent clients.
const CLIENTS: usize = 12;
/// Time limit for writes to resume. It only detects hangs; the tests print the actual outage.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);

/// Starts the clients and waits for their first writes.
pub fn start_workload(cluster: &Cluster, random: &mut Random) -> Workload {
    let workload = Workload::start(cluster.endpoints(), CLIENTS, random);
    let has_writes = workload.await_writes(20, RECOVERY_TIMEOUT);
    assert!(has_writes, "timed out: no writes are acknowledged");
    workload
}

/// Waits until writes are acknowledged, as they must be while a quorum is healthy.
pub fn assert_writes(workload: &Workload, cluster: &mut Cluster, what: &str) {
    if !workload.await_writes(20, RECOVERY_TIMEOUT) {
        panic!(
            "timed out: {what}: no writes in {RECOVERY_TIMEOUT:?}\n{}",
            cluster.printed()
        );
    }
}

/// Lets the clients run for a random time.
fn work_for_a_while(random: &mut Random) {
    std::thread::sleep(Duration::from_millis(100 + random.below(500)));
}
