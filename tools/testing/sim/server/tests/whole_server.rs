//! Runs the whole-server simulator on a range of seeds, and checks that it finds the planted bugs.

#![allow(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "a test's failure is a panic"
)]

#[path = "whole_server/round_trips.rs"]
mod round_trips;

use reeve_server_sim::SeedProperty::{
    Auth, Compactions, Crashes, EmptiedMembers, ForcedJumps, LargeValues, Latency, Leases, Locks,
    LongReplays, ManyKeys, ManyLeases, ManyWatchers, NoFaults, OnlyLinkResets, Restores,
    SlowReaders, Snapshots, Watches, WipedFounder,
};
use reeve_server_sim::{
    Check, FAULT_NAMES, Run, SeedProperty, Summary, permanent_fault_names, run_seeds,
};
use reeve_tier::{is_release, size};
use std::ops::{ControlFlow, Range};

/// The number of fixed seeds in the release tier.
const SEEDS: u64 = 80;
/// A planted bug must be found within this many seeds.
const SEEDS_PER_BUG: u64 = 200;

/// Events that must occur in the release tier, besides every kind of fault.
const EXPECTED_EVENTS: &[&str] = &[
    "KV responses checked",
    "abandoned watchers",
    "auth changes",
    "auth errors",
    "bursts",
    "compactions",
    "crashes after a jump",
    "crashes before a jump",
    "elections",
    "forced jumps",
    "gaps in permissions",
    "hashes compared",
    "invalid tokens tried",
    "large puts next to hoarding clients",
    "late restored members",
    "lease expiries checked",
    "leases renewed",
    "leases with many keys",
    "list pages",
    "locks checked",
    "members added",
    "open-ended deletes",
    "outages with lost disks",
    "progress notifications checked",
    "ranked runs",
    "restores",
    "slow reads",
    "snapshots checked",
    "stores compared",
    "stores replaced",
    "unread streams",
    "watch events checked",
    "watchers compacted",
    "watchers from before a recovery",
    "wiped members",
    "writes in doubt that were applied",
];

/// The first seeds, up to [`SEEDS_PER_BUG`], that have all `properties`.
fn runs_with(properties: &[SeedProperty]) -> impl Iterator<Item = Run> {
    let runs = (1..=SEEDS_PER_BUG).map(|seed| Run {
        seed,
        ..Run::default()
    });
    runs.filter(|run| run.has(properties))
}

fn run_expecting_success(run: &Run) -> Summary {
    let outcome = run.run();
    outcome.unwrap_or_else(|finding| panic!("{finding}\nreplay: {}", run.replay_command()))
}

/// Runs `seeds` on all cores, and returns their combined summary.
fn run_all(seeds: Range<u64>) -> Summary {
    run_all_like(&Run::default(), seeds)
}

fn run_all_like(template: &Run, seeds: Range<u64>) -> Summary {
    let (mut total, mut findings) = (Summary::default(), Vec::new());
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    run_seeds(template, seeds.clone(), cores, |run, outcome| {
        match outcome {
            Ok(summary) => total.add(&summary),
            Err(finding) => findings.push(format!("{finding}\nreplay: {}", run.replay_command())),
        }
        ControlFlow::Continue(())
    });
    assert!(findings.is_empty(), "{}", findings.join("\n"));
    println!("seeds {seeds:?}: {total}");
    total
}

#[test]
fn guarantees_hold_on_the_fixed_seeds() {
    let total = run_all(1..1 + size(2, 8, SEEDS));
    if !is_release() {
        return;
    }
    for what in FAULT_NAMES.iter().chain(EXPECTED_EVENTS) {
        assert!(total.of(what) > 0, "never occurred: {what}");
    }
}

#[test]
fn a_healthy_majority_serves_despite_permanent_faults() {
    let template = Run {
        checks_liveness: true,
        ..Run::default()
    };
    let total = run_all_like(&template, 1..1 + size(1, 2, 14));
    if !is_release() {
        return;
    }
    for what in permanent_fault_names() {
        assert!(total.of(what) > 0, "never occurred: {what}");
    }
}

