//! Thesis, section 9.6 (pre-vote) and chapter 10 (performance), and the requirements of asynchronous storage.

use bytes::Bytes;
use reeve_raft::{Body, PeerPhase, Report, Role};

use super::lab::{Lab, append, at, hard, heartbeat};

/// 9.6: a pre-vote changes neither the term nor the vote, on the candidate or on the voter.
#[test]
fn a_pre_vote_changes_nothing_durable() {
    let mut lab = Lab::of(&[1, 2, 3]);
    lab.restart_with_log(2, &[1], hard(3, Some(1)));
    let before = lab.raft(2).hard_state();
    let responses = lab.inject(1, 2, 5, Body::PreVote { last: at(4, 4) });
    assert_eq!(
        responses,
        [Body::PreVoteResponse {
            campaign_term: 6,
            granted: true
        }]
    );
    assert_eq!(lab.raft(2).hard_state(), before);
    lab.raft(1).campaign();
    lab.drain_output(1);
    assert_eq!((lab.role(1), lab.raft(1).term()), (Role::PreCandidate, 0));
}

/// 9.6: a partitioned member does not disrupt the cluster when it rejoins.
#[test]
fn a_member_that_was_cut_off_comes_back_in_the_same_term() {
    let mut lab = Lab::of(&[1, 2, 3]);
    lab.elect(1);
    lab.cut.insert(3);
    lab.tick(3, 200);
    lab.cut.clear();
    lab.tick(1, 1);
    lab.run();
    assert_eq!((lab.role(1), lab.raft(1).term()), (Role::Leader, 1));
    assert_eq!(lab.raft(3).leader(), Some(1));
}

/// 9.6: a pre-vote is granted under the same conditions as a vote.
#[test]
fn a_pre_vote_is_refused_where_a_vote_would_be() {
    let mut lab = Lab::of(&[1, 2, 3]);
    lab.restart_with_log(2, &[1, 2], hard(3, None));
    for (term, last, granted) in [
        (3, at(2, 2), true),
        (2, at(2, 2), false),
        (3, at(1, 2), false),
        (3, at(9, 1), false),
        (9, at(0, 0), false),
    ] {
        let responses = lab.inject(1, 2, term, Body::PreVote { last });
        let campaign_term = term + 1;
        assert_eq!(
            responses,
            [Body::PreVoteResponse {
                campaign_term,
                granted
            }],
            "{term} {last:?}"
        );
    }
    lab.inject(3, 2, 3, heartbeat(0));
    let responses = lab.inject(1, 2, 3, Body::PreVote { last: at(2, 2) });
    assert_eq!(
        responses,
        [Body::PreVoteResponse {
            campaign_term: 4,
            granted: false
        }]
    );
}

/// A pre-vote counts even if the voter is in an earlier term than the candidate.
#[test]
fn a_pre_vote_from_an_earlier_term_counts() {
    let mut lab = Lab::of(&[1, 2, 3]);
    lab.restart_with_log(1, &[1], hard(8, None));
    lab.raft(1).campaign();
    lab.drain_output(1);
    lab.inject(
        2,
        1,
        3,
        Body::PreVoteResponse {
            campaign_term: 9,
            granted: true,
        },
    );
    assert_eq!((lab.role(1), lab.raft(1).term()), (Role::Candidate, 9));
}

/// A response to an earlier campaign does not count.
#[test]
fn a_pre_vote_for_another_term_does_not_count() {
    let mut lab = Lab::of(&[1, 2, 3]);
    lab.restart_with_log(1, &[1], hard(8, None));
    lab.raft(1).campaign();
    lab.drain_output(1);
    lab.inject(
        2,
        1,
        3,
        Body::PreVoteResponse {
            campaign_term: 8,
            granted: true,
        },
    );
    assert_eq!(lab.role(1), Role::PreCandidate);
}

/// 10.2.1: the leader writes to its disk in parallel with replication, and the followers alone can form the quorum.
#[test]
fn a_quorum_commits_without_the_leaders_disk() {
    let mut lab = Lab::of(&[1, 2, 3]);
    lab.elect(1);
    lab.propose(1, "a");
    assert_eq!(lab.raft(1).durable_index(), 1);
    lab.inject(2, 1, 1, Body::AppendResponse { index: 2 });
    assert_eq!(lab.raft(1).commit_index(), 1);
    lab.inject(3, 1, 1, Body::AppendResponse { index: 2 });
    assert_eq!(
        (lab.raft(1).commit_index(), lab.raft(1).durable_index()),
        (2, 1)
    );
    lab.propose(1, "b");
    lab.inject(2, 1, 1, Body::AppendResponse { index: 3 });
    assert_eq!(lab.raft(1).commit_index(), 2);
    lab.flush(1);
    assert_eq!(lab.raft(1).commit_index(), 3);
}

