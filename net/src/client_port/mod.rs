//! The ports for clients, from a connection that was accepted to whoever answers its requests.
//!
//! `server` holds what one reactor serves; `listener_set` distributes listeners and connections over the reactors. A connection is
//! made one of TLS if its port says so (`encryption`), shows whether it speaks HTTP/2 or HTTP/1 (`connection`), and is then
//! served by [`http2`](crate::http2) or [`http`](crate::http). What is no gRPC is answered by the endpoints for operators or by the
//! JSON gateway (`requests`).

mod connection;
mod deprecated;
mod encryption;
mod listener_set;
mod metrics_port;
mod requests;
mod server;

#[allow(deprecated, reason = "keeps the former names available")]
pub use deprecated::{Receiving, Reception, ReceptionPart};
pub use listener_set::{ListenerSet, ListenerTasks, ReactorListeners};
pub use metrics_port::MetricsPort;
pub use server::{Server, ServerOptions};

#[cfg(test)]
mod client_port_test;
#[cfg(test)]
mod test_client;
