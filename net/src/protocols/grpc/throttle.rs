//! The hook through which an operator's limit reaches a streaming call.

use super::status::Status;
use std::pin::Pin;

/// Resolves once a request may be handled.
pub(crate) type Admission<'a> = Pin<Box<dyn Future<Output = Result<(), Status>> + 'a>>;

/// Paces the messages of one call.
pub(crate) trait Throttle {
    /// Waits until a further request of the stream may be handled.
    fn admit(&self, request_bytes: usize) -> Admission<'_>;
    /// Records the only request of a call that is not client-streaming.
    fn record_request(&self, request: &[u8]);
    /// Records a response message.
    fn record_response(&self, bytes: usize);
    /// Whether further responses must wait, as they do for a client that does not read.
    fn holds_responses(&self) -> bool;
}
