//! The client ports, from an accepted connection to the handler of its requests.
//!
//! `server` holds the state of one reactor, and `listener_set` distributes listeners and connections over the reactors. A
//! connection first completes the TLS handshake if its port requires one (`encryption`). Then its protocol is detected
//! (`connection`), and it is served by [`http2`](crate::protocols::http2) or [`http`](crate::protocols::http). Requests other than gRPC go to the
//! operational endpoints or to the JSON gateway (`requests`).

mod connection;
mod encryption;
mod listener_set;
mod metrics_port;
mod requests;
mod server;

pub(crate) use listener_set::{ListenerSet, ReactorListeners};
pub(crate) use metrics_port::MetricsPort;
pub(crate) use server::{Server, ServerOptions};

#[cfg(test)]
mod client_port_test;
#[cfg(test)]
mod test_client;
