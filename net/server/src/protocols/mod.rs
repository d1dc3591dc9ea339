//! The protocols that a member speaks with clients and monitoring systems. They carry requests to handlers, and know none of them.

pub mod client_port;
#[cfg_attr(not(feature = "full"), path = "../lean/console.rs")]
pub(crate) mod console;
pub mod endpoints;
pub(crate) mod gateway;
pub mod grpc;
pub(crate) mod http;
pub mod http2;
pub(crate) mod survey;
pub(crate) mod traces;
pub(crate) mod v2;
