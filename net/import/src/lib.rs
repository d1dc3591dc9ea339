//! Converts between the files of etcd and those of Reeve, for the server and for `reeveutl`.
//!
//! - [`etcd`] reads a stopped etcd member; [`contents`] copies its database into a [`new_store`].
//! - [`export`] writes a store as an etcd database.
//! - [`switch`] converts a data directory in place and [`rollback`] converts it back; [`election`] decides whose data a cluster
//!   continues with. [`layout`] describes the directory at each step.
//!
//! Everything here blocks, and nothing opens a socket.

pub mod contents;
pub mod election;
pub mod etcd;
pub mod export;
pub mod failure;
mod files;
pub mod history;
pub mod layout;
mod lock;
pub mod member_files;
pub mod new_store;
pub mod rollback;
pub mod snapshot_file;
pub mod switch;
mod version;

pub use version::Version;
