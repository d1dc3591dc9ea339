//! Figure 2: the RequestVote RPC.

use reeve_raft::Body;

use super::lab::{Lab, at, hard, vote};

const YES: Body = Body::VoteResponse { granted: true };
const NO: Body = Body::VoteResponse { granted: false };

#[test]
fn reply_false_if_term_is_older_than_current_term() {
    let mut lab = Lab::of(&[1, 2, 3]);
    lab.restart_with_log(2, &[1], hard(3, None));
    assert_eq!(lab.inject_and_fsync(1, 2, 2, vote(at(9, 2))), [NO]);
    assert_eq!(lab.raft(2).hard_state(), hard(3, None));
}

#[test]
fn grant_if_not_yet_voted_or_voted_for_the_same_candidate() {
    for (voted, candidate, response) in [
        (None, 1, YES),
        (Some(1), 1, YES),
        (Some(1), 3, NO),
        (Some(2), 1, NO),
    ] {
        let mut lab = Lab::of(&[1, 2, 3]);
        lab.restart_with_log(2, &[1], hard(3, voted));
        assert_eq!(
            lab.inject_and_fsync(candidate, 2, 3, vote(at(1, 1))),
            [response],
            "voted {voted:?}"
        );
    }
}

#[test]
fn grant_only_if_the_candidates_log_is_at_least_as_up_to_date() {
    // Section 5.4.1: the later term of the last entry wins, then the longer log.
    for (last, response) in [
        (at(3, 2), YES),
        (at(4, 2), YES),
        (at(2, 2), NO),
        (at(9, 1), NO),
        (at(1, 3), YES),
        (at(0, 0), NO),
    ] {
        let mut lab = Lab::of(&[1, 2, 3]);
        lab.restart_with_log(2, &[1, 1, 2], hard(3, None));
        assert_eq!(
            lab.inject_and_fsync(1, 2, 4, vote(last)),
            [response],
            "candidate's log ends at {last:?}"
        );
    }
}

#[test]
fn the_response_is_sent_after_the_vote_is_durable() {
    let mut lab = Lab::of(&[1, 2, 3]);
    assert_eq!(lab.inject(1, 2, 1, vote(at(0, 0))), []);
    assert_eq!(lab.host(2).disk.hard_state.vote, None);
    lab.flush(2);
    assert_eq!(lab.host(2).disk.hard_state.vote, Some(1));
    assert_eq!(lab.sent(2, 1), [YES]);
}

#[test]
fn a_repeated_request_gets_the_same_response_without_an_fsync() {
    let mut lab = Lab::of(&[1, 2, 3]);
    lab.inject_and_fsync(1, 2, 1, vote(at(0, 0)));
    assert_eq!(lab.inject(1, 2, 1, vote(at(0, 0))), [YES]);
    assert_eq!(lab.inject(3, 2, 1, vote(at(5, 1))), [NO]);
}

#[test]
fn a_rejection_is_sent_after_the_new_term_is_durable() {
    let mut lab = Lab::of(&[1, 2, 3]);
    lab.restart_with_log(2, &[1], hard(1, None));
    assert_eq!(lab.inject(1, 2, 2, vote(at(0, 0))), []);
    lab.flush(2);
    assert_eq!(lab.sent(2, 1), [NO]);
    assert_eq!(lab.host(2).disk.hard_state.term, 2);
}
