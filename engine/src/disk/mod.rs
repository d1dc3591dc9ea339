//! Asynchronous file I/O. The engine's reads, writes and directory changes go through the [`Disk`] trait, except that clean pages
//! are read through a memory mapping.
//!
//! A caller submits [`Operation`]s, each with a token of its choice, and later collects the [`Completion`]s. There is no runtime
//! and no callback; only [`Disk::wait`] blocks.
//!
//! [`FileDisk`] works on real files, using a dedicated io_uring ([`UringDisk`]) or, where that is forbidden, a thread pool
//! ([`ThreadDisk`]). Tests and simulators use the in-memory disk of `reeve-simulated-disk` instead.
//!
//! # Completion guarantees
//!
//! | Operation | Guarantee on completion |
//! |---|---|
//! | `Write` | Later reads see the bytes. A crash may still lose or tear them. |
//! | `Sync` | Every write to that file that *completed* before the `Sync` was submitted is durable. |
//! | `WriteDurable` | The bytes are durable, and the guarantee of `Sync` applies. |
//! | `Open` with `create`, `CreateDirectory`, `Rename`, `Remove` | Visible at once, but durable only after `SyncDirectory` of the parent. |
//!
//! Concurrent operations are unordered; to order two, wait for the first to complete. A failed `Sync` or `WriteDurable` must not be
//! retried with another fsync: the kernel may have dropped the dirty pages and would report a false success (Rebello et al., "Can
//! Applications Recover from fsync Failures?", USENIX ATC 2020). The caller must stop or rewrite the data.

mod buffer;
mod directory;
mod error;
mod file_disk;
#[cfg(test)]
mod file_disk_test;
mod namespace;
mod open_file;
mod optional_fsync;
mod reservation;
mod threads;
mod transfer;
mod uring;

use std::path::PathBuf;

pub(crate) use buffer::BufferPool;
pub use buffer::{AlignedBuffer, BLOCK_BYTES};
pub use directory::{Directory, descriptor_path, shown_path};
pub use error::{Action, DiskError};
pub use file_disk::{Access, DiskUnavailable, FileDisk};
pub use namespace::Namespace;
pub use optional_fsync::OptionalFsync;
pub use threads::ThreadDisk;
pub use uring::{UringDisk, UringUnavailable};

/// A file opened by a [`Disk`]. The handle is valid only for that disk, which never reuses it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FileHandle(pub u32);

/// Options for opening a file. The default opens an existing file for buffered reading.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct OpenOptions {
    /// Allow writing.
    pub write: bool,
    /// Create the file if it does not exist. The directory entry is not made durable.
    pub create: bool,
    /// Create the file, and fail with [`DiskError::AlreadyExists`] if it exists.
    pub create_new: bool,
    /// Bypass the page cache (`O_DIRECT`). Offsets and lengths must then be multiples of [`BLOCK_BYTES`]. If the file system lacks
    /// direct I/O, the file falls back to buffered I/O, which [`Outcome::Opened`] reports.
    pub direct: bool,
}

impl OpenOptions {
    /// Opens an existing file for reading and writing.
    #[must_use]
    pub const fn read_write() -> Self {
        Self {
            write: true,
            create: false,
            create_new: false,
            direct: false,
        }
    }

    /// Adds `O_DIRECT`.
    #[must_use]
    pub const fn direct(mut self) -> Self {
        self.direct = true;
        self
    }

    /// Creates the file, which must not exist yet.
    #[must_use]
    pub const fn create_new(mut self) -> Self {
        self.create_new = true;
        self
    }

    /// Creates the file if it is missing.
    #[must_use]
    pub const fn create(mut self) -> Self {
        self.create = true;
        self
    }
}

