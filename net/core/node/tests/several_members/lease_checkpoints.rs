//! With lease checkpoints, a lease keeps its remaining time through leader changes, and never expires early.

use super::Cluster;
use reeve_engine::command::{Body, LEASE_CHECKPOINT_FORMAT, LeaseGrant, LeaseRevoke};
use reeve_engine::jump::Jump;
use reeve_node::{LeaseRequest, LeaseResponse, Planted, force_with_jump, reset_copied_checkpoints};
use reeve_raft::MemberId;

const LEASE: i64 = 9;
const TTL: i64 = 600;

/// A cluster in which member 1 leads and has the gate, and a lease was granted `age` seconds ago.
fn cluster_with_lease(format: u64, age: u64) -> Cluster {
    let mut cluster = Cluster::configured(3, 0, 1 << 20, 1 << 20, |cluster| {
        open_gate(cluster);
        cluster.comparison_ticks = 0;
    });
    grant_lease(&mut cluster, format, age);
    cluster
}

/// Makes member 1 write checkpoints.
fn open_gate(cluster: &mut Cluster) {
    cluster.lease_checkpoint_writers.insert(1);
}

fn grant_lease(cluster: &mut Cluster, format: u64, age: u64) {
    for id in cluster.voters.clone() {
        cluster.publish(id, format);
    }
    cluster.lead(1);
    cluster.propose(
        1,
        &Body::LeaseGrant(LeaseGrant {
            id: LEASE,
            ttl: TTL,
        }),
    );
    cluster.settle();
    cluster.pass_seconds(age);
}

impl Cluster {
    /// Leases follow the clock and not the ticks, so one tick a second is enough.
    fn pass_seconds(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.now_ms += 900;
            self.tick();
        }
    }

    fn lead(&mut self, id: MemberId) {
        self.wait_until(|cluster| cluster.leader().is_some());
        let leader = self.leader().unwrap();
        let _ = self.node(leader).transfer_leadership(id);
        self.settle();
        assert_eq!(self.leader(), Some(id));
    }

    fn remaining(&mut self) -> Option<i64> {
        self.wait_until(|cluster| cluster.leader().is_some());
        let leader = self.leader().unwrap();
        match self.submit_lease_request(leader, LeaseRequest::TimeToLive(LEASE))[..] {
            [(_, LeaseResponse::TimeToLive(ttls))] => ttls.map(|(_, remaining)| remaining),
            ref other => panic!("{other:?}"),
        }
    }

    fn checkpoint_on(&mut self, id: MemberId) -> Option<i64> {
        self.node(id).lessor().stored_checkpoint(LEASE)
    }

    /// Lets a member store entries without learning that they are committed.
    fn run_until_stored(&mut self, leader: MemberId, follower: MemberId) {
        let before = self.node(leader).consensus().last_point().index;
        for _ in 0..100 {
            self.run_turns();
            if self.node(follower).consensus().durable_index() > before {
                return assert_eq!(self.node(follower).status().applied, before);
            }
        }
        panic!("no entry was stored");
    }
}

const RENEWED: [(u64, LeaseResponse); 1] = [(1, LeaseResponse::KeptAlive(TTL))];

#[test]
fn a_lease_keeps_its_time_through_a_leader_change_and_a_restart_of_all_members() {
    for age in [100, 299, 345] {
        let mut cluster = cluster_with_lease(LEASE_CHECKPOINT_FORMAT, age);
        let left = TTL - age.cast_signed();
        cluster.lead(2);
        let remaining = cluster.remaining().unwrap();
        assert!((left..=left + 61).contains(&remaining), "{remaining}");

        cluster.now_ms += 86_400_000;
        (1..=3).for_each(|id| cluster.restart(id));
        assert_eq!(cluster.remaining(), Some(remaining));
    }
}

