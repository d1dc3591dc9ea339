//! What the server, the proxies and the tools need from the host, and the Go conventions that they share with etcd.

pub mod browser;
pub mod duration;
pub mod log;
pub mod names;
