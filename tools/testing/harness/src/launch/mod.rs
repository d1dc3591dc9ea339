//! Starts and stops server processes on this host, for tests, the soak test and benchmarks.
//!
//! It works with Reeve and with etcd. Callers decide where the output goes and what shows that a server is ready.

mod member;
mod ports;
mod process;

pub use member::Member;
pub use ports::free_port;
pub use process::Process;
pub use rustix::process::Signal;
