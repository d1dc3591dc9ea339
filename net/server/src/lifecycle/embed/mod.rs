//! Runs members inside your own process.
//!
//! A [`Builder`] starts a [`Server`], and a [`Cluster`] starts several that know each other. Talk to them with any etcd client.
//!
//! ```
//! use reeve_net::embed::Server;
//!
//! let server = Server::temporary()?;
//! println!("connect to {}", server.client_url());
//! server.stop()?;
//! # Ok::<(), reeve_net::embed::Error>(())
//! ```
//!
//! A member runs on threads of its own and needs no async runtime. The functions that start, await or stop one block the calling
//! thread.
//!
//! Each member has its own log, metrics and traces. It installs no signal handler, panic hook, allocator or global logger, changes
//! no resource limit, ignores the `ETCD_*` variables and never exits the process. The members of a process share one memory budget
//! for requests and responses, which is a part of the process's memory limit.

mod builder;
mod cluster;
mod error;
mod ports;
mod server;

pub use builder::Builder;
pub use cluster::Cluster;
pub use error::Error;
pub use server::Server;
