//! Disk I/O errors.

use std::path::{Path, PathBuf};
use std::{fmt, io};

/// The kind of operation that failed. It supplies the verb of the error message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Opening or creating a file.
    Open,
    /// Closing a file.
    Close,
    /// Reading.
    Read,
    /// Writing.
    Write,
    /// Fsyncing a file.
    Sync,
    /// Reserving space.
    Allocate,
    /// Changing a file's length.
    Truncate,
    /// Renaming a file.
    Rename,
    /// Removing a file.
    Remove,
    /// Fsyncing a directory.
    SyncDirectory,
    /// Creating a directory.
    CreateDirectory,
    /// Listing a directory.
    List,
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Open => "open",
            Self::Close => "close",
            Self::Read => "read",
            Self::Write => "write",
            Self::Sync => "fsync",
            Self::Allocate => "reserve space in",
            Self::Truncate => "set the length of",
            Self::Rename => "rename",
            Self::Remove => "remove",
            Self::SyncDirectory => "fsync directory",
            Self::CreateDirectory => "create directory",
            Self::List => "list directory",
        })
    }
}

/// A failed disk operation.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DiskError {
    /// The device or the quota is full.
    #[error("cannot {action} {}: no space left on the device", path.display())]
    NoSpace {
        /// The failed operation.
        action: Action,
        /// The affected path.
        path: PathBuf,
    },
    /// The file or directory does not exist.
    #[error("cannot {action} {}: it does not exist", path.display())]
    NotFound {
        /// The failed operation.
        action: Action,
        /// The affected path.
        path: PathBuf,
    },
    /// The file or directory already exists.
    #[error("cannot {action} {}: it already exists", path.display())]
    AlreadyExists {
        /// The failed operation.
        action: Action,
        /// The affected path.
        path: PathBuf,
    },
    /// The file system does not support the operation.
    #[error("cannot {action} {}: the file system does not support it", path.display())]
    NotSupported {
        /// The failed operation.
        action: Action,
        /// The affected path.
        path: PathBuf,
    },
    /// Any other OS error.
    #[error("cannot {action} {}: {}", path.display(), io::Error::from_raw_os_error(*errno))]
    Failed {
        /// The failed operation.
        action: Action,
        /// The affected path.
        path: PathBuf,
        /// The OS error number.
        errno: i32,
    },
    /// The handle does not refer to an open file of this disk. This is a bug in the caller.
    #[error("cannot {action}: file handle {handle} is not open")]
    NotOpen {
        /// The failed operation.
        action: Action,
        /// The handle's number.
        handle: u32,
    },
    /// The path contains a NUL byte.
    #[error("cannot {action} {}: the path contains a zero byte", path.display())]
    BadPath {
        /// The failed operation.
        action: Action,
        /// The invalid path.
        path: PathBuf,
    },
    /// The io_uring itself has failed. The outcome of in-flight operations is unknown.
    #[error("io_uring failed: {}", io::Error::from_raw_os_error(*errno))]
    RingFailed {
        /// The OS error number.
        errno: i32,
    },
}

impl DiskError {
    /// Converts an OS error number.
    #[must_use]
    pub fn from_errno(action: Action, path: &Path, errno: i32) -> Self {
        let path = path.to_path_buf();
        match errno {
            libc::ENOSPC | libc::EDQUOT => Self::NoSpace { action, path },
            libc::ENOENT => Self::NotFound { action, path },
            libc::EEXIST => Self::AlreadyExists { action, path },
            libc::EOPNOTSUPP | libc::ENOSYS => Self::NotSupported { action, path },
            _ => Self::Failed {
                action,
                path,
                errno,
            },
        }
    }

    /// Whether this is a media error on a working device: a bad sector, or a checksum mismatch in the device or file system.
    /// Rewriting the block usually fixes it.
    #[must_use]
    pub fn is_unreadable(&self) -> bool {
        let Self::Failed { action, errno, .. } = self else {
            return false;
        };
        // Direct reads return any of these (`blk_status_to_errno`). Buffered reads return only EIO.
        *action == Action::Read && [libc::ENODATA, libc::EILSEQ, libc::EIO].contains(errno)
    }

    /// Whether the cause is a full device.
    #[must_use]
    pub fn is_no_space(&self) -> bool {
        matches!(self, Self::NoSpace { .. })
    }
}
