//! Forwarded commands are accepted or rejected exactly once, however often and however late they arrive.

use super::*;
use reeve_raft::Body as RaftBody;

#[test]
fn a_rejection_by_the_leader_is_reported() {
    let mut cluster = Cluster::new(3, 0, 1 << 20);
    let (leader, follower) = (cluster.leader().unwrap(), cluster.follower());
    // During a transfer to an unreachable member, the leader rejects proposals for an election timeout.
    let mut voters = cluster.voters.iter().copied();
    let other = voters.find(|id| ![leader, follower].contains(id)).unwrap();
    cluster.partitioned.insert(other);
    cluster.put(leader, b"a", b"1");
    cluster.node(leader).transfer_leadership(other).unwrap();
    let put = Body::Put(Put {
        key: b"a",
        value: b"2",
        ..Put::default()
    });
    let request = cluster.propose(follower, &put);
    cluster.settle();
    assert_eq!(cluster.refused, [request]);
    assert_eq!(cluster.value(follower, b"a"), Some(b"1".to_vec()));
}

/// More groups of forwarded commands than a leader could track individually.
const MANY: u64 = 5000;

impl Cluster {
    /// A forwarded proposal with one put and the given group number, as `from` would send it to the leader.
    fn group(&mut self, number: u64, from: MemberId, key: &[u8], value: &[u8]) -> RaftBody {
        let put = Body::Put(Put {
            key,
            value,
            ..Put::default()
        });
        let (_, command) = self.command(from, &put);
        RaftBody::Propose {
            id: 9 << 32 | number,
            kind: EntryKind::Command,
            data: vec![command],
        }
    }

    fn deliver_message(&mut self, from: MemberId, to: MemberId, term: u64, body: RaftBody) {
        let message = Message {
            from,
            to,
            term,
            body,
        };
        self.node(to).step(from, message).unwrap();
    }

    /// The groups that a member rejects in its next turn.
    fn refusals(&mut self, id: MemberId) -> Vec<u64> {
        let member = self.members.get_mut(&id).unwrap();
        member.node.turn(self.now_ms, &mut member.turn).unwrap();
        let refused = |message: Message| match message.body {
            RaftBody::ProposeRefused { id } => Some(id & u64::from(u32::MAX)),
            _ => None,
        };
        member.turn.messages.drain(..).filter_map(refused).collect()
    }
}

#[test]
fn a_large_group_is_accepted_after_thousands_of_later_ones() {
    let mut cluster = Cluster::with_segments(3, 0, 1 << 20, 1 << 20);
    let (leader, follower) = (cluster.leader().unwrap(), cluster.follower());
    let term = cluster.node(leader).consensus().term();
    let large = cluster.group(7, follower, b"large", &[7; 100_000]);
    for number in (1..=MANY).filter(|number| *number != 7) {
        let small = cluster.group(number, follower, b"small", b"1");
        cluster.deliver_message(follower, leader, term, small);
    }
    cluster.settle();
    for _ in 0..2 {
        cluster.deliver_message(follower, leader, term, large.clone());
        cluster.settle();
    }
    assert_eq!(cluster.value(leader, b"large"), Some(vec![7; 100_000]));
    let revision = cluster.node(leader).state().revision;
    assert_eq!(
        revision,
        1 + MANY as i64,
        "each group must be applied exactly once"
    );
}

/// The simulator cannot find this planted bug, because its connections duplicate no message.
#[test]
fn a_duplicate_is_applied_only_by_a_leader_that_takes_repeats() {
    let planted = Planted::named("repeat-taken").unwrap();
    for (planted, revision) in [(Planted::default(), 2), (planted, 3)] {
        let mut cluster = Cluster::configured(3, 0, 1 << 20, 64 << 10, |cluster| {
            cluster.planted.extend((1..=3).map(|id| (id, planted)));
        });
        let (leader, follower) = (cluster.leader().unwrap(), cluster.follower());
        let term = cluster.node(leader).consensus().term();
        let group = cluster.group(1, follower, b"a", b"1");
        for _ in 0..2 {
            cluster.deliver_message(follower, leader, term, group.clone());
            cluster.settle();
        }
        assert_eq!(cluster.node(leader).state().revision, revision);
    }
}

#[test]
fn a_duplicate_of_an_accepted_group_is_not_rejected() {
    let mut cluster = Cluster::new(3, 0, 1 << 20);
    let (leader, follower) = (cluster.leader().unwrap(), cluster.follower());
    let term = cluster.node(leader).consensus().term();
    let accepted = cluster.group(1, follower, b"a", b"1");
    let late = cluster.group(2, follower, b"b", b"1");
    cluster.deliver_message(follower, leader, term, accepted.clone());
    cluster.settle();
    assert_eq!(cluster.value(leader, b"a"), Some(b"1".to_vec()));
    // The partitioned leader steps down without changing its term.
    cluster.partitioned.insert(leader);
    cluster.wait_until(|cluster| !cluster.members[&leader].node.consensus().is_leader());
    for term in [term, term] {
        cluster.deliver_message(follower, leader, term, accepted.clone());
        cluster.deliver_message(follower, leader, term, late.clone());
    }
    assert_eq!(cluster.refusals(leader), [2, 2]);
    // The former leader then follows the new one.
    cluster.partitioned.clear();
    cluster.wait_until(|cluster| cluster.leader().is_some_and(|next| next != leader));
    cluster.wait_until(|cluster| cluster.members[&leader].node.consensus().term() > term);
    cluster.deliver_message(follower, leader, term, accepted);
    cluster.deliver_message(follower, leader, term, late);
    assert_eq!(cluster.refusals(leader), [2]);
}

/// With so little memory, nearly every applied entry is read back from the WAL.
#[test]
fn members_with_a_tiny_entry_cache_apply_all_entries() {
    let mut cluster = Cluster::new(3, 0, 1 << 20);
    cluster.apply_bytes = 200;
    cluster.recovered_bytes = 0;
    for round in 0..3_u32 {
        for id in 1..=3 {
            cluster.restart(id);
        }
        cluster.wait_until(|cluster| cluster.leader().is_some());
        let follower = cluster.follower();
        cluster.partitioned.insert(follower);
        let leader = cluster.leader().unwrap();
        for number in 0..100_u32 {
            let key = format!("{round} {number}");
            let put = Body::Put(Put {
                key: key.as_bytes(),
                value: &[7; 300],
                ..Put::default()
            });
            cluster.propose(leader, &put);
        }
        cluster.tick();
        cluster.partitioned.clear();
        cluster.wait_for_agreement(&[1, 2, 3]);
        assert_eq!(
            cluster.value(follower, format!("{round} 99").as_bytes()),
            Some(vec![7; 300])
        );
    }
}
