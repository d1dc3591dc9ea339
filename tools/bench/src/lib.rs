//! `reeve-bench`: a load generator for any server that implements the etcd v3 API.
//!
//! A [`plan`] describes a run as groups of [`worker`] threads. Each is an event loop whose [`worker::Driver`] sends requests on its
//! connections ([`pool`]) and records latencies in a [`meter`]. The main thread ([`run`]) merges the workers' reports and samples
//! the server processes.

mod arguments;
mod bystander;
pub mod campaign;
mod cleanup;
pub mod client;
pub mod clock;
mod cluster;
pub mod collector;
mod compactions;
pub mod compare;
mod control_plane;
#[cfg(test)]
mod data_test;
#[doc(hidden)]
pub mod delay;
mod deprecated;
pub mod environment;
pub mod error;
mod expected_events;
mod figures;
pub mod files;
pub mod http2;
pub mod keys;
pub mod load;
pub mod login;
mod measure;
pub mod messages;
pub mod meter;
pub mod method;
pub mod metrics;
pub mod mix_file;
mod mix_warnings;
mod observed;
mod observer;
pub mod operations;
pub mod options;
pub mod pacing;
mod pages;
pub mod plan;
pub mod pool;
mod pooled_connection;
pub mod process;
mod profile;
pub mod program;
mod record;
mod replay;
pub mod report;
pub mod result;
mod rounds;
pub mod run;
pub mod servers;
pub mod session;
pub mod sessions;
mod settle;
pub mod sizes;
pub mod storm;
mod summary;
pub mod target;
mod threads;
mod thresholds;
mod tls;
mod trace;
mod units;
mod variables;
pub mod verify;
mod versus;
pub mod watchers;
pub mod worker;
mod workloads;

#[allow(deprecated)]
pub use deprecated::links;
