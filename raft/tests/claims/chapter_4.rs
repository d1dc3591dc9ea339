//! Thesis, chapter 4: membership changes. As in etcd and unlike the thesis, a configuration takes effect when it is applied, not
//! when it is appended.

use reeve_raft::{Body, ChangeKind, ProposeError, Role};

use super::lab::{Lab, append, at, change, vote};

fn run_change(lab: &mut Lab, leader: u64, kind: ChangeKind, member: u64) {
    lab.raft(leader)
        .propose_configuration(&change(kind, member))
        .unwrap();
    lab.drain_output(leader);
    lab.run();
}

/// 4.1: one server is added or removed at a time.
#[test]
fn one_change_at_a_time() {
    let mut lab = Lab::with(&[1, 2, 3], &[], &[4, 5], |_| {});
    lab.elect(1);
    lab.raft(1)
        .propose_configuration(&change(ChangeKind::AddVoter, 4))
        .unwrap();
    let second = change(ChangeKind::AddVoter, 5);
    let pending = Err(ProposeError::ConfigurationPending { index: 2 });
    assert_eq!(
        lab.raft(1).propose_configuration(&second),
        pending,
        "an uncommitted change must block the next"
    );
    lab.drain_output(1);
    lab.deliver_all();
    (1..=3).for_each(|id| drop(lab.flush(id)));
    lab.deliver_all();
    assert_eq!(lab.raft(1).commit_index(), 2);
    assert_eq!(
        lab.raft(1).propose_configuration(&second),
        pending,
        "an unapplied change must block the next"
    );
    lab.apply(1);
    assert!(
        lab.raft(1).propose_configuration(&second).is_ok(),
        "a second change must be accepted once the first is applied"
    );
}

/// The known bug in single-server changes, and its fix (Ongaro, raft-dev, 2015).
#[test]
fn no_change_before_an_entry_of_the_leaders_term_is_committed() {
    let mut lab = Lab::with(&[1, 2, 3], &[], &[4], |config| config.pre_vote = false);
    lab.raft(1).campaign();
    lab.drain_output(1);
    lab.flush(1);
    lab.inject(2, 1, 1, Body::VoteResponse { granted: true });
    assert_eq!(lab.role(1), Role::Leader);
    assert_eq!(
        lab.raft(1)
            .propose_configuration(&change(ChangeKind::AddVoter, 4)),
        Err(ProposeError::TermNotCommitted)
    );
}

/// Unlike in the thesis, the old configuration stays in effect until the new one is applied.
#[test]
fn a_configuration_takes_effect_when_it_is_applied() {
    let mut lab = Lab::with(&[1], &[], &[2], |_| {});
    lab.run();
    lab.raft(1)
        .propose_configuration(&change(ChangeKind::AddVoter, 2))
        .unwrap();
    lab.drain_output(1);
    lab.flush(1);
    assert_eq!(lab.raft(1).commit_index(), 2, "the old majority commits it");
    assert_eq!(lab.raft(1).configuration().voters(), [1]);
    lab.apply(1);
    assert_eq!(lab.raft(1).configuration().voters(), [1, 2]);
    lab.propose(1, "needs both");
    lab.flush(1);
    assert_eq!(lab.raft(1).commit_index(), 2);
    lab.run();
    assert_eq!(lab.raft(1).commit_index(), 3);
}

/// Because a configuration takes effect only when it is applied, a member does not campaign while it has a committed change to
/// apply.
#[test]
fn no_campaign_while_a_committed_change_is_not_applied() {
    let mut lab = Lab::with(&[1, 2, 3], &[], &[4], |_| {});
    lab.elect(1);
    lab.raft(1)
        .propose_configuration(&change(ChangeKind::AddVoter, 4))
        .unwrap();
    lab.drain_output(1);
    lab.deliver_all();
    (1..=3).for_each(|id| drop(lab.flush(id)));
    lab.deliver_all();
    lab.deliver_all();
    assert_eq!(
        (lab.raft(2).commit_index(), lab.raft(2).applied_index()),
        (2, 1)
    );
    lab.cut.insert(1);
    lab.tick(2, 40);
    assert_eq!((lab.role(2), lab.raft(2).leader()), (Role::Follower, None));
    lab.apply(2);
    lab.tick(2, 1);
    assert_eq!(lab.role(2), Role::PreCandidate);
}

