//! The HTTP/1.1 server of the client and peer ports: requests, responses and the connection loop.
//!
//! A [`Handler`] sees only a request and its body, not the connection, so the same handler also serves HTTP/2 requests.

mod budgeted_body;
mod connection;
mod handler;
mod inbox;
mod refusal;
mod request;
mod response;
mod serve;

pub(crate) use budgeted_body::BudgetedBody;
pub(crate) use connection::Connection;
pub(crate) use handler::{Handler, HandlerFuture};
pub(crate) use refusal::refuse;
pub(crate) use request::{BodyStream, Request};
pub(crate) use response::{BodyAborted, Response};
pub(crate) use serve::serve;

#[cfg(test)]
mod fuzz_test;
#[cfg(test)]
mod http_test;