#[test]
fn nothing_is_written_before_all_members_have_the_gate_or_for_short_leases() {
    let mut cluster = cluster_with_lease(LEASE_CHECKPOINT_FORMAT - 1, 0);
    let committed = cluster.node(1).status().committed;
    cluster.pass_seconds(100);
    assert_eq!(cluster.node(1).status().committed, committed);

    let mut cluster = cluster_with_lease(LEASE_CHECKPOINT_FORMAT, 0);
    let (id, expired_in_term) = (LEASE, 0);
    cluster.propose(
        1,
        &Body::LeaseRevoke(LeaseRevoke {
            id,
            expired_in_term,
        }),
    );
    cluster.propose(1, &Body::LeaseGrant(LeaseGrant { id, ttl: 60 }));
    cluster.settle();
    let committed = cluster.node(1).status().committed;
    cluster.pass_seconds(59);
    assert_eq!(cluster.node(1).status().committed, committed);
}

#[test]
fn a_long_lease_expires_despite_a_leader_change_every_20_seconds() {
    let mut cluster = Cluster::configured(3, 0, 1 << 20, 1 << 20, |cluster| {
        cluster.lease_checkpoint_writers.extend(1..=3);
        cluster.comparison_ticks = 0;
    });
    grant_lease(&mut cluster, LEASE_CHECKPOINT_FORMAT, 0);
    let mut age = 0;
    while cluster.remaining().is_some() {
        cluster.lead(age / 20 % 3 + 1);
        cluster.pass_seconds(20);
        age += 20;
        assert!(age <= 800, "the lease has not expired");
    }
    assert!(age >= 600, "expired after {age} s");
}

#[test]
fn a_lease_that_is_renewed_in_time_causes_no_write() {
    let mut cluster = cluster_with_lease(LEASE_CHECKPOINT_FORMAT, 0);
    let committed = cluster.node(1).status().committed;
    for _ in 0..8 {
        cluster.pass_seconds(45);
        let renewal = LeaseRequest::KeepAlive(LEASE);
        assert_eq!(cluster.submit_lease_request(1, renewal), RENEWED);
    }
    assert_eq!(cluster.node(1).status().committed, committed);
}

#[test]
fn an_idle_cluster_writes_the_checkpoints_of_all_leases_together() {
    let mut cluster = cluster_with_lease(LEASE_CHECKPOINT_FORMAT, 0);
    for id in 100..160 {
        cluster.propose(1, &Body::LeaseGrant(LeaseGrant { id, ttl: 3600 }));
        cluster.pass_seconds(1);
    }
    cluster.pass_seconds(200);

    let committed = cluster.node(1).status().committed;
    cluster.pass_seconds(300);
    let entries = cluster.node(1).status().committed - committed;
    assert!((5..=6).contains(&entries), "{entries} entries");
}

#[test]
fn a_new_leader_limits_the_rate_of_checkpoints() {
    const LEASES: i64 = 12_000;
    let mut cluster = Cluster::configured(1, 0, 1 << 20, 8 << 20, open_gate);
    grant_lease(&mut cluster, LEASE_CHECKPOINT_FORMAT, 0);
    for id in 100..100 + LEASES {
        cluster.propose(1, &Body::LeaseGrant(LeaseGrant { id, ttl: TTL }));
        if id % 100 == 99 {
            cluster.settle();
        }
    }
    cluster.restart(1);
    cluster.wait_until(|cluster| cluster.leader().is_some());

    let committed = cluster.node(1).status().committed;
    cluster.pass_seconds(9);
    let entries = cluster.node(1).status().committed - committed;
    let scans = entries / LEASES.unsigned_abs().div_ceil(256);
    assert!((2..=3).contains(&scans), "{entries} entries");
}

#[test]
fn a_leader_without_the_gate_resets_a_checkpoint_before_it_confirms_a_renewal() {
    let mut cluster = cluster_with_lease(LEASE_CHECKPOINT_FORMAT, 300);
    cluster.lead(2);
    assert!(cluster.checkpoint_on(3).is_some());

    // Heartbeats still confirm the leadership, but nothing is committed.
    (1..=3).for_each(|id| cluster.delay(id, 500, |_| true));
    let renewal = LeaseRequest::KeepAlive(LEASE);
    for via in [2, 3] {
        assert_eq!(cluster.submit_lease_request(via, renewal), []);
    }
    (1..=3).for_each(|id| cluster.delay(id, 0, |_| true));
    cluster.idle_for(600);
    for via in [2, 3] {
        assert_eq!(cluster.lease_answers(via), RENEWED);
    }

    let committed = cluster.node(2).status().committed;
    assert_eq!(cluster.submit_lease_request(3, renewal), RENEWED);
    assert_eq!(cluster.node(2).status().committed, committed);
    cluster.lead(3);
    assert_eq!(cluster.remaining(), Some(TTL + 1));
}

