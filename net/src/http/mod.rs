//! HTTP/1.1, on the ports for clients and on that of the members: requests, answers, and the loop that serves a connection.
//!
//! Whoever answers is a [`Handler`]. It sees a request and its body, and knows nothing of the connection; so the same one also
//! answers what comes over HTTP/2.

mod connection;
mod handler;
mod inbox;
mod request;
mod response;
mod serve;

pub(crate) use connection::Connection;
pub(crate) use handler::{Handler, HandlerFuture};
pub(crate) use request::{BodyStream, Request};
pub(crate) use response::{BodyAborted, Response};
pub(crate) use serve::serve;

#[cfg(test)]
mod fuzz_test;
#[cfg(test)]
mod http_test;
