//! A leader hands over to a fit voter of a better rank, and leadership never circles.

use super::Cluster;
use reeve_node::Obstacle;
use reeve_raft::MemberId;

/// The kinds of the node messages about ranks.
const KINDS: [u8; 3] = [80, 81, 82];

/// A cluster whose members have the IDs 1, 2 and so on, and have been healthy for long enough. `leader` has just taken over.
fn ranked(ranks: &[u32], leader: MemberId) -> Cluster {
    ranked_with(ranks, leader, |_| {})
}

/// Like [`ranked`], with ticks of one second, for tests that span many minutes.
fn coarsely_ranked(ranks: &[u32], leader: MemberId) -> Cluster {
    ranked_with(ranks, leader, |options| {
        (options.election_ticks, options.election_ms) = (3, 3000);
    })
}

fn ranked_with(
    ranks: &[u32],
    leader: MemberId,
    adjust_options: fn(&mut reeve_node::NodeOptions),
) -> Cluster {
    let mut cluster = Cluster::configured(ranks.len() as u64, 0, 1 << 20, 1 << 20, |cluster| {
        (cluster.comparison_ticks, cluster.adjust_options) = (0, adjust_options);
    });
    let messages = cluster.node_messages;
    cluster.idle_for(11_000);
    assert_eq!(cluster.node_messages, messages, "messages without ranks");
    if cluster.leader() != Some(leader) {
        cluster.move_leader(leader);
    }

    for (id, rank) in (1..).zip(ranks) {
        cluster.node(id).set_leader_rank(*rank);
    }
    cluster
}

impl Cluster {
    fn move_leader(&mut self, to: MemberId) {
        let leader = self.leader().unwrap();
        self.node(leader).transfer_leadership(to).unwrap();
        self.settle();
        assert_eq!(self.leader(), Some(to));
    }

    fn restart_with_rank(&mut self, id: MemberId) {
        let rank = self.node(id).leader_rank();
        self.ranks.insert(id, rank);
        self.restart(id);
        assert_eq!(self.node(id).leader_rank(), rank);
    }

    /// The number of ticks until a member leads.
    fn ticks_until_leader(&mut self, id: MemberId) -> u64 {
        let leads = |_: &u64| {
            self.tick();
            self.leader() == Some(id)
        };
        (1..2000).find(leads).unwrap()
    }

    fn obstacles(&mut self) -> Vec<(MemberId, Obstacle)> {
        let leader = self.leader().unwrap();
        let waits = self.node(leader).handover_waits().into_iter();
        waits.map(|wait| (wait.member, wait.obstacle)).collect()
    }

    /// Does what the server does at SIGTERM. Returns the successor.
    fn shut_down_leader(&mut self) -> MemberId {
        let leader = self.leader().unwrap();
        let node = self.node(leader);
        node.report_shutdown();
        let peers = node.consensus().peers();
        let successor = peers.min_by_key(|peer| node.successor_order(peer)).unwrap();
        self.move_leader(successor.member);
        successor.member
    }
}

#[test]
fn the_best_rank_takes_over_with_one_transfer_and_stays() {
    let mut cluster = ranked(&[1, 0, 2], 3);
    let term = cluster.term();
    assert!(cluster.ticks_until_leader(2) <= 2);
    cluster.write_for(3, 10, 15_000);
    assert_eq!((cluster.leader(), cluster.term()), (Some(2), term + 1));
}

#[test]
fn equal_ranks_cause_no_transfer() {
    let mut cluster = ranked(&[1, 1, 1], 3);
    let term = cluster.term();
    cluster.idle_for(15_000);
    assert_eq!((cluster.term(), cluster.obstacles()), (term, vec![]));
}

#[test]
fn a_tie_breaker_with_the_only_current_log_leads_and_then_hands_over() {
    let mut cluster = ranked(&[0, 0, 1], 1);
    cluster.partitioned.insert(2);
    cluster.put(1, b"a", b"1");
    cluster.partitioned = [1].into();
    cluster.wait_until(|cluster| cluster.leader().is_some());
    assert_eq!(cluster.leader(), Some(3));
    assert!(cluster.ticks_until_leader(2) <= 20);
    assert_eq!(cluster.value(2, b"a"), Some(b"1".to_vec()));
}

#[test]
fn a_favorite_takes_over_only_once_it_is_fit() {
    type Change = fn(&mut Cluster, bool);
    let cases: [(Obstacle, Change); 5] = [
        (Obstacle::WarmingUp, |cluster, is_on| {
            cluster.node(1).report_warm_up(is_on);
        }),
        (Obstacle::Disconnected, |cluster, is_on| {
            cluster.node(1).report_connections(|_| !is_on);
        }),
        (Obstacle::Faulty, |cluster, is_on| {
            cluster.delay(1, u64::from(is_on) * 4000, |_| true);
        }),
        (Obstacle::ShuttingDown, |cluster, is_on| match is_on {
            true => cluster.node(1).report_shutdown(),
            false => cluster.restart(1),
        }),
        (Obstacle::NoReport, |cluster, is_on| {
            let kinds = KINDS.into_iter().filter(|_| is_on);
            cluster.drop_filters = kinds.map(|kind| (1, kind)).collect();
        }),
    ];
    for (obstacle, change) in cases {
        let mut cluster = ranked(&[0, 0, 0], 3);
        let term = cluster.term();
        change(&mut cluster, true);
        cluster.write_for(3, 10, 1000);
        cluster.node(2).set_leader_rank(1);
        cluster.node(3).set_leader_rank(1);
        cluster.write_for(3, 10, 12_000);
        assert_eq!(cluster.obstacles(), [(1, obstacle)]);
        assert_eq!(cluster.term(), term, "{obstacle:?}");

        change(&mut cluster, false);
        let ticks = cluster.ticks_until_leader(1);
        let has_probation = matches!(obstacle, Obstacle::Faulty | Obstacle::ShuttingDown);
        let expected = if has_probation { 100..160 } else { 1..10 };
        assert!(expected.contains(&ticks), "{obstacle:?}: {ticks} ticks");
    }
}

