//! Compaction by space under load that never pauses. Each member gets one turn per step of virtual time.

use super::*;
use reeve_engine::command::DeleteRange;
use reeve_engine::disk::Action;
use reeve_engine::mvcc::NEVER_COMPACTED;
use reeve_node::{ProposalRefusal, counted_bytes};
use reeve_simulated_disk::{IoOutcome, Request};
use std::time::Duration;

const STEP_MS: u64 = 10;
const QUOTA: u64 = 8 << 20;

/// Clients that overwrite keys in turn. Each sends its next put as soon as it has a result.
#[derive(Clone, Copy)]
struct Load {
    keys: u64,
    value_bytes: usize,
    clients: u64,
}

const SMALL_VALUES: Load = Load {
    keys: 2000,
    value_bytes: 256,
    clients: 400,
};

/// Each value fills a page, because the test's encoder does not pack it.
const LARGE_VALUES: Load = Load {
    keys: 100,
    value_bytes: 8000,
    clients: 16,
};

/// A cluster, and the part of the server that enforces the quota.
struct Host {
    cluster: Cluster,
    quotas: BTreeMap<MemberId, u64>,
    /// The members that compact by space. The others behave like those of earlier releases.
    enabled: BTreeSet<MemberId>,
    pending: u64,
    puts: u64,
    rejections: u64,
}

impl Host {
    fn start(voters: u64, configure: impl FnOnce(&mut Cluster)) -> Self {
        let mut cluster = Cluster::configured(voters, 0, 0, 4 << 20, |cluster| {
            (cluster.range_bytes, cluster.cache_bytes) = (1 << 30, 1 << 30);
            cluster.large_store_keys = u64::MAX;
            cluster.adjust_options = |options| {
                options.log_cache_bytes = 8 << 20;
                options.snapshots = SnapshotOptions::default();
                options.checkpoints = CheckpointOptions {
                    log_bytes: 2 << 20,
                    slice_bytes: 1 << 20,
                    keep_bytes: 64 << 20,
                    ..CheckpointOptions::default()
                };
            };
            configure(cluster);
        });
        cluster.wait_until(|cluster| {
            let mut members = cluster.members.values();
            members.all(|member| member.node.status().version_settled)
        });
        Host {
            cluster,
            quotas: (1..=voters).map(|id| (id, QUOTA)).collect(),
            enabled: (1..=voters).collect(),
            pending: 0,
            puts: 0,
            rejections: 0,
        }
    }

    fn node(&self, id: MemberId) -> &Node<SimulatedDisk> {
        &self.cluster.members[&id].node
    }

    fn used(&self, id: MemberId) -> u64 {
        counted_bytes(self.node(id).status().used_bytes)
    }

    fn rejects_writes(&self, id: MemberId) -> bool {
        self.used(id) >= self.quotas[&id] && !self.node(id).can_make_room()
    }

    /// Returns whether the put was proposed.
    fn try_put(&mut self, id: MemberId, load: Load) -> bool {
        if self.rejects_writes(id) {
            self.rejections += 1;
            return false;
        }

        let key = format!("key {:08}", self.puts % load.keys);
        let put = Body::Put(Put {
            key: key.as_bytes(),
            value: &vec![7; load.value_bytes],
            ..Put::default()
        });
        let (_, command) = self.cluster.command(id, &put);
        let proposed = self.cluster.node(id).propose(command);
        match proposed {
            Ok(()) => (self.pending, self.puts) = (self.pending + 1, self.puts + 1),
            Err(ProposalRefusal::AwaitsRoom | ProposalRefusal::Consensus(_)) => {}
            Err(refusal) => panic!("{refusal}"),
        }
        proposed.is_ok()
    }

    /// Keeps the leader's clients busy for one step.
    fn write(&mut self, load: Load) {
        if let Some(leader) = self.cluster.leader() {
            while self.pending < load.clients && self.try_put(leader, load) {}
        }
        self.step();
    }

    fn step(&mut self) {
        self.cluster.now_ms += STEP_MS;
        assert!(self.cluster.now_ms < 600_000, "the load is stuck");
        for (id, member) in &mut self.cluster.members {
            let (node, quota) = (&mut member.node, self.quotas[id]);
            if self.cluster.now_ms.is_multiple_of(TICK_MS) {
                node.tick();
            }
            node.keep_events(false);
            node.set_quota(quota);
            node.set_compact_by_space(self.enabled.contains(id));
            node.save_space(counted_bytes(node.status().used_bytes) >= quota / 5 * 4);
        }

        self.cluster.run_turns();
        for member in self.cluster.members.values_mut() {
            let results = member.turn.results.drain(..).count() as u64;
            self.pending = self.pending.saturating_sub(results);
            member.turn.published.clear();
        }
    }

