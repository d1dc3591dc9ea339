//! Tests of multi-member clusters, with real processes, disks and sockets.
//!
//! Peer traffic passes through a proxy that can hold, delay or cut it. Client histories are checked for linearizability with
//! Porcupine (github.com/anishathalye/porcupine, built by `checker/build`).
//!
//! `REEVE_BIN` selects another server; setting it to etcd validates the tests themselves. `REEVE_LATENCY_MS` sets a one-way delay
//! between members for every test that uses the proxy and does not set its own.

// Nothing in a test binary is reachable from outside.
#![allow(unreachable_pub)]

#[cfg(test)]
mod abandoned_renewals;
#[cfg(test)]
mod authorization;
#[cfg(test)]
mod bad_input;
#[cfg(test)]
mod bootstrap;
#[cfg(test)]
mod corruption;
#[cfg(test)]
mod data_directory;
#[cfg(test)]
mod deploy;
#[cfg(test)]
mod differential;
#[cfg(test)]
mod distance;
#[cfg(test)]
mod faults;
#[cfg(test)]
mod follower_commit;
#[cfg(test)]
mod history;
#[cfg(test)]
mod leaderless;
#[cfg(test)]
mod leases;
#[cfg(test)]
mod list_append;
#[cfg(test)]
mod live_files;
#[cfg(test)]
mod members;
#[cfg(test)]
mod membership;
#[cfg(test)]
mod network;
#[cfg(test)]
mod origin;
#[cfg(test)]
mod peer_http;
#[cfg(test)]
mod peer_secret;
#[cfg(test)]
mod peer_tls;
#[cfg(test)]
mod power_loss;
#[cfg(test)]
mod proxy;
#[cfg(test)]
mod ranks;
#[cfg(test)]
mod rebuild;
#[cfg(test)]
mod recipes;
#[cfg(test)]
mod released;
#[cfg(test)]
mod session;
#[cfg(test)]
mod switch;
#[cfg(test)]
mod twin;
