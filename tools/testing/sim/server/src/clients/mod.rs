//! The simulated clients. They speak gRPC over HTTP/2 on the simulated network, and pass what they observe to the checks.

pub(crate) mod auth;
pub(crate) mod bulk;
mod client;
mod connection;
pub(crate) mod demanding;
pub(crate) mod flood;
pub(crate) mod kv;
pub(crate) mod leases;
pub(crate) mod operator;
pub(crate) mod probe;
pub(crate) mod requests;
pub(crate) mod timed;
pub(crate) mod watches;

pub use connection::{Call, Failure};

pub(crate) use client::Client;
pub(crate) use requests::{get_all, get_all_serializable, put};
