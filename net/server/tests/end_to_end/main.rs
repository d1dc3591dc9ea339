//! Tests of a single running server: process behavior, disk I/O, compatibility with etcd, and bad input.
//!
//! `REEVE_BIN` selects another server; setting it to etcd validates the tests themselves. `REEVE_ORACLE` selects another directory
//! with etcd and etcdctl. `REEVE_IO=epoll` runs Reeve without io_uring. If etcd is missing, tests that compare with it print a skip
//! notice.

// Nothing in a test binary is reachable from outside.
#![allow(unreachable_pub)]

#[cfg(test)]
mod authorization;
#[cfg(test)]
mod automatic_compaction;
#[cfg(test)]
mod bad_input;
#[cfg(test)]
mod browsers;
#[cfg(test)]
mod client_tls;
#[cfg(test)]
mod clients;
#[cfg(test)]
mod concurrency;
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
mod footprint;
#[cfg(test)]
mod gateway;
#[cfg(test)]
mod health;
#[cfg(test)]
mod historical_watch;
#[cfg(test)]
mod hosts;
#[cfg(test)]
mod listeners;
#[cfg(test)]
mod nested_txns;
#[cfg(test)]
mod pagination;
#[cfg(test)]
mod profiles;
#[cfg(test)]
mod proxies;
#[cfg(test)]
mod quota;
#[cfg(test)]
mod range_stream;
#[cfg(test)]
mod read_progress;
#[cfg(test)]
mod root_page;
#[cfg(test)]
mod service_manager;
#[cfg(test)]
mod session;
#[cfg(test)]
mod settings;
#[cfg(test)]
mod shutdown;
#[cfg(test)]
mod slow_requests;
#[cfg(test)]
mod snapshots;
#[cfg(test)]
mod sockets;
#[cfg(test)]
mod space;
#[cfg(test)]
mod surface;
#[cfg(test)]
mod traces;
#[cfg(test)]
mod wakeups;
#[cfg(test)]
mod watch_messages;
