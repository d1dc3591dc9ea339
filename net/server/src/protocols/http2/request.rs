//! Validates and routes new gRPC requests. The errors match grpc-go's.

use crate::protocols::grpc::{MethodIndex, Router, Status, parse_timeout};
use reeve_http2::{ContentKind, Field, Method, RequestHead};
use std::time::Duration;

/// A validated and routed gRPC request.
#[derive(Clone, Copy, Debug)]
pub(super) struct AdmittedRequest {
    /// The method that the request calls.
    pub(super) method: MethodIndex,
    /// The client's `grpc-timeout`.
    pub(super) timeout: Option<Duration>,
}

/// The response to a rejected request.
#[derive(Debug)]
pub(super) enum Refusal {
    /// A gRPC error, and an HTTP status for clients that ignore `grpc-status`.
    Status(u16, Status),
    /// An HTTP status and a text, for clients that do not use gRPC.
    Text(u16, String),
}

/// Validates a request, in the same order as grpc-go.
pub(super) fn admit(
    head: &RequestHead,
    timeout: Option<&Field>,
    router: &Router,
) -> Result<AdmittedRequest, Refusal> {
    if head.content_kind() != ContentKind::Grpc {
        let other = String::from_utf8_lossy(head.content_type().unwrap_or_default());
        let text = format!("invalid gRPC request content-type {other:?}\n");
        return Err(Refusal::Text(415, text));
    }
    let timeout = timeout
        .map(|field| parse_timeout(field.value()))
        .transpose()
        .map_err(|error| {
            let text = format!("malformed grpc-timeout: {error}");
            Refusal::Status(400, Status::internal(text))
        })?;
    if head.method() != Method::Post {
        let method = String::from_utf8_lossy(head.method_name());
        let text = format!("Received a HEADERS frame with :method {method:?} which should be POST");
        return Err(Refusal::Status(405, Status::internal(text)));
    }
    if timeout.is_some_and(|timeout| timeout.is_zero()) {
        return Err(Refusal::Status(200, Status::deadline_exceeded()));
    }
    let method = route(head, router).map_err(|status| Refusal::Status(200, status))?;
    Ok(AdmittedRequest { method, timeout })
}

/// The method for the request's path. The result is cached in the `RequestHead`, which requests with identical headers share.
fn route(head: &RequestHead, router: &Router) -> Result<MethodIndex, Status> {
    if let Some(known) = head.memo().checked_sub(1) {
        return Ok(MethodIndex::from_number(known));
    }
    let method = router.find(head.path())?;
    head.set_memo(method.number() + 1);
    Ok(method)
}
