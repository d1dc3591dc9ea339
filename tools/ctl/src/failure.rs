//! What goes wrong, with etcdctl's exit codes and words.

use tonic::Status;

pub(crate) use reeve_cli::client::describe_status;

/// Ends the command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    /// The exit code.
    pub(crate) code: u8,
    /// What is said behind `Error: `; nothing if it was said already.
    pub(crate) text: String,
}

const ERROR: u8 = 1;
const BAD_CONNECTION: u8 = 2;
const INVALID_INPUT: u8 = 3;
const BAD_FEATURE: u8 = 4;
const INTERRUPTED: u8 = 5;
const BAD_FILE: u8 = 6;
const BAD_ARGUMENTS: u8 = 128;

impl Failure {
    fn new(code: u8, text: impl Into<String>) -> Self {
        let text = text.into();
        Failure { code, text }
    }

    /// Anything that has no code of its own.
    pub(crate) fn error(text: impl Into<String>) -> Self {
        Self::new(ERROR, text)
    }

    /// The arguments make no sense.
    pub(crate) fn arguments(text: impl Into<String>) -> Self {
        Self::new(BAD_ARGUMENTS, text)
    }

    /// A flag has a value that does not exist.
    pub(crate) fn feature(text: impl Into<String>) -> Self {
        Self::new(BAD_FEATURE, text)
    }

    /// The standard input makes no sense.
    pub(crate) fn input(text: impl Into<String>) -> Self {
        Self::new(INVALID_INPUT, text)
    }

    /// A file cannot be read or written.
    pub(crate) fn file(text: impl Into<String>) -> Self {
        Self::new(BAD_FILE, text)
    }

    /// It was ended from outside.
    pub(crate) fn interrupted(text: impl Into<String>) -> Self {
        Self::new(INTERRUPTED, text)
    }

    /// The same as a failure to connect.
    pub(crate) fn of_connection(self) -> Self {
        Self::new(BAD_CONNECTION, self.text)
    }

    /// Ends with this code, and everything was said.
    pub(crate) fn said(code: u8) -> Self {
        Self::new(code, "")
    }

    /// The same with more words around it.
    pub(crate) fn within(self, before: &str) -> Self {
        let text = format!("{before} ({})", self.text);
        Self::new(self.code, text)
    }
}

impl From<Status> for Failure {
    fn from(status: Status) -> Self {
        Failure::error(describe_status(&status))
    }
}
