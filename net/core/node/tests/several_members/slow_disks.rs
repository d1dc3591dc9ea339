//! Members whose disks have become slow.

use super::Cluster;
use reeve_engine::command::{Body, Put};
use reeve_engine::disk::Action;
use reeve_raft::MemberId;
use reeve_simulated_disk::{IoOutcome, Request, SimulatedDevice};

/// Makes every WAL write and fsync take this many milliseconds.
fn slow_down(device: &SimulatedDevice, milliseconds: u64) {
    device.set_fault_injector(move |request: &Request<'_>| {
        let is_log = request.path.starts_with("/wal");
        match request.action {
            Action::Write | Action::Sync if is_log => IoOutcome::after(milliseconds * 1_000_000),
            _ => IoOutcome::IMMEDIATE_SUCCESS,
        }
    });
}

/// Writes on every tick until another member is the leader. Returns the elapsed milliseconds, or `None` if leadership has not
/// changed after `longest_ms`.
fn until_another_leads(cluster: &mut Cluster, old: MemberId, longest_ms: u64) -> Option<u64> {
    let started_at = cluster.now_ms;
    while cluster.now_ms < started_at + longest_ms {
        let put = Body::Put(Put {
            key: b"a",
            ..Put::default()
        });
        let (_, command) = cluster.command(old, &put);
        let _ = cluster.node(old).propose(command);
        cluster.tick();
        if cluster.leader().is_some_and(|leader| leader != old) {
            return Some(cluster.now_ms - started_at);
        }
    }
    None
}

#[test]
fn a_leader_with_a_slow_disk_transfers_leadership() {
    let mut cluster = Cluster::new(3, 0, 1 << 20);
    let leader = cluster.leader().unwrap();
    cluster.put(leader, b"a", b"1");
    slow_down(&cluster.devices[&leader], 600);
    let took = until_another_leads(&mut cluster, leader, 20_000).unwrap();
    assert!((3000..=5000).contains(&took), "{took} ms");
    assert!(
        cluster
            .notices
            .iter()
            .any(|notice| notice.contains("disk is slow"))
    );
}

#[test]
fn leadership_stays_if_all_disks_are_slow() {
    let mut cluster = Cluster::new(3, 0, 1 << 20);
    let leader = cluster.leader().unwrap();
    cluster.put(leader, b"a", b"1");
    for device in cluster.devices.values() {
        slow_down(device, 600);
    }
    assert_eq!(until_another_leads(&mut cluster, leader, 10_000), None);
}

#[test]
fn a_briefly_slow_disk_causes_no_transfer() {
    let mut cluster = Cluster::new(3, 0, 1 << 20);
    let leader = cluster.leader().unwrap();
    cluster.put(leader, b"a", b"1");
    for milliseconds in [600, 0, 600, 0] {
        slow_down(&cluster.devices[&leader], milliseconds);
        assert_eq!(until_another_leads(&mut cluster, leader, 2_000), None);
    }
}

#[test]
fn a_member_whose_wal_always_lags_still_truncates_it() {
    for leads in [false, true] {
        let mut cluster = Cluster::with_segments(3, 0, 0, 4 << 20);
        cluster.checkpoint_log_bytes = 32 << 10;
        for id in 1..=3 {
            cluster.restart(id);
        }
        cluster.wait_until(|cluster| cluster.leader().is_some());
        let leader = cluster.leader().unwrap();
        let slow = if leads { leader } else { cluster.follower() };
        slow_down(&cluster.devices[&slow], 150);
        assert_eq!(until_another_leads(&mut cluster, leader, 30_000), None);
        let consensus = cluster.node(slow).consensus();
        let (first, committed) = (consensus.start_point().index, consensus.commit_index());
        assert!(committed >= 300, "only {committed} entries committed");
        assert!(
            first > committed / 2,
            "the Raft log still holds entries from {first} to {committed}"
        );
        assert!(consensus.applied_index() + 10 > committed);
    }
}
