//! The `--console` flag.

use std::str::FromStr;

/// Whether the console is disabled, read-only or writable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mode {
    /// No console.
    Off,
    /// Browsing only.
    #[default]
    Read,
    /// Browsing and editing.
    Write,
}

impl Mode {
    /// The flag value.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Mode::Off => "off",
            Mode::Read => "read",
            Mode::Write => "write",
        }
    }
}

impl FromStr for Mode {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut modes = [Mode::Off, Mode::Read, Mode::Write].into_iter();
        let found = modes.find(|mode| mode.name() == text);
        found.ok_or_else(|| "must be off, read or write".to_owned())
    }
}
