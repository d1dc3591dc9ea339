//! By which way the disk is reached. It is chosen once, at the start, and nothing but the disk itself knows of it later.

use reeve_engine::disk::{Access, UringDisk, UringUnavailable};
use std::fmt;
use std::str::FromStr;

/// What an operator asks for with `--io`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Io {
    /// io_uring, or threads where that is missing or forbidden.
    #[default]
    Auto,
    /// This way alone.
    Only(Access),
}

impl FromStr for Io {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "auto" => Ok(Io::Auto),
            "uring" => Ok(Io::Only(Access::Ring)),
            "threads" | "epoll" => Ok(Io::Only(Access::Threads)),
            _ => Err("it must be auto, uring or threads (also called epoll)".to_owned()),
        }
    }
}

impl fmt::Display for Io {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        to.write_str(match self {
            Io::Auto => "auto",
            Io::Only(Access::Ring) => "uring",
            Io::Only(Access::Threads) => "epoll",
        })
    }
}

impl Io {
    /// The way that was chosen; io_uring where nobody has chosen yet.
    #[must_use]
    pub fn access(self) -> Access {
        match self {
            Io::Auto => Access::Ring,
            Io::Only(access) => access,
        }
    }

    /// Chooses, by trying. Whoever has to do without io_uring is told why, and the price, in one line of the log.
    ///
    /// # Errors
    /// io_uring is wanted and cannot be used, or could be used if a limit was higher.
    pub fn chosen(self) -> Result<Io, UringUnavailable> {
        if self == Io::Only(Access::Threads) {
            return Ok(self);
        }
        match (self, UringDisk::new()) {
            (_, Ok(_)) => Ok(Io::Only(Access::Ring)),
            (Io::Auto, Err(reason)) if reason.is_lasting() => {
                crate::warn!(
                    "io_uring cannot be used: this server has threads for its disk. Writes are as durable, and may take longer while \
                     the processors are busy",
                    "cause" => reason.to_string(),
                );
                Ok(Io::Only(Access::Threads))
            }
            (_, Err(reason)) => Err(reason),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_way_is_read_as_it_is_written() {
        for text in ["auto", "uring", "epoll"] {
            let io: Io = text.parse().unwrap();
            assert_eq!(io.to_string(), text);
            assert!(text == "auto" || io.chosen().unwrap() == io);
        }
        assert_eq!("threads".parse(), Ok(Io::Only(Access::Threads)));
        assert!("aio".parse::<Io>().is_err());
    }
}
