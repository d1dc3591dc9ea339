//! With constant live data and load that never pauses, every backlog is bounded.
//!
//! Each member gets one turn per step of virtual time, so a member is never idle and cannot make up for a backlog later.

use super::*;
use reeve_engine::command::{Operation, Txn};
use reeve_node::ProposalRefusal;
use xxhash_rust::xxh3::xxh3_64;

const STEP_MS: u64 = 10;

/// The approximate size of a change with a small value.
const ROW_BYTES: u64 = 350;

/// Clients that overwrite random keys through the leader. Each sends its next request as soon as it has a result.
#[derive(Clone, Copy)]
struct Overwrites {
    keys: u64,
    value_bytes: usize,
    clients: u64,
    puts_per_request: u64,
    puts_per_compaction: u64,
}

const TRANSACTIONS: Overwrites = Overwrites {
    keys: 2048,
    value_bytes: 256,
    clients: 32,
    puts_per_request: 128,
    puts_per_compaction: 6000,
};

const SINGLE_PUTS: Overwrites = Overwrites {
    clients: 4096,
    puts_per_request: 1,
    ..TRANSACTIONS
};

fn transactions() -> Overwrites {
    Overwrites {
        keys: TRANSACTIONS.keys * reeve_tier::size(1, 1, 4),
        ..TRANSACTIONS
    }
}

struct LoadedCluster {
    cluster: Cluster,
    leader: MemberId,
    pending: u64,
    puts: u64,
    puts_at_compaction: u64,
}

impl LoadedCluster {
    /// The limits of the WAL are small, so that a short run reaches them.
    fn start(voters: u64, configure: impl FnOnce(&mut Cluster)) -> Self {
        let mut cluster = Cluster::configured(voters, 0, 0, 4 << 20, |cluster| {
            (cluster.range_bytes, cluster.cache_bytes) = (4 << 30, 4 << 30);
            cluster.adjust_options = |options| {
                options.log_cache_bytes = 8 << 20;
                options.snapshots = SnapshotOptions::default();
                options.checkpoints = CheckpointOptions {
                    log_bytes: 2 << 20,
                    slice_bytes: 1 << 20,
                    keep_bytes: 8 << 20,
                    ..CheckpointOptions::default()
                };
            };
            configure(cluster);
        });
        cluster.wait_until(|cluster| {
            let mut members = cluster.members.values();
            members.all(|member| member.node.status().version_settled)
        });
        LoadedCluster {
            leader: cluster.leader().unwrap(),
            cluster,
            pending: 0,
            puts: 0,
            puts_at_compaction: 0,
        }
    }

    /// Returns false if the request has to wait for space.
    fn try_propose(&mut self, body: &Body<'_>) -> bool {
        let (_, command) = self.cluster.command(self.leader, body);
        match self.cluster.node(self.leader).propose(command) {
            Ok(()) => self.pending += 1,
            Err(ProposalRefusal::AwaitsRoom) => return false,
            Err(refusal) => panic!("{refusal}"),
        }
        true
    }

    fn try_overwrite(&mut self, load: Overwrites) -> bool {
        // The first requests create all keys. A transaction must not put a key twice.
        let first = if self.puts < load.keys {
            self.puts
        } else {
            xxh3_64(&self.puts.to_le_bytes())
        };
        let key = |offset| {
            format!(
                "key {:012}",
                (first % load.keys + offset) * 7919 % load.keys
            )
        };
        let keys: Vec<String> = (0..load.puts_per_request).map(key).collect();
        let value = vec![7; load.value_bytes];
        let mut puts = keys.iter().map(|key| Put {
            key: key.as_bytes(),
            value: &value,
            ..Put::default()
        });
        let is_proposed = self.try_propose(&match load.puts_per_request {
            1 => Body::Put(puts.next().unwrap()),
            _ => Body::Txn(Txn {
                success: puts.map(Operation::Put).collect(),
                ..Txn::default()
            }),
        });
        self.puts += u64::from(is_proposed) * load.puts_per_request;
        is_proposed
    }

    /// Keeps the clients busy for one step.
    fn overwrite(&mut self, load: Overwrites) {
        if self.puts - self.puts_at_compaction >= load.puts_per_compaction {
            let revision = self.cluster.node(self.leader).state().revision;
            let physical = false;
            if self.try_propose(&Body::Compact(Compact { revision, physical })) {
                self.puts_at_compaction = self.puts;
            }
        }
        while self.pending < load.clients && self.try_overwrite(load) {}
        self.step(STEP_MS);
    }

    fn step(&mut self, milliseconds: u64) {
        let cluster = &mut self.cluster;
        cluster.now_ms += milliseconds;
        assert!(cluster.now_ms < 3_600_000, "the load is stuck");
        for member in cluster.members.values_mut() {
            if cluster.now_ms.is_multiple_of(TICK_MS) {
                member.node.tick();
            }
            member.node.keep_events(false);
        }
        cluster.run_turns();
        for member in cluster.members.values_mut() {
            self.pending -= member.turn.results.drain(..).count() as u64;
            member.turn.published.clear();
        }
    }