#[test]
fn no_write_fails_for_lack_of_space_with_compaction_by_space() {
    let mut total = Summary::default();
    let seeds = size(2, 4, 40);
    for run in runs_with(&[]).take(seeds as usize) {
        let outcome = run.run_short_of_space();
        total.add(&outcome.unwrap_or_else(|finding| panic!("seed {}: {finding}", run.seed)));
    }
    let quotas = total.of("overwritten bytes") / reeve_server_sim::SMALL_QUOTA;
    assert!(quotas >= 2 * seeds, "{total}");
}

/// Release 0.3.0 had this bug. The seed selects the first permanent fault.
#[test]
fn the_liveness_mode_finds_a_leader_that_stays_despite_its_fault() {
    if !is_release() {
        return reeve_tier::skip("unwell-leader-stays: needs REEVE_TIER=release");
    }
    let faults = Vec::from_iter(permanent_fault_names());
    for (fault, likely_seed) in [
        ("hung data volumes", 2),
        ("links that drop large packets", 123),
    ] {
        let first = faults.iter().position(|name| *name == fault).unwrap() as u64;
        let is_found = |seed: &u64| {
            let run = Run {
                seed: *seed,
                planted: Some("unwell-leader-stays".to_owned()),
                checks_liveness: true,
                ..Run::default()
            };
            (run.run()).is_err_and(|finding| finding.check == Check::Liveness)
        };
        let mut seeds = Vec::from_iter((first..2 * SEEDS_PER_BUG).step_by(faults.len()));
        seeds.sort_by_key(|seed| *seed != likely_seed);
        let seed = seeds.into_iter().find(is_found);
        println!("{fault}: seed {}", seed.expect(fault));
    }
}

#[test]
fn guarantees_hold_on_further_seeds() {
    let first = reeve_tier::seed(SEEDS + 1);
    run_all(first..first + size(1, 20, 20));
}

#[test]
fn a_seed_replays_identically() {
    let mut traces = Vec::new();
    for properties in [
        [Auth, Snapshots, Watches],
        [Locks, Leases, SlowReaders],
        [Restores, Crashes, Latency],
    ] {
        let run = runs_with(&properties).next().unwrap();
        let summary = run_expecting_success(&run);
        assert_eq!(
            summary.trace,
            run_expecting_success(&run).trace,
            "seed {}",
            run.seed
        );
        traces.push(summary.trace);
    }
    assert_ne!(traces[0], traces[1]);
}

#[test]
fn link_resets_cause_no_election_storm() {
    let mut total = Summary::default();
    for run in runs_with(&[OnlyLinkResets]).take(size(2, 2, 6)) {
        total.add(&run_expecting_success(&run));
    }
    let (resets, elections) = (total.of("link resets"), total.of("elections"));
    println!("{resets} link resets, {elections} elections");
    assert!(resets > 0 && elections * 10 <= resets);
}

#[test]
fn the_loss_of_a_minority_of_the_disks_loses_no_write() {
    let mut total = Summary::default();
    for run in runs_with(&[EmptiedMembers]).take(size(1, 2, 6)) {
        total.add(&run_expecting_success(&run));
    }
    assert!(total.of("outages with lost disks") > 0);
}

#[test]
fn repeated_recoveries_issue_no_revision_again() {
    for (property, event) in [(ForcedJumps, "forced jumps"), (Restores, "restores")] {
        let mut total = Summary::default();
        for run in runs_with(&[property]).take(size(1, 2, 6)) {
            total.add(&run_expecting_success(&run));
        }
        assert!(total.of(event) > 1, "{event}");
    }
}

