//! Cluster diagnostics. The caller collects a [`Picture`] of the cluster; [`findings`] says what is wrong with it.

mod advice;
pub mod certificates;
pub mod metrics;
mod picture;

pub use advice::{Finding, Weight, findings};
pub use picture::{Member, Picture};
