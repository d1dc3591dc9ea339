//! What every task of a member runs on: event loops, sockets, TLS, memory accounting and logging. Nothing here knows a protocol or
//! the store.

pub(crate) mod allocator;
pub(crate) mod budget;
#[cfg_attr(not(feature = "full"), path = "../lean/client.rs")]
pub(crate) mod client;
pub(crate) mod client_load;
pub(crate) mod default_route;
pub mod log;
pub(crate) mod oneshot;
pub(crate) mod parallel;
#[cfg_attr(not(feature = "simulation"), allow(dead_code, unreachable_pub))]
pub(crate) mod planted;
pub mod reactor;
pub(crate) mod scope;
#[cfg_attr(not(feature = "simulation"), allow(dead_code, unreachable_pub))]
pub mod simulation;
pub(crate) mod sync;
pub(crate) mod thread_reply;
pub(crate) mod tls;
pub(crate) mod transport;
