//! With two or three voters, a follower commits an entry that it and the leader have on disk, and reads cover such entries.

use reeve_raft::{Body, ChangeKind, Config, FollowerCommit, MemberId, Message, Report};

use super::lab::{Lab, append, at, change, hard};

/// An idle cluster in which member 1 leads and makes offers.
fn offering(voters: &[MemberId], learners: &[MemberId]) -> Lab {
    let mut lab = Lab::with(voters, learners, &[], |_| {});
    for host in lab.hosts.values_mut() {
        host.set_follower_commit(FollowerCommit::Offer);
    }
    lab.elect(1);
    heartbeat(&mut lab);
    lab
}

fn heartbeat(lab: &mut Lab) {
    lab.tick(1, 1);
    lab.run();
}

/// Replicates an entry, which only the leader fsyncs. All followers then hold its offer. Returns its index.
fn offer_entry(lab: &mut Lab) -> u64 {
    let index = lab.propose(1, "x").index;
    lab.flush(1);
    lab.deliver_all();
    index
}

/// Makes member 2 commit an entry without the leader's knowledge. Returns its index.
fn commit_unnoticed(lab: &mut Lab) -> u64 {
    let index = offer_entry(lab);
    lab.flush(2);
    lab.wire.clear();
    assert_eq!(lab.raft(2).commit_index(), index);
    assert_eq!(lab.raft(1).commit_index(), index - 1);
    index
}

/// Delivers messages, without any fsync, until `member` has a read index. Returns it, and the number of one-way message delays.
fn await_read(lab: &mut Lab, member: MemberId) -> Option<(u64, u32)> {
    let mut result = None;
    for delays in 1..10 {
        for message in std::mem::take(&mut lab.wire) {
            let to = message.to;
            lab.host(to).step(message, None).unwrap();
            if let Some(read) = lab.drain_output(to).reads.first().filter(|_| to == member) {
                result = Some((read.index, delays));
            }
        }
    }
    result
}

fn read(lab: &mut Lab, member: MemberId) -> Option<(u64, u32)> {
    lab.raft(member).read_index(1).unwrap();
    lab.drain_output(member);
    await_read(lab, member)
}

#[test]
fn only_a_voter_that_forms_a_quorum_with_the_leader_commits_by_itself() {
    let cases: [(&[MemberId], &[MemberId], bool); 6] = [
        (&[1, 2], &[], true),
        (&[1, 2, 3], &[], true),
        (&[1, 2, 3], &[4, 5], true),
        (&[1, 2, 3, 4], &[], false),
        (&[1, 2, 3, 4, 5], &[], false),
        (&[1, 3, 4], &[2], false),
    ];
    for (voters, learners, commits) in cases {
        let mut lab = offering(voters, learners);
        let index = offer_entry(&mut lab);
        assert_eq!(lab.raft(2).commit_index(), index - 1, "before its fsync");

        let committed = lab.flush(2).committed;
        assert_eq!(committed.len(), usize::from(commits), "{voters:?}");
        assert_eq!(lab.raft(2).follower_commits(), u64::from(commits));
    }
}

#[test]
fn a_follower_waits_for_the_fsync_of_the_leader() {
    let mut lab = offering(&[1, 2, 3], &[]);
    let index = lab.propose(1, "x").index;
    lab.deliver_all();
    assert_eq!(lab.flush(2).committed, []);

    lab.wire.clear();
    lab.flush(1);
    lab.deliver_all();
    assert_eq!(lab.raft(2).commit_index(), index);
}

#[test]
fn a_pending_membership_change_stops_the_offers() {
    let mut lab = offering(&[1, 2, 3], &[]);
    let proposed = lab
        .raft(1)
        .propose_configuration(&change(ChangeKind::Remove, 3));
    let before = proposed.unwrap().index - 1;

    offer_entry(&mut lab);
    lab.flush(2);
    assert_eq!(lab.raft(2).commit_index(), before);
}

#[test]
fn a_lone_write_costs_seven_messages() {
    let mut lab = offering(&[1, 2, 3], &[]);
    lab.propose(1, "x");
    lab.flush(1);
    let mut count = lab.wire.len();
    lab.deliver_all();
    lab.flush(2);
    lab.flush(3);

    while let Some(message) = lab.wire.pop_front() {
        count += 1;
        lab.deliver(message);
    }
    // Two appends, offers and acknowledgements. The commit index goes only to the follower that has not acknowledged yet.
    assert_eq!(count, 7);
}

