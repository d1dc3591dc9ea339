//! Startup and graceful shutdown of a member.

mod announce;
mod control;
mod host;
mod image;
mod launch;
mod member;
mod memory;
mod opening;
#[cfg(feature = "full")]
mod proxy;
mod self_repair;
mod serve;
#[cfg(feature = "simulation")]
mod simulated;
mod waiting;

pub use crate::lifecycle::migration::rehearse;
pub use crate::replica::storage::FatalError;
pub use host::adapt_to_host;
pub use launch::reactor_count;
pub use memory::configure_allocator;
#[cfg(feature = "full")]
pub use proxy::run_proxy;
pub use self_repair::{repair_if_due, restart_for_repair};
#[cfg(feature = "simulation")]
pub use simulated::{PoolUsage, SimulatedProcess};

pub(crate) use control::{Control, Phase};
pub(crate) use memory::{fit_into_memory, lock_memory};
pub(crate) use serve::{check_listeners, serve};
