//! etcd as the oracle for the import: each test gives a real etcd cluster a history, imports a copy of one member, starts etcd on
//! the original files, and compares the two.
//!
//! The random histories are spread over etcd 3.4 to 3.7.

// Nothing in a test binary is reachable from outside.
#![allow(unreachable_pub)]

#[cfg(test)]
mod cluster;
#[cfg(test)]
mod comparison;
#[cfg(test)]
mod contents;
#[cfg(test)]
mod fixed;
#[cfg(test)]
mod random;
#[cfg(test)]
mod release;
#[cfg(test)]
mod requests;
#[cfg(test)]
mod session;
#[cfg(test)]
mod wal;