#[test]
fn a_follower_learns_the_commit_index_without_its_disk_or_its_offer() {
    let mut lab = offering(&[1, 2, 3], &[]);
    let index = lab.propose(1, "x").index;
    lab.deliver_all();
    lab.flush(1);
    // The offers are lost, and the disk of member 3 hangs.
    lab.wire.clear();
    lab.flush(2);
    lab.deliver_all();
    lab.deliver_all();
    assert_eq!(lab.raft(3).commit_index(), index);

    heartbeat(&mut lab);
    assert_eq!(lab.raft(2).commit_index(), index);
}

#[test]
fn reads_on_every_member_cover_an_unnoticed_commit() {
    let mut lab = offering(&[1, 2, 3], &[]);
    let index = commit_unnoticed(&mut lab);
    assert_eq!(read(&mut lab, 1), Some((index, 2)));

    let mut lab = offering(&[1, 2, 3], &[]);
    commit_unnoticed(&mut lab);
    assert_eq!(read(&mut lab, 2), Some((index, 2)));

    let mut lab = offering(&[1, 2, 3], &[]);
    commit_unnoticed(&mut lab);
    assert_eq!(read(&mut lab, 3), None);
    assert_eq!(lab.flush(3).reads[0].index, index);
}

#[test]
fn a_read_covers_a_commit_that_a_restarted_follower_has_forgotten() {
    let mut lab = offering(&[1, 2, 3], &[]);
    let index = commit_unnoticed(&mut lab);
    lab.host(2).crash(0, 0);
    lab.host(2).restart(0);
    assert!(lab.raft(2).commit_index() < index);

    assert_eq!(read(&mut lab, 1).unwrap().0, index);
}

#[test]
fn reads_finish_while_the_disks_of_both_followers_hang() {
    let mut lab = offering(&[1, 2, 3], &[]);
    let committed = offer_entry(&mut lab) - 1;
    assert_eq!(read(&mut lab, 1), Some((committed, 2)));

    assert_eq!(read(&mut lab, 2), None);
    lab.tick(2, 1);
    assert_eq!(await_read(&mut lab, 2), Some((committed, 4)));
}

#[test]
fn a_read_finishes_although_its_provisional_index_is_lost_in_an_election() {
    let mut lab = offering(&[1, 2, 3], &[]);
    for _ in 0..3 {
        lab.propose(1, "lost");
    }
    lab.wire.clear();
    lab.flush(1);
    lab.wire.clear();
    assert_eq!(read(&mut lab, 2), None);

    lab.cut.insert(1);
    lab.inject(1, 3, 1, Body::TimeoutNow);
    lab.run();
    assert_eq!(lab.raft(2).leader(), Some(3));
    assert_eq!(lab.raft(2).last_point().index, 2);
    assert_eq!(lab.raft(2).waiting_reads(), 0);
}

#[test]
fn an_offer_ends_with_its_term() {
    let mut lab = offering(&[1, 2, 3], &[]);
    lab.propose(1, "lost");
    lab.wire.clear();
    lab.flush(1);
    lab.deliver_all();

    lab.cut.insert(1);
    lab.inject_and_fsync(1, 3, 1, Body::TimeoutNow);
    lab.deliver_all();
    lab.flush(2);
    lab.deliver_all();
    // The first entry of the new term has the offered index, and is durable only on member 2.
    lab.deliver_all();
    lab.flush(2);
    assert_eq!(lab.raft(2).durable_index(), 2);
    assert_eq!(lab.raft(2).commit_index(), 1);
}

/// The commit index of a follower that has an entry of term 1 at index 2 on disk, after the leader of term 2 has offered that index.
fn commit_after_offer_over_old_entry(adjust: impl Fn(&mut Config)) -> u64 {
    let mut lab = Lab::with(&[1, 2, 3], &[], &[], adjust);
    lab.host(2).set_follower_commit(FollowerCommit::Accept);
    lab.restart_with_log(2, &[1, 1], hard(1, None));

    lab.inject_and_fsync(1, 2, 2, append(at(1, 1), &[], 1));
    lab.inject(1, 2, 2, Body::Offer { index: 3 });
    lab.raft(2).commit_index()
}

