//! A leader leads only while it makes progress, and leadership does not circle if no member would do better.

use super::Cluster;
use reeve_engine::command::{Body, Put};
use reeve_engine::disk::Action;
use reeve_node::Stall;
use reeve_raft::MemberId;
use reeve_simulated_disk::{IoOutcome, Request};

const LONG_HANG_MS: u64 = 60_000;

fn cluster_of(voters: u64) -> (Cluster, MemberId, MemberId) {
    let mut cluster = Cluster::with_segments(voters, 0, 1 << 20, 1 << 20);
    let leader = cluster.leader().unwrap();
    cluster.put(leader, b"a", b"1");
    (cluster, leader, leader % voters + 1)
}

fn is_wal(request: &Request<'_>) -> bool {
    request.path.starts_with("/wal")
}

fn is_fsync(request: &Request<'_>) -> bool {
    request.durable || matches!(request.action, Action::Sync | Action::SyncDirectory)
}

impl Cluster {
    /// Makes the selected disk operations of a member take `milliseconds` from now on.
    pub(super) fn delay(
        &self,
        id: MemberId,
        milliseconds: u64,
        is_selected: fn(&Request<'_>) -> bool,
    ) {
        self.devices[&id].set_fault_injector(move |request: &Request<'_>| {
            IoOutcome::after(u64::from(is_selected(request)) * milliseconds * 1_000_000)
        });
    }

    pub(super) fn term(&self) -> u64 {
        let terms = self
            .members
            .values()
            .map(|member| member.node.status().term);
        terms.max().unwrap()
    }

    /// Writes a new key through `via` in every tick. Returns the longest time in which that member's revision did not advance.
    pub(super) fn write_for(&mut self, via: MemberId, bytes: usize, milliseconds: u64) -> u64 {
        let (until, mut advanced_at, mut longest) = (self.now_ms + milliseconds, self.now_ms, 0);
        while self.now_ms < until {
            let (key, value) = (format!("key {}", self.now_ms), vec![7; bytes]);
            let put = Body::Put(Put {
                key: key.as_bytes(),
                value: &value,
                ..Put::default()
            });
            let ((_, command), before) = (self.command(via, &put), self.node(via).state());
            let _ = self.node(via).propose(command);
            self.tick();
            longest = longest.max(self.now_ms - advanced_at);
            if self.node(via).state().revision > before.revision {
                advanced_at = self.now_ms;
            }
        }
        longest
    }

    pub(super) fn idle_for(&mut self, milliseconds: u64) {
        let until = self.now_ms + milliseconds;
        while self.now_ms < until {
            self.tick();
        }
    }

    /// Whether a member takes over when the leader asks it to.
    fn accepts_leadership(&mut self, id: MemberId) -> bool {
        let leader = self.leader().unwrap();
        self.node(leader).transfer_leadership(id).unwrap();
        self.idle_for(1100);
        self.leader() == Some(id)
    }
}

#[test]
fn a_leader_with_a_hung_data_volume_hands_over_and_returns_by_itself() {
    let (mut cluster, leader, follower) = cluster_of(3);
    cluster.delay(leader, LONG_HANG_MS, |request| !is_wal(request));
    let pause = cluster.write_for(follower, 200_000, 20_000);
    assert!(pause <= 2000, "{pause} ms");
    assert_ne!(cluster.leader(), Some(leader));
    assert_eq!(cluster.node(leader).stall(), Some(Stall::PageFile));
    assert!(cluster.node(leader).is_left_behind());
    assert_eq!(cluster.node(follower).stall(), None);
    assert!(!cluster.accepts_leadership(leader));

    cluster.delay(leader, 0, is_wal);
    cluster.idle_for(LONG_HANG_MS);
    assert_eq!(cluster.node(leader).stall(), None);
    assert!(cluster.accepts_leadership(leader));
}

