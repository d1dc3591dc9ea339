//! Clusters in which one member's disk is full.

use super::Cluster;
use reeve_engine::command::{Body, Put};
use reeve_engine::disk::Action;
use reeve_simulated_disk::{Fault, IoOutcome, Request};
use std::path::Path;

/// The WAL segment size. Like a real segment, it is much larger than one batch of entries.
const SEGMENT: u64 = 1 << 20;

/// Overwrites one key through the leader: the log grows, the store does not.
fn overwrite(cluster: &mut Cluster, times: u64) {
    let leader = cluster.leader().unwrap();
    for number in 0..times {
        let revision = cluster.put(leader, b"always the same", &[number as u8; 900]);
        if number % 20 == 0 {
            cluster.compact(leader, revision);
            cluster.tick();
        }
    }
}

/// The member stops retaining entries for lagging peers, so it catches up without any additional disk space.
#[test]
fn a_follower_with_a_full_disk_reuses_its_wal_segments() {
    let mut cluster = Cluster::with_segments(3, 0, 1 << 20, SEGMENT);
    overwrite(&mut cluster, 20);
    let follower = cluster.follower();
    let used = cluster.devices[&follower].used();
    cluster.devices[&follower].set_capacity(used + 2 * SEGMENT);
    overwrite(&mut cluster, 6000);
    let logs_full_disk = |lines: &[String]| {
        lines
            .iter()
            .any(|line| line.starts_with("the disk is full"))
    };
    assert!(logs_full_disk(&cluster.notices), "no full disk was logged");
    cluster.wait_for_agreement(&[1, 2, 3]);
}

/// A member whose disk cannot hold the data does not buffer it in memory, and catches up soon after space is freed.
#[test]
fn a_follower_with_a_full_disk_catches_up_when_space_is_freed() {
    let mut cluster = Cluster::new(3, 0, 1 << 20);
    let leader = cluster.leader().unwrap();
    let follower = cluster.follower();
    let used = cluster.devices[&follower].used();
    cluster.devices[&follower].set_capacity(used + (256 << 10));
    for number in 0..1500 {
        cluster.put(leader, format!("grows {number}").as_bytes(), &[7; 900]);
        if number % 20 == 0 {
            cluster.tick();
        }
    }
    assert!(cluster.members[&follower].node.status().no_space);
    assert_eq!(cluster.value(follower, b"grows 1499"), None);
    cluster.restart(follower);
    cluster.wait_until(|cluster| cluster.leader().is_some());
    cluster.devices[&follower].set_capacity(u64::MAX);
    cluster.wait_for_agreement(&[1, 2, 3]);
    assert_eq!(cluster.value(follower, b"grows 1499"), Some(vec![7; 900]));
}

/// On a full disk, the WAL is truncated in every idle period, not only in the first.
#[test]
fn a_member_with_a_full_disk_keeps_truncating_its_wal() {
    let mut cluster = Cluster::new(3, 0, 1 << 20);
    let (leader, follower) = (cluster.leader().unwrap(), cluster.follower());
    cluster.checkpoint_entries = 1 << 40;
    cluster.restart(follower);
    cluster.wait_until(|cluster| cluster.leader().is_some());
    // Another process immediately takes the space that the WAL frees.
    let tick = |cluster: &mut Cluster| {
        let device = &cluster.devices[&follower];
        device.set_capacity(device.used());
        cluster.tick();
    };
    let is_full = |cluster: &Cluster| cluster.members[&follower].node.status().no_space;
    for number in 0..1500 {
        cluster.put(leader, format!("grows {number}").as_bytes(), &[7; 900]);
        tick(&mut cluster);
        if number > 200 && is_full(&cluster) {
            break;
        }
    }
    for round in 0..3 {
        for _ in 0..3 {
            cluster.put(leader, b"more", b"v");
        }
        for _ in 0..40 {
            tick(&mut cluster);
        }
        assert!(is_full(&cluster), "{round}");
        let node = cluster.node(follower);
        let (applied, log_start) = (node.state().applied_index, node.consensus().start_point());
        assert_eq!(log_start.index, applied, "{round}");
    }
}

/// A write that does not fit in the leader's page file is not committed, even if it was forwarded. The member that forwarded it
/// takes over as leader.
#[test]
fn a_leader_with_a_full_disk_rejects_forwarded_writes_and_transfers_leadership() {
    let mut cluster = Cluster::with_segments(3, 0, 1 << 20, SEGMENT);
    let (leader, follower) = (cluster.leader().unwrap(), cluster.follower());
    cluster.devices[&leader].set_fault_injector(|request: &Request<'_>| {
        let grows = request.action == Action::Allocate && request.path == Path::new("/pages");
        if grows {
            IoOutcome::fault(Fault::NoSpace)
        } else {
            IoOutcome::IMMEDIATE_SUCCESS
        }
    });
    let value = vec![7; 200_000];
    let mut sent = 0;
    while cluster.refused.is_empty() {
        sent += 1;
        assert!(sent < 200, "the leader never rejected a write");
        let key = format!("large {sent}");
        let put = Body::Put(Put {
            key: key.as_bytes(),
            value: &value,
            ..Put::default()
        });
        cluster.propose(follower, &put);
        cluster.tick();
    }
    assert_eq!(cluster.value(follower, b"large 1"), Some(value));
    cluster.wait_until(|cluster| cluster.leader() == Some(follower));
    cluster.put(follower, b"after", b"1");
    // Admission left enough free space on the former leader for this write too.
    cluster.wait_for_agreement(&[1, 2, 3]);
    assert_eq!(cluster.value(leader, b"after"), Some(b"1".to_vec()));
}