/// A second configuration entry in a log proves that the first is committed, even if a crash lost the commit index.
#[test]
fn two_changes_in_a_log_prove_the_first_committed() {
    let mut lab = Lab::with(&[1, 2, 3], &[], &[4, 5], |_| {});
    lab.elect(1);
    run_change(&mut lab, 1, ChangeKind::AddLearner, 4);
    run_change(&mut lab, 1, ChangeKind::AddLearner, 5);
    let host = lab.host(2);
    host.crash(0, 0);
    host.disk.hard_state.commit = 0;
    host.restart(0);
    assert_eq!(host.raft().commit_index(), 2);
}

/// 4.2.1: a new server joins as a non-voting member first, so that commitment does not wait for it.
#[test]
fn a_learner_counts_neither_for_votes_nor_for_commitment() {
    let mut lab = Lab::with(&[1, 2], &[3], &[], |_| {});
    lab.elect(1);
    lab.cut.insert(2);
    lab.propose(1, "a");
    lab.run();
    assert_eq!(
        lab.raft(3).last_point(),
        at(2, 1),
        "the learner must have the entry"
    );
    assert_eq!(lab.raft(1).commit_index(), 1);
    lab.tick(3, 50);
    lab.raft(3).campaign();
    assert_eq!(lab.role(3), Role::Follower);
    lab.cut = [1].into();
    lab.tick(2, 20);
    let recipients: Vec<_> = lab.wire.iter().map(|message| message.to).collect();
    assert!(
        !recipients.contains(&3),
        "a learner must not be asked to vote"
    );
}

/// 4.2.1: a learner catches up with the leader's log and can then be promoted.
#[test]
fn a_learner_catches_up_and_is_promoted() {
    let mut lab = Lab::with(&[1, 2], &[], &[3], |config| config.max_append_bytes = 100);
    lab.elect(1);
    for _ in 0..20 {
        lab.propose(1, "history");
    }
    lab.run();
    run_change(&mut lab, 1, ChangeKind::AddLearner, 3);
    assert_eq!(lab.log(3), lab.log(1));
    run_change(&mut lab, 1, ChangeKind::AddVoter, 3);
    assert_eq!(lab.raft(3).configuration().voters(), [1, 2, 3]);
    lab.cut.insert(2);
    lab.propose(1, "with the new one");
    lab.run();
    assert_eq!(lab.raft(1).commit_index(), lab.raft(1).last_point().index);
}

/// 4.2.2: a leader that is removed steps down once the change is committed; until then it leads
/// without counting itself.
#[test]
fn a_removed_leader_steps_down_once_the_others_know_of_the_commit() {
    let mut lab = Lab::of(&[1, 2, 3]);
    lab.elect(1);
    lab.raft(1)
        .propose_configuration(&change(ChangeKind::Remove, 1))
        .unwrap();
    assert_eq!(
        lab.raft(1).propose(bytes::Bytes::new()),
        Err(ProposeError::Leaving)
    );
    lab.drain_output(1);
    lab.run();
    assert_eq!(
        lab.role(1),
        Role::Leader,
        "must lead until the others report the commit index"
    );
    assert_eq!(lab.raft(1).configuration().voters(), [2, 3]);
    lab.tick(1, 1);
    lab.run();
    assert_eq!(lab.role(1), Role::Follower);
    assert_eq!(
        lab.role(2),
        Role::Leader,
        "the removed leader must transfer leadership to a remaining voter"
    );
}

/// 4.2.2: a member that is not in its own configuration does not campaign, but it votes.
#[test]
fn a_removed_member_votes_and_does_not_campaign() {
    let mut lab = Lab::of(&[1, 2, 3]);
    lab.elect(1);
    run_change(&mut lab, 1, ChangeKind::Remove, 3);
    lab.tick(3, 50);
    assert_eq!(lab.role(3), Role::Follower);
    assert_eq!(
        lab.inject_and_fsync(2, 3, 5, vote(at(9, 4))),
        [Body::VoteResponse { granted: true }]
    );
}

