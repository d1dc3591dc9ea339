//! Deterministic simulation of whole clusters under faults, in one thread and virtual time. Messages are lost, duplicated, delayed
//! and reordered. Links are cut in one or both directions. Members pause, join, leave, and crash with the loss of unsynced writes.
//! Raft's invariants are checked after each event (`checks`), and the cluster must recover once the faults end.
//!
//! To run other seeds: `REEVE_TIER=release REEVE_SEED=1000 cargo test --workspace --test raft network::`.

#![allow(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "a test's failure is a panic"
)]

mod checks;
mod clients;
mod faults;
mod options;
mod random;
mod summary;
mod world;

use std::panic::{AssertUnwindSafe, catch_unwind};

use options::Options;
use reeve_raft::PlantedBug;
use summary::Summary;
use world::World;

/// The number of fixed seeds in the release tier. A planted bug must be found within them, so that the real bug would be found too.
const SEEDS: u64 = 300;

/// Runs one seed. A failed assertion in the core is reported like any other violation.
fn run(options: Options) -> Result<Summary, String> {
    catch_unwind(AssertUnwindSafe(|| World::new(options).run())).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
        Err(format!("panic: {}", text.unwrap_or_default()))
    })
}

#[test]
fn invariants_hold_under_faults() {
    let seeds = reeve_tier::seeds(1, reeve_tier::size(15, 60, SEEDS));
    let mut total = Summary::default();
    for &seed in &seeds {
        match run(Options::of_seed(seed)) {
            Ok(summary) => total.add(&summary),
            Err(finding) => panic!(
                "seed {seed}: {finding}\nreplay: REEVE_SEED={seed} \
                 cargo test --workspace --test raft invariants_hold_under_faults"
            ),
        }
    }
    println!("{} seeds: {total:?}", seeds.len());
    if reeve_tier::is_release() {
        total.check_coverage();
    }
}

#[test]
fn a_seed_is_deterministic() {
    for seed in 1..=5 {
        let runs = [0, 1].map(|_| run(Options::of_seed(seed)).unwrap());
        assert_eq!(runs[0], runs[1], "seed {seed} is not deterministic");
    }
}

/// One of the first [`SEEDS`] seeds that detects a planted bug, and the violation that it reports. `likely_seed` only saves time.
fn seed_that_finds(bug: PlantedBug, likely_seed: u64) -> (u64, String) {
    let mut seeds: Vec<u64> = (1..=SEEDS).collect();
    // Even seeds use the `leader_churn` options, in which leaders fail right after their election.
    seeds.sort_by_key(|seed| (*seed != likely_seed, seed % 2));
    for seed in seeds {
        let options = Options {
            planted: Some(bug),
            ..Options::of_seed(seed)
        };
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
    check_planted(PlantedBug::VoteNotSynced, 38);
}

#[test]
fn finds_an_old_term_entry_committed_by_counting_replicas() {
    check_planted(PlantedBug::CommitOfOldTerm, 88);
}

#[test]
fn finds_a_stale_read_index() {
    check_planted(PlantedBug::StaleReadIndex, 12);
}

#[test]
fn finds_two_configuration_changes_at_once() {
    check_planted(PlantedBug::TwoConfigurationChanges, 2);
}

#[test]
fn finds_a_read_that_a_minority_confirms() {
    check_planted(PlantedBug::ReadConfirmedByMinority, 5);
}