    /// Writes `bytes` of values. No member may be in a state in which it would reject a write.
    fn write_without_rejections(&mut self, load: Load, bytes: u64, check: impl Fn(&Host)) {
        let end = self.puts + bytes / load.value_bytes as u64;
        while self.puts < end {
            self.write(load);
            for id in self.quotas.keys() {
                let usage = self.node(*id).space_usage();
                assert!(!self.rejects_writes(*id), "member {id}: {usage:?}");
            }
            check(self);
        }
    }

    fn write_until_rejected(&mut self, load: Load) {
        let before = self.rejections;
        while self.rejections == before {
            self.write(load);
        }
        (0..100).for_each(|_| self.step());
    }

    fn restart(&mut self, id: MemberId) {
        self.cluster.restart(id);
        self.pending = 0;
    }

    fn compactions_by_space(&self) -> usize {
        let reports = self.cluster.reports.iter();
        let starts = reports.filter(|line| line.starts_with("starting compaction by space"));
        starts.count()
    }
}

/// Once compaction has begun, every member can still read the revisions that fill a third of the room.
fn assert_history_is_kept(host: &Host, load: Load) {
    let row_bytes = load.value_bytes as u64 + 50;
    let room = QUOTA - load.keys * row_bytes;
    for id in host.quotas.keys() {
        let state = host.node(*id).state();
        let kept = state.revision.abs_diff(state.compacted) * row_bytes;
        assert!(
            state.compacted == NEVER_COMPACTED || kept >= room / 3,
            "member {id} keeps {kept} bytes"
        );
    }
}

#[test]
fn no_write_fails_across_leader_changes_next_to_a_slow_follower_without_the_setting() {
    for load in [SMALL_VALUES, LARGE_VALUES] {
        let mut host = Host::start(3, |_| {});
        let slow = host.cluster.follower();
        host.enabled.remove(&slow);
        host.cluster.devices[&slow].set_fault_injector(|request: &Request<'_>| {
            match request.action {
                Action::Sync => IoOutcome::after(80_000_000),
                _ => IoOutcome::IMMEDIATE_SUCCESS,
            }
        });

        // The leader is lost at different points of the cycle of compactions.
        for eighths in [7, 3, 5, 9] {
            let check = |host: &Host| assert_history_is_kept(host, load);
            host.write_without_rejections(load, QUOTA / 8 * eighths, check);
            let leader = host.cluster.leader().unwrap();
            if leader != slow {
                host.restart(leader);
            }
        }
        assert!(host.compactions_by_space() >= 8);
    }
}

#[test]
fn equal_stores_cause_one_compaction_for_each_quarter_of_the_room() {
    let mut host = Host::start(3, |_| {});
    host.write_without_rejections(LARGE_VALUES, 3 * QUOTA, |_| {});
    let compactions = host.compactions_by_space();
    assert!((10..=11).contains(&compactions), "{compactions}");

    let usage = host.node(1).space_usage();
    assert!(usage.current_bytes.abs_diff(820_000) < 100_000, "{usage:?}");
}

#[test]
fn the_store_stays_within_the_quota_while_a_sweep_reads_a_slow_disk() {
    let mut host = Host::start(1, |cluster| {
        cluster.cache_bytes = 1 << 20;
        cluster.background_load_ms = 100 * STEP_MS;
    });
    let in_flight = LARGE_VALUES.clients * 8300;
    host.write_without_rejections(LARGE_VALUES, 2 * QUOTA, |host| {
        assert!(host.used(1) <= QUOTA + in_flight);
    });
}

#[test]
fn at_the_quota_puts_wait_for_room_and_deletes_do_not() {
    let mut host = Host::start(1, |_| {});
    host.enabled.clear();
    host.write_until_rejected(LARGE_VALUES);
    host.enabled.insert(1);
    host.cluster.node(1).set_compact_by_space(true);

    assert!(!host.rejects_writes(1) && !host.try_put(1, LARGE_VALUES));
    let delete = Body::DeleteRange(DeleteRange {
        key: b"key 00000000",
        ..DeleteRange::default()
    });
    host.cluster.propose(1, &delete);

    let mut is_retry_due = false;
    while host.used(1) >= QUOTA {
        host.step();
        let turn = &mut host.cluster.members.get_mut(&1).unwrap().turn;
        is_retry_due = turn.take_retry_proposals();
    }
    assert!(is_retry_due && host.try_put(1, LARGE_VALUES));
}