/// Checks that one of the first [`SEEDS_PER_BUG`] seeds fails one of `checks` with a planted bug. To save time, only the seeds with
/// `properties` are run, and `likely_seed` first: if a test becomes slow, use the seed that it prints. That seed must also pass without
/// the bug, so that the real bug would fail the tests too.
fn check_planted(bug: &str, checks: &[Check], properties: &[SeedProperty], likely_seed: u64) {
    if !is_release() || !cfg!(debug_assertions) {
        return reeve_tier::skip(&format!(
            "{bug}: needs REEVE_TIER=release and debug assertions"
        ));
    }
    let mut runs = Vec::from_iter(runs_with(properties));
    runs.sort_by_key(|run| run.seed != likely_seed);
    for (mut run, attempt) in runs.into_iter().zip(1..) {
        run.planted = Some(bug.to_owned());
        if let Err(finding) = run.run() {
            let (seed, line) = (run.seed, finding.to_string());
            let line = line.lines().next().unwrap_or_default();
            println!("{bug}: seed {seed}, attempt {attempt}: {line}");
            if checks.contains(&finding.check) {
                if seed > SEEDS {
                    run.planted = None;
                    run_expecting_success(&run);
                }
                return;
            }
        }
    }
    panic!("{bug} was not found in {SEEDS_PER_BUG} seeds");
}

/// Declares a test for each planted bug: its name with underscores, the checks that must find it, the traits that it needs, and
/// the seed to try first.
macro_rules! planted {
    ($($bug:ident: $($check:ident)|+, $properties:expr $(, $seed:literal)?;)*) => {
        mod finds {
            use super::*;
            $(
                #[test]
                fn $bug() {
                    let name = stringify!($bug).replace('_', "-");
                    check_planted(&name, &[$(Check::$check),+], &$properties, [$($seed,)? 0][0]);
                }
            )*
        }

        #[test]
        fn every_planted_bug_of_the_server_has_a_test() {
            let tested = [$(stringify!($bug).replace('_', "-")),*];
            for bug in reeve_net::planted_bugs() {
                assert!(tested.iter().any(|name| name == bug), "{bug}");
            }
        }
    };
}

planted! {
    keepalive_one_at_a_time: Lease, [NoFaults, ManyLeases, Latency];
    keepalive_not_forwarded: Lease, [Leases];
    clock_in_seconds: Lease, [Leases, NoFaults];
    stale_auth_state: Permission, [Auth, Latency];
    auth_barrier_ignored: Permission, [Auth, Latency];
    retried_without_stamp: Permission, [Auth, Latency], 93;
    pending_grant_ignored: Lease, [Leases, Latency], 82;
    token_replayed: Permission, [Auth, Crashes, LongReplays], 87;
    token_survives_password_change: Permission, [Auth];
    watch_not_reauthorized: Permission, [Auth, Latency], 41;
    long_read_not_authorized: Permission, [Auth];
    range_not_pinned: Error, [SlowReaders, Compactions, ManyKeys], 95;
    read_index_skipped: Linearizability, [Latency];
    read_joins_sent_request: Linearizability, [Latency];
    old_store_kept: Linearizability | Watch, [Snapshots];
    guarded_put_unconditional: Linearizability, [];
    list_count_repeated: Linearizability, [ManyKeys], 61;
    hash_of_current_revision: Linearizability, [];
    snapshot_remainder_lost: Linearizability, [], 26;
    progress_goes_backwards: Watch, [Watches];
    request_not_parked: Availability, [NoFaults];
    lock_granted_early: Lock, [Locks];
    event_copied_per_watcher: Memory, [LargeValues], 106;
    watchers_removed_at_once: Work, [ManyWatchers];
    closed_watchers_kept: Memory, [ManyWatchers];
    slow_watcher_skips_revision: Watch, [LargeValues], 9;
    progress_while_lagging: Watch, [Watches];
    progress_ahead_of_events: Watch, [Watches], 25;
    writes_in_arrival_order: Availability, [NoFaults];
    ring_gap_ignored: Watch, [Watches];
    skipped_events_lost: Watch, [Watches], 29;
    catch_up_repeats_events: Watch, [Watches];
    catch_up_without_prev_kv: Watch, [Watches];
    compacted_watcher_dropped: Watch, [Watches, Compactions];
    emptied_peer_accepted: Linearizability | Consensus, [EmptiedMembers], 43;
    former_peers_ignored: Linearizability | Consensus, [WipedFounder];
    jump_by_fixed_amount: Recovery, [ForcedJumps];
}
