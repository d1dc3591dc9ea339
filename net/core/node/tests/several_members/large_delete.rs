//! What continues, and what waits, while the members apply an entry that deletes many keys.

use super::Cluster;
use bytes::Bytes;
use reeve_engine::command::{
    AuthCommand, Body, DeleteRange, LeaseGrant, LeaseRevoke, Operation, Put, Txn,
};
use reeve_node::LeaseRequest::KeepAlive;
use reeve_node::LeaseResponse::{self, KeptAlive};
use reeve_raft::MemberId;

/// Deleting them takes about 30 turns.
const KEYS: usize = 12_000;
const LAST_KEY: &[u8] = b"k/011999";

/// The lease of those keys, and two leases without keys.
const LARGE: i64 = 1;
const OTHER: i64 = 2;
const THIRD: i64 = 3;
const TTL: i64 = 600;

const DELETE: DeleteRange<'static> = DeleteRange {
    key: b"k/",
    range_end: b"k0",
    prev_kv: false,
};

fn revoke(id: i64) -> Body<'static> {
    Body::LeaseRevoke(LeaseRevoke {
        id,
        expired_in_term: 0,
    })
}

fn put(key: &[u8], lease: i64) -> Operation<'_> {
    Operation::Put(Put {
        key,
        lease,
        ..Put::default()
    })
}

fn txn(success: Vec<Operation<'_>>) -> Txn<'_> {
    Txn {
        success,
        ..Txn::default()
    }
}

/// A cluster with a leader and a follower, which have both committed `commands` and started to apply them.
fn applying(commands: &[Body<'_>]) -> (Cluster, [MemberId; 2]) {
    let mut cluster = Cluster::with_segments(2, 0, 1 << 20, 8 << 20);
    let (leader, follower) = (cluster.leader().unwrap(), cluster.follower());
    for id in [LARGE, OTHER, THIRD] {
        cluster.propose(leader, &Body::LeaseGrant(LeaseGrant { id, ttl: TTL }));
    }
    let keys: Vec<String> = (0..KEYS).map(|number| format!("k/{number:06}")).collect();
    for keys in keys.chunks(1000) {
        let puts = keys.iter().map(|key| put(key.as_bytes(), LARGE));
        cluster.propose(leader, &Body::Txn(txn(puts.collect())));
        cluster.settle();
    }
    for body in commands {
        cluster.propose(leader, body);
    }
    let last = cluster.node(leader).consensus().last_point().index;
    while cluster.node(follower).consensus().commit_index() < last {
        assert!(cluster.run_turns());
    }
    (cluster, [leader, follower])
}

impl Cluster {
    /// Runs enough turns for a request to reach the leader, for its ReadIndex round, and for the response.
    fn run_round_trips(&mut self) {
        for _ in 0..6 {
            self.run_turns();
        }
        for id in [1, 2] {
            let value = self.value(id, LAST_KEY);
            assert!(value.is_some(), "readers must still see the deleted keys");
        }
    }

    fn take_lease_responses(&mut self, id: MemberId) -> Vec<(u64, LeaseResponse)> {
        let turn = &mut self.members.get_mut(&id).unwrap().turn;
        turn.lease_responses.sort_by_key(|(request, _)| *request);
        std::mem::take(&mut turn.lease_responses)
    }
}

#[test]
fn only_renewals_of_the_affected_leases_wait_for_a_large_revocation() {
    const NEW: i64 = 4;
    const UNKNOWN: i64 = 5;
    let grant = Body::LeaseGrant(LeaseGrant { id: NEW, ttl: TTL });
    let (mut cluster, members) = applying(&[revoke(LARGE), revoke(THIRD), grant]);
    for id in members {
        for lease in [LARGE, OTHER, THIRD, NEW, UNKNOWN] {
            let node = cluster.node(id);
            node.submit_lease_request(lease as u64, KeepAlive(lease), None)
                .unwrap();
        }
    }
    cluster.run_round_trips();
    for id in members {
        let expected = [(2, KeptAlive(TTL)), (5, KeptAlive(0))];
        assert_eq!(cluster.take_lease_responses(id), expected);
    }
    cluster.settle();
    for id in members {
        let expected = [(1, KeptAlive(0)), (3, KeptAlive(0)), (4, KeptAlive(TTL))];
        assert_eq!(cluster.take_lease_responses(id), expected);
    }
}

#[test]
fn heartbeats_and_auth_confirmations_continue_during_a_large_delete() {
    let attach = txn(vec![Operation::Txn(txn(vec![put(b"new", OTHER)]))]);
    let (mut cluster, members) = applying(&[Body::DeleteRange(DELETE), Body::Txn(attach)]);
    for id in members {
        // A confirmation needs a round of heartbeats.
        cluster.node(id).confirm_auth_state(1).unwrap();
        cluster.node(id).read(2).unwrap();
    }
    cluster.run_round_trips();
    for id in members {
        assert_eq!(cluster.members[&id].turn.reads, [1]);
        let node = cluster.node(id);
        assert_eq!(node.pending_lease_keys(&[THIRD]), Some(Vec::new()));
        let new = Bytes::from_static(b"new");
        assert_eq!(node.pending_lease_keys(&[OTHER]), Some(vec![new]));
    }
    cluster.settle();
    for id in members {
        assert_eq!(cluster.members[&id].turn.reads, [1, 2]);
        assert_eq!(cluster.value(id, LAST_KEY), None);
        assert_eq!(
            cluster.node(id).pending_lease_keys(&[OTHER]),
            Some(Vec::new())
        );
    }
}

#[test]
fn changes_that_are_applied_but_unpublished_still_delay_their_requests() {
    // The changes before a transaction are published together with it.
    let add_role = Body::Auth(AuthCommand::RoleAdd { role: b"role" });
    let delete = Body::Txn(txn(vec![Operation::DeleteRange(DELETE)]));
    let (mut cluster, [leader, _]) = applying(&[revoke(OTHER), add_role, delete]);
    let node = cluster.node(leader);
    assert!(node.lessor().contains(OTHER));
    node.confirm_auth_state(1).unwrap();
    node.submit_lease_request(1, KeepAlive(OTHER), None)
        .unwrap();
    cluster.run_round_trips();
    assert!(cluster.members[&leader].turn.reads.is_empty());
    assert_eq!(cluster.take_lease_responses(leader), []);
    cluster.settle();
    assert_eq!(cluster.members[&leader].turn.reads, [1]);
    assert_eq!(cluster.take_lease_responses(leader), [(1, KeptAlive(0))]);
}
