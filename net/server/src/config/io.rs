//! Selects the disk I/O backend. It is chosen once at startup, and only the disk layer depends on it.

use super::value::ValueError;
use reeve_engine::disk::{Access, DiskUnavailable, FileDisk, UringDisk, UringUnavailable};
use std::fmt;
use std::os::fd::BorrowedFd;
use std::str::FromStr;

/// The value of `--io`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Io {
    /// io_uring, or a thread pool if io_uring is unavailable or forbidden.
    #[default]
    Auto,
    /// This backend, with no fallback.
    Only(Access),
}

impl FromStr for Io {
    type Err = ValueError;

    fn from_str(text: &str) -> Result<Self, ValueError> {
        match text {
            "auto" => Ok(Io::Auto),
            "uring" => Ok(Io::Only(Access::Ring)),
            "threads" | "epoll" => Ok(Io::Only(Access::Threads)),
            _ => Err(ValueError::NotOneOf("auto, uring or threads")),
        }
    }
}

impl fmt::Display for Io {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str(match self {
            Io::Auto => "auto",
            Io::Only(Access::Ring) => "uring",
            Io::Only(Access::Threads) => "threads",
        })
    }
}

impl Io {
    /// The selected backend; io_uring for `Auto`.
    #[must_use]
    pub fn access(self) -> Access {
        match self {
            Io::Auto => Access::Ring,
            Io::Only(access) => access,
        }
    }

    /// Tries io_uring before the data directory is touched. `Auto` becomes the thread pool, with a warning, if that fails. Otherwise
    /// it stays `Auto`, because the member's own ring can still exceed a limit.
    ///
    /// # Errors
    /// io_uring is unavailable, and it was requested explicitly.
    pub fn chosen(self) -> Result<Io, UringUnavailable> {
        if self == Io::Only(Access::Threads) {
            return Ok(self);
        }
        match UringDisk::new() {
            Ok(_) => Ok(self),
            Err(cause) => self.fall_back(cause),
        }
    }

    /// Starts the backend, which keeps `locks` open until its last operation has completed.
    pub(crate) fn start(self, locks: &[BorrowedFd<'_>]) -> Result<FileDisk, DiskUnavailable> {
        let started = FileDisk::new(self.access()).and_then(|mut disk| {
            disk.hold(locks)?;
            Ok(disk)
        });
        match started {
            Err(DiskUnavailable::Ring(cause)) => self.fall_back(cause)?.start(locks),
            started => started,
        }
    }

    fn fall_back(self, cause: UringUnavailable) -> Result<Io, UringUnavailable> {
        if self != Io::Auto {
            return Err(cause);
        }
        crate::warn!(
            "io_uring cannot be used; falling back to a thread pool for disk I/O. Writes are equally durable, but may be slower \
             when the CPUs are busy",
            "cause" => cause.to_string(),
        );
        Ok(Io::Only(Access::Threads))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backend_names_round_trip() {
        for text in ["auto", "uring", "threads"] {
            let io: Io = text.parse().unwrap();
            assert_eq!(io.to_string(), text);
            assert!(text == "auto" || io.chosen().unwrap() == io);
        }
        assert_eq!("epoll".parse(), Ok(Io::Only(Access::Threads)));
        assert!("aio".parse::<Io>().is_err());
    }
}
