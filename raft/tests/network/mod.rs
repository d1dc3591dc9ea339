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
#[cfg(feature = "planted-bugs")]
mod planted;
mod random;
mod summary;
mod world;

use std::panic::{AssertUnwindSafe, catch_unwind};

use options::Options;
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
