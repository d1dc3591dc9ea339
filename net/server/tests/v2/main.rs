//! Tests of the v2 API on running servers. Those that compare with etcd 3.4 are skipped until `net/server/tests/v2/fetch-etcd` has run.

// Nothing in a test binary is reachable from outside.
#![allow(unreachable_pub)]

#[cfg(test)]
mod authorization;
#[cfg(test)]
mod client;
#[cfg(test)]
mod cluster;
#[cfg(test)]
mod command_line;
#[cfg(test)]
mod differential;
#[cfg(test)]
mod discovery;
#[cfg(test)]
mod expiry;
#[cfg(test)]
mod import;
#[cfg(test)]
mod limits;
#[cfg(test)]
mod servers;
