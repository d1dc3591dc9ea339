//! Lease requests on leaders and followers.

use super::Cluster;
use reeve_engine::command::{Body, LeaseGrant, Put};
use reeve_node::{LeaseRequest, LeaseResponse};
use reeve_raft::MemberId;

impl Cluster {
    fn lease_answers(&mut self, id: MemberId) -> Vec<(u64, LeaseResponse)> {
        self.settle();
        std::mem::take(
            self.members
                .get_mut(&id)
                .unwrap()
                .turn
                .lease_responses_mut(),
        )
    }

    fn submit_lease_request(
        &mut self,
        id: MemberId,
        request: LeaseRequest,
    ) -> Vec<(u64, LeaseResponse)> {
        self.node(id).submit_lease_request(1, request).unwrap();
        self.lease_answers(id)
    }
}

#[test]
fn a_lease_can_be_renewed_through_any_member() {
    let mut cluster = Cluster::new(3, 0, 1 << 20);
    let leader = cluster.leader().unwrap();
    cluster.propose(leader, &Body::LeaseGrant(LeaseGrant { id: 9, ttl: 5 }));
    cluster.settle();
    let alive = [(1, LeaseResponse::KeptAlive(5))];
    for _ in 0..4 {
        for id in 1..=3 {
            (0..10).for_each(|_| cluster.tick());
            assert_eq!(
                cluster.submit_lease_request(id, LeaseRequest::KeepAlive(9)),
                alive
            );
        }
    }
    (0..20).for_each(|_| cluster.tick());
    for id in 1..=3 {
        let times = LeaseResponse::TimeToLive(Some((5, 3)));
        assert_eq!(
            cluster.submit_lease_request(id, LeaseRequest::TimeToLive(9)),
            [(1, times)]
        );
        let unknown = [(1, LeaseResponse::KeptAlive(0))];
        assert_eq!(
            cluster.submit_lease_request(id, LeaseRequest::KeepAlive(8)),
            unknown
        );
        let unknown = [(1, LeaseResponse::TimeToLive(None))];
        assert_eq!(
            cluster.submit_lease_request(id, LeaseRequest::TimeToLive(8)),
            unknown
        );
    }
}

#[test]
fn a_pending_request_is_answered_by_the_next_leader() {
    let mut cluster = Cluster::new(3, 0, 1 << 20);
    let (leader, follower) = (cluster.leader().unwrap(), cluster.follower());
    cluster.propose(leader, &Body::LeaseGrant(LeaseGrant { id: 9, ttl: 50 }));
    cluster.settle();
    cluster.partitioned.insert(leader);
    // The old leader does not know yet that it was deposed, and must not report the lease as alive.
    for id in [leader, follower] {
        assert_eq!(
            cluster.submit_lease_request(id, LeaseRequest::KeepAlive(9)),
            []
        );
    }
    let alive = |cluster: &Cluster, id: MemberId| {
        cluster.members[&id].turn.lease_responses() == [(1, LeaseResponse::KeptAlive(50))]
    };
    cluster.wait_until(|cluster| alive(cluster, follower));
    assert!(cluster.lease_answers(leader).is_empty());
    cluster.partitioned.clear();
    cluster.wait_until(|cluster| alive(cluster, leader));
}

#[test]
fn a_keepalive_for_an_expired_lease_waits_for_the_revoke() {
    let mut cluster = Cluster::new(3, 0, 1 << 20);
    let leader = cluster.leader().unwrap();
    cluster.propose(leader, &Body::LeaseGrant(LeaseGrant { id: 9, ttl: 5 }));
    cluster.settle();
    // The lease expires between two of the leader's expiry checks.
    cluster.now_ms += 5_000;
    let follower = cluster.follower();
    for id in [leader, follower] {
        cluster
            .node(id)
            .submit_lease_request(1, LeaseRequest::KeepAlive(9))
            .unwrap();
    }
    for id in [leader, follower] {
        cluster.wait_until(|cluster| {
            cluster.members[&id].turn.lease_responses() == [(1, LeaseResponse::KeptAlive(0))]
        });
        assert!(!cluster.members[&leader].node.lessor().contains(9));
    }
}

#[test]
fn leases_that_expire_together_are_revoked_at_once_and_published_in_batches() {
    const LEASES: i64 = 10_000;
    let mut cluster = Cluster::with_segments(3, 0, 1 << 20, 8 << 20);
    let leader = cluster.leader().unwrap();
    for id in 1..=LEASES {
        let key = id.to_be_bytes();
        cluster.propose(leader, &Body::LeaseGrant(LeaseGrant { id, ttl: 5 }));
        let put = Put {
            key: &key,
            lease: id,
            ..Put::default()
        };
        cluster.propose(leader, &Body::Put(put));
        if id % 100 == 0 {
            cluster.settle();
        }
    }
    assert_eq!(cluster.node(leader).lessor().len(), LEASES as usize);
    let deadline_ms = cluster.now_ms + 5_000;
    let roots_before = cluster.members[&leader].turn.published.len();
    cluster.wait_until(|cluster| {
        let mut members = cluster.members.values();
        members.all(|member| member.node.lessor().is_empty())
    });
    assert!(
        cluster.now_ms <= deadline_ms + 1_000,
        "deadline missed: now {} ms",
        cluster.now_ms
    );
    let roots = cluster.members[&leader].turn.published.len() - roots_before;
    assert!(roots < 500, "{roots} roots were published");
    assert_eq!(cluster.value(leader, &LEASES.to_be_bytes()), None);
}
