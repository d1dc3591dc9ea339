//! Lease requests on leaders and followers.

use super::Cluster;
use reeve_engine::command::{AuthCommand, Body, LeaseGrant, LeaseRevoke, Put};
use reeve_node::{AuthStamp, LeaseRequest, LeaseResponse};
use reeve_raft::MemberId;

impl Cluster {
    pub(super) fn lease_answers(&mut self, id: MemberId) -> Vec<(u64, LeaseResponse)> {
        self.settle();
        std::mem::take(&mut self.members.get_mut(&id).unwrap().turn.lease_responses)
    }

    pub(super) fn submit_lease_request(
        &mut self,
        id: MemberId,
        request: LeaseRequest,
    ) -> Vec<(u64, LeaseResponse)> {
        self.node(id)
            .submit_lease_request(1, request, None)
            .unwrap();
        self.lease_answers(id)
    }

    fn stamp(&mut self, id: MemberId) -> AuthStamp {
        AuthStamp(self.node(id).status().applied)
    }

    /// Grants a new lease and renews it, both with `stamp`. Returns whether they were served; if not, both were refused.
    fn serves_stamp(&mut self, id: MemberId, stamp: AuthStamp) -> bool {
        let lease = self.sequence.cast_signed() + 1;
        let (request, grant) =
            self.command(id, &Body::LeaseGrant(LeaseGrant { id: lease, ttl: 5 }));
        let is_proposed = self.node(id).propose_stamped(grant, stamp);
        self.settle();
        let is_served = self.node(id).lessor().contains(lease);
        assert_eq!(is_served, is_proposed && !self.refused.contains(&request));

        let renewal = LeaseRequest::KeepAlive(lease);
        self.node(id)
            .submit_lease_request(1, renewal, Some(stamp))
            .unwrap();
        let responses = self.lease_answers(id);
        let outcome = (responses, self.node(id).take_refused_lease_requests());
        if is_served {
            assert_eq!(outcome, (vec![(1, LeaseResponse::KeptAlive(5))], vec![]));
        } else {
            assert_eq!(outcome, (vec![], vec![1]));
        }
        is_served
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
fn a_stamp_is_valid_until_the_next_auth_change_or_term() {
    for voters in [3, 5] {
        let mut cluster = Cluster::new(voters, 0, 1 << 20);
        let (leader, follower) = (cluster.leader().unwrap(), cluster.follower());
        for id in [leader, follower] {
            let stamp = cluster.stamp(id);
            cluster.put(leader, b"key", b"value");
            assert!(cluster.serves_stamp(id, stamp));

            let stamp = cluster.stamp(id);
            let role = id.to_le_bytes();
            cluster.propose(leader, &Body::Auth(AuthCommand::RoleAdd { role: &role }));
            cluster.settle();
            assert!(!cluster.serves_stamp(id, stamp));
        }

        // The new leader does not know what the entries of earlier terms have changed.
        let old_stamp = cluster.stamp(leader);
        cluster.node(leader).transfer_leadership(follower).unwrap();
        cluster.wait_until(|cluster| cluster.leader() == Some(follower));
        for id in [leader, follower] {
            assert!(!cluster.serves_stamp(id, old_stamp));
            let stamp = cluster.stamp(id);
            assert!(cluster.serves_stamp(id, stamp));
        }
    }
}

#[test]
fn an_auth_change_invalidates_stamps_before_the_leader_has_committed_it() {
    let mut cluster = Cluster::new(3, 0, 1 << 20);
    let leader = cluster.leader().unwrap();
    cluster.partitioned.insert(leader);
    let stamp = cluster.stamp(leader);
    cluster.propose(leader, &Body::Auth(AuthCommand::RoleAdd { role: b"role" }));
    cluster.settle();
    assert!(!cluster.serves_stamp(leader, stamp));
}

#[test]
fn a_forwarded_renewal_confirms_the_leader_only_if_the_two_members_are_a_quorum() {
    for (voters, is_quorum) in [(3, true), (5, false)] {
        let mut cluster = Cluster::new(voters, 0, 1 << 20);
        let (leader, follower) = (cluster.leader().unwrap(), cluster.follower());
        cluster.propose(leader, &Body::LeaseGrant(LeaseGrant { id: 9, ttl: 5 }));
        cluster.settle();
        cluster.loses_heartbeats = Some(leader);
        let responses = cluster.submit_lease_request(follower, LeaseRequest::KeepAlive(9));
        assert_eq!(responses.len(), usize::from(is_quorum));
    }
}

#[test]
fn a_follower_whose_renewals_do_not_reach_the_leader_is_left_behind() {
    let mut cluster = Cluster::new(3, 0, 1 << 20);
    let follower = cluster.follower();
    cluster.loses_messages = Some(follower);
    let responses = cluster.submit_lease_request(follower, LeaseRequest::KeepAlive(9));
    assert_eq!(responses, []);
    cluster.wait_until(|cluster| cluster.members[&follower].node.is_left_behind());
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
        cluster.members[&id].turn.lease_responses == [(1, LeaseResponse::KeptAlive(50))]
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
            .submit_lease_request(1, LeaseRequest::KeepAlive(9), None)
            .unwrap();
    }
    for id in [leader, follower] {
        cluster.wait_until(|cluster| {
            cluster.members[&id].turn.lease_responses == [(1, LeaseResponse::KeptAlive(0))]
        });
        assert!(!cluster.members[&leader].node.lessor().contains(9));
    }
}

/// Proposes a revocation of lease 9 and a new grant, without running a turn.
fn replace_lease(cluster: &mut Cluster, leader: MemberId, ttl: i64) {
    let (id, expired_in_term) = (9, 0);
    let revoke = LeaseRevoke {
        id,
        expired_in_term,
    };
    cluster.propose(leader, &Body::LeaseRevoke(revoke));
    cluster.propose(leader, &Body::LeaseGrant(LeaseGrant { id, ttl }));
}

#[test]
fn a_renewal_reports_the_ttl_of_a_new_lease_that_the_leader_has_yet_to_apply() {
    let mut cluster = Cluster::new(3, 0, 1 << 20);
    let (leader, follower) = (cluster.leader().unwrap(), cluster.follower());
    cluster.propose(leader, &Body::LeaseGrant(LeaseGrant { id: 9, ttl: 60 }));
    // Follower commit starts with a heartbeat.
    cluster.idle_for(300);

    // Only the follower learns that the entries are committed.
    cluster.partitioned.insert(6 - leader - follower);
    cluster.loses_messages = Some(follower);
    replace_lease(&mut cluster, leader, 3);
    cluster.settle();
    let ttls = [leader, follower].map(|id| cluster.node(id).lessor().granted_ttl(9));
    assert_eq!(ttls, [Some(60), Some(3)]);

    let renewal = LeaseRequest::KeepAlive(9);
    cluster
        .node(leader)
        .submit_lease_request(1, renewal, None)
        .unwrap();
    cluster.loses_messages = None;
    cluster.idle_for(1000);
    let responses = cluster.lease_answers(leader);
    assert_eq!(responses, [(1, LeaseResponse::KeptAlive(3))]);
}

#[test]
fn the_expiry_of_a_lease_does_not_end_a_new_one_with_its_id() {
    let mut cluster = Cluster::new(3, 0, 1 << 20);
    let leader = cluster.leader().unwrap();
    cluster.propose(leader, &Body::LeaseGrant(LeaseGrant { id: 9, ttl: 5 }));
    cluster.settle();
    cluster.now_ms += 5_000;
    replace_lease(&mut cluster, leader, 60);
    cluster.settle();
    cluster.idle_for(10_000);
    assert_eq!(cluster.node(leader).lessor().granted_ttl(9), Some(60));
}

#[test]
fn a_follower_that_returns_renews_a_lease_only_if_the_client_still_waits() {
    for is_awaited in [false, true] {
        let mut cluster = Cluster::new(3, 0, 1 << 20);
        let (leader, follower) = (cluster.leader().unwrap(), cluster.follower());
        cluster.propose(leader, &Body::LeaseGrant(LeaseGrant { id: 9, ttl: 20 }));
        cluster.settle();

        // The first copy stays in the follower's socket, and arrives when the link works again.
        cluster.partitioned.insert(follower);
        let member = cluster.members.get_mut(&follower).unwrap();
        let renewal = LeaseRequest::KeepAlive(9);
        member.node.submit_lease_request(1, renewal, None).unwrap();
        member.node.turn(cluster.now_ms, &mut member.turn).unwrap();
        let in_socket = std::mem::take(&mut member.turn.node_messages);
        assert!(!in_socket.is_empty());
        member.node.retain_lease_requests(|_| is_awaited);

        cluster.idle_for(8_000);
        cluster.partitioned.clear();
        for message in &in_socket {
            cluster.deliver_node_message(follower, message);
        }
        cluster.idle_for(13_000);
        assert_eq!(cluster.node(leader).lessor().contains(9), is_awaited);
        assert_eq!(
            cluster.lease_answers(follower).len(),
            usize::from(is_awaited)
        );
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
