//! From a configuration to a member that serves, and back to an orderly end.

mod binding;
mod launch;
mod member;
mod memory;
mod notify;
mod opening;
mod switch;
mod waiting;

pub use binding::bind_peers;
pub use launch::{
    LaunchError, ReactorSetup, STOP_DAMAGED, STOP_FAILED, STOP_REMOVED, Service, launch,
    reactor_count,
};
pub use member::Member;
pub use memory::lock_memory;
pub use opening::{OpenError, Opened, open};
