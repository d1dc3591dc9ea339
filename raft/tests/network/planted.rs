//! Shows that the random tests find planted bugs.

use reeve_raft::PlantedBug;

use super::{Options, SEEDS, run};

/// One of the first [`SEEDS`] seeds that detects a planted bug, and the violation that it reports. `likely_seed` only saves time.
fn seed_that_finds(bug: PlantedBug, likely_seed: u64) -> (u64, String) {
    let mut seeds: Vec<u64> = (1..=SEEDS).collect();
    // Even seeds use the `leader_churn` options, in which leaders fail right after their election.
    seeds.sort_by_key(|seed| (*seed != likely_seed, seed % 2));
    for seed in seeds {
        let mut options = Options::of_seed(seed);
        options.config.planted = Some(bug);
        // A bug may also keep the cluster from recovering, but only a safety violation counts here.
        if let Err(finding) = run(options)
            && !finding.starts_with("recovery")
        {
            return (seed, finding.lines().next().unwrap_or_default().to_owned());
        }
    }
    panic!("{bug:?} was not found in {SEEDS} seeds");
}

fn check_planted(bug: PlantedBug, likely_seed: u64) {
    let (seed, finding) = seed_that_finds(bug, likely_seed);
    println!("{bug:?} found by seed {seed}: {finding}");
}

#[test]
fn finds_a_vote_that_is_not_synced() {
    check_planted(PlantedBug::VoteNotSynced, 4);
}

#[test]
fn finds_an_old_term_entry_committed_by_counting_replicas() {
    check_planted(PlantedBug::CommitOfOldTerm, 12);
}

#[test]
fn finds_a_stale_read_index() {
    check_planted(PlantedBug::StaleReadIndex, 12);
}

#[test]
fn finds_two_configuration_changes_at_once() {
    check_planted(PlantedBug::TwoConfigurationChanges, 14);
}

#[test]
fn finds_a_read_that_a_minority_confirms() {
    check_planted(PlantedBug::ReadConfirmedByMinority, 5);
}

#[test]
fn finds_an_offer_before_the_leaders_fsync() {
    check_planted(PlantedBug::OfferBeforeFsync, 10);
}

#[test]
fn finds_an_offer_without_a_quorum() {
    check_planted(PlantedBug::OfferWithoutQuorum, 6);
}

#[test]
fn finds_an_offer_taken_before_the_followers_fsync() {
    check_planted(PlantedBug::OfferTakenBeforeFsync, 10);
}

#[test]
fn finds_an_offer_that_survives_its_term() {
    check_planted(PlantedBug::OfferSurvivesTerm, 79);
}

#[test]
fn finds_a_read_that_ignores_offers() {
    check_planted(PlantedBug::ReadIgnoresOffers, 12);
}

#[test]
fn finds_a_round_that_ends_after_one_report() {
    check_planted(PlantedBug::OneReportEndsRound, 156);
}

#[test]
fn finds_a_report_that_forgets_a_restart() {
    check_planted(PlantedBug::ReportForgetsRestart, 7);
}

#[test]
fn finds_a_provisional_index_that_is_released() {
    check_planted(PlantedBug::ProvisionalIndexReleased, 18);
}
