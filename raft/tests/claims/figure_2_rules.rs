//! Figure 2: state, and the rules for servers.

use bytes::Bytes;
use reeve_raft::{Body, EntryKind, PeerPhase, ReadContext, Report, Role, SnapshotPoint};

use super::lab::{Lab, append, at, bodies, hard, heartbeat, vote};
use crate::support::configuration;

#[test]
#[allow(clippy::too_many_lines, reason = "a row for each message")]
fn any_message_with_a_newer_term_converts_the_recipient_to_follower() {
    let context = ReadContext {
        incarnation: 1,
        number: 1,
    };
    let point = SnapshotPoint {
        point: at(1, 1),
        configuration: configuration(&[1, 2, 3], &[]),
    };
    let messages = [
        vote(at(0, 0)),
        Body::VoteResponse { granted: false },
        Body::PreVoteResponse {
            campaign_term: 8,
            granted: false,
        },
        append(at(0, 0), &[], 0),
        Body::AppendResponse { index: 0 },
        Body::AppendRejected {
            previous: 1,
            hint: at(0, 0),
        },
        Body::Commit { point: at(1, 1) },
        Body::Offer { index: 0 },
        heartbeat(0),
        Body::HeartbeatResponse {
            round: 0,
            commit: 0,
            matched: 0,
            report: Report::NotRequested,
        },
        Body::Snapshot { point },
        Body::ReadIndex {
            context,
            accepts_provisional: false,
        },
        Body::ReadIndexResponse {
            context,
            index: 0,
            is_provisional: false,
        },
        Body::Propose {
            id: 1,
            kind: EntryKind::Command,
            data: vec![Bytes::new()],
        },
        Body::ProposeRefused { id: 1 },
        Body::NewerTerm,
    ];
    for body in messages {
        for role in [Role::Follower, Role::Candidate, Role::Leader] {
            let mut lab = Lab::with(&[1, 2, 3], &[], &[], |config| config.pre_vote = false);
            match role {
                Role::Leader => lab.elect(1),
                Role::Candidate => lab.raft(1).campaign(),
                _ => {}
            }
            assert_eq!(lab.role(1), role);
            // A vote request is ignored while the leader is alive (section 4.2.3).
            let ignored = matches!(body, Body::Vote { .. }) && role == Role::Leader;
            lab.host(1)
                .step(
                    reeve_raft::Message {
                        from: 2,
                        to: 1,
                        term: 7,
                        body: body.clone(),
                    },
                    None,
                )
                .unwrap();
            let expected = if ignored {
                (Role::Leader, 1)
            } else {
                (Role::Follower, 7)
            };
            assert_eq!(
                (lab.role(1), lab.raft(1).term()),
                expected,
                "{role} after {body:?}"
            );
        }
    }
}

#[test]
fn commit_index_above_last_applied_is_applied_in_order() {
    let mut lab = Lab::of(&[1, 2, 3]);
    lab.elect(1);
    for number in 0..5 {
        lab.propose(1, &number.to_string());
    }
    lab.run();
    // `Machine::apply` asserts the order. Equal hashes show that all members have applied the same entries.
    assert_eq!(lab.host(1).machine.applied, at(6, 1));
    let machine = lab.host(1).machine.clone();
    assert_eq!(lab.host(2).machine, machine);
    assert_eq!(lab.host(3).machine, machine);
}

#[test]
fn a_follower_that_hears_neither_leader_nor_candidate_becomes_candidate() {
    let mut lab = Lab::with(&[1, 2, 3], &[], &[], |config| config.pre_vote = false);
    lab.tick(1, 9);
    assert_eq!(
        lab.role(1),
        Role::Follower,
        "campaigned before one election timeout"
    );
    lab.tick(1, 11);
    assert_eq!(
        lab.role(1),
        Role::Candidate,
        "no campaign within two election timeouts"
    );
    // A leader's message and a granted vote reset the timer. A refused vote need not.
    let mut lab = Lab::with(&[1, 2, 3], &[], &[], |config| config.pre_vote = false);
    lab.tick(2, 9);
    lab.inject_and_fsync(1, 2, 1, vote(at(0, 0)));
    lab.tick(2, 9);
    lab.inject(1, 2, 1, heartbeat(0));
    lab.tick(2, 9);
    assert_eq!(lab.role(2), Role::Follower);
}

