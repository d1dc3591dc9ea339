//! Snapshot transfer to members that need entries which the log no longer holds.

use super::*;
use reeve_engine::disk::Action;
use reeve_engine::mvcc::{HashKvTask, HashTask};
use reeve_node::TransferStep;
use reeve_simulated_disk::{Fault, IoOutcome, Request};
use std::cell::Cell;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Instant;

impl Cluster {
    /// A hash of all replicated state, and etcd's key-value hash.
    fn hashes(&self, id: MemberId) -> (u32, u32) {
        let (mut all, mut history) = (HashTask::new(), HashKvTask::new(0));
        let budget = &mut Budget::unlimited();
        let reader = self.members[&id].node.reader();
        let hash = run_to_end(reader.space(), || all.step(&reader.view(), budget));
        let kv = run_to_end(reader.space(), || history.step(&reader.view(), budget));
        (hash.unwrap().unwrap().0, kv.unwrap().unwrap().hash)
    }

    fn applied(&self, id: MemberId) -> u64 {
        self.members[&id].node.status().applied
    }

    pub(super) fn wait_for_agreement(&mut self, of: &[MemberId]) {
        self.wait_until(|cluster| {
            let Some(leader) = cluster.leader() else {
                return false;
            };
            let committed = cluster.members[&leader].node.status().committed;
            of.iter().all(|id| cluster.applied(*id) == committed)
        });
        let hashes = self.hashes(of[0]);
        for id in of {
            assert_eq!(self.hashes(*id), hashes, "member {id}");
        }
    }

    pub(super) fn compact(&mut self, leader: MemberId, revision: i64) {
        let compact = Body::Compact(Compact {
            revision,
            physical: false,
        });
        let request = self.propose(leader, &compact);
        self.settle();
        assert!(self.take_result(leader, request).is_some());
    }

    fn snapshot_files(&self, id: MemberId) -> Vec<PathBuf> {
        let files = self.devices[&id].files();
        let is_snapshot = |path: &PathBuf| path.to_string_lossy().contains("snapshot");
        files.into_iter().filter(is_snapshot).collect()
    }
}

/// A cluster in which one follower needs entries that were truncated.
fn with_a_follower_left_behind(puts: u32) -> (Cluster, MemberId, MemberId) {
    let mut cluster = Cluster::new(3, 0, 0);
    #[expect(
        clippy::disallowed_methods,
        reason = "the test ignores the measured durations"
    )]
    for member in cluster.members.values_mut() {
        member.turn.measured.clock = Some(Instant::now);
    }
    let (leader, follower) = (cluster.leader().unwrap(), cluster.follower());
    cluster.put(leader, b"before", b"1");
    cluster.tick();
    cluster.partitioned.insert(follower);
    cluster.propose(leader, &Body::LeaseGrant(LeaseGrant { id: 9, ttl: 500 }));
    cluster.put(leader, b"large", &[3; 25_000]);
    for number in 0..puts {
        let key = format!("key {number}");
        let held = Body::Put(Put {
            key: key.as_bytes(),
            value: &[7; 1000],
            lease: 9,
            ..Put::default()
        });
        cluster.propose(leader, &held);
        cluster.settle();
    }
    cluster.compact(leader, 3);
    (0..20).for_each(|_| cluster.tick());
    cluster.put(leader, b"after", b"2");
    (0..20).for_each(|_| cluster.tick());
    (cluster, leader, follower)
}

#[test]
fn a_follower_behind_the_retained_log_gets_a_snapshot() {
    let (mut cluster, leader, follower) = with_a_follower_left_behind(200);
    cluster.partitioned.clear();
    cluster.wait_for_agreement(&[1, 2, 3]);
    assert!(cluster.notices.is_empty(), "{:?}", cluster.notices);
    assert!(
        cluster
            .reports
            .iter()
            .any(|line| line.starts_with("installed"))
    );
    assert_eq!(cluster.value(follower, b"after"), Some(b"2".to_vec()));
    assert!(cluster.members[&follower].node.lessor().contains(9));
    assert!(cluster.snapshot_files(follower).is_empty());
    cluster.tick();
    let steps = |id: MemberId| {
        let transfers = cluster.members[&id].turn.measured.transfers.iter();
        transfers.map(|transfer| transfer.step).collect::<Vec<_>>()
    };
    let (begun, done) = (TransferStep::Begun, TransferStep::Done);
    assert_eq!(steps(follower), [begun, TransferStep::Installing, done]);
    assert_eq!(steps(leader).last(), Some(&done), "{:?}", steps(leader));
    // The follower works normally afterwards.
    cluster.put(follower, b"more", b"3");
    cluster.restart(follower);
    cluster.wait_until(|cluster| cluster.leader().is_some());
    cluster.partitioned.insert(leader);
    cluster.wait_until(|cluster| cluster.leader().is_some());
    let next = cluster.leader().unwrap();
    cluster.put(next, b"still more", b"4");
    cluster.partitioned.clear();
    cluster.wait_for_agreement(&[1, 2, 3]);
}

