//! How a member comes to run and stops: joining or founding a cluster, migration from etcd, startup and shutdown.

mod binding;
pub mod bootstrap;
pub mod embed;
#[cfg(feature = "full")]
#[doc(hidden)]
pub mod local;
mod migration;
mod notify;
mod open_error;
pub mod start;
