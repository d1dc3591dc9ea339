//! Access to the page file that a snapshot replaces.

use crate::btree::StoreOptions;
use crate::pages::PageSource;
use std::io;
use std::path::Path;

/// What a member needs from its host to replace the page file with a snapshot.
pub trait PageFiles: std::fmt::Debug {
    /// The path of the page file. A snapshot is built in the same directory and then renamed to this path.
    fn path(&self) -> &Path;

    /// The options for a new store.
    fn sizes(&self) -> StoreOptions;

    /// Opens a page file for reading.
    ///
    /// # Errors
    /// The operating system's error.
    fn source(&self, path: &Path) -> io::Result<Box<dyn PageSource>>;

    /// The free space on the volumes of the page file and the WAL, whichever is less. A leader uses up to half of it for a member
    /// that catches up. If it is unknown, a fixed limit applies.
    fn free_bytes(&self) -> Option<u64> {
        None
    }
}
