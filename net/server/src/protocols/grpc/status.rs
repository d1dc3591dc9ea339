//! gRPC statuses: a code and a message.

pub(crate) use reeve_http2::grpc::Code;

use std::borrow::Cow;

/// Why a call failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{code:?}: {message}")]
pub(crate) struct Status {
    /// The gRPC status code.
    pub(crate) code: Code,
    /// The message that clients see. Many of them match on it exactly.
    pub(crate) message: Cow<'static, str>,
}

impl Status {
    /// A failure with `code` and `message`.
    pub(crate) fn new(code: Code, message: impl Into<Cow<'static, str>>) -> Self {
        Status {
            code,
            message: message.into(),
        }
    }

    /// [`Code::Internal`] with `message`.
    pub(crate) fn internal(message: impl Into<Cow<'static, str>>) -> Self {
        Status::new(Code::Internal, message)
    }

    /// [`Code::Unavailable`] with `message`.
    pub(crate) fn unavailable(message: impl Into<Cow<'static, str>>) -> Self {
        Status::new(Code::Unavailable, message)
    }

    /// [`Code::Unimplemented`] with `message`.
    pub(crate) fn unimplemented(message: impl Into<Cow<'static, str>>) -> Self {
        Status::new(Code::Unimplemented, message)
    }

    /// The caller's deadline has passed; the text of Go's `context.DeadlineExceeded`.
    pub(crate) fn deadline_exceeded() -> Self {
        Status::new(Code::DeadlineExceeded, "context deadline exceeded")
    }

    /// The caller has canceled the call; the text of Go's `context.Canceled`.
    pub(crate) fn canceled() -> Self {
        Status::new(Code::Canceled, "context canceled")
    }
}

impl From<prost::DecodeError> for Status {
    /// The status for an undecodable request, with grpc-go's message.
    fn from(error: prost::DecodeError) -> Self {
        Status::internal(format!("grpc: error unmarshalling request: {error}"))
    }
}
