//! `reeve-bench`: a load generator for any server that implements the etcd v3 API.
//!
//! A `plan` describes a run as groups of `worker` threads. Each is an event loop whose `Driver` sends requests on its
//! connections (`pool`) and records latencies in a [`meter`]. The main thread (`run`) merges the workers' reports and samples
//! the server processes.
//!
//! This crate is internal to Reeve, and its interface can change in any release.

mod arguments;
mod bystander;
mod campaign;
mod cleanup;
pub mod client;
pub mod clock;
mod cluster;
pub mod collector;
mod compactions;
mod compare;
mod control_plane;
#[cfg(test)]
mod data_test;
pub mod delay;
mod disks;
pub mod environment;
pub mod error;
mod expected_events;
pub mod figures;
pub mod files;
pub mod http2;
mod keys;
mod load;
mod login;
mod measure;
pub mod messages;
pub mod meter;
pub mod method;
mod metrics;
mod mix_file;
mod mix_warnings;
mod observed;
mod observer;
mod operations;
mod options;
mod pacing;
mod pages;
mod plan;
mod pool;
mod pooled_connection;
pub mod process;
mod profile;
pub mod program;
mod record;
mod replay;
pub mod report;
pub mod result;
mod rounds;
mod run;
mod servers;
mod session;
mod sessions;
mod settle;
pub mod sizes;
mod storm;
mod summary;
pub mod target;
mod threads;
mod thresholds;
mod tls;
mod trace;
mod units;
mod variables;
mod verdict;
mod verify;
mod versus;
mod watchers;
mod worker;
mod workloads;