#[test]
fn candidates_that_cannot_win_do_not_reset_election_timers() {
    let mut lab = Lab::with(&[1, 2, 3], &[], &[], |config| config.pre_vote = false);
    lab.restart_with_log(2, &[1, 2], hard(2, None));
    // The candidate with the faster clock lacks an entry.
    let mut term = 2;
    while lab.role(2) == Role::Follower {
        term += 1;
        assert!(term < 8, "no campaign within two election timeouts");
        lab.inject_and_fsync(1, 2, term, vote(at(1, 1)));
        lab.tick(2, 4);
    }
}

#[test]
fn a_candidate_increments_its_term_votes_for_itself_and_requests_votes() {
    let mut lab = Lab::with(&[1, 2, 3], &[], &[], |config| config.pre_vote = false);
    lab.restart_with_log(1, &[1, 2], hard(4, Some(3)));
    lab.tick(1, 20);
    assert_eq!(lab.role(1), Role::Candidate);
    assert_eq!(lab.raft(1).hard_state(), hard(5, Some(1)));
    assert!(
        lab.wire.is_empty(),
        "no message may be sent before the term is durable"
    );
    lab.flush(1);
    assert_eq!(lab.sent(1, 2), [vote(at(2, 2))]);
    assert_eq!(lab.sent(1, 3), [vote(at(2, 2))]);
}

#[test]
fn votes_of_a_majority_make_a_leader() {
    for voters in 1..=7u64 {
        let ids: Vec<_> = (1..=voters).collect();
        let mut lab = Lab::with(&ids, &[], &[], |config| config.pre_vote = false);
        lab.raft(1).campaign();
        lab.drain_output(1);
        lab.flush(1);
        let needed = voters / 2 + 1;
        for voter in 2..=voters {
            assert_eq!(
                lab.role(1) == Role::Leader,
                voter > needed,
                "wrong role after voter {voter} of {voters}"
            );
            lab.inject(voter, 1, 1, Body::VoteResponse { granted: true });
        }
        assert_eq!(lab.role(1), Role::Leader);
    }
}

#[test]
fn a_voter_counts_once() {
    let mut lab = Lab::with(&[1, 2, 3, 4, 5], &[], &[], |config| config.pre_vote = false);
    lab.raft(1).campaign();
    lab.drain_output(1);
    lab.flush(1);
    for _ in 0..3 {
        lab.inject(2, 1, 1, Body::VoteResponse { granted: true });
    }
    lab.inject(9, 1, 1, Body::VoteResponse { granted: true });
    assert_eq!(lab.role(1), Role::Candidate);
}

#[test]
fn a_candidate_follows_the_leader_of_its_term() {
    let mut lab = Lab::with(&[1, 2, 3], &[], &[], |config| config.pre_vote = false);
    lab.raft(1).campaign();
    lab.drain_output(1);
    lab.flush(1);
    lab.inject_and_fsync(2, 1, 1, append(at(0, 0), &[1], 0));
    assert_eq!(
        (lab.role(1), lab.raft(1).leader()),
        (Role::Follower, Some(2))
    );
    assert_eq!(lab.log(1), [1]);
}

#[test]
fn a_candidate_whose_election_times_out_starts_another() {
    let mut lab = Lab::with(&[1, 2, 3], &[], &[], |config| config.pre_vote = false);
    lab.tick(1, 20);
    let first = lab.raft(1).term();
    lab.tick(1, 20);
    assert_eq!(lab.role(1), Role::Candidate);
    assert!(lab.raft(1).term() > first);
}

#[test]
fn a_leader_sends_an_append_at_once_and_then_heartbeats() {
    let mut lab = Lab::with(&[1, 2, 3], &[], &[], |config| config.heartbeat_ticks = 2);
    lab.cut.insert(3);
    lab.raft(1).campaign();
    lab.drain_output(1);
    lab.deliver_all();
    lab.deliver_all();
    lab.flush(1);
    lab.deliver_all();
    lab.flush(2);
    lab.deliver_all();
    let first = lab.sent(1, 2);
    assert!(
        matches!(first[..], [Body::Append { .. }]),
        "a new leader must send an append: {first:?}"
    );
    lab.tick(1, 1);
    assert_eq!(lab.sent(1, 2), []);
    lab.tick(1, 1);
    assert_eq!(lab.sent(1, 2), [heartbeat(0)]);
}

