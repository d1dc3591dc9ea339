//! The gRPC layer between transports and services.
//!
//! A service registers one handler per method path in a [`Router`]. A handler receives a [`RequestContext`] (metadata, deadline,
//! peer) and the encoded request, and responds with an encoded message or a [`Status`]. Handlers are `!Send` futures that run on
//! the connection's reactor. The `CallTransport` trait hides the transport from them.
//!
//! Wire format: <https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-HTTP2.md>.

mod allowance;
mod call;
mod client_version;
mod compression;
mod context;
mod decode;
mod dispatch;
mod framing;
mod message_writer;
mod metadata;
mod retained;
mod router;
mod slow;
mod status;
mod throttle;
mod timeout;

pub(crate) use call::{Disconnected, RequestStream, Responder, ResponseSink};
pub(crate) use context::RequestContext;
pub(crate) use message_writer::MessageWriter;
pub(crate) use metadata::Metadata;
pub(crate) use router::Router;
pub(crate) use status::{Code, Status};

pub(crate) use allowance::Allowance;
pub(crate) use call::{CallId, CallTransport, ResponseSlot, check_length};
pub(crate) use compression::{GZIP, compress, decompress};
pub(crate) use context::ConnectionInfo;
pub(crate) use decode::{decode, decode_streamed};
pub(crate) use dispatch::{Method, start_streaming};
pub(crate) use framing::message_failure;
pub(crate) use retained::{ServingCharge, charge_retained};
pub(crate) use router::MethodIndex;
pub(crate) use slow::{BeginTrace, CallOutcome, SHORT_STAGE, SlowCall, SlowCalls, Stage};
pub(crate) use throttle::{Admission, Limiter, ResponseThrottle, Throttle};
pub(crate) use timeout::parse_timeout;

#[cfg(test)]
mod fuzz_test;
#[cfg(test)]
mod grpc_test;
