//! Figure 2: the AppendEntries RPC.

use reeve_raft::{Body, Report, StepError};

use super::lab::{Lab, append, at, hard, heartbeat};

/// A cluster whose member 2 is in term 3 and has a durable log with entries of the given terms.
fn follower(terms: &[u64]) -> Lab {
    let mut lab = Lab::of(&[1, 2, 3]);
    lab.restart_with_log(2, terms, hard(3, None));
    lab
}

#[test]
fn reply_false_if_term_is_older_than_current_term() {
    let mut lab = follower(&[1, 1]);
    let responses = lab.inject_and_fsync(1, 2, 2, append(at(2, 1), &[2], 2));
    assert_eq!(
        responses,
        [Body::NewerTerm],
        "the response must carry the newer term"
    );
    assert_eq!(lab.log(2), [1, 1]);
    assert_eq!(lab.raft(2).commit_index(), 0);
}

#[test]
fn reply_false_if_the_log_has_no_entry_at_previous_with_its_term() {
    // In the first case the log is too short; in the second it has a different term at that index.
    for (log, previous, hint) in [
        (vec![1, 1], at(3, 1), at(2, 1)),
        (vec![1, 1, 2], at(3, 3), at(3, 2)),
    ] {
        let mut lab = follower(&log);
        let responses = lab.inject_and_fsync(1, 2, 3, append(previous, &[3], 0));
        assert_eq!(responses, [Body::AppendRejected { previous: 3, hint }]);
        assert_eq!(lab.log(2), log);
    }
}

#[test]
fn delete_a_conflicting_entry_and_all_that_follow_it() {
    let mut lab = follower(&[1, 1, 2, 2, 2]);
    let responses = lab.inject_and_fsync(1, 2, 3, append(at(2, 1), &[3], 0));
    assert_eq!(responses, [Body::AppendResponse { index: 3 }]);
    assert_eq!(lab.log(2), [1, 1, 3]);
    assert_eq!(
        lab.host(2).disk.last_index(),
        3,
        "the disk must be truncated too"
    );
}

#[test]
fn append_any_new_entries_not_already_in_the_log() {
    let mut lab = follower(&[1, 1]);
    assert_eq!(
        lab.inject_and_fsync(1, 2, 3, append(at(1, 1), &[1, 2, 3], 0)),
        [Body::AppendResponse { index: 4 }]
    );
    assert_eq!(lab.log(2), [1, 1, 2, 3]);
}

#[test]
fn a_delayed_append_of_existing_entries_does_not_truncate_the_log() {
    let mut lab = follower(&[1, 1, 2, 3]);
    // An older message from the same leader arrives after a newer one.
    let responses = lab.inject_and_fsync(1, 2, 3, append(at(1, 1), &[1], 0));
    assert_eq!(responses, [Body::AppendResponse { index: 2 }]);
    assert_eq!(lab.log(2), [1, 1, 2, 3]);
}

#[test]
fn commit_index_becomes_the_minimum_of_leader_commit_and_last_new_entry() {
    for (commit, expected) in [(1, 1), (3, 3), (9, 3)] {
        let mut lab = follower(&[1, 1, 2, 2]);
        // This message does not establish that the fourth entry matches.
        lab.inject_and_fsync(1, 2, 3, append(at(2, 1), &[2], commit));
        assert_eq!(lab.raft(2).commit_index(), expected);
    }
}

#[test]
fn the_response_is_sent_after_the_entries_are_durable() {
    let mut lab = follower(&[1]);
    assert_eq!(lab.inject(1, 2, 3, append(at(1, 1), &[3], 0)), []);
    assert_eq!(lab.host(2).disk.last_index(), 1);
    lab.flush(2);
    assert_eq!(lab.host(2).disk.last_index(), 2);
    assert_eq!(lab.sent(2, 1), [Body::AppendResponse { index: 2 }]);
}

#[test]
fn a_heartbeat_response_does_not_wait_for_an_fsync() {
    let mut lab = follower(&[1]);
    lab.inject(1, 2, 3, append(at(1, 1), &[3], 1));
    let responses = lab.inject(1, 2, 3, heartbeat(5));
    assert_eq!(
        responses,
        [Body::HeartbeatResponse {
            round: 5,
            commit: 1,
            matched: 2,
            report: Report::NotRequested
        }]
    );
}

#[test]
fn committed_entries_are_never_deleted() {
    let mut lab = follower(&[1, 1, 2]);
    lab.inject_and_fsync(1, 2, 3, append(at(3, 2), &[], 3));
    let message = reeve_raft::Message {
        from: 1,
        to: 2,
        term: 3,
        body: append(at(1, 1), &[2, 3], 3),
    };
    // The entry at 2 is committed with term 1, so it is skipped unchecked. The entry at 3 differs from the committed one.
    let result = lab.host(2).step(message, None);
    assert_eq!(result, Err(StepError::Contradiction { from: 1, index: 3 }));
    assert_eq!(lab.log(2), [1, 1, 2]);
}

#[test]
fn a_commit_message_is_ignored_unless_its_point_is_in_the_log() {
    let mut lab = follower(&[1, 1, 2]);
    for point in [at(3, 1), at(4, 2), at(9, 3)] {
        lab.inject(1, 2, 3, Body::Commit { point });
        assert_eq!(lab.raft(2).commit_index(), 0);
    }
    lab.inject(1, 2, 3, Body::Commit { point: at(2, 1) });
    assert_eq!(lab.raft(2).commit_index(), 2);
}
