//! An exhaustive check of follower commit in small cases, on the real code.
//!
//! A scenario lists a few events. The search tries every order of those events, of all fsyncs, and of the delivery or loss of all
//! messages. It checks that members commit the same entries, that each is durable on a majority, that a read index is committed and
//! covers every earlier commit, and that a read needs no fsync. Duplicated messages, snapshots and membership changes are left to
//! the random tests in `network`.

#![allow(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "a test's failure is a panic"
)]

mod members;
mod search;

use members::Input::{Campaign, Propose, Read, Restart, Tick};
use reeve_raft::Config;
use reeve_tier::Tier;
use search::{Events, Search};

const LEADER_READS: &Events = &[(1, Propose), (1, Read)];
const FOLLOWER_READS: &Events = &[(1, Propose), (2, Read)];
const FOLLOWER_ASKS_AGAIN: &Events = &[(1, Propose), (2, Read), (2, Tick)];
const LEADER_READS_AFTER_RESTART: &Events = &[(1, Propose), (2, Restart), (1, Read)];
const ELECTION: &Events = &[(1, Propose), (2, Campaign)];

fn config() -> Config {
    Config {
        pre_vote: false,
        ..Config::new(1)
    }
}

fn check(voters: u64, events: &Events) {
    match Search::new(voters, config(), events).run() {
        Ok(states) => println!("{voters} voters, {events:?}: {states} states"),
        Err(violation) => panic!("{voters} voters, {events:?}: {violation}"),
    }
}

#[test]
fn one_write_and_one_read() {
    for voters in [2, 3] {
        check(voters, LEADER_READS);
        check(voters, FOLLOWER_READS);
    }
}

#[test]
fn restarts_and_repeated_requests() {
    let voters = reeve_tier::size(2, 3, 3);
    check(voters, FOLLOWER_ASKS_AGAIN);
    check(voters, LEADER_READS_AFTER_RESTART);
    check(3, &[(1, Propose), (2, Restart), (3, Read)]);
    check(2, &[(1, Propose), (2, Restart), (1, Tick), (2, Read)]);
}

#[test]
fn elections() {
    check(2, &[(1, Propose), (2, Campaign), (1, Read)]);
    check(reeve_tier::size(2, 3, 3), ELECTION);
}

#[test]
fn larger_cases() {
    if reeve_tier::includes(Tier::Release) {
        check(2, &[(1, Propose), (1, Propose), (2, Restart), (1, Read)]);
        check(2, &[(1, Propose), (1, Restart), (2, Campaign), (2, Read)]);
    }
}

#[cfg(feature = "planted-bugs")]
#[test]
fn finds_the_planted_bugs() {
    use reeve_raft::PlantedBug;

    let minority = "commit without a durable majority";
    let cases = [
        (PlantedBug::OfferBeforeFsync, 3, LEADER_READS, minority),
        (PlantedBug::OfferTakenBeforeFsync, 3, LEADER_READS, minority),
        (PlantedBug::OfferWithoutQuorum, 4, LEADER_READS, minority),
        (PlantedBug::OfferSurvivesTerm, 3, ELECTION, minority),
        (PlantedBug::ReadIgnoresOffers, 3, LEADER_READS, "stale"),
        (PlantedBug::ReadIgnoresOffers, 3, FOLLOWER_READS, "stale"),
        (PlantedBug::OneReportEndsRound, 3, LEADER_READS, "stale"),
        (
            PlantedBug::ReportForgetsRestart,
            2,
            LEADER_READS_AFTER_RESTART,
            "stale",
        ),
        (
            PlantedBug::ProvisionalIndexReleased,
            3,
            FOLLOWER_READS,
            "uncommitted",
        ),
    ];
    for (bug, voters, events, expected) in cases {
        let config = Config {
            planted: Some(bug),
            ..config()
        };
        let violation = Search::new(voters, config, events).run().unwrap_err();
        assert!(violation.starts_with(expected), "{bug:?}: {violation}");
    }
}
