//! The simulated machines on which the servers run, with their disks and the network between them.

mod disk;
mod host;
mod machine;
mod network;
mod restored_disk;

pub(crate) use disk::{Hang, WriteFault};
pub(crate) use machine::{CLIENT_PORT, Environment, Machine, peer_url};
pub(crate) use network::{CLIENTS, Network};
pub(crate) use restored_disk::restore_disk;