#[test]
fn a_new_member_gets_a_snapshot() {
    let mut cluster = Cluster::new(1, 1, 0);
    let leader = cluster.leader().unwrap();
    cluster.partitioned.insert(2);
    write_until_log_is_truncated(&mut cluster, leader);
    cluster.change(ChangeKind::AddLearner, 2);
    cluster.partitioned.clear();
    cluster.wait_for_agreement(&[1, 2]);
    assert_eq!(cluster.members[&2].node.members().learners(), [2]);
    cluster.restart(2);
    assert_eq!(cluster.members[&2].node.members().learners(), [2]);
    cluster.wait_for_agreement(&[1, 2]);
}

#[test]
fn a_full_disk_is_reported_and_the_snapshot_is_retried() {
    let (mut cluster, leader, follower) = with_a_follower_left_behind(50);
    let used = cluster.devices[&follower].used();
    cluster.devices[&follower].set_capacity(used + (1 << 20));
    cluster.partitioned.clear();
    (0..100).for_each(|_| cluster.tick());
    assert!(
        cluster
            .notices
            .iter()
            .any(|line| line.contains("no space left")),
        "{:?}",
        cluster.notices
    );
    assert_eq!(cluster.value(follower, b"after"), None);
    assert_eq!(cluster.value(follower, b"before"), Some(b"1".to_vec()));
    assert!(cluster.snapshot_files(follower).is_empty());
    cluster.put(leader, b"meanwhile", b"1");
    cluster.devices[&follower].set_capacity(u64::MAX);
    cluster.wait_for_agreement(&[1, 2, 3]);
}

/// Each attempt fills the disk, so the leader backs off. A lost connection resets the backoff, because space may have been freed.
#[test]
fn retries_back_off_while_the_disk_stays_full() {
    let (mut cluster, leader, follower) = with_a_follower_left_behind(50);
    let used = cluster.devices[&follower].used();
    cluster.devices[&follower].set_capacity(used + (1 << 20));
    cluster.partitioned.clear();
    let attempts = |cluster: &Cluster| {
        let refused = |line: &&String| line.contains("cannot be stored");
        cluster.notices.iter().filter(refused).count()
    };
    (0..1000).for_each(|_| cluster.tick());
    let first_attempts = attempts(&cluster);
    assert!(
        (4..=8).contains(&first_attempts),
        "{first_attempts} attempts in 1000 ticks"
    );
    cluster.node(leader).peer_unreachable(follower);
    (0..30).for_each(|_| cluster.tick());
    assert_eq!(attempts(&cluster), first_attempts + 1);
    cluster.devices[&follower].set_capacity(u64::MAX);
    cluster.wait_for_agreement(&[1, 2, 3]);
}

#[test]
fn an_unreadable_part_aborts_the_snapshot() {
    let mut cluster = Cluster::new(3, 0, 1 << 20);
    let (leader, follower) = (cluster.leader().unwrap(), cluster.follower());
    // The node message header (version, kind, flags), the part header (incarnation, number, term, sequence number), and a last part
    // that claims too many trees.
    let mut node_message = vec![1, 1, 0, 0];
    node_message.extend([7, 8, 1, 1].into_iter().flat_map(u64::to_le_bytes));
    node_message.extend([2, 99]);
    let checksum = xxhash_rust::xxh3::xxh3_64(&node_message);
    node_message.extend(checksum.to_le_bytes());
    let taken = cluster
        .node(follower)
        .step_node_message(leader, &node_message.into());
    let refusal = taken.unwrap_err().to_string();
    assert!(
        refusal.contains("unexpected number of trees in the snapshot"),
        "{refusal}"
    );
    let now_ms = cluster.now_ms;
    let member = cluster.members.get_mut(&follower).unwrap();
    member.node.turn(now_ms, &mut member.turn).unwrap();
    let mut acks = member
        .turn
        .node_messages
        .iter()
        .filter(|node_message| node_message.bytes[1] == 2);
    let ack = acks.next().unwrap();
    assert_eq!(ack.to, leader);
    let mut expected = [7, 8, 0].map(u64::to_le_bytes).concat();
    // The status `Failed`.
    expected.push(4);
    assert_eq!(ack.bytes[4..ack.bytes.len() - 8], expected);
}