/// 10.2.2: batching and pipelining, up to a window of bytes.
#[test]
fn appends_are_batched_and_pipelined_within_a_window() {
    let mut lab = Lab::with(&[1, 2, 3], &[], &[], |config| {
        config.max_append_bytes = 120;
        config.inflight_bytes = 300;
    });
    lab.elect(1);
    for _ in 0..20 {
        lab.raft(1)
            .propose(Bytes::from_static(b"12345678"))
            .unwrap();
    }
    lab.drain_output(1);
    // Each entry counts as 40 bytes with the overhead, so a batch has 3 entries. Sending stops once 300 bytes or more are in
    // flight.
    let sizes = |bodies: Vec<Body>| -> Vec<usize> {
        let size = |body: &Body| match body {
            Body::Append { entries, .. } => Some(entries.len()),
            _ => None,
        };
        bodies.iter().filter_map(size).collect()
    };
    assert_eq!(sizes(lab.sent(1, 2)), [3, 3, 3]);
    lab.inject(2, 1, 1, Body::AppendResponse { index: 4 });
    assert_eq!(
        sizes(lab.sent(1, 2)),
        [3],
        "acknowledging one batch must free the window for one more"
    );
    lab.inject(2, 1, 1, Body::AppendResponse { index: 13 });
    assert_eq!(sizes(lab.sent(1, 2)), [3, 3, 2]);
}

/// 10.2.2: entries for several followers are shared, not copied.
#[test]
fn followers_share_the_entries_of_a_batch() {
    let mut lab = Lab::of(&[1, 2, 3]);
    lab.elect(1);
    lab.propose(1, "a");
    let (two, three) = (lab.sent(1, 2), lab.sent(1, 3));
    let (Body::Append { entries: a, .. }, Body::Append { entries: b, .. }) = (&two[0], &three[0])
    else {
        panic!("{two:?} {three:?}")
    };
    assert!(std::sync::Arc::ptr_eq(a, b));
}

/// 10.2.2: a lost append is detected when the follower rejects the next one.
#[test]
fn a_gap_in_the_pipeline_leads_back_to_probing() {
    let mut lab = Lab::of(&[1, 2, 3]);
    lab.elect(1);
    lab.propose(1, "lost");
    lab.sent(1, 2);
    lab.propose(1, "next");
    let next = lab.sent(1, 2).pop().unwrap();
    let responses = lab.inject_and_fsync(1, 2, 1, next);
    assert_eq!(
        responses,
        [Body::AppendRejected {
            previous: 2,
            hint: at(1, 1)
        }]
    );
    lab.inject(2, 1, 1, responses[0].clone());
    let peer = lab.raft(1).peers().next().unwrap();
    assert_eq!(
        (peer.member, peer.phase, peer.next),
        (2, PeerPhase::Probe, 2)
    );
    lab.run();
    assert_eq!(lab.log(2), lab.log(1));
}

/// Several writes may be outstanding. One acknowledgement covers everything that an fsync made durable.
#[test]
fn a_follower_acknowledges_what_is_durable_and_no_more() {
    let mut lab = Lab::of(&[1, 2, 3]);
    lab.inject_and_fsync(1, 2, 1, append(at(0, 0), &[1], 0));
    lab.inject(1, 2, 1, append(at(1, 1), &[1, 1], 0));
    lab.inject(1, 2, 1, append(at(3, 1), &[1], 0));
    lab.host(2).flush(1);
    lab.drain_output(2);
    assert_eq!(
        lab.sent(2, 1).pop(),
        Some(Body::AppendResponse { index: 3 })
    );
    lab.flush(2);
    assert_eq!(lab.sent(2, 1), [Body::AppendResponse { index: 4 }]);
}

/// A late fsync of a superseded entry does not make its replacement count as durable.
#[test]
fn the_fsync_of_a_superseded_entry_does_not_count() {
    let mut lab = Lab::of(&[1, 2, 3]);
    lab.inject_and_fsync(1, 2, 1, append(at(0, 0), &[1], 0));
    lab.inject(1, 2, 1, append(at(1, 1), &[1, 1, 1], 0));
    lab.inject(3, 2, 2, append(at(2, 1), &[2], 0));
    assert_eq!(lab.log(2), [1, 1, 2]);
    lab.host(2).flush(1);
    lab.drain_output(2);
    assert_eq!(
        lab.raft(2).durable_index(),
        2,
        "superseded entries must not count as durable"
    );
    assert!(
        lab.sent(2, 3).is_empty(),
        "nothing may be sent before the new term is durable"
    );
    lab.flush(2);
    assert_eq!(
        lab.sent(2, 3).pop(),
        Some(Body::AppendResponse { index: 3 })
    );
}

