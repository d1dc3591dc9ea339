//! The checks that compare what clients observe with the guarantees.
//!
//! `reeve-sim-checks` has those that are worth optimizing. This module adds permissions and snapshots.

mod history;
mod permissions;
mod snapshot;
mod watcher;

pub(crate) use history::{History, Invocation};
pub(crate) use permissions::{ADMINISTER, Grant, READ, User, WRITE, ZONES};
pub(crate) use snapshot::check_snapshot;
pub(crate) use watcher::Watcher;
