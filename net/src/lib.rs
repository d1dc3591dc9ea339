//! The Reeve server.

mod auth;
pub mod bootstrap;
mod budget;
mod client;
pub mod client_port;
pub mod config;
mod console;
mod deprecated;
mod duration;
pub mod endpoints;
mod gateway;
pub mod grpc;
mod http;
pub mod http2;
pub mod log;
mod metrics;
mod peer;
pub mod reactor;
mod sequencer;
mod services;
pub mod start;
pub mod storage;
mod sync;
mod thread_reply;
pub mod tls;
mod traces;
pub mod transport;
mod v2;

#[cfg(test)]
#[path = "../../engine/tests/fuzz/mod.rs"]
#[allow(unreachable_pub, reason = "the driver is shared with test binaries")]
mod fuzz;