#[test]
fn a_corrupt_part_is_rejected() {
    let (mut cluster, leader, follower) = with_a_follower_left_behind(5);
    cluster.partitioned.clear();
    cluster.corrupts_node_messages = true;
    (0..30).for_each(|_| cluster.tick());
    assert!(cluster.corrupted_node_messages > 0);
    assert_eq!(cluster.value(follower, b"after"), None);
    cluster.corrupts_node_messages = false;
    cluster.wait_for_agreement(&[1, 2, 3]);
    assert!(cluster.members[&leader].node.consensus().is_leader());
}

#[test]
fn lost_and_duplicated_parts_do_not_change_the_result() {
    for lose in [2, 3, 5] {
        let (mut cluster, _, follower) = with_a_follower_left_behind(40);
        cluster.lose_one_in = lose;
        cluster.partitioned.clear();
        // A resend needs a probe and its report, which are lost as often as the parts.
        let is_installed = |cluster: &Cluster| cluster.value(follower, b"after").is_some();
        for _ in 0..3000 {
            if !is_installed(&cluster) {
                cluster.tick();
            }
        }
        cluster.wait_for_agreement(&[1, 2, 3]);
        assert_eq!(cluster.value(follower, b"after"), Some(b"2".to_vec()));
    }
}

#[test]
fn a_new_leader_restarts_the_transfer() {
    let (mut cluster, leader, follower) = with_a_follower_left_behind(40);
    // Nothing but the first part arrives.
    cluster.lose_one_in = 1;
    cluster.partitioned.clear();
    (0..5).for_each(|_| cluster.tick());
    cluster.partitioned.insert(leader);
    cluster.lose_one_in = 0;
    cluster.wait_until(|cluster| cluster.leader().is_some());
    let others: Vec<MemberId> = (1..=3).filter(|id| *id != leader).collect();
    cluster.wait_for_agreement(&others);
    assert_eq!(cluster.value(follower, b"after"), Some(b"2".to_vec()));
}

/// After a power loss at any disk operation, the member starts with its old state or the snapshot, and catches up.
#[test]
fn an_installation_survives_a_power_loss_at_any_disk_operation() {
    let mut installed = 0;
    for fatal in 0.. {
        let (mut cluster, _, follower) = with_a_follower_left_behind(12);
        let device = cluster.devices[&follower].clone();
        let (first, has_failed) = (device.operations(), Rc::new(Cell::new(false)));
        let failed = Rc::clone(&has_failed);
        device.set_fault_injector(move |request: &Request<'_>| {
            let fails = request.number == first + fatal;
            failed.set(failed.get() || fails);
            IoOutcome {
                fault: fails.then_some(Fault::PowerLoss),
                ..IoOutcome::after(0)
            }
        });
        cluster.may_fail = Some(follower);
        cluster.partitioned.clear();
        for _ in 0..60 {
            cluster.tick();
        }
        if !has_failed.get() {
            // The installation finished before the chosen operation, so all operations have been covered.
            assert!(fatal > 20, "only {fatal} operations");
            break;
        }
        device.set_fault_injector(|_: &Request<'_>| IoOutcome::after(0));
        let has_snapshot_file = !cluster.snapshot_files(follower).is_empty();
        cluster.restart(follower);
        assert!(cluster.snapshot_files(follower).is_empty());
        installed += u32::from(has_snapshot_file && cluster.value(follower, b"after").is_some());
        cluster.wait_for_agreement(&[1, 2, 3]);
    }
    assert!(
        installed > 0,
        "no crash happened between the WAL record and the rename"
    );
}

#[test]
fn the_wal_may_be_truncated_while_entries_are_read_for_a_follower() {
    let mut cluster = Cluster::new(3, 0, 60);
    let (leader, follower) = (cluster.leader().unwrap(), cluster.follower());
    cluster.partitioned.insert(follower);
    for number in 0..40 {
        cluster.put(leader, format!("early {number}").as_bytes(), &[7; 1000]);
    }
    // The entries that the follower needs are still in the leader's WAL, but reads are so slow that the WAL is truncated before a
    // read completes.
    cluster.devices[&leader].set_fault_injector(|request: &Request<'_>| {
        let is_slow = request.action == Action::Read && request.path.starts_with("/wal");
        if is_slow {
            IoOutcome::after(5_000_000_000)
        } else {
            IoOutcome::IMMEDIATE_SUCCESS
        }
    });
    cluster.partitioned.clear();
    for number in 0..200 {
        cluster.put(leader, format!("late {number}").as_bytes(), &[7; 1000]);
        if number % 20 == 0 {
            (0..5).for_each(|_| cluster.tick());
        }
    }
    cluster.devices[&leader].set_fault_injector(|_: &Request<'_>| IoOutcome::IMMEDIATE_SUCCESS);
    cluster.wait_until(|cluster| cluster.members[&follower].node.state().revision == 241);
    let is_installed = |line: &String| line.starts_with("installed");
    assert!(cluster.reports.iter().any(is_installed));
}
