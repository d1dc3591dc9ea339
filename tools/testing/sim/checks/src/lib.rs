//! The checks that compare what simulated clients observe with etcd's guarantees.
//!
//! The [`Ledger`] records each revision when the first member applies it. Responses and watch events are verified against the
//! ledger, which takes linear time and needs no search for a linearization (unlike in Wing and Gong, "Testing and Verifying
//! Concurrent Objects", 1993). The ledger itself is verified against the requests: every revision must be what the `model` computes
//! for one request, or the deletion of a lease's keys.
//!
//! Times are in the simulator's nanoseconds.

mod causes;
mod consensus;
mod leases;
mod ledger;
mod model;
mod responses;
mod watch;

pub use causes::{Causes, explain_revisions};
pub use consensus::Consensus;
pub use leases::Leases;
pub use ledger::Ledger;
pub use model::with_nested;
pub use responses::{StateAtRequest, check_response, is_read_only, is_serializable};
pub use watch::WatchCursor;

/// A violated guarantee, with a description.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Violation {
    /// A KV response or a revision has no place in a serial order of the requests.
    #[error("not linearizable: {0}")]
    Linearizability(String),
    /// A watcher got wrong events or wrong progress.
    #[error("wrong watch response: {0}")]
    Watch(String),
    /// A lease ended too early.
    #[error("{0}")]
    Lease(String),
    /// Raft's safety is violated, or two replicas differ.
    #[error("{0}")]
    Consensus(String),
}