#[test]
fn an_offer_commits_no_entry_of_an_earlier_term() {
    assert_eq!(commit_after_offer_over_old_entry(|_| {}), 1);
}

/// This takes a lost append right after an election, which the random tests reach too rarely.
#[cfg(feature = "planted-bugs")]
#[test]
fn finds_an_offer_taken_for_an_entry_of_an_earlier_term() {
    let plant = |config: &mut Config| config.planted = Some(reeve_raft::PlantedBug::OfferOfOldTerm);
    assert_eq!(commit_after_offer_over_old_entry(plant), 2);
}

#[test]
fn a_former_leader_takes_no_acknowledgement_for_an_offer() {
    let mut lab = offering(&[1, 2, 3, 4, 5], &[]);
    let index = lab.propose(1, "x").index;
    lab.flush(1);
    lab.raft(1).step_down(None);

    lab.inject(2, 1, 1, Body::AppendResponse { index });
    assert_eq!(lab.raft(1).commit_index(), index - 1);
}

#[test]
fn a_silent_follower_gets_no_offers() {
    let mut lab = offering(&[1, 2, 3], &[]);
    lab.cut.insert(3);
    for _ in 0..20 {
        heartbeat(&mut lab);
    }

    let committed = offer_entry(&mut lab) - 1;
    assert_eq!(read(&mut lab, 1), Some((committed, 2)));
}

#[test]
fn offers_continue_without_a_follower_and_pause_while_it_catches_up() {
    let mut lab = offering(&[1, 2, 3], &[]);
    lab.cut.insert(3);
    for writes in 1..=40 {
        offer_entry(&mut lab);
        heartbeat(&mut lab);
        lab.propose(1, "x");
        lab.flush(1);
        let offers = lab.wire.iter().filter(|message| is_offer(message)).count();
        assert_eq!(offers, 1, "write {writes}");
        lab.run();
    }

    // Member 3 responds to heartbeats again, but the entries take long to reach it.
    lab.cut.clear();
    lab.tick(1, 1);
    lab.deliver_all();
    lab.deliver_all();
    lab.wire.clear();
    let committed = lab.raft(1).commit_index();
    lab.propose(1, "x");
    lab.flush(1);
    assert!(!lab.wire.iter().any(is_offer));

    // So reads continue if member 2 fails now.
    lab.cut.insert(2);
    lab.wire.clear();
    assert_eq!(read(&mut lab, 1), Some((committed, 2)));

    lab.cut.clear();
    heartbeat(&mut lab);
    commit_unnoticed(&mut lab);
}

fn is_offer(message: &Message) -> bool {
    matches!(message.body, Body::Offer { .. })
}

#[test]
fn a_member_that_does_not_take_part_gets_no_offers_and_only_committed_read_indexes() {
    let mut lab = offering(&[1, 2, 3], &[]);
    lab.host(3).set_follower_commit(FollowerCommit::Off);
    heartbeat(&mut lab);
    let index = lab.propose(1, "x").index;
    lab.deliver_all();
    let offers: Vec<_> = lab.flush(1).messages.iter().map(|offer| offer.to).collect();
    assert_eq!(offers, [2]);

    lab.deliver_all();
    lab.flush(2);
    lab.wire.clear();
    assert_eq!(read(&mut lab, 3), Some((index, 4)));
}

#[test]
fn a_leader_that_makes_no_offers_sends_and_receives_no_flags() {
    let mut lab = offering(&[1, 2, 3], &[]);
    lab.host(1).set_follower_commit(FollowerCommit::Accept);
    heartbeat(&mut lab);

    lab.tick(1, 1);
    lab.raft(2).read_index(1).unwrap();
    lab.drain_output(2);
    while let Some(message) = lab.wire.pop_front() {
        assert!(!has_flag(&message), "{message:?}");
        lab.deliver(message);
    }
}

fn has_flag(message: &Message) -> bool {
    match message.body {
        Body::Heartbeat { wants_report, .. } => wants_report,
        Body::HeartbeatResponse { report, .. } => report != Report::NotRequested,
        Body::ReadIndex {
            accepts_provisional,
            ..
        } => accepts_provisional,
        Body::ReadIndexResponse { is_provisional, .. } => is_provisional,
        _ => false,
    }
}
