//! Thesis, chapter 6: client interaction.

use bytes::Bytes;
use reeve_raft::{Body, EntryKind, ProposeError, ReadContext, ReadError, Report, Role};

use super::lab::{Lab, heartbeat};

/// 6.2: requests are routed to the leader.
#[test]
fn a_follower_names_the_leader_and_forwards() {
    let mut lab = Lab::of(&[1, 2, 3]);
    lab.elect(1);
    assert_eq!(
        lab.raft(2).propose(Bytes::new()),
        Err(ProposeError::NotLeader { leader: Some(1) })
    );
    let data = vec![Bytes::from_static(b"a"), Bytes::from_static(b"b")];
    lab.raft(2).forward(7, EntryKind::Command, data).unwrap();
    lab.drain_output(2);
    lab.run();
    assert_eq!(lab.raft(2).applied_index(), 3);
}

/// 6.2: the follower learns if the leader rejected a forwarded proposal.
#[test]
fn the_rejection_of_a_forwarded_proposal_reaches_the_follower() {
    let mut lab = Lab::of(&[1, 2, 3]);
    lab.elect(1);
    let body = Body::Propose {
        id: 5,
        kind: EntryKind::Command,
        data: vec![Bytes::new()],
    };
    assert_eq!(lab.inject(3, 2, 1, body), [Body::ProposeRefused { id: 5 }]);
    let wrong = Body::Propose {
        id: 6,
        kind: EntryKind::Configuration,
        data: vec![Bytes::new()],
    };
    assert_eq!(lab.inject(3, 1, 1, wrong), [Body::ProposeRefused { id: 6 }]);
    lab.host(3)
        .step(
            reeve_raft::Message {
                from: 1,
                to: 3,
                term: 1,
                body: Body::ProposeRefused { id: 6 },
            },
            None,
        )
        .unwrap();
    assert_eq!(lab.drain_output(3).refused, [6]);
}

/// 6.2: a leader steps down if a majority does not respond within an election timeout.
#[test]
fn a_leader_without_a_majority_steps_down() {
    let mut lab = Lab::of(&[1, 2, 3]);
    lab.elect(1);
    lab.cut.insert(3);
    for _ in 0..30 {
        lab.tick(1, 1);
        lab.run();
    }
    assert_eq!(
        lab.role(1),
        Role::Leader,
        "one follower must be enough for a quorum"
    );
    lab.cut.insert(2);
    lab.tick(1, 20);
    assert_eq!((lab.role(1), lab.raft(1).leader()), (Role::Follower, None));
}

/// 6.4, step 1: a new leader first commits an entry of its term.
#[test]
fn a_new_leader_does_not_read_before_it_has_committed() {
    let mut lab = Lab::with(&[1, 2, 3], &[], &[], |config| config.pre_vote = false);
    lab.raft(1).campaign();
    lab.drain_output(1);
    lab.flush(1);
    lab.inject(2, 1, 1, Body::VoteResponse { granted: true });
    lab.raft(1).read_index(1).unwrap();
    lab.drain_output(1);
    lab.inject(
        2,
        1,
        1,
        Body::HeartbeatResponse {
            round: 0,
            commit: 0,
            matched: 0,
            report: Report::NotRequested,
        },
    );
    assert!(!lab.sent(1, 2).contains(&heartbeat(1)));
    lab.flush(1);
    lab.inject(2, 1, 1, Body::AppendResponse { index: 1 });
    assert!(
        lab.sent(1, 2).contains(&heartbeat(1)),
        "the heartbeat round must start after the first commit"
    );
}

