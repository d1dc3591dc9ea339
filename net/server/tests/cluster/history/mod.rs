//! Records the requests and responses of clients during faults, and checks that history.
//!
//! Clients on all members put, get, delete and compare-and-swap a few keys. Every write has a unique value. A request without a
//! response has an unknown outcome: it may take effect at any later time, or never. There are three checks:
//!
//! - Each key's history is linearizable (`porcupine.rs`).
//! - Revisions increase in real time, across all keys (`revisions.rs`).
//! - A watch from the first revision returns the same events on every member. They include every acknowledged write at its
//!   acknowledged revision, and only writes that a client sent (`recorded.rs`).

mod clients;
mod operation;
mod outage;
mod porcupine;
mod recorded;
mod revisions;
mod self_test;

pub use clients::Workload;
pub use operation::{Call, Found, Operation, Outcome};
pub use outage::longest_outage;

use crate::members::Cluster;
use reeve_testing::{notice, run};

/// The prefix of the clients' keys.
const KEY_PREFIX: &str = "round ";

/// Runs all checks on a history and prints its counts. The cluster must be healthy again.
pub fn assert_consistent(test: &str, history: &[Operation], cluster: &Cluster) {
    let unknown = |operation: &&Operation| operation.outcome == Outcome::Unknown;
    notice(&format!(
        "{test}: {} operations, {} of them with an unknown outcome; longest time without an acknowledged write: {:?}",
        history.len(),
        history.iter().filter(unknown).count(),
        longest_outage(history),
    ));
    assert!(!history.is_empty(), "the history is empty");
    if let Err(reason) = revisions::check(history) {
        panic!("{test}: {reason}");
    }
    // Writes resume with a quorum, so a member may still be starting or reconnecting.
    cluster.await_caught_up();
    let found = run(recorded::check(history, &cluster.endpoints()));
    let events = found.unwrap_or_else(|reason| panic!("{test}: {reason}"));
    notice(&format!(
        "{test}: {events} events in the history of each member, all acknowledged writes among them"
    ));
    if let Some(verdict) = porcupine::check(test, history) {
        verdict.unwrap_or_else(|reason| panic!("{test}: {reason}"));
    }
}
