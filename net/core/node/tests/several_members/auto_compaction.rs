//! Automatic compaction in a cluster, including across leader changes.

use super::Cluster;
use reeve_node::AutoCompaction;
use reeve_raft::MemberId;
use std::time::Duration;

/// Three members, restarted with a retention of ten seconds.
fn cluster() -> (Cluster, MemberId) {
    let mut cluster = Cluster::new(3, 0, 1 << 20);
    cluster.auto_compaction = Some(AutoCompaction::Periodic(Duration::from_secs(10)));
    (1..=3).for_each(|id| cluster.restart(id));
    cluster.wait_until(|cluster| cluster.leader().is_some());
    let leader = cluster.leader().unwrap();
    (cluster, leader)
}

/// Puts once per second for this many seconds.
fn write(cluster: &mut Cluster, seconds: u64) {
    for _ in 0..seconds {
        let leader = cluster.leader().unwrap();
        cluster.put(leader, b"key", b"value");
        (0..10).for_each(|_| cluster.tick());
    }
}

fn compacted(cluster: &Cluster) -> Vec<i64> {
    let members = cluster.members.values();
    members
        .map(|member| member.node.state().compacted)
        .collect()
}

#[test]
fn revisions_older_than_the_period_are_compacted_on_all_members() {
    let (mut cluster, _) = cluster();
    write(&mut cluster, 8);
    assert_eq!(
        compacted(&cluster),
        [reeve_engine::mvcc::NEVER_COMPACTED; 3]
    );
    write(&mut cluster, 30);
    let all = compacted(&cluster);
    let revision = cluster.node(1).state().revision;
    // The compacted revision was ten seconds old at the time of the compaction, and at most ten more seconds have passed since.
    assert!(
        revision - 22 <= all[0] && all[0] <= revision - 10,
        "compacted to {all:?} at revision {revision}"
    );
    assert!(all.iter().all(|revision| *revision == all[0]), "{all:?}");
    let count_logged = |what: &str| {
        cluster
            .reports
            .iter()
            .filter(|line| line.starts_with(what))
            .count()
    };
    let begun = count_logged("starting auto periodic compaction");
    assert!((3..=4).contains(&begun), "{:?}", cluster.reports);
    assert_eq!(count_logged("completed auto periodic compaction"), begun);
}

#[test]
fn the_next_leader_keeps_compacting_and_a_partitioned_leader_stops() {
    let (mut cluster, leader) = cluster();
    write(&mut cluster, 12);
    let before = compacted(&cluster)[0];
    cluster.partitioned.insert(leader);
    cluster.wait_until(|cluster| cluster.leader().is_some());
    write(&mut cluster, 15);
    let next = cluster.leader().unwrap();
    assert_eq!(cluster.node(leader).state().compacted, before);
    assert!(cluster.node(next).state().compacted > before);
    cluster.partitioned.clear();
    cluster.wait_until(|cluster| {
        let all = compacted(cluster);
        all.iter().all(|revision| *revision == all[0])
    });
}
