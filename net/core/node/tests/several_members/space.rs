//! Members use about the same space, whether they applied the writes or received a snapshot.

use super::{Cluster, write_until_log_is_truncated};
use reeve_engine::command::{Body, LEASE_CHECKPOINT_FORMAT, Operation, Put, Txn};
use reeve_raft::MemberId;
use std::path::Path;

const KEYS: u64 = 6000;

/// Three voters that never migrate to the large-store layout, which has prefix compression in every format.
fn small_store_cluster(spares: u64, keep_entries: u64) -> Cluster {
    let mut cluster = Cluster::new(3, spares, keep_entries);
    cluster.large_store_keys = u64::MAX;
    (1..=3 + spares).for_each(|id| cluster.restart(id));
    cluster.wait_until(|cluster| cluster.leader().is_some());
    cluster
}

impl Cluster {
    fn agree_on(&mut self, format: u64) {
        (1..=3).for_each(|id| self.publish(id, format));
        self.wait_until(|cluster| {
            (1..=3).all(|id| cluster.members[&id].node.agreed_format() == format)
        });
    }

    /// Puts keys with a common prefix of 60 bytes, in a scattered order.
    fn put_keys(&mut self, leader: MemberId) {
        let keys: Vec<String> = (0..KEYS)
            .map(|number| format!("{:064}", number * 2003 % KEYS))
            .collect();
        for keys in keys.chunks(100) {
            let puts = keys.iter().map(|key| {
                Operation::Put(Put {
                    key: key.as_bytes(),
                    ..Put::default()
                })
            });
            let txn = Txn {
                success: puts.collect(),
                ..Txn::default()
            };
            self.propose(leader, &Body::Txn(txn));
            self.settle();
        }
    }

    fn used_bytes(&self, id: MemberId) -> u64 {
        self.members[&id].node.status().used_bytes
    }

    /// The feature bits of both meta pages.
    fn features(&self, id: MemberId) -> u8 {
        let file = self.devices[&id].read_file(Path::new("/pages")).unwrap();
        file[48] | file[8192 + 48]
    }
}

#[test]
fn a_snapshot_gets_the_layout_that_the_cluster_allows() {
    const KEY_PREFIXES_AND_DENSE: u8 = 2 | 8;
    for (format, features) in [
        (4, 0),
        (5, 2),
        (LEASE_CHECKPOINT_FORMAT, KEY_PREFIXES_AND_DENSE),
    ] {
        let mut cluster = small_store_cluster(1, 0);
        let leader = cluster.leader().unwrap();
        cluster.agree_on(format);
        cluster.put_keys(leader);
        write_until_log_is_truncated(&mut cluster, leader);
        // The new member knows nothing about the cluster before the snapshot arrives.
        cluster.change(reeve_raft::ChangeKind::AddLearner, 4);
        cluster.wait_for_agreement(&[leader, 4]);
        let (written, received) = (cluster.used_bytes(leader), cluster.used_bytes(4));
        assert!(
            received <= written,
            "format {format}: {received} > {written}"
        );
        if format >= 5 {
            assert!(
                written <= received * 23 / 20,
                "{written} against {received}"
            );
        }
        for id in [leader, 4] {
            assert_eq!(cluster.features(id) & KEY_PREFIXES_AND_DENSE, features);
        }
    }
}

#[test]
fn defragmentation_converts_the_keys_of_an_earlier_format() {
    let mut cluster = small_store_cluster(0, 1 << 20);
    let leader = cluster.leader().unwrap();
    cluster.put_keys(leader);
    cluster.agree_on(LEASE_CHECKPOINT_FORMAT);
    let before = cluster.used_bytes(leader);
    cluster.node(leader).defragment();
    cluster.wait_until(|cluster| !cluster.members[&leader].node.is_defragmenting());
    let after = cluster.used_bytes(leader);
    assert!(after < before - KEYS * 50, "{before} bytes, then {after}");
    cluster.restart(leader);
    cluster.wait_for_agreement(&[1, 2, 3]);
}
