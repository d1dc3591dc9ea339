//! Whoever answers requests.

use super::{BodyStream, Request, Response};
use std::pin::Pin;

/// What a handler is about to say.
pub(crate) type HandlerFuture<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// Answers the requests of one connection, whichever version of HTTP it speaks.
pub(crate) trait Handler {
    /// Whether another protocol follows the header.
    fn switches_protocol(&self, _request: &Request) -> bool {
        false
    }

    /// The answer, if it takes neither the body nor much time. Then a client gets it even if it has ended its side.
    fn respond_to_head<'a>(&'a self, request: &'a Request) -> HandlerFuture<'a, Option<Response>>;

    /// The answer to any other request.
    fn respond<'a>(&'a self, request: &'a Request, body: BodyStream)
    -> HandlerFuture<'a, Response>;

    /// Whether that one is given up when the client goes.
    fn ends_with_client(&self) -> bool {
        true
    }
}
