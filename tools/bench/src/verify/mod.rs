//! The `verify` command: concurrent clients read and write a few keys, and two checkers search the recorded history for a response
//! that a correct server could not have returned.
//!
//! [`revisions`] trusts the server's revisions. They must order all writes consistently with real time, every read must return
//! exactly the state at its revision, and a watcher must see every write. [`linear`] ignores revisions and searches, per key, for
//! an order of the operations that explains every value read.

pub(crate) mod history;
pub(crate) mod linear;
#[cfg(test)]
mod linear_test;
pub(crate) mod revisions;
#[cfg(test)]
mod revisions_test;
mod runner;

pub(crate) use runner::verify;