/// A disk operation.
#[derive(Debug)]
pub enum Operation {
    /// Opens or creates a file. Returns [`Outcome::Opened`].
    Open {
        /// The file to open.
        path: PathBuf,
        /// The open options.
        options: OpenOptions,
    },
    /// Closes a file. Its other operations must have completed.
    Close {
        /// The file to close.
        file: FileHandle,
    },
    /// Reads `buffer.len()` bytes at `offset`, or fewer at the end of the file. Returns [`Outcome::Read`]. The completion returns
    /// the buffer; bytes beyond the reported length are unspecified.
    Read {
        /// The file to read.
        file: FileHandle,
        /// The byte offset.
        offset: u64,
        /// The destination buffer.
        buffer: AlignedBuffer,
    },
    /// Writes all of `buffer` at `offset`. Short writes are continued automatically.
    Write {
        /// The file to write.
        file: FileHandle,
        /// The byte offset.
        offset: u64,
        /// The data. The completion returns the buffer unchanged.
        buffer: AlignedBuffer,
    },
    /// A `Write` followed by a `Sync`, as one operation. If the file has no other unsynced writes, it may use a single `RWF_DSYNC`
    /// write instead.
    WriteDurable {
        /// The file to write.
        file: FileHandle,
        /// The byte offset.
        offset: u64,
        /// The data. The completion returns the buffer unchanged.
        buffer: AlignedBuffer,
    },
    /// Makes the completed writes of a file, and its length, durable (`fdatasync`).
    Sync {
        /// The file to sync.
        file: FileHandle,
    },
    /// Preallocates a range (`fallocate`), so that writes to it cannot hit a full disk, and extends the file to cover it. If the
    /// file system cannot preallocate, the file is extended by writing zeros and the result is [`Outcome::Zeroed`]. A range
    /// inside a file without holes succeeds even on a full disk.
    Allocate {
        /// The file to allocate space for.
        file: FileHandle,
        /// The byte offset of the range.
        offset: u64,
        /// The length of the range in bytes.
        length: u64,
    },
    /// Sets the length of a file.
    Truncate {
        /// The file to resize.
        file: FileHandle,
        /// The new length in bytes.
        length: u64,
    },
    /// Renames a file, atomically replacing any file with the new name.
    Rename {
        /// The current name.
        from: PathBuf,
        /// The new name, in the same file system.
        to: PathBuf,
    },
    /// Unlinks a file.
    Remove {
        /// The file to unlink.
        path: PathBuf,
    },
    /// Makes creations, renames and removals inside a directory durable.
    SyncDirectory {
        /// The directory to fsync.
        path: PathBuf,
    },
    /// Creates a directory that only its owner can access.
    CreateDirectory {
        /// The directory; its parent must exist.
        path: PathBuf,
    },
    /// Lists a directory. Returns [`Outcome::Listed`]. The kernel has no asynchronous version, so it may block and is meant for
    /// startup.
    List {
        /// The directory to list.
        path: PathBuf,
    },
}

/// The result of a successful operation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The result of `Open`.
    Opened {
        /// The handle for further operations.
        file: FileHandle,
        /// The file's length in bytes.
        length: u64,
        /// Whether direct I/O is in use. False if it was not requested or is not supported.
        direct: bool,
    },
    /// The result of `Read`.
    Read {
        /// Bytes read. A short read means the end of the file.
        length: usize,
    },
    /// The result of `WriteDurable`: the bytes are on stable storage.
    Durable,
    /// The result of `Allocate` if the file system cannot preallocate: the file was extended by writing zeros.
    Zeroed,
    /// The result of `List`.
    Listed(Vec<DirectoryEntry>),
    /// The result of any other operation.
    Done,
}

/// An entry of a directory listing.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct DirectoryEntry {
    /// The file name. Invalid UTF-8, which the engine never creates, is shown with replacement characters.
    pub name: String,
    /// Whether the entry is a directory.
    pub is_directory: bool,
}

/// The completion of one operation.
#[derive(Debug)]
pub struct Completion {
    /// The token passed to [`Disk::submit`].
    pub token: u64,
    /// The operation's result.
    pub result: Result<Outcome, DiskError>,
    /// The buffer of a read or write.
    pub buffer: Option<AlignedBuffer>,
}

/// Asynchronous file I/O. See the module documentation for the guarantees of each completion.
pub trait Disk {
    /// Starts an operation, or queues it if the kernel is busy. Its completion carries `token`, which need not be unique.
    fn submit(&mut self, token: u64, operation: Operation);

    /// Appends the available completions to `into`, in completion order. Never blocks.
    fn reap(&mut self, into: &mut Vec<Completion>);

    /// Like [`Disk::reap`], but blocks until there is at least one completion. Returns at once if nothing is outstanding. It is for
    /// startup, tests and threads that may block; an event loop polls the disk's descriptor instead.
    fn wait(&mut self, into: &mut Vec<Completion>);

    /// Number of submitted operations whose completion has not been returned yet.
    fn outstanding(&self) -> usize;

    /// The names of the open files, if other processes can change them.
    fn namespace(&self) -> Option<&Namespace> {
        None
    }
}
