//! Cluster diagnostics. The caller collects a [`ClusterState`] of the cluster; [`findings`] says what is wrong with it.

mod advice;
pub mod certificates;
pub mod metrics;
mod state;

pub use advice::{Finding, Severity, findings};
pub use state::{ClusterState, Member};
