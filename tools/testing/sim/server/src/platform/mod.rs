//! The simulated machines on which the servers run, with their disks and the network between them.

mod directory;
mod disk;
mod host;
pub(crate) mod http;
mod machine;
pub(crate) mod moments;
mod network;
mod process;
mod restored_disk;

pub use directory::Files;
pub use disk::Hang;
pub use moments::Moment;
pub use process::Exit;

pub(crate) use disk::WriteFault;
pub(crate) use machine::{CLIENT_PORT, Environment, Machine, peer_url};
pub(crate) use network::{CLIENTS, Network};
pub(crate) use process::{FORCE, capture_logs};
pub(crate) use restored_disk::restore_disk;
