//! Runs the simulator on a range of seeds, and checks that it finds planted bugs.
//!
//! `REEVE_SEED=1000 cargo sim-test --test sim` runs a different range.

#![allow(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "a test's failure is a panic"
)]

use reeve_sim::{
    Failover, Finding, Incident, Options, Summary, replay_command, run, run_incidents,
};
use reeve_tier::{is_release, size};
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The number of fixed seeds in the release tier.
const SEEDS: u64 = 60;
/// A planted bug must be found within this many seeds.
const SEEDS_PER_BUG: u64 = 200;

/// Events that must occur at least once in the release tier.
const EXPECTED_EVENTS: [&str; 35] = [
    "lease responses",
    "membership changes",
    "commands proposed again",
    "crashes after a vote",
    "defragmentations",
    "disks that lose writes",
    "events delivered",
    "events delivered live",
    "failing disks",
    "full disks",
    "hidden resets of lease checkpoints",
    "leases that expired with keys",
    "kills",
    "leader moves",
    "leaders that failed early",
    "leaders deposed",
    "links reset",
    "power losses",
    "bridged partitions",
    "members lost with their disks",
    "members stopped by a failed write",
    "members that have left",
    "messages lost",
    "messages duplicated",
    "parcels",
    "partitions",
    "one-way partitions",
    "pauses",
    "ranked runs",
    "serializable reads",
    "slow disks",
    "snapshots installed",
    "splits after reconfiguration",
    "watches started",
    "unanswered",
];

fn is_fixed(seed: u64) -> bool {
    (1..=SEEDS).contains(&seed)
}

/// Runs seeds on all cores and returns their outcomes in seed order.
fn run_all(
    seeds: &[u64],
    of_seed: impl Fn(u64) -> Options + Sync,
) -> Vec<(u64, Result<Summary, Finding>)> {
    let next = AtomicUsize::new(0);
    let outcomes = Mutex::new(BTreeMap::new());
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| {
        for _ in 0..cores {
            scope.spawn(|| {
                while let Some(&seed) = seeds.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let outcome = run(&of_seed(seed));
                    outcomes.lock().unwrap().insert(seed, outcome);
                }
            });
        }
    });
    outcomes.into_inner().unwrap().into_iter().collect()
}

#[test]
fn invariants_hold_under_faults() {
    let seeds = reeve_tier::seeds(1, size(4, 15, SEEDS));
    let mut total = Summary::default();
    for (seed, outcome) in run_all(&seeds, Options::of_seed) {
        match outcome {
            Ok(summary) => {
                let requests = summary.of("answered") + summary.of("unanswered");
                // Only the fixed seeds are known to be this busy.
                assert!(
                    requests > 500 || !is_fixed(seed),
                    "seed {seed}: {requests} requests"
                );
                total.add(&summary);
            }
            Err(finding) => panic!(
                "seed {seed}: {finding}\nreplay: {}",
                replay_command(&Options::of_seed(seed))
            ),
        }
    }
    println!("{} seeds: {total}", seeds.len());
    if is_release() {
        check_coverage(&total, seeds.len() as u64);
    }
}

/// With this seed, one member's start on a slow disk lasts until 38 s after the fault phase.
#[test]
fn the_recovery_phase_begins_after_a_slow_start() {
    if let Err(finding) = run(&Options::of_seed(912_310_121)) {
        panic!("{finding}");
    }
}

/// Every eighth seed has slow receivers of snapshots.
#[test]
fn slow_receivers_reach_the_limits_and_recover() {
    let events = [
        "receivers that were too slow",
        "receivers without progress",
        "snapshots installed",
    ];
    let mut total = Summary::default();
    for seed in (7..SEEDS).step_by(8) {
        let outcome = run(&Options::of_seed(seed));
        total.add(&outcome.unwrap_or_else(|finding| panic!("seed {seed}: {finding}")));
        if events.iter().all(|event| total.of(event) > 0) {
            return;
        }
    }
    panic!("some of {events:?} never occurred: {total}");
}

/// Checks that the runs exercised every fault and feature.
fn check_coverage(total: &Summary, seeds: u64) {
    assert!(total.of("answered") > 1000 * seeds);
    assert!(total.of("linearizable reads") > 200 * seeds);
    assert!(total.of("stores compared") > 100 * seeds);
    assert!(total.of("leaders") > 3 * seeds);
    assert!(total.of("crashes during disk I/O") > seeds);
    for what in EXPECTED_EVENTS {
        assert!(total.of(what) > 0, "never occurred: {what}");
    }
}

#[test]
fn permissions_are_enforced_under_faults() {
    let seeds = reeve_tier::seeds(1, size(2, 3, SEEDS / 5));
    let with_users = |seed| Options::of_seed(seed).with_users();
    let mut total = Summary::default();
    for (seed, outcome) in run_all(&seeds, with_users) {
        match outcome {
            Ok(summary) => total.add(&summary),
            Err(finding) => panic!(
                "seed {seed}: {finding}\nreplay: {}",
                replay_command(&with_users(seed))
            ),
        }
    }
    println!("{} seeds with users: {total}", seeds.len());
    let fixed_seeds = seeds.iter().filter(|seed| is_fixed(**seed)).count() as u64;
    for what in ["auth changes", "permission denials"] {
        assert!(
            total.of(what) > 10 * fixed_seeds,
            "occurred too rarely: {what}"
        );
    }
}

#[test]
fn runs_are_deterministic() {
    for seed in [3, 5] {
        let runs = [0, 1].map(|_| run(&Options::of_seed(seed)).unwrap());
        assert_eq!(runs[0], runs[1], "seed {seed} produced two different runs");
    }
}

