//! A deterministic simulator that runs whole clusters of real nodes on one thread, in virtual time, one cluster per seed.
//!
//! Each member is a [`Node`](reeve_node::Node) with its real WAL, trees and Raft on a simulated disk. The simulator injects:
//! - lost, duplicated, delayed and reordered messages (`network`);
//! - one-way and two-way partitions, pauses, kills, and power loss during any write (`faults`);
//! - slow, full, failing and corrupting disks (`disks`);
//! - leadership transfers, membership changes and defragmentation (`operators`).
//!
//! Meanwhile clients write, read, watch and hold leases on every member (`clients`, `watches`, `holders`), in some runs with
//! changing users and permissions (`users`). There is no external input: the same seed reproduces the same run down to the last
//! message, which the trace hash confirms.
//!
//! `checks` and `watches` verify invariants during the run, and `responses` verifies the clients' responses afterwards. In
//! the final phase the faults stop and the cluster must recover.

mod checks;
mod clients;
mod disks;
mod failover;
mod faults;
mod history;
mod holders;
mod member;
mod network;
mod operators;
mod options;
pub mod program;
mod random;
mod ranks;
mod responses;
mod summary;
mod turns;
mod users;
mod watches;
mod world;

pub use failover::{Failover, Incident, run_incidents};
pub use options::Options;
pub use summary::Summary;

use std::panic::{AssertUnwindSafe, catch_unwind};
use world::World;

/// A failed check, with a message that describes the violated guarantee.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Finding(pub String);

impl From<reeve_sim_checks::Violation> for Finding {
    fn from(violation: reeve_sim_checks::Violation) -> Self {
        Finding(violation.to_string())
    }
}

/// The result of a check.
pub(crate) type SimResult<T = ()> = Result<T, Finding>;

/// Creates a [`Finding`] from a format string.
macro_rules! finding {
    ($($part:tt)*) => { $crate::Finding(format!($($part)*)) };
}
pub(crate) use finding;

/// Runs one seed to completion.
///
/// # Errors
/// [`Finding`] if a check fails or the code under test panics.
pub fn run(options: &Options) -> Result<Summary, Finding> {
    options.planted.plant_in_engine();
    let world = || World::new(options.clone())?.run();
    let outcome = catch_unwind(AssertUnwindSafe(world));
    reeve_node::Planted::default().plant_in_engine();
    outcome.unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref::<&str>().copied());
        Err(finding!("panic: {}", text.unwrap_or("without a message")))
    })
}

/// The command line that reproduces a run.
#[must_use]
pub fn replay_command(options: &Options) -> String {
    let planted = match &options.planted_name {
        Some(name) => format!(" -- --plant {name}"),
        None => " --".to_owned(),
    };
    let users = if options.users { " --users" } else { "" };
    format!("cargo node-sim-run{planted} --seed {}{users}", options.seed)
}
