//! The interface between the HTTP servers and the code that handles requests.

use super::{BodyStream, Request, Response};
use std::pin::Pin;

/// The future that a handler returns.
pub(crate) type HandlerFuture<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// Handles the requests of one connection, over HTTP/1 or HTTP/2.
pub(crate) trait Handler {
    /// Whether the request upgrades the connection to another protocol.
    fn switches_protocol(&self, _request: &Request) -> bool {
        false
    }

    /// Responds immediately if the request can be served quickly and without its body; otherwise returns `None`. This response is
    /// sent even if the client has closed its write side.
    fn respond_to_head<'a>(&'a self, request: &'a Request) -> HandlerFuture<'a, Option<Response>>;

    /// Responds to a request for which [`respond_to_head`](Self::respond_to_head) returned `None`.
    fn respond<'a>(&'a self, request: &'a Request, body: BodyStream)
    -> HandlerFuture<'a, Response>;

    /// Whether [`respond`](Self::respond) is cancelled when the client disconnects.
    fn cancels_on_disconnect(&self) -> bool {
        true
    }
}
