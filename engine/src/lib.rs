//! Reeve's storage engine.

pub mod alarms;
pub mod apply;
pub mod auth;
pub mod btree;
mod checksum;
pub mod command;
mod deprecated;
pub mod disk;
pub mod lease;
pub mod members;
pub mod mvcc;
pub mod pages;
mod planted;
pub mod rows;
pub mod snapshot;
mod sync;
pub mod value;
pub mod wal;

#[cfg(feature = "planted-bugs")]
pub use planted::{PlantedBug, plant};