/// 6.4, steps 2 and 3: the commit index at the time of the request becomes the read index once a majority has responded.
#[test]
fn a_read_waits_for_a_round_of_heartbeats_with_a_majority() {
    let mut lab = Lab::of(&[1, 2, 3, 4, 5]);
    lab.elect(1);
    lab.raft(1).read_index(9).unwrap();
    assert!(lab.drain_output(1).reads.is_empty());
    for (peer, done) in [(2, false), (2, false), (3, true)] {
        let answer = Body::HeartbeatResponse {
            round: 1,
            commit: 1,
            matched: 1,
            report: Report::NotRequested,
        };
        let message = reeve_raft::Message {
            from: peer,
            to: 1,
            term: 1,
            body: answer,
        };
        lab.host(1).step(message, None).unwrap();
        let reads = lab.drain_output(1).reads;
        assert_eq!(reads.len(), usize::from(done));
        if done {
            assert_eq!((reads[0].id, reads[0].index), (9, 1));
        }
    }
}

/// 6.4: one round serves all reads that wait, and a read joins only a round sent after it arrived.
#[test]
fn reads_share_a_round_but_never_join_one_that_was_already_sent() {
    let mut lab = Lab::of(&[1, 2, 3]);
    lab.elect(1);
    lab.raft(1).read_index(1).unwrap();
    lab.raft(1).read_index(2).unwrap();
    lab.drain_output(1);
    assert_eq!(lab.sent(1, 2), [heartbeat(1)]);
    lab.raft(1).read_index(3).unwrap();
    lab.drain_output(1);
    assert_eq!(lab.sent(1, 2), [heartbeat(2)]);
    let first = Body::HeartbeatResponse {
        round: 1,
        commit: 1,
        matched: 1,
        report: Report::NotRequested,
    };
    lab.host(1)
        .step(
            reeve_raft::Message {
                from: 2,
                to: 1,
                term: 1,
                body: first,
            },
            None,
        )
        .unwrap();
    let ids: Vec<_> = lab
        .drain_output(1)
        .reads
        .iter()
        .map(|read| read.id)
        .collect();
    assert_eq!(ids, [1, 2], "read 3 must wait for the second round");
}

/// 6.4: responses from learners do not confirm leadership.
#[test]
fn a_round_counts_voters_only() {
    let mut lab = Lab::with(&[1, 2, 3], &[4, 5], &[], |_| {});
    lab.elect(1);
    lab.raft(1).read_index(1).unwrap();
    lab.drain_output(1);
    for learner in [4, 5] {
        let answer = Body::HeartbeatResponse {
            round: 1,
            commit: 1,
            matched: 1,
            report: Report::NotRequested,
        };
        lab.host(1)
            .step(
                reeve_raft::Message {
                    from: learner,
                    to: 1,
                    term: 1,
                    body: answer,
                },
                None,
            )
            .unwrap();
        assert!(lab.drain_output(1).reads.is_empty());
    }
}

/// 6.4: a leader cut off from the majority serves no reads.
#[test]
fn a_deposed_leader_serves_no_stale_read() {
    let mut lab = Lab::of(&[1, 2, 3]);
    lab.elect(1);
    lab.cut.insert(1);
    lab.tick(2, 10);
    lab.tick(3, 20);
    lab.run();
    let new = if lab.role(2) == Role::Leader { 2 } else { 3 };
    assert_eq!(lab.role(new), Role::Leader);
    lab.propose(new, "news");
    lab.run();
    assert_eq!(
        lab.role(1),
        Role::Leader,
        "the old leader must not know yet that it is deposed"
    );
    lab.raft(1).read_index(1).unwrap();
    assert!(lab.drain_output(1).reads.is_empty());
    // The partition heals. The new leader answers the read, with an index that includes what was committed meanwhile.
    lab.cut.clear();
    lab.tick(new, 1);
    let mut read = Vec::new();
    for _ in 0..50 {
        let Some(message) = lab.wire.pop_front() else {
            break;
        };
        let to = message.to;
        lab.host(to).step(message, None).unwrap();
        for id in [to, 1] {
            read.extend(lab.drain_output(id).reads);
            lab.flush(id);
            lab.apply(id);
        }
    }
    assert_eq!(read.len(), 1);
    assert_eq!(read[0].index, 3);
}

