//! How a member comes to run and stops: joining or founding a cluster, migration from etcd, startup and shutdown.

mod binding;
pub mod bootstrap;
pub mod embed;
#[cfg(feature = "full")]
pub mod local;
mod migration;
mod notify;
pub mod start;
