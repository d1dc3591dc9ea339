//! The protocols that a member speaks with clients and monitoring systems. They carry requests to handlers, and know none of them.

pub(crate) mod client_port;
#[cfg_attr(not(feature = "full"), path = "../lean/console.rs")]
pub(crate) mod console;
pub(crate) mod endpoints;
pub(crate) mod gateway;
pub(crate) mod grpc;
pub(crate) mod http;
pub(crate) mod http2;
pub(crate) mod survey;
pub(crate) mod traces;
pub(crate) mod v2;
