//! Converts between etcd's and Reeve's data files, for the server and for `reeveutl`.
//!
//! - [`etcd`] reads the files of a stopped etcd member, and [`contents`] copies its database into a [`new_store`].
//! - [`export`] writes a store as an etcd database, and [`wal_replay`] adds its WAL to it first.
//! - [`switch`] migrates a data directory to Reeve in place, and [`rollback`] converts it back.
//! - [`election`] chooses the member whose data the migrated cluster starts from, and [`origin`] records the result.
//! - [`access`] lists the requests that etcd refused and Reeve would accept.
//!
//! All functions do blocking file I/O. None uses the network.
//!
//! This crate is internal to Reeve, and its interface can change in any release.

pub mod access;
pub mod contents;
pub mod election;
pub mod etcd;
pub mod export;
pub mod history;
pub mod installer;
pub mod lineage;
pub mod member_files;
pub mod new_store;
pub mod origin;
mod packed_history;
pub mod rollback;
pub mod settings;
pub mod snapshot_file;
pub mod switch;
mod term;
mod version;
pub mod volume;
pub mod wal_replay;

pub use term::restored_term;
pub use version::Version;
