//! Quotas on prefixes in a cluster: counting existing keys, leader changes, snapshots and writes in flight.

use super::{Cluster, write_until_log_is_truncated};
use prost::Message as _;
use reeve_api::settingspb::{ClusterSettings, PrefixQuota};
use reeve_engine::command::{
    Body, ClusterVersion, LeaseGrant, Operation, Put, ReplaceSettings, SETTINGS_FORMAT, Txn,
};
use reeve_engine::quota::QuotaTable;
use reeve_node::CLUSTER_VERSION;
use reeve_raft::MemberId;
use std::sync::Arc;

fn put(key: &str, lease: i64) -> Put<'_> {
    Put {
        key: key.as_bytes(),
        lease,
        ..Put::default()
    }
}

/// Proposes settings with these limits on keys.
fn propose_quotas(cluster: &mut Cluster, quotas: &[(&'static str, u64)]) {
    let quota = |&(prefix, keys): &(&'static str, u64)| PrefixQuota {
        prefix: prefix.into(),
        bytes: 0,
        keys,
    };
    let settings = ClusterSettings {
        prefix_quotas: quotas.iter().map(quota).collect(),
        ..ClusterSettings::default()
    };

    let leader = cluster.leader().unwrap();
    let version = ClusterVersion {
        version: CLUSTER_VERSION.as_bytes(),
        format: SETTINGS_FORMAT,
        jump_floor: 0,
    };
    cluster.propose(leader, &Body::ClusterVersion(version));
    let change = ReplaceSettings {
        expected_hash: cluster.node(leader).settings().hash(),
        encoded: &settings.encode_to_vec(),
    };
    cluster.propose(leader, &Body::Settings(change));
}

/// The published number of keys of a prefix, and whether all are counted.
fn usage(cluster: &Cluster, id: MemberId, prefix: &str) -> Option<(u64, bool)> {
    let reader = cluster.members[&id].node.reader();
    let table = reader
        .space()
        .with_pages(|| QuotaTable::load(&reader.view()))
        .unwrap();
    let quota = table.get(prefix.as_bytes())?;
    Some((quota.used.keys, quota.is_counted()))
}

fn wait_for_usage(cluster: &mut Cluster, prefix: &str, keys: u64) {
    cluster
        .wait_until(|cluster| (1..=3).all(|id| usage(cluster, id, prefix) == Some((keys, true))));
}

#[test]
fn the_next_leader_finishes_a_count_while_writes_continue() {
    let mut cluster = Cluster::new(3, 0, 1 << 20);
    let leader = cluster.leader().unwrap();
    for batch in 0..70 {
        let keys = Vec::from_iter((0..100).map(|key| format!("a/{batch}/{key}")));
        let success = keys.iter().map(|key| Operation::Put(put(key, 0))).collect();
        cluster.propose(
            leader,
            &Body::Txn(Txn {
                success,
                ..Txn::default()
            }),
        );
        cluster.settle();
    }

    propose_quotas(&mut cluster, &[("a/", 10_000)]);
    while usage(&cluster, leader, "a/").is_none() {
        assert!(cluster.run_turns(), "the count did not start");
    }
    assert_eq!(usage(&cluster, leader, "a/"), Some((2048, false)));
    cluster.partitioned.insert(leader);
    cluster.settle();

    // One key sorts before the position of the count, and one after it.
    while cluster.leader().is_none() {
        cluster.tick();
    }
    let next = cluster.leader().unwrap();
    cluster.put(next, b"a/", b"");
    cluster.put(next, b"a/z", b"");
    cluster.partitioned.clear();
    wait_for_usage(&mut cluster, "a/", 7002);

    // The wider prefix overlaps with the one that it replaces.
    propose_quotas(&mut cluster, &[("a", 10_000)]);
    wait_for_usage(&mut cluster, "a", 7002);
    assert_eq!(usage(&cluster, leader, "a/"), None);
}

#[test]
fn writes_in_flight_through_all_members_fill_a_quota_exactly_until_their_lease_expires() {
    let mut cluster = Cluster::new(3, 0, 1 << 20);
    propose_quotas(&mut cluster, &[("a/", 10)]);
    wait_for_usage(&mut cluster, "a/", 0);
    cluster.propose(1, &Body::LeaseGrant(LeaseGrant { id: 9, ttl: 5 }));
    cluster.settle();

    for number in 0..90 {
        cluster.propose(1 + number % 3, &Body::Put(put(&format!("a/{number}"), 9)));
    }
    wait_for_usage(&mut cluster, "a/", 10);
    let results = cluster
        .members
        .values()
        .flat_map(|member| &member.turn.results);
    let exceeded = results.filter_map(|result| result.exceeded_quota.as_ref());
    assert_eq!(exceeded.filter(|quota| quota.prefix == b"a/").count(), 80);

    wait_for_usage(&mut cluster, "a/", 0);
}

#[test]
fn usage_arrives_with_a_snapshot_and_survives_a_restart() {
    let mut cluster = Cluster::new(3, 0, 5);
    let (leader, follower) = (cluster.leader().unwrap(), cluster.follower());
    cluster.partitioned.insert(follower);
    propose_quotas(&mut cluster, &[("key ", 200)]);
    cluster.settle();
    write_until_log_is_truncated(&mut cluster, leader);

    let old_file = Arc::clone(&cluster.members[&follower].space);
    cluster.partitioned.clear();
    wait_for_usage(&mut cluster, "key ", 200);
    let has_installed_snapshot = !Arc::ptr_eq(&old_file, &cluster.members[&follower].space);
    assert!(has_installed_snapshot);

    (1..=3).for_each(|id| cluster.restart(id));
    cluster.wait_until(|cluster| cluster.leader().is_some());
    wait_for_usage(&mut cluster, "key ", 200);

    let request = cluster.propose(follower, &Body::Put(put("key new", 0)));
    cluster.wait_until(|cluster| {
        let mut results = cluster.members[&follower].turn.results.iter();
        results.any(|result| result.request == request && result.exceeded_quota.is_some())
    });
}
