//! Disks that become very slow without returning errors, as failing disks often do.

use std::time::Instant;

use crate::history::{assert_consistent, longest_outage};
use crate::members::{Plan, name};
use reeve_testing::random::Random;
use reeve_testing::slow_disk::SlowDisk;
use reeve_testing::{notice, scheduler};

use super::{RECOVERY_TIMEOUT, assert_writes, start_workload, work_for_a_while};

/// Write IOPS of an almost dead disk: an fsync takes one second.
const FAILING_IOPS: u64 = 1;
/// Write IOPS of a disk that is about 100 times slower than one with 0.1 ms writes.
const SLOW_IOPS: u64 = 100;

#[test]
fn a_leader_with_a_slow_disk_transfers_leadership() {
    let test = "a_leader_with_a_slow_disk_transfers_leadership";
    let _permit = scheduler::shared();
    let mut random = Random::with_logged_seed(test);
    let mut cluster = Plan::new(3).start();
    let workload = start_workload(&cluster, &mut random);
    let leader = cluster.leader();
    let member = &cluster.members[leader];
    let Some(disk) = SlowDisk::of(test, member.pid(), member.data_dir()) else {
        return;
    };
    disk.limit(FAILING_IOPS);
    let since = Instant::now();
    let is_transfer_line = |line: &String| line.contains("transferring leadership to");
    let has_transferred = cluster.members[leader]
        .stderr
        .wait(RECOVERY_TIMEOUT, |lines| lines.iter().any(is_transfer_line));
    assert!(
        has_transferred,
        "timed out: leadership was not transferred:\n{}",
        cluster.printed()
    );
    let next = cluster.leader_other_than(Some(leader));
    notice(&format!(
        "{test}: {} leads instead of {} after {:?}",
        name(next),
        name(leader),
        since.elapsed()
    ));
    assert_writes(&workload, &mut cluster, "with a slow follower");
    disk.release();
    drop(disk);
    assert_writes(&workload, &mut cluster, "with good disks again");
    cluster.assert_all_running();
    assert_consistent(test, &workload.finish(), &cluster);
}

/// The other members commit without the slow follower, which catches up when its disk recovers. `perf/run measure slow-follower` measures the
/// performance impact.
#[test]
fn a_follower_with_a_slow_disk_does_not_block_commits() {
    let test = "a_follower_with_a_slow_disk_does_not_block_commits";
    let _permit = scheduler::exclusive();
    let mut random = Random::with_logged_seed(test);
    let mut cluster = Plan::new(3).stable_leader().start();
    let workload = start_workload(&cluster, &mut random);
    let follower = cluster.follower();
    let leader = cluster.leader();
    let member = &cluster.members[follower];
    let Some(disk) = SlowDisk::of(test, member.pid(), member.data_dir()) else {
        return;
    };
    for limit in [SLOW_IOPS, FAILING_IOPS] {
        disk.limit(limit);
        for _ in 0..5 {
            work_for_a_while(&mut random);
            assert_writes(
                &workload,
                &mut cluster,
                &format!("with {limit} writes a second"),
            );
        }
    }
    assert_eq!(cluster.leader(), leader, "the leader must not change");
    drop(disk);
    let history = workload.finish();
    notice(&format!(
        "{test}: longest write outage {} ms",
        longest_outage(&history).as_millis()
    ));
    assert_consistent(test, &history, &cluster);
}