#[test]
fn a_favorite_that_was_cut_off_serves_its_probation() {
    let mut cluster = ranked(&[0, 1, 1], 3);
    cluster.partitioned.insert(1);
    cluster.idle_for(8000);
    cluster.partitioned.clear();
    cluster.idle_for(9000);
    assert_eq!(cluster.obstacles(), [(1, Obstacle::Probation)]);
    assert!(cluster.ticks_until_leader(1) <= 20);
}

/// Any of the four others may win the election after a crash, so they must share the count.
#[test]
fn a_favorite_that_crashes_whenever_it_leads_gets_at_most_ten_transfers_an_hour() {
    let mut cluster = coarsely_ranked(&[0, 1, 1, 1, 1], 3);
    let mut transfers = 0;
    for _second in 0..3600 {
        cluster.tick();
        if cluster.leader() == Some(1) {
            transfers += 1;
            cluster.restart_with_rank(1);
            // Its own election would be no transfer.
            cluster.partitioned.insert(1);
        } else if cluster.leader().is_some() {
            cluster.partitioned.clear();
        }
    }
    assert!((7..=10).contains(&transfers), "{transfers} transfers");
    assert_eq!(cluster.obstacles(), [(1, Obstacle::Backoff)]);
}

#[test]
fn a_favorite_that_stalls_whenever_it_leads_gets_ever_fewer_transfers() {
    let mut cluster = ranked(&[0, 1, 1], 3);
    let mut pauses = Vec::new();
    for _ in 0..4 {
        pauses.push(cluster.ticks_until_leader(1) / 10);
        cluster.delay(1, 4000, |_| true);
        cluster.write_for(2, 10, 4000);
        assert_ne!(cluster.leader(), Some(1));
        cluster.delay(1, 0, |_| true);
    }
    assert!(pauses[1] < 20 && pauses[3] >= 35, "{pauses:?}");
}

#[test]
fn clean_shutdowns_do_not_lengthen_the_wait() {
    let mut cluster = coarsely_ranked(&[0, 2, 1], 3);
    for _ in 0..6 {
        assert!(cluster.ticks_until_leader(1) <= 14);
        (0..2).for_each(|_| cluster.tick());
        assert_eq!(cluster.shut_down_leader(), 3);
        (0..15).for_each(|_| cluster.tick());
        assert_eq!(cluster.obstacles(), [(1, Obstacle::ShuttingDown)]);
        cluster.restart(1);
    }
}

#[test]
fn a_shutdown_prefers_a_better_voter_that_has_just_started_but_not_one_that_lags() {
    for (lags, successor) in [(false, 3), (true, 2)] {
        let mut cluster = ranked(&[0, 1, 0], 1);
        cluster.restart(3);
        if lags {
            cluster.partitioned.insert(3);
        }
        cluster.write_for(1, 10, 1000);
        assert_eq!(cluster.shut_down_leader(), successor);
    }
}

#[test]
fn a_shutdown_avoids_a_better_voter_that_has_stopped_reporting_but_not_one_that_never_did() {
    for (has_reported, successor) in [(true, 2), (false, 3)] {
        let mut cluster = ranked(&[0, 1, 0], 1);
        if has_reported {
            cluster.idle_for(2000);
            cluster.partitioned.insert(3);
        } else {
            cluster.drop_filters = KINDS.into_iter().map(|kind| (3, kind)).collect();
        }
        // Without writes, the silent voter does not lag.
        cluster.idle_for(3000);
        assert_eq!(cluster.shut_down_leader(), successor);
    }
}

#[test]
fn a_stalled_leader_prefers_the_better_rank() {
    for (ranks, successor) in [([0, 1, 0], 3), ([0, 0, 1], 2)] {
        let mut cluster = ranked(&ranks, 1);
        let term = cluster.term();
        cluster.delay(1, 60_000, |_| true);
        cluster.write_for(2, 10, 6000);
        assert_eq!(cluster.leader(), Some(successor));
        assert_eq!(cluster.term(), term + 1);
    }
}

#[test]
fn an_operators_choice_wins_for_ten_minutes() {
    let mut cluster = coarsely_ranked(&[0, 0, 1], 1);
    (0..2).for_each(|_| cluster.tick());
    cluster.move_leader(3);
    (0..300).for_each(|_| cluster.tick());
    let moved = [(1, Obstacle::Moved), (2, Obstacle::Moved)];
    assert_eq!(cluster.obstacles(), moved);

    // Naming the leader itself starts the time again.
    cluster.node(3).transfer_leadership(3).unwrap_err();
    assert_eq!(cluster.ticks_until_leader(1), 600);
}