/// 4.1: a member accepts entries from a leader that is not in its configuration, and votes for such a candidate. Otherwise no
/// member could join.
#[test]
fn a_member_accepts_leaders_and_candidates_outside_its_configuration() {
    let mut lab = Lab::with(&[1, 2, 3], &[], &[4], |_| {});
    assert_eq!(
        lab.inject_and_fsync(9, 4, 1, append(at(0, 0), &[1], 1)),
        [Body::AppendResponse { index: 1 }]
    );
    lab.tick(4, 20);
    assert_eq!(
        lab.inject_and_fsync(8, 4, 2, vote(at(1, 1))),
        [Body::VoteResponse { granted: true }]
    );
}

/// 4.2.3: a member that was removed and does not know it cannot depose the leader.
#[test]
fn a_removed_member_cannot_depose_the_leader() {
    for pre_vote in [true, false] {
        let mut lab = Lab::with(&[1, 2, 3], &[], &[], |config| config.pre_vote = pre_vote);
        lab.elect(1);
        lab.cut.insert(3);
        run_change(&mut lab, 1, ChangeKind::Remove, 3);
        lab.cut.clear();
        for _ in 0..5 {
            lab.tick(3, 20);
            lab.run();
            lab.tick(1, 1);
            lab.run();
        }
        assert_eq!(
            (lab.role(1), lab.raft(1).term()),
            (Role::Leader, 1),
            "pre-vote {pre_vote}"
        );
    }
}

/// 4.2.3: votes are withheld while the leader is alive, unless it requested the election itself.
#[test]
fn a_member_that_hears_the_leader_withholds_its_vote() {
    let mut lab = Lab::of(&[1, 2, 3]);
    lab.elect(1);
    assert_eq!(
        lab.inject_and_fsync(3, 2, 7, vote(at(9, 9))),
        [],
        "the request must be ignored"
    );
    assert_eq!(lab.raft(2).term(), 1);
    let transfer_vote = Body::Vote {
        last: at(9, 9),
        transfer: true,
    };
    assert_eq!(
        lab.inject_and_fsync(3, 2, 7, transfer_vote),
        [Body::VoteResponse { granted: true }]
    );
}

/// An invalid change has no effect on any member.
#[test]
fn an_invalid_change_has_no_effect() {
    let mut lab = Lab::of(&[1, 2]);
    lab.elect(1);
    let before = lab.raft(1).configuration().clone();
    for (kind, member) in [
        (ChangeKind::AddVoter, 2),
        (ChangeKind::AddLearner, 1),
        (ChangeKind::Remove, 7),
        (ChangeKind::Update, 7),
    ] {
        run_change(&mut lab, 1, kind, member);
        for id in [1, 2] {
            assert_eq!(*lab.raft(id).configuration(), before, "{kind:?} {member}");
        }
    }
    let zero_id = change(ChangeKind::AddVoter, 0);
    let result = lab.raft(1).propose_configuration(&zero_id);
    assert!(matches!(result, Err(ProposeError::Configuration(_))));
}

/// A snapshot includes the configuration at its index.
#[test]
fn a_snapshot_carries_the_configuration() {
    let mut lab = Lab::with(&[1, 2], &[], &[3], |_| {});
    lab.elect(1);
    run_change(&mut lab, 1, ChangeKind::AddLearner, 3);
    let leader = lab.host(1);
    let checkpoint = leader.snapshot();
    let point = reeve_raft::SnapshotPoint {
        point: checkpoint.machine.applied,
        configuration: checkpoint.configuration,
    };
    // A member with a different initial configuration receives the snapshot.
    let mut other = Lab::with(&[1, 2], &[], &[3], |_| {});
    let message = reeve_raft::Message {
        from: 1,
        to: 3,
        term: 1,
        body: Body::Snapshot { point },
    };
    other
        .host(3)
        .step(message, Some(checkpoint.machine))
        .unwrap();
    other.drain_output(3);
    assert_eq!(other.sent(3, 1), [], "acknowledged before the fsync");
    other.flush(3);
    assert_eq!(other.sent(3, 1), [Body::AppendResponse { index: 2 }]);
    assert!(other.raft(3).configuration().is_learner(3));
    assert_eq!(other.raft(3).applied_index(), 2);
}