#[test]
fn a_leader_whose_disk_stays_hung_after_a_shared_stall_hands_over() {
    let (mut cluster, leader, follower) = cluster_of(3);
    for id in 1..=3 {
        cluster.delay(id, if id == leader { LONG_HANG_MS } else { 8000 }, |_| true);
    }
    cluster.write_for(follower, 200_000, 7900);
    for id in (1..=3).filter(|id| *id != leader) {
        assert_eq!(cluster.node(id).stall(), Some(Stall::Wal));
        assert!(!cluster.node(id).is_left_behind());
        cluster.delay(id, 0, is_wal);
    }
    assert_eq!(cluster.leader(), Some(leader));
    cluster.write_for(follower, 200_000, 2000);
    assert_ne!(cluster.leader(), Some(leader));
    assert!(cluster.write_for(follower, 200_000, 2000) <= 100);
}

#[test]
fn a_leader_whose_large_packets_are_lost_steps_down_until_its_links_work() {
    let (mut cluster, leader, follower) = cluster_of(3);
    cluster.loses_large_packets = Some(leader);
    let pause = cluster.write_for(follower, 5000, 10_000);
    assert!(pause <= 2000, "{pause} ms");
    assert!(!cluster.accepts_leadership(leader));
    cluster.loses_large_packets = None;
    cluster.idle_for(2000);
    assert!(cluster.accepts_leadership(leader));
}

/// Its entries keep the followers from campaigning, but it cannot confirm reads.
#[test]
fn a_leader_whose_heartbeats_are_lost_steps_down() {
    let (mut cluster, leader, follower) = cluster_of(3);
    cluster.loses_heartbeats = Some(leader);
    cluster.write_for(follower, 10, 2000);
    assert!(cluster.leader().is_some_and(|next| next != leader));
}

#[test]
fn a_leader_stays_while_a_large_entry_is_arriving() {
    let (mut cluster, leader, follower) = cluster_of(3);
    let term = cluster.term();
    cluster.loses_large_packets = Some(leader);
    for _ in 0..100 {
        cluster.node(follower).message_is_arriving(leader);
        cluster.write_for(leader, 5000, 100);
    }
    assert_eq!((cluster.leader(), cluster.term()), (Some(leader), term));
}

/// The leader still serves reads and lease renewals, which no other member could.
#[test]
fn a_leader_stays_if_its_only_follower_has_a_full_disk() {
    let (mut cluster, leader, follower) = cluster_of(3);
    let (term, device) = (cluster.term(), &cluster.devices[&follower]);
    device.set_capacity(device.used());
    cluster.partitioned.insert(follower % 3 + 1);
    assert!(cluster.write_for(leader, 100_000, 20_000) > 10_000);
    assert_eq!((cluster.leader(), cluster.term()), (Some(leader), term));
}

#[test]
fn five_minutes_of_slow_fsyncs_on_all_members_cause_no_election() {
    for fsync_ms in [1000, 2000] {
        let (mut cluster, leader, follower) = cluster_of(3);
        let term = cluster.term();
        for id in 1..=3 {
            cluster.delay(id, fsync_ms, is_fsync);
            // The members' fsyncs do not end at the same time.
            cluster.write_for(follower, 10, 300);
        }
        for bytes in [10, 100, 1000, 10, 20_000] {
            cluster.write_for(follower, bytes, 55_000);
            cluster.idle_for(5000);
        }
        assert_eq!((cluster.leader(), cluster.term()), (Some(leader), term));
    }
}

#[test]
fn members_with_slow_fsyncs_can_elect_a_leader() {
    let (mut cluster, leader, _) = cluster_of(3);
    (1..=3).for_each(|id| cluster.delay(id, 1100, is_fsync));
    cluster.partitioned.insert(leader);
    cluster.wait_until(|cluster| cluster.leader().is_some());
}

#[test]
fn leadership_does_not_circle_if_all_data_volumes_hang() {
    let (mut cluster, _, follower) = cluster_of(3);
    let term = cluster.term();
    (1..=3).for_each(|id| cluster.delay(id, LONG_HANG_MS, |request| !is_wal(request)));
    assert!(cluster.write_for(follower, 200_000, 40_000) > 10_000);
    assert!(cluster.leader().is_some() && cluster.term() <= term + 2);
}