#[test]
fn next_index_begins_after_the_log_and_match_index_at_zero() {
    let mut lab = Lab::of(&[1, 2, 3]);
    lab.restart_with_log(1, &[1, 1, 1], hard(1, None));
    lab.cut.insert(3);
    lab.elect(1);
    let silent = lab.raft(1).peers().find(|peer| peer.member == 3).unwrap();
    assert_eq!(
        (silent.matched, silent.next, silent.phase),
        (0, 4, PeerPhase::Probe)
    );
}

#[test]
fn a_leader_sends_missing_entries_and_updates_the_match_index() {
    let mut lab = Lab::of(&[1, 2, 3]);
    lab.elect(1);
    lab.propose(1, "a");
    let sent = lab.sent(1, 2);
    let [
        Body::Append {
            previous,
            entries,
            commit,
        },
    ] = &sent[..]
    else {
        panic!("{sent:?}")
    };
    assert_eq!((*previous, entries.len(), *commit), (at(1, 1), 1, 1));
    lab.inject(2, 1, 1, Body::AppendResponse { index: 2 });
    let peer = lab.raft(1).peers().next().unwrap();
    assert_eq!((peer.member, peer.matched, peer.next), (2, 2, 3));
}

#[test]
fn after_a_rejection_the_leader_goes_back_and_tries_again() {
    let mut lab = Lab::with(&[1, 2, 3], &[], &[], |config| config.pre_vote = false);
    lab.restart_with_log(1, &[1, 1, 2, 2], hard(3, None));
    lab.cut.insert(3);
    lab.raft(1).campaign();
    lab.drain_output(1);
    lab.flush(1);
    lab.inject(2, 1, 4, Body::VoteResponse { granted: true });
    lab.wire.clear();
    lab.host(1)
        .step(
            reeve_raft::Message {
                from: 2,
                to: 1,
                term: 4,
                body: Body::AppendRejected {
                    previous: 4,
                    hint: at(2, 1),
                },
            },
            None,
        )
        .unwrap();
    let again = bodies(&lab.drain_output(1), 2);
    let [
        Body::Append {
            previous, entries, ..
        },
    ] = &again[..]
    else {
        panic!("{again:?}")
    };
    assert_eq!((*previous, entries.len()), (at(2, 1), 3));
}

#[test]
fn a_peer_that_keeps_rejecting_its_match_index_is_probed_from_its_hint() {
    let mut lab = Lab::of(&[1, 2, 3]);
    lab.elect(1);
    lab.propose(1, "a");
    lab.inject(2, 1, 1, Body::AppendResponse { index: 2 });
    lab.raft(1).peer_unreachable(2);
    let mut reject = || {
        let (previous, hint) = (2, at(1, 1));
        lab.inject(2, 1, 1, Body::AppendRejected { previous, hint });
        let peer = lab.raft(1).peers().next().unwrap();
        (peer.matched, peer.next)
    };
    assert_eq!([reject(), reject(), reject()], [(2, 3), (2, 3), (0, 2)]);
}

#[test]
fn a_majority_match_commits_only_an_entry_of_the_current_term() {
    // Five members. The leader's log has entries of terms 1 and 2, followed by its own entry at index 3.
    let mut lab = Lab::with(&[1, 2, 3, 4, 5], &[], &[], |config| config.pre_vote = false);
    lab.restart_with_log(1, &[1, 2], hard(3, None));
    lab.raft(1).campaign();
    lab.drain_output(1);
    lab.flush(1);
    lab.inject(2, 1, 4, Body::VoteResponse { granted: true });
    lab.inject(3, 1, 4, Body::VoteResponse { granted: true });
    lab.flush(1);
    lab.inject(2, 1, 4, Body::AppendResponse { index: 2 });
    lab.inject(3, 1, 4, Body::AppendResponse { index: 2 });
    lab.inject(4, 1, 4, Body::AppendResponse { index: 2 });
    assert_eq!(
        lab.raft(1).commit_index(),
        0,
        "a majority alone must not commit entries of earlier terms (section 5.4.2)"
    );
    lab.inject(2, 1, 4, Body::AppendResponse { index: 3 });
    assert_eq!(lab.raft(1).commit_index(), 0);
    lab.inject(3, 1, 4, Body::AppendResponse { index: 3 });
    assert_eq!(
        lab.raft(1).commit_index(),
        3,
        "earlier entries must be committed with the first entry of the current term"
    );
}
