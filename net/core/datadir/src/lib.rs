//! A member's data directory: where its files are, in the layout of every release and at every step of a migration.
//!
//! All functions do blocking file I/O.

mod conversion;
pub mod failure;
pub mod files;
pub mod layout;
pub mod lock;