#[test]
fn a_single_member_reports_its_stall_and_keeps_leading() {
    let (mut cluster, only, _) = cluster_of(1);
    cluster.delay(only, LONG_HANG_MS, |_| true);
    cluster.write_for(only, 10, 10_000);
    assert_eq!(cluster.leader(), Some(only));
    assert_eq!(cluster.node(only).stall(), Some(Stall::Wal));
    assert!(!cluster.node(only).is_left_behind());
}

#[test]
fn a_follower_that_gets_no_entries_reports_that_although_no_read_waits() {
    let (mut cluster, leader, follower) = cluster_of(3);
    cluster.partitioned.insert(follower);
    cluster.put(leader, b"large", &[7; 5000]);
    cluster.partitioned.clear();
    cluster.loses_large_packets = Some(leader);
    cluster.idle_for(4500);
    assert_eq!(cluster.node(follower).stall(), Some(Stall::Leader));
    cluster.loses_large_packets = None;
    cluster.idle_for(500);
    assert_eq!(cluster.node(follower).stall(), None);
}

#[test]
fn leadership_does_not_circle_under_load_if_every_fsync_takes_seconds() {
    let (mut cluster, leader, follower) = cluster_of(3);
    let term = cluster.term();
    for (id, fsync_ms) in [(leader, 4100), (follower, 3300), (follower % 3 + 1, 3700)] {
        cluster.delay(id, fsync_ms, is_fsync);
    }
    cluster.write_for(follower, 10, 60_000);
    assert_eq!((cluster.leader(), cluster.term()), (Some(leader), term));
}

#[test]
fn a_leader_whose_page_loads_for_clients_hang_says_so_and_hands_over() {
    let (mut cluster, leader, _) = cluster_of(3);
    cluster.node(leader).report_page_loads(Some(7));
    cluster.idle_for(4000);
    assert_eq!(cluster.node(leader).stall(), Some(Stall::PageFile));
    assert!(cluster.leader().is_some_and(|next| next != leader));
    cluster.node(leader).report_page_loads(None);
    cluster.idle_for(500);
    assert_eq!(cluster.node(leader).stall(), None);
}

#[test]
fn a_member_whose_wal_cannot_grow_is_left_behind() {
    for is_leader in [false, true] {
        let (mut cluster, leader, follower) = cluster_of(3);
        let hung = if is_leader { leader } else { follower };
        cluster.delay(hung, LONG_HANG_MS, |request| {
            is_wal(request) && request.action == Action::Allocate
        });
        // It applies entries from memory for as long as it receives them.
        let healthy = follower % 3 + 1;
        let has_stopped = (0..30).any(|_| {
            cluster.write_for(healthy, 200_000, 1000);
            cluster.node(hung).state().revision + 5 < cluster.node(healthy).state().revision
        });
        assert!(has_stopped);
        cluster.idle_for(3500);
        assert_eq!(cluster.node(hung).stall(), Some(Stall::Wal));
        assert!(cluster.node(hung).is_left_behind());
    }
}

#[test]
fn a_follower_with_a_hung_disk_is_left_behind_only_once_it_lacks_entries() {
    let (mut cluster, leader, follower) = cluster_of(3);
    cluster.delay(follower, LONG_HANG_MS, |_| true);
    for _ in 0..30 {
        cluster.write_for(leader, 10, 100);
        cluster.idle_for(900);
        assert!(!cluster.node(follower).is_left_behind());
    }
    assert!(cluster.node(follower).stall().is_some());
    cluster.write_for(leader, 200_000, 10_000);
    assert!(cluster.node(follower).is_left_behind());
}

/// An election would only interrupt reads and renewals, and end the streams that require a leader.
#[test]
fn a_leader_whose_large_packets_are_lost_stays_if_no_other_voter_can_win() {
    for voters in [2, 3] {
        let (mut cluster, leader, follower) = cluster_of(voters);
        let term = cluster.term();
        let down = (1..=voters).filter(|id| ![leader, follower].contains(id));
        cluster.partitioned.extend(down);
        cluster.node(follower).report_connections(|id| id == leader);
        cluster.loses_large_packets = Some(leader);
        assert!(cluster.write_for(leader, 5000, 10_000) > 9000);
        assert_eq!((cluster.leader(), cluster.term()), (Some(leader), term));
        assert!(!cluster.node(follower).is_left_behind());
    }
}