/// Runs ten incidents in a three-member cluster and ten in a five-member cluster. Returns the outcomes and the median failover
/// time.
fn incidents(incident: Incident) -> (Vec<Failover>, Option<u64>) {
    let runs = [(1, 3), (2, 5)].into_iter();
    let runs = runs.flat_map(|(seed, voters)| run_incidents(seed, voters, incident).unwrap());
    let outcomes: Vec<Failover> = runs.collect();
    let mut times: Vec<_> = outcomes.iter().map(|one| one.milliseconds).collect();
    times.sort_unstable();
    let elections: u64 = outcomes.iter().map(|one| one.elections).sum();
    println!("{incident:?}: {elections} elections, failover in ms: {times:?}");
    (outcomes, times[times.len() / 2])
}

#[test]
fn failover_after_a_kill_does_not_wait_for_the_election_timeout() {
    let (outcomes, median) = incidents(Incident::Kill);
    assert!(median.unwrap() < 50);
    let is_early = |one: &Failover| one.milliseconds.is_some_and(|time| time < 900);
    assert!(outcomes.iter().all(is_early), "{outcomes:?}");
}

#[test]
fn failover_after_a_silent_failure_waits_for_the_election_timeout() {
    let (outcomes, _) = incidents(Incident::PowerLoss);
    let is_late = |one: &Failover| one.milliseconds.is_some_and(|time| time > 800);
    assert!(outcomes.iter().all(is_late), "{outcomes:?}");
}

#[test]
fn a_reset_of_one_link_causes_no_failover() {
    let (outcomes, _) = incidents(Incident::ResetOne);
    assert!(
        outcomes.iter().all(|one| one.elections == 0),
        "{outcomes:?}"
    );
}

#[test]
fn failover_after_a_reset_of_all_links_takes_one_election_at_most() {
    let (outcomes, _) = incidents(Incident::ResetAll);
    assert!(
        outcomes.iter().all(|one| one.elections <= 1),
        "{outcomes:?}"
    );
}

/// Checks that `likely_seed`, or else one of the first [`SEEDS_PER_BUG`] seeds, finds a planted bug. If a test becomes slow,
/// replace that with the seed that it prints. The seed must also pass without the bug, so that the real bug would fail the tests too.
fn check_planted(bug: &str, likely_seed: u64) {
    let others = (1..=SEEDS_PER_BUG).filter(|seed| *seed != likely_seed);
    for seed in [likely_seed].into_iter().chain(others) {
        let options = Options::of_seed(seed).planting(bug).unwrap();
        // A failure to recover does not count as finding the bug.
        if let Err(finding) = run(&options)
            && !finding.0.starts_with("recovery")
        {
            let finding = finding.0.lines().next().unwrap_or_default();
            println!("{bug} found by seed {seed}: {finding}");
            let options = Options::of_seed(seed);
            if !is_fixed(seed)
                && let Err(finding) = run(&options)
            {
                panic!(
                    "seed {seed}: {finding}\nreplay: {}",
                    replay_command(&options)
                );
            }
            return;
        }
    }
    panic!("{bug} was not found in {SEEDS_PER_BUG} seeds");
}

/// Like `check_planted`, for a bug that only one seed in dozens finds. These checks can take minutes and test only the simulator,
/// so they run only in the release tier.
fn check_rare(bug: &str, likely_seed: u64) {
    if is_release() {
        check_planted(bug, likely_seed);
    } else {
        reeve_tier::skip(&format!("{bug}: needs REEVE_TIER=release"));
    }
}

#[test]
fn finds_a_vote_that_is_not_synced() {
    check_rare("vote-not-synced", 64);
}

#[test]
fn finds_a_commit_of_an_old_term() {
    check_rare("commit-of-old-term", 86);
}

#[test]
fn finds_a_stale_read_index() {
    check_rare("stale-read-index", 21);
}

#[test]
fn finds_a_read_that_a_minority_confirms() {
    // It needs five voters and a partition. About one seed in several hundred finds it.
    check_rare("read-confirmed-by-minority", 1009);
}

#[test]
fn finds_two_configuration_changes_at_once() {
    check_rare("two-configuration-changes", 6);
}

#[test]
fn finds_a_torn_tail_that_is_accepted() {
    check_rare("torn-tail-accepted", 11);
}

#[test]
fn finds_a_page_that_is_reused_too_early() {
    check_planted("page-reused-too-early", 5);
}

#[test]
fn finds_a_lease_expired_by_an_old_leader() {
    check_planted("lease-expired-by-old-leader", 2);
}

#[test]
fn finds_a_lease_checkpoint_whose_reset_is_not_applied() {
    check_rare("unapplied-reset", 99);
}

#[test]
fn finds_a_watch_event_that_is_lost() {
    check_planted("watch-event-lost", 2);
}

#[test]
fn finds_a_snapshot_swapped_early() {
    check_rare("snapshot-swapped-early", 1385);
}

#[test]
fn finds_an_entry_that_is_applied_twice() {
    check_planted("entry-applied-twice", 1);
}

#[test]
fn finds_a_command_that_is_accepted_twice() {
    check_planted("repeat-taken", 5);
}

#[test]
fn finds_a_read_before_its_index_is_applied() {
    check_planted("read-before-applied", 1);
}

#[test]
fn finds_a_checkpoint_ahead_of_the_log() {
    // It needs crashes, a slow WAL and frequent checkpoints.
    check_rare("checkpoint-ahead", 917);
}

#[test]
fn finds_an_entry_that_a_member_does_not_apply() {
    check_planted("entry-lost", 1);
}
