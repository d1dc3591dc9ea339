//! Reeve's storage engine: a revisioned key-value store with etcd's semantics, on copy-on-write B+trees.
//!
//! A write is a [`command`], which is encoded once, made durable in the [`wal`] and then executed by [`apply`] on the trees of a
//! [`btree::Store`]. Publishing the store's root makes the changes visible to readers, which use the tasks of [`mvcc`] on other
//! threads without locks. A checkpoint writes the changed [`pages`] through [`disk`].
//!
//! The engine reads no clock and starts no work of its own. Every long operation is a task that the caller advances with `step`,
//! and a step ends early if its budget is spent or a page must be loaded.
//!
//! Only the names in this example are supported. Every other item can change in any release.
//!
//! ```
//! use reeve_engine::apply::{Applier, ApplyTask};
//! use reeve_engine::btree::{Store, StoreOptions};
//! use reeve_engine::command::{Body, Encoder, Header, Put, RangeRequest};
//! use reeve_engine::mvcc::{Budget, Events, RangeTask, ResponseMode};
//!
//! let mut store = Store::in_memory(StoreOptions::default());
//! let mut applier = Applier::open(&store)?;
//!
//! // Apply a put as Raft entry 1 of term 1.
//! let put = Put { key: b"greeting", value: b"hello", ..Put::default() };
//! let command = Encoder::new().encode(&Header::default(), &Body::Put(put))?;
//! let mut write = ApplyTask::new(1, 1, &command, ResponseMode::Wanted)?;
//! write.step(&mut applier, &mut store, &mut Budget::unlimited(), &mut Events::default())?;
//! applier.save(&mut store)?;
//! store.publish();
//!
//! let mut values = Vec::new();
//! let mut read = RangeTask::new(RangeRequest { key: b"greeting", ..RangeRequest::default() });
//! read.step(&store.reader().view(), &mut Budget::unlimited(), &mut |pair| values.push(pair.value.to_vec()))?;
//! assert_eq!(values, [b"hello"]);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

pub mod alarms;
pub mod apply;
pub mod auth;
pub mod btree;
mod checksum;
pub mod command;
pub mod disk;
pub mod jump;
pub mod lease;
pub mod lineage;
pub mod members;
pub mod mvcc;
pub mod origin;
pub mod pages;
mod planted;
pub mod quota;
pub mod rows;
pub mod seccomp;
pub mod settings;
pub mod snapshot;
mod sync;
pub mod value;
pub mod wal;

#[cfg(feature = "planted-bugs")]
pub use planted::{PlantedBug, plant};

// Unit tests are a second build of this crate, whose traits `reeve-simulated-disk` does not implement. They compile its sources.
#[cfg(test)]
extern crate self as reeve_engine;
#[cfg(test)]
#[allow(dead_code, unreachable_pub, unused_imports)]
#[path = "../../tools/testing/disk/src/lib.rs"]
mod simulated_disk;
