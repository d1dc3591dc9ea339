//! A ReadIndex request confirms the leadership if its sender and the leader form a quorum. The thesis always uses a heartbeat round.

use reeve_raft::{Body, ChangeKind, MemberId, Message, ReadContext, Role};

use super::lab::{Lab, change};

/// Starts a read on `member` and returns its request without delivering it.
fn request(lab: &mut Lab, member: MemberId, id: u64) -> Message {
    lab.raft(member).read_index(id).unwrap();
    let mut messages = lab.host(member).drain().messages;
    assert!(matches!(messages[0].body, Body::ReadIndex { .. }));
    messages.remove(0)
}

/// Delivers messages until `member` has a read index. Returns that index, and the number of one-way message delays.
fn complete(lab: &mut Lab, member: MemberId, request: Message) -> Option<(u64, u32)> {
    lab.wire = [request].into();
    for delays in 1..10 {
        for message in std::mem::take(&mut lab.wire) {
            let to = message.to;
            lab.host(to).step(message, None).unwrap();
            if let Some(read) = lab.drain_output(to).reads.first().filter(|_| to == member) {
                return Some((read.index, delays));
            }
        }
    }
    None
}

fn read(lab: &mut Lab, member: MemberId) -> Option<(u64, u32)> {
    let request = request(lab, member, 1);
    complete(lab, member, request)
}

#[test]
fn only_a_voter_that_forms_a_quorum_with_the_leader_reads_in_one_round_trip() {
    let cases: [(&[MemberId], &[MemberId], u32); 6] = [
        (&[1, 2], &[], 2),
        (&[1, 2, 3], &[], 2),
        (&[1, 2, 3], &[4, 5], 2),
        (&[1, 2, 3, 4], &[], 4),
        (&[1, 2, 3, 4, 5], &[], 4),
        (&[1, 3, 4], &[2], 4),
    ];
    for (voters, learners, delays) in cases {
        let mut lab = Lab::with(voters, learners, &[], |_| {});
        lab.elect(1);
        assert_eq!(read(&mut lab, 2), Some((1, delays)), "{voters:?}");
    }
}

#[test]
fn a_pending_membership_change_needs_the_heartbeat_round() {
    for (kind, member) in [(ChangeKind::AddVoter, 4), (ChangeKind::Remove, 1)] {
        let mut lab = Lab::with(&[1, 2, 3], &[], &[4], |_| {});
        lab.elect(1);
        let proposed = lab.raft(1).propose_configuration(&change(kind, member));
        proposed.unwrap();
        lab.drain_output(1);
        assert_eq!(read(&mut lab, 2), Some((1, 4)), "{kind:?}");
    }
}

#[test]
fn a_new_leader_does_not_respond_before_it_has_committed() {
    let mut lab = Lab::with(&[1, 2, 3], &[], &[], |config| config.pre_vote = false);
    lab.raft(1).campaign();
    lab.drain_output(1);
    lab.flush(1);
    lab.inject(2, 1, 1, Body::VoteResponse { granted: true });
    assert_eq!(lab.role(1), Role::Leader);
    let context = ReadContext {
        incarnation: 1,
        number: 1,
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
        []
    );
}

/// Member 2 takes over from member 1, which learns nothing of it, and commits index 3. `isolated` hear nothing either.
fn depose_unnoticed(lab: &mut Lab, isolated: &[MemberId]) {
    lab.raft(1).transfer_leadership(2).unwrap();
    lab.drain_output(1);
    lab.cut.extend([1].iter().chain(isolated));
    lab.run();
    assert_eq!((lab.role(1), lab.role(2)), (Role::Leader, Role::Leader));
    lab.propose(2, "news");
    lab.run();
    assert_eq!(lab.raft(2).commit_index(), 3);
}

#[test]
fn a_deposed_leader_and_a_minority_serve_no_stale_read() {
    let cases: [(&[MemberId], &[MemberId]); 2] = [(&[1, 2, 3, 4, 5], &[]), (&[1, 2, 3], &[5])];
    for (voters, learners) in cases {
        let mut lab = Lab::with(voters, learners, &[], |_| {});
        lab.elect(1);
        depose_unnoticed(&mut lab, &[5]);
        lab.cut = [2, 3, 4].into();
        assert_eq!(read(&mut lab, 5), None, "{voters:?}");
    }
}

/// The old leader responds to a delayed request, whose read began before the new leader's write. Neither that response nor the
/// response to a duplicate completes a later read, even after a restart.
#[test]
fn a_delayed_request_confirms_only_its_own_reads() {
    for restarts in [false, true] {
        let mut lab = Lab::of(&[1, 2, 3]);
        lab.elect(1);
        let delayed = request(&mut lab, 3, 1);
        depose_unnoticed(&mut lab, &[]);
        if restarts {
            lab.host(3).crash(0, 0);
            lab.host(3).restart(0);
            lab.tick(2, 1);
            lab.run();
        }
        let later = request(&mut lab, 3, 2);
        assert_eq!((later.to, later.term), (2, 2));
        lab.cut.clear();
        for _ in 0..2 {
            assert_eq!(complete(&mut lab, 3, delayed.clone()), None);
        }
        assert_eq!(complete(&mut lab, 3, later), Some((3, 2)));
    }
}

#[test]
fn a_request_of_another_term_confirms_nothing() {
    for term in [1, 3] {
        let mut lab = Lab::of(&[1, 2, 3]);
        lab.elect(1);
        depose_unnoticed(&mut lab, &[]);
        let body = request(&mut lab, 3, 1).body;
        assert_eq!(lab.inject_and_fsync(3, 2, term, body), [], "term {term}");
    }
}
