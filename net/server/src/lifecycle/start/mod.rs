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
mod waiting;

#[allow(deprecated, reason = "kept for programs that use it")]
pub use crate::deprecated::STOP_DAMAGED;
pub use crate::lifecycle::binding::bind_peers;
#[doc(hidden)]
pub use crate::lifecycle::migration::rehearse;
pub use crate::lifecycle::open_error::OpenError;
pub(crate) use control::{Control, Phase};
pub use host::adapt_to_host;
pub use launch::{
    LaunchError, ReactorSetup, STOP_CORRUPT, STOP_FAILED, STOP_REMOVED, Service, launch,
    reactor_count,
};
#[cfg(feature = "simulation")]
pub use launch::{PoolUsage, SimulatedProcess};
pub use member::Member;
pub use memory::{configure_allocator, fit_into_memory, lock_memory};
pub use opening::{Opened, open};
#[cfg(feature = "full")]
pub use proxy::run_proxy;
pub use self_repair::{repair_if_due, restart_for_repair};
pub(crate) use serve::{check_listeners, serve};
