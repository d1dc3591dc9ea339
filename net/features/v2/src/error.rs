//! etcd's v2 error codes and their HTTP statuses.

use crate::backend::RpcError;
use crate::json::ErrorBody;
use crate::message::Response;

/// The `errorCode` of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Code {
    KeyNotFound = 100,
    CompareFailed = 101,
    NotFile = 102,
    NotDirectory = 104,
    KeyExists = 105,
    RootReadOnly = 107,
    DirectoryNotEmpty = 108,
    Unauthorized = 110,
    PrevValueRequired = 201,
    InvalidTtl = 202,
    InvalidIndex = 203,
    InvalidField = 209,
    InvalidForm = 210,
    RefreshWithValue = 211,
    RefreshWithoutTtl = 212,
    Internal = 300,
    HistoryCleared = 401,
}

impl Code {
    /// The HTTP status and message of this code. Clients match on the messages, so they are the same as etcd's.
    fn status_and_message(self) -> (u16, &'static str) {
        match self {
            Code::KeyNotFound => (404, "Key not found"),
            Code::CompareFailed => (412, "Compare failed"),
            Code::NotFile => (403, "Not a file"),
            Code::NotDirectory => (400, "Not a directory"),
            Code::KeyExists => (412, "Key already exists"),
            Code::RootReadOnly => (400, "Root is read only"),
            Code::DirectoryNotEmpty => (403, "Directory not empty"),
            Code::Unauthorized => (401, "The request requires user authentication"),
            Code::PrevValueRequired => (400, "PrevValue is Required in POST form"),
            Code::InvalidTtl => (400, "The given TTL in POST form is not a number"),
            Code::InvalidIndex => (400, "The given index in POST form is not a number"),
            Code::InvalidField => (400, "Invalid field"),
            Code::InvalidForm => (400, "Invalid POST form"),
            Code::RefreshWithValue => (400, "Value provided on refresh"),
            Code::RefreshWithoutTtl => (400, "A TTL must be provided on refresh"),
            Code::Internal => (500, "Raft Internal Error"),
            Code::HistoryCleared => (400, "The event in requested index is outdated and cleared"),
        }
    }

    /// Creates an error that was detected without reading the store, and so has no index.
    pub(crate) fn error(self, cause: impl Into<String>) -> Error {
        self.error_at(cause, 0)
    }

    /// Creates an error that was detected in the store's state at `index`.
    pub(crate) fn error_at(self, cause: impl Into<String>, index: u64) -> Error {
        Error::Refused {
            code: self,
            cause: cause.into(),
            index,
        }
    }
}

/// The error of a `/v2/keys` request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Error {
    #[error("{} ({cause})", code.status_and_message().1)]
    Refused {
        code: Code,
        cause: String,
        index: u64,
    },
    #[error(transparent)]
    Rpc(#[from] RpcError),
}

impl Error {
    pub(crate) fn into_response(self) -> Response {
        let (code, cause, index) = match self {
            Error::Refused { code, cause, index } => (code, cause, index),
            Error::Rpc(RpcError::Denied(_) | RpcError::InvalidToken(_)) => {
                (Code::Unauthorized, "Insufficient credentials".to_owned(), 0)
            }
            Error::Rpc(RpcError::TooLarge(cause)) => (Code::InvalidField, cause, 0),
            Error::Rpc(other) => (Code::Internal, other.to_string(), 0),
        };
        let (status, message) = code.status_and_message();
        let body = ErrorBody {
            error_code: code as u16,
            message: message.to_owned(),
            cause,
            index,
        };
        Response::json_line(status, &body).with("X-Etcd-Index", index)
    }
}
