//! gRPC status codes and the status of a finished call.

use reeve_http2::grpc::CODE_NAMES;

/// A gRPC status code.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Code(pub u32);

impl Code {
    /// Success.
    pub(crate) const OK: Self = Self(0);
    /// An error with no more specific code.
    pub(crate) const UNKNOWN: Self = Self(2);
    /// The request is invalid.
    pub(crate) const INVALID_ARGUMENT: Self = Self(3);
    /// A deadline passed.
    pub(crate) const DEADLINE_EXCEEDED: Self = Self(4);
    /// The caller lacks permission.
    pub(crate) const PERMISSION_DENIED: Self = Self(7);
    /// The revision is compacted, or in the future.
    pub(crate) const OUT_OF_RANGE: Self = Self(11);
    /// The method does not exist.
    pub(crate) const UNIMPLEMENTED: Self = Self(12);
    /// The peer broke the protocol.
    pub(crate) const INTERNAL: Self = Self(13);
    /// The service is temporarily unavailable.
    pub(crate) const UNAVAILABLE: Self = Self(14);
    /// The caller is not authenticated.
    pub(crate) const UNAUTHENTICATED: Self = Self(16);

    /// The code's name as grpc-go prints it.
    #[must_use]
    pub fn name(self) -> &'static str {
        CODE_NAMES
            .get(self.0 as usize)
            .copied()
            .unwrap_or("Code out of range")
    }
}

/// The status of a finished call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Status {
    /// The status code.
    pub code: Code,
    /// The error message; empty on success.
    pub message: String,
}

impl Status {
    /// Success.
    pub(crate) const OK: Self = Self {
        code: Code::OK,
        message: String::new(),
    };

    /// A status of `code` with `message`.
    #[must_use]
    pub fn new(code: Code, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
        }
    }

    /// Whether the call succeeded.
    #[must_use]
    pub fn is_ok(&self) -> bool {
        self.code == Code::OK
    }

    /// Whether the server rejected the auth token, so that authenticating again may help.
    #[must_use]
    pub(crate) fn refuses_token(&self) -> bool {
        !self.is_ok() && refuses_token(&self.message)
    }
}

impl std::fmt::Display for Status {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{}: {}", self.code.name(), self.message)
    }
}

/// Whether `reason` is one of etcd's errors for a token that has expired or predates a change to users or roles.
#[must_use]
pub(crate) fn refuses_token(reason: &str) -> bool {
    reason.contains("invalid auth token") || reason.contains("revision of auth store is old")
}