    /// Runs the load, and asserts that the store, the page file and the WAL of every member stop growing.
    fn assert_steady_under(&mut self, load: Overwrites) {
        // Compaction leaves dead rows until they are half of their part of the history.
        let history = 2 * load.keys + 4 * load.puts_per_compaction;
        let (start, puts, mut peaks) = (self.puts, 5 * history, Peaks::default());
        while self.puts - start < puts {
            let quarter = (self.puts - start) * 4 / puts;
            self.overwrite(load);
            for (id, member) in &self.cluster.members {
                let status = member.node.status();
                peaks.record(*id, "bytes in use", quarter, status.used_bytes);
                peaks.record(*id, "page file", quarter, status.file_bytes);
                let disk_bytes = self.cluster.devices[id].used();
                peaks.record(*id, "page file and WAL", quarter, disk_bytes);
                assert!(
                    status.used_bytes <= history * ROW_BYTES + (2 << 20),
                    "after {} puts, member {id} uses {} bytes",
                    self.puts,
                    status.used_bytes
                );
            }
        }
        // The files take about half of a short run to reach their size.
        peaks.assert_flat(40);
    }
}

/// The highest value of each backlog of each member, in each quarter of a run.
#[derive(Default)]
struct Peaks(BTreeMap<(MemberId, &'static str), [u64; 4]>);

impl Peaks {
    fn record(&mut self, member: MemberId, backlog: &'static str, quarter: u64, value: u64) {
        let peak = &mut self.0.entry((member, backlog)).or_default()[quarter as usize];
        *peak = value.max(*peak);
    }

    /// Compares the last quarter with the second. A backlog that grows steadily from zero doubles in that time.
    fn assert_flat(&self, tolerated_percent: u64) {
        for ((member, backlog), peaks) in &self.0 {
            assert!(
                peaks[3] * 100 <= peaks[1] * (100 + tolerated_percent),
                "{backlog} of member {member}: {peaks:?}"
            );
        }
    }
}

#[test]
fn compaction_keeps_pace_with_transactions_in_the_small_store_layout() {
    let mut cluster = LoadedCluster::start(1, |cluster| cluster.large_store_keys = u64::MAX);
    cluster.assert_steady_under(transactions());
}

#[test]
fn compaction_keeps_pace_with_transactions_in_the_large_store_layout() {
    LoadedCluster::start(1, |_| {}).assert_steady_under(transactions());
}

#[test]
fn compaction_keeps_pace_with_single_puts_on_leader_and_followers() {
    LoadedCluster::start(3, |_| {}).assert_steady_under(SINGLE_PUTS);
}

#[test]
fn writers_wait_for_a_compaction_that_reads_a_slow_disk() {
    let mut cluster = LoadedCluster::start(1, |cluster| {
        cluster.cache_bytes = 1 << 20;
        cluster.background_load_ms = 5 * STEP_MS;
    });
    cluster.assert_steady_under(TRANSACTIONS);
}

/// Removing many small rows takes long, and large values fill the rest of the quota quickly.
#[test]
fn writers_slow_down_before_compacted_history_fills_the_quota() {
    const QUOTA: u64 = 32 << 20;
    let small_values = Overwrites {
        value_bytes: 100,
        puts_per_compaction: u64::MAX,
        ..TRANSACTIONS
    };
    let large_values = Overwrites {
        keys: 8,
        value_bytes: 32 << 10,
        clients: 16,
        puts_per_request: 1,
        puts_per_compaction: 64,
    };
    let mut loaded = LoadedCluster::start(1, |_| {});
    while loaded.cluster.node(1).status().used_bytes < QUOTA / 4 * 3 {
        loaded.overwrite(small_values);
    }
    let end = loaded.puts + 2 * QUOTA / large_values.value_bytes as u64;
    while loaded.puts < end {
        loaded.overwrite(large_values);
        let node = loaded.cluster.node(1);
        let used = node.status().used_bytes;
        assert!(used < QUOTA, "{} puts before the end", end - loaded.puts);
        node.save_space(used >= QUOTA / 5 * 4);
    }
}

#[test]
fn a_member_catches_up_under_load_from_the_log_or_from_a_snapshot() {
    let load = Overwrites {
        clients: 8,
        ..TRANSACTIONS
    };
    for (missed_puts, needs_snapshot) in [(5000, false), (50_000, true)] {
        let mut loaded = LoadedCluster::start(3, |_| {});
        let (leader, follower) = (loaded.leader, loaded.cluster.follower());
        loaded.cluster.partitioned.insert(follower);
        while loaded.puts < missed_puts {
            loaded.overwrite(load);
        }
        loaded.cluster.partitioned.clear();
        let applied = |cluster: &Cluster, id| cluster.members[&id].node.status().applied;
        while applied(&loaded.cluster, follower) + load.clients < applied(&loaded.cluster, leader) {
            loaded.overwrite(load);
            let behind = applied(&loaded.cluster, leader) - applied(&loaded.cluster, follower);
            assert!(
                loaded.puts < missed_puts + 100_000,
                "{behind} entries behind: {:?}",
                loaded.cluster.reports
            );
        }
        let mut lines = loaded.cluster.reports.iter().chain(&loaded.cluster.notices);
        assert_eq!(lines.any(|line| line.contains("snapshot")), needs_snapshot);
    }
}

#[test]
fn expiry_keeps_pace_with_lease_grants() {
    const STEPS: u64 = 160;
    let (mut loaded, mut peaks) = (LoadedCluster::start(1, |_| {}), Peaks::default());
    let mut id = 1;
    for step in 0..STEPS {
        while loaded.pending < 12_288
            && loaded.try_propose(&Body::LeaseGrant(LeaseGrant { id, ttl: 1 }))
        {
            id += 1;
        }
        loaded.step(TICK_MS);
        let leases = loaded.cluster.node(1).lessor().ids().count();
        peaks.record(1, "leases", step * 4 / STEPS, leases as u64);
    }
    peaks.assert_flat(10);
}
