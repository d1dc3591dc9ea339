//! Tests of the running server: its processes, its disk, its answers beside etcd's, and what it does with bad input.
//!
//! `REEVE_BIN` names another server to test (etcd itself, to test the tests), `REEVE_ORACLE` another folder with etcd and
//! etcdctl; `REEVE_IO=epoll` has Reeve run without io_uring. Tests that compare with etcd print that they are skipped when it is missing.

// A test program has no users whom `pub` could reach.
#![allow(unreachable_pub)]

#[cfg(test)]
mod authorization;
#[cfg(test)]
mod bad_input;
#[cfg(test)]
mod client_tls;
#[cfg(test)]
mod clients;
#[cfg(test)]
mod conformance;
#[cfg(test)]
mod crash;
#[cfg(test)]
mod differential;
#[cfg(test)]
mod downgrade;
#[cfg(test)]
mod file_systems;
#[cfg(test)]
mod first_watch;
#[cfg(test)]
mod flushes;
#[cfg(test)]
mod gateway;
#[cfg(test)]
mod health;
#[cfg(test)]
mod hosts;
#[cfg(test)]
mod listeners;
#[cfg(test)]
mod memory;
#[cfg(test)]
mod nested_txns;
#[cfg(test)]
mod pagination;
mod past_watch;
#[cfg(test)]
mod profiles;
#[cfg(test)]
mod proxies;
#[cfg(test)]
mod quota;
#[cfg(test)]
mod range_stream;
#[cfg(test)]
mod service_manager;
#[cfg(test)]
mod session;
#[cfg(test)]
mod settings;
#[cfg(test)]
mod slow_requests;
#[cfg(test)]
mod snapshots;
#[cfg(test)]
mod sockets;
// Shared with the tests of clusters, which use more of it.
#[cfg(test)]
#[allow(dead_code)]
mod support;
#[cfg(test)]
mod surface;
#[cfg(test)]
mod traces;
#[cfg(test)]
mod turns;
#[cfg(test)]
mod watch_messages;
