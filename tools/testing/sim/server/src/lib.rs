//! A deterministic simulator that runs clusters of whole Reeve servers and their clients on one thread, in virtual time.
//!
//! Each member is the real server, with several reactors, from the bytes on its sockets to the blocks on its disk. `platform`
//! provides the machines, `clients` the workload, `faults` the faults, and `checks` verifies what the clients observe. `scenario`
//! puts them in order, and `liveness` adds a phase with faults that do not end. `round_trips` has a scenario without faults,
//! which counts what each kind of request waits for.
//! Everything is drawn from one seed, so a seed replays exactly.
//!
//! An ordinary test uses a [`Script`] instead of a random scenario.
//!
//! The crate is empty without its `simulation` feature.
#![cfg(feature = "simulation")]

mod checks;
mod clients;
mod faults;
mod liveness;
mod lost_disks;
mod options;
mod platform;
pub mod program;
mod random;
mod recovery;
mod report;
mod round_trips;
mod run;
mod scenario;
mod scheduler;
mod script;
mod timed_faults;
mod world;

pub use clients::{Call, Failure};
pub use liveness::permanent_fault_names;
pub use options::{FAULT_NAMES, SMALL_QUOTA, SeedProperty};
pub use platform::{Exit, Files, Hang, Moment};
pub use report::{Check, Finding, Summary};
pub use round_trips::{Caller, Cost, Setting};
pub use run::{Run, planted_bugs, run_seeds};
pub use scheduler::{MILLISECOND, SECOND, now, sleep, spawn, timeout};
pub use script::{Cluster, Member, Script, Watch, until};