/// A snapshot of entries that the member already has is acknowledged but not installed.
#[test]
fn a_snapshot_that_is_not_needed_moves_only_the_commit_index() {
    let mut lab = Lab::of(&[1, 2, 3]);
    lab.inject_and_fsync(1, 2, 1, append(at(0, 0), &[1, 1, 1], 1));
    let configuration = crate::support::configuration(&[1, 2, 3], &[]);
    for (index, commit) in [(1, 1), (2, 2)] {
        let point = reeve_raft::SnapshotPoint {
            point: at(index, 1),
            configuration: configuration.clone(),
        };
        assert!(!lab.raft(2).wants_snapshot(&point));
        let responses = lab.inject(1, 2, 1, Body::Snapshot { point });
        assert_eq!(responses, [Body::AppendResponse { index: 3 }]);
        assert_eq!(lab.raft(2).commit_index(), commit);
        assert_eq!(lab.log(2), [1, 1, 1]);
    }
}

/// Followers that lose the leader at the same moment elect a new one in one term, without a single tick.
#[test]
fn followers_of_a_crashed_leader_do_not_split_the_vote() {
    for (behind, winner) in [(None, 2), (Some(2), 3)] {
        for order in [[2, 3], [3, 2]] {
            for is_simultaneous in [true, false] {
                let mut lab = Lab::of(&[1, 2, 3]);
                lab.elect(1);
                lab.cut.extend(behind);
                lab.propose(1, "entry");
                lab.run();
                lab.cut = [1].into();
                for id in order {
                    lab.raft(id).peer_down(1);
                    lab.drain_output(id);
                    if !is_simultaneous {
                        lab.run();
                    }
                }
                lab.run();
                assert_eq!(
                    (lab.role(winner), lab.raft(winner).term()),
                    (Role::Leader, 2)
                );
            }
        }
    }
}

/// Without pre-vote, a wrong `peer_down` report would depose the leader.
#[test]
fn a_peer_reported_down_is_ignored_without_pre_vote() {
    let mut lab = Lab::with(&[1, 2, 3], &[], &[], |config| config.pre_vote = false);
    while lab.raft(2).leader().is_none() {
        (1..=3).for_each(|id| lab.tick(id, 1));
        lab.run();
    }

    let before = [1, 2, 3].map(|id| lab.raft(id).leadership());
    for (id, peer) in [(1, 2), (1, 3), (2, 1), (2, 3), (3, 1), (3, 2)] {
        lab.raft(id).peer_down(peer);
    }
    assert_eq!([1, 2, 3].map(|id| lab.raft(id).leadership()), before);
}

#[test]
fn a_member_that_yields_declines_a_transfer_and_campaigns_last() {
    let mut lab = Lab::of(&[1, 2, 3]);
    lab.elect(1);
    lab.raft(2).yield_elections(true);
    lab.inject(1, 2, 1, Body::TimeoutNow);
    lab.raft(2).peer_down(1);
    lab.tick(2, 29);
    assert_eq!((lab.role(2), lab.raft(2).leader()), (Role::Follower, None));
    lab.tick(2, 10);
    assert_eq!(lab.role(2), Role::PreCandidate);
}

#[test]
fn a_leader_that_steps_down_is_succeeded_by_a_voter_without_its_last_entries() {
    let mut lab = Lab::of(&[1, 2, 3]);
    lab.elect(1);
    lab.propose(1, "lost");
    lab.wire.clear();
    lab.raft(1).step_down(Some(2));
    lab.drain_output(1);
    lab.run();
    assert_eq!((lab.role(1), lab.role(2)), (Role::Follower, Role::Leader));
    assert_eq!(lab.log(1), [1, 2]);
}

#[test]
fn messages_do_not_pile_up_while_a_new_term_is_not_durable() {
    let mut lab = Lab::of(&[1, 2, 3]);
    for _ in 0..1000 {
        assert_eq!(lab.inject(1, 2, 5, heartbeat(0)), []);
        lab.tick(2, 1);
    }
    let responses = lab.flush(2).messages.len();
    assert!((1..=101).contains(&responses), "{responses}");
}

/// A link that passes heartbeats but blocks entries must not queue another copy of them for each heartbeat.
#[test]
fn a_probe_is_repeated_without_its_entries() {
    let mut lab = Lab::of(&[1, 2, 3]);
    lab.elect(1);
    lab.raft(1).peer_unreachable(3);
    lab.propose(1, "large");
    let mut probe = || {
        let (round, commit, matched) = (0, 1, 1);
        let response = Body::HeartbeatResponse {
            round,
            commit,
            matched,
            report: Report::NotRequested,
        };
        match &lab.inject(3, 1, 1, response)[..] {
            [Body::Append { entries, .. }] => entries.len(),
            other => panic!("{other:?}"),
        }
    };
    assert_eq!([probe(), probe(), probe()], [1, 0, 0]);
}