/// The remaining TTL at a new leader that has stored the reset of a checkpoint, but has not applied it.
fn remaining_after_an_unapplied_reset(planted: Planted) -> Option<i64> {
    let mut cluster = Cluster::configured(3, 0, 1 << 20, 1 << 20, |cluster| {
        open_gate(cluster);
        cluster.comparison_ticks = 0;
        cluster.planted.insert(2, planted);
    });
    grant_lease(&mut cluster, LEASE_CHECKPOINT_FORMAT, 300);

    // The member would otherwise commit the reset by itself, and apply it before it leads.
    let mode = reeve_raft::FollowerCommit::Off;
    cluster.node(2).set_follower_commit(mode);
    cluster.partitioned.insert(3);
    let renewal = LeaseRequest::KeepAlive(LEASE);
    cluster
        .node(1)
        .submit_lease_request(1, renewal, None)
        .unwrap();
    cluster.run_until_stored(1, 2);
    cluster.partitioned = [1].into();
    assert!(cluster.checkpoint_on(2).is_some());
    cluster.remaining()
}

#[test]
fn a_new_leader_respects_a_reset_that_it_has_not_applied() {
    assert!(remaining_after_an_unapplied_reset(Planted::default()) >= Some(TTL));

    let planted = Planted::named("unapplied-reset").unwrap();
    assert!(remaining_after_an_unapplied_reset(planted) < Some(TTL));
}

#[test]
fn a_renewal_at_a_new_leader_resets_a_checkpoint_that_it_has_not_applied() {
    let mut cluster = cluster_with_lease(LEASE_CHECKPOINT_FORMAT, 0);
    cluster.partitioned.insert(3);
    cluster.now_ms += 300_000;
    cluster.run_until_stored(1, 2);
    cluster.partitioned = [1].into();

    let renewal = LeaseRequest::KeepAlive(LEASE);
    cluster
        .node(2)
        .submit_lease_request(1, renewal, None)
        .unwrap();
    cluster.wait_until(|cluster| cluster.leader() == Some(2));
    assert_eq!(cluster.lease_answers(2), RENEWED);
    assert_eq!(cluster.remaining(), Some(TTL));
    cluster.lead(3);
    assert_eq!(cluster.remaining(), Some(TTL + 1));
}

#[test]
fn a_new_lease_does_not_inherit_the_checkpoint_of_its_id() {
    // The checkpoint is due while the grant is unapplied, or is applied together with it.
    for is_checkpoint_first in [false, true] {
        let mut cluster = cluster_with_lease(LEASE_CHECKPOINT_FORMAT, 0);
        (1..=3).for_each(|id| cluster.delay(id, 50, |_| true));
        cluster.now_ms += 300_000;
        if is_checkpoint_first {
            cluster.settle();
        }
        let (id, expired_in_term) = (LEASE, 0);
        cluster.propose(
            1,
            &Body::LeaseRevoke(LeaseRevoke {
                id,
                expired_in_term,
            }),
        );
        cluster.propose(1, &Body::LeaseGrant(LeaseGrant { id, ttl: TTL }));
        cluster.settle();
        cluster.idle_for(500);
        assert_eq!([1, 2, 3].map(|id| cluster.checkpoint_on(id)), [None; 3]);
    }
}