#[test]
fn the_fullest_voter_decides_even_if_the_leader_does_not_compact_by_space() {
    let mut host = Host::start(3, |_| {});
    let follower = host.cluster.follower();
    host.enabled = [follower].into();
    host.quotas.insert(follower, QUOTA / 2);
    host.write_without_rejections(LARGE_VALUES, 2 * QUOTA, |host| {
        assert!(host.used(follower) <= QUOTA / 2 + (1 << 20));
    });
    assert_ne!(host.cluster.leader(), Some(follower));
}

#[test]
fn a_full_store_keeps_its_history_until_the_setting_is_on_and_then_recovers() {
    let mut host = Host::start(3, |_| {});
    host.enabled.clear();
    host.write_until_rejected(LARGE_VALUES);
    assert_eq!(host.node(1).state().compacted, NEVER_COMPACTED);
    assert!(host.node(1).space_usage().is_mostly_history());

    (1..=3).for_each(|id| host.restart(id));
    host.enabled = [1, 2, 3].into();
    let check = |host: &Host| assert_history_is_kept(host, LARGE_VALUES);
    host.write_without_rejections(LARGE_VALUES, QUOTA / 2, check);
}

#[test]
fn current_keys_fill_the_store_until_some_are_deleted() {
    let mut host = Host::start(1, |_| {});
    host.write_without_rejections(LARGE_VALUES, QUOTA, |_| {});
    let new_keys = Load {
        keys: u64::MAX,
        clients: 1,
        ..LARGE_VALUES
    };
    host.write_until_rejected(new_keys);
    let usage = host.node(1).space_usage();
    let floor = QUOTA / 20;
    assert!(host.rejects_writes(1) && !usage.is_mostly_history());
    assert!(
        (floor..floor * 5 / 4).contains(&usage.history_bytes),
        "{usage:?}"
    );

    let delete = Body::DeleteRange(DeleteRange {
        key: b"key 00000000",
        range_end: b"key 00000100",
        ..DeleteRange::default()
    });
    host.cluster.propose(1, &delete);
    (0..10).for_each(|_| host.step());
    host.write_without_rejections(new_keys, 700_000, |_| {});
}

#[test]
fn the_tombstones_of_a_large_delete_do_not_keep_the_store_full() {
    let tiny_keys = Load {
        keys: u64::MAX,
        value_bytes: 1,
        clients: 400,
    };
    for is_by_space in [true, false] {
        let mut host = Host::start(1, |_| {});
        host.quotas.insert(1, 1 << 20);
        host.enabled.retain(|_| is_by_space);
        host.write_until_rejected(tiny_keys);

        let delete = Body::DeleteRange(DeleteRange {
            key: b"key 00000000",
            range_end: b"key 00005000",
            ..DeleteRange::default()
        });
        host.cluster.propose(1, &delete);
        (0..100).for_each(|_| host.step());
        if !is_by_space {
            let (revision, physical) = (host.node(1).state().revision, true);
            (host.cluster).propose(1, &Body::Compact(Compact { revision, physical }));
            (0..100).for_each(|_| host.step());
        }
        host.write_without_rejections(tiny_keys, 2000, |_| {});
    }
}

#[test]
fn it_works_next_to_a_retention_and_the_compactions_of_a_client() {
    let mut host = Host::start(3, |cluster| {
        cluster.auto_compaction = Some(AutoCompaction::Periodic(Duration::from_secs(20)));
    });
    let leader = host.cluster.leader().unwrap();
    for _ in 0..3 {
        host.write_without_rejections(LARGE_VALUES, QUOTA, |_| {});
        let (revision, physical) = (host.node(leader).state().revision - 100, false);
        let compact = Body::Compact(Compact { revision, physical });
        host.cluster.propose(leader, &compact);
    }
    assert!(host.compactions_by_space() >= 3);

    (0..4200).for_each(|_| host.step());
    let usage = host.node(leader).space_usage();
    assert_eq!((usage.compacted, usage.history_bytes), (usage.revision, 0));
}
