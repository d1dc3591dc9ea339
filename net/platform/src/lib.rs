//! What the server, the proxies and the tools need from the host, and the Go conventions that they share with etcd.
//!
//! This crate is internal to Reeve, and its interface can change in any release.

pub mod backoff;
pub mod browser;
pub mod duration;
pub mod log;
pub mod metrics;
pub mod names;
pub mod process;
pub mod signals;
pub mod size;
pub mod systemd;