/// Only member 3 is left. It has missed a reset, and has the checkpoint in its page file or only in its log.
fn cluster_with_lagging_survivor(is_in_page_file: bool) -> Cluster {
    let mut cluster = Cluster::configured(3, 0, 1 << 20, 1 << 20, |cluster| {
        open_gate(cluster);
        cluster.comparison_ticks = 0;
        cluster.checkpoint_entries = if is_in_page_file { 1 } else { 1 << 20 };
    });
    grant_lease(&mut cluster, LEASE_CHECKPOINT_FORMAT, 300);
    cluster.partitioned.insert(3);
    let renewal = LeaseRequest::KeepAlive(LEASE);
    assert_eq!(cluster.submit_lease_request(1, renewal), RENEWED);

    cluster.partitioned = [1, 2].into();
    cluster.restart(3);
    assert_eq!(cluster.checkpoint_on(3).is_some(), is_in_page_file);
    cluster
}

#[test]
fn a_forced_survivor_that_missed_a_reset_gives_the_full_ttl_however_early_it_crashes() {
    for is_in_page_file in [false, true] {
        let mut forced_runs = 0;
        for turns in 0..8 {
            let mut cluster = cluster_with_lagging_survivor(is_in_page_file);
            cluster.forced = Some(3);
            cluster.restart(3);
            for _ in 0..turns {
                cluster.run_turns();
            }

            cluster.forced = None;
            cluster.restart(3);
            cluster.idle_for(300);
            if cluster.node(3).members().voters() == [3] {
                assert!(cluster.remaining() >= Some(TTL), "{turns} turns");
                forced_runs += 1;
            }
        }
        assert!(forced_runs > 0);
    }
}

#[test]
fn a_bump_resets_the_checkpoints_even_if_the_next_start_has_no_flag() {
    for is_in_page_file in [false, true] {
        let mut cluster = cluster_with_lagging_survivor(is_in_page_file);
        cluster.before_start =
            |wal, store, disk| force_with_jump(Jump::By(1000), wal, store, disk).unwrap();
        cluster.restart(3);

        // Later members get this store in a snapshot.
        assert!(cluster.node(3).state().revision > 1000);
        assert_eq!(cluster.checkpoint_on(3), None);
        assert!(cluster.remaining() >= Some(TTL));
    }
}

#[test]
fn a_copy_resets_its_checkpoints_only_if_it_has_no_peers() {
    for voters in [1, 3] {
        let mut cluster = Cluster::configured(voters, 0, 1 << 20, 64 << 10, open_gate);
        grant_lease(&mut cluster, LEASE_CHECKPOINT_FORMAT, 100);
        assert!(cluster.checkpoint_on(1).is_some());

        cluster.before_start =
            |wal, store, disk| reset_copied_checkpoints(wal, store, disk).unwrap();
        cluster.restart(1);
        cluster.before_start = |_, _, _| {};
        cluster.restart(1);
        cluster.idle_for(3000);
        assert_eq!(cluster.remaining() > Some(TTL - 10), voters == 1);
    }
}

#[test]
fn a_member_gets_the_checkpoints_of_many_leases_in_a_snapshot() {
    let mut cluster = Cluster::configured(3, 0, 0, 64 << 10, open_gate);
    (1..=3).for_each(|id| cluster.publish(id, LEASE_CHECKPOINT_FORMAT));
    cluster.lead(1);
    cluster.partitioned.insert(3);
    for id in -300..300 {
        cluster.propose(
            1,
            &Body::LeaseGrant(LeaseGrant {
                id: 2 * id + 1,
                ttl: TTL,
            }),
        );
        cluster.settle();
    }
    cluster.now_ms += 300_000;
    super::write_until_log_is_truncated(&mut cluster, 1);

    cluster.partitioned.clear();
    cluster.wait_until(|cluster| cluster.members[&3].node.lessor().len() == 600);
    let installed = reeve_node::phrases::SNAPSHOT_INSTALLED;
    let lines = cluster.reports.iter().chain(&cluster.notices);
    assert_eq!(lines.filter(|line| line.contains(installed)).count(), 1);
    let lessor = cluster.node(3).lessor();
    assert!(
        lessor
            .ids()
            .all(|id| lessor.stored_checkpoint(id) == Some(300))
    );
}
