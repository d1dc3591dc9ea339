//! Maps errors in gRPC's message framing to statuses.

use super::status::{Code, Status};
use reeve_http2::grpc::MessageError;

/// The status for a framing error, with grpc-go's message.
pub(crate) fn message_failure(error: MessageError) -> Status {
    match error {
        MessageError::TooLarge { .. } => Status::new(Code::ResourceExhausted, error.to_string()),
        MessageError::BadFlag(_) => Status::internal(error.to_string()),
    }
}
