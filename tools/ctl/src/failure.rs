//! Command failures, with etcdctl's exit codes and messages.

use reeve_backup::archive::ArchiveError;
use tonic::{Code, Status};

pub(crate) use reeve_cli::client::describe_status;

/// An error that ends the command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    /// The exit code.
    pub(crate) code: u8,
    /// The message printed after `Error: `; empty if it has already been printed.
    pub(crate) text: String,
}

const ERROR: u8 = 1;
const BAD_CONNECTION: u8 = 2;
const INVALID_INPUT: u8 = 3;
const BAD_FEATURE: u8 = 4;
const INTERRUPTED: u8 = 5;
const BAD_FILE: u8 = 6;
const BAD_ARGUMENTS: u8 = 128;
/// What a shell reports for a program that SIGPIPE has ended, as it ends etcdctl.
pub(crate) const CLOSED_PIPE: u8 = 141;

impl Failure {
    fn new(code: u8, text: impl Into<String>) -> Self {
        let text = text.into();
        Failure { code, text }
    }

    /// A general error.
    pub(crate) fn error(text: impl Into<String>) -> Self {
        Self::new(ERROR, text)
    }

    /// Invalid arguments.
    pub(crate) fn arguments(text: impl Into<String>) -> Self {
        Self::new(BAD_ARGUMENTS, text)
    }

    /// An unsupported flag value.
    pub(crate) fn unsupported_value(text: impl Into<String>) -> Self {
        Self::new(BAD_FEATURE, text)
    }

    /// Invalid input on stdin.
    pub(crate) fn input(text: impl Into<String>) -> Self {
        Self::new(INVALID_INPUT, text)
    }

    /// A file cannot be read or written.
    pub(crate) fn file(text: impl Into<String>) -> Self {
        Self::new(BAD_FILE, text)
    }

    /// The operation was interrupted.
    pub(crate) fn interrupted(text: impl Into<String>) -> Self {
        Self::new(INTERRUPTED, text)
    }

    /// Changes the exit code to that of a connection failure.
    pub(crate) fn into_connection_error(self) -> Self {
        Self::new(BAD_CONNECTION, self.text)
    }

    /// Exits with this code without printing anything more.
    pub(crate) fn silent(code: u8) -> Self {
        Self::new(code, "")
    }

    /// Nothing reads the output any more.
    pub(crate) fn closed_pipe() -> Self {
        Self::silent(CLOSED_PIPE)
    }

    /// Wraps the message as `context (message)`.
    pub(crate) fn with_context(self, context: &str) -> Self {
        let text = format!("{context} ({})", self.text);
        Self::new(self.code, text)
    }
}

impl Failure {
    /// The failure of a method that etcd does not have.
    pub(crate) fn of_extension(status: Status) -> Self {
        if status.code() == Code::Unimplemented {
            return Failure::error(
                "the endpoint is etcd, a proxy, or a release of Reeve without this command: name an upgraded member in --endpoints",
            );
        }
        status.into()
    }
}

impl From<Status> for Failure {
    fn from(status: Status) -> Self {
        Failure::error(describe_status(&status))
    }
}

impl From<ArchiveError> for Failure {
    fn from(error: ArchiveError) -> Self {
        // The message can contain the names of foreign files.
        Failure::error(reeve_cli::escape_controls(&error.to_string()))
    }
}
