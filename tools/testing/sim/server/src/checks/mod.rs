//! The checks that compare what clients observe with the guarantees.
//!
//! The `ledger` records each revision when the first member applies it. Responses are then verified against the ledger as they
//! arrive, which takes linear time and needs no search for a linearization. The ledger itself is verified against the requests:
//! every revision must be what the `model` computes for one request, or the deletion of a lease's keys.

mod history;
mod leases;
mod ledger;
mod model;
mod permissions;
mod snapshot;
mod watcher;

pub(crate) use history::{History, Invocation};
pub(crate) use ledger::Ledger;
pub(crate) use permissions::{ADMINISTER, Grant, READ, User, WRITE, ZONES};
pub(crate) use snapshot::check_snapshot;
pub(crate) use watcher::Watcher;