/// 6.4: a follower asks the leader for the index and then serves the read itself.
#[test]
fn a_follower_reads_through_the_leader() {
    let mut lab = Lab::of(&[1, 2, 3]);
    lab.elect(1);
    lab.raft(2).read_index(4).unwrap();
    lab.drain_output(2);
    let context = ReadContext {
        incarnation: 1,
        number: 1,
    };
    assert_eq!(
        lab.sent(2, 1),
        [Body::ReadIndex {
            context,
            accepts_provisional: false
        }]
    );
    let answer = Body::ReadIndexResponse {
        context,
        index: 1,
        is_provisional: false,
    };
    assert_eq!(
        lab.inject(
            2,
            1,
            1,
            Body::ReadIndex {
                context,
                accepts_provisional: false
            }
        ),
        std::slice::from_ref(&answer)
    );
    lab.host(2)
        .step(
            reeve_raft::Message {
                from: 1,
                to: 2,
                term: 1,
                body: answer,
            },
            None,
        )
        .unwrap();
    let reads = lab.drain_output(2).reads;
    assert_eq!((reads[0].id, reads[0].index), (4, 1));
}

/// etcd's issue 20418: a response to an earlier request must not complete its retry.
#[test]
fn a_late_response_does_not_complete_a_later_read() {
    let mut lab = Lab::of(&[1, 2, 3]);
    lab.elect(1);
    lab.raft(2).read_index(4).unwrap();
    lab.drain_output(2);
    let [Body::ReadIndex { context: first, .. }] = lab.sent(2, 1)[..] else {
        panic!()
    };
    // Without a response, the reads are forwarded again under a new number.
    for _ in 0..10 {
        lab.inject(1, 2, 1, heartbeat(0));
        lab.tick(2, 1);
    }
    let again: Vec<_> = lab
        .sent(2, 1)
        .into_iter()
        .filter(|body| matches!(body, Body::ReadIndex { .. }))
        .collect();
    let [
        ..,
        Body::ReadIndex {
            context: second, ..
        },
    ] = again[..]
    else {
        panic!("{again:?}")
    };
    assert_ne!(first, second);
    lab.inject(
        1,
        2,
        1,
        Body::ReadIndexResponse {
            context: first,
            index: 1,
            is_provisional: false,
        },
    );
    assert!(lab.drain_output(2).reads.is_empty());
    // A response to a request from before the restart does not count either.
    lab.host(2).crash(0, 0);
    lab.host(2).restart(0);
    lab.inject(1, 2, 1, heartbeat(0));
    lab.raft(2).read_index(5).unwrap();
    lab.drain_output(2);
    lab.inject(
        1,
        2,
        1,
        Body::ReadIndexResponse {
            context: second,
            index: 1,
            is_provisional: false,
        },
    );
    assert!(lab.drain_output(2).reads.is_empty());
}

/// A single voter's state machine contains every acknowledged write.
#[test]
fn a_single_voter_reads_without_a_heartbeat_round() {
    let mut lab = Lab::of(&[1]);
    assert!(!lab.raft(1).local_reads_valid());
    lab.flush(1);
    lab.flush(1);
    assert!(
        !lab.raft(1).local_reads_valid(),
        "local reads must wait until the leader's first entry is applied"
    );
    lab.apply(1);
    assert!(lab.raft(1).local_reads_valid());
    lab.raft(1).read_index(3).unwrap();
    assert_eq!(lab.drain_output(1).reads.len(), 1);
}

#[test]
fn waiting_reads_are_bounded() {
    let mut lab = Lab::with(&[1, 2, 3], &[], &[], |config| config.max_waiting_reads = 2);
    lab.raft(1).read_index(1).unwrap();
    lab.raft(1).read_index(2).unwrap();
    assert_eq!(
        lab.raft(1).read_index(3),
        Err(ReadError::TooMany { limit: 2 })
    );
}
