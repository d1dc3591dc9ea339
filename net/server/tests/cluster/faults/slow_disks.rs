//! Disks that become very slow without returning errors, as failing disks often do.

use std::time::Instant;

use crate::history::assert_consistent;
use crate::members::{Plan, name};
use reeve_testing::random::Random;
use reeve_testing::slow_disk::SlowDisk;
use reeve_testing::{notice, scheduler};

use super::{RECOVERY_TIMEOUT, assert_writes, start_workload};

/// Write IOPS of an almost dead disk: an fsync takes one second.
const FAILING_IOPS: u64 = 1;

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
