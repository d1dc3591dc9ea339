//! Black-box tests of the WAL's guarantees under disk faults.
#![allow(clippy::unwrap_used, clippy::print_stdout, unreachable_pub)]

mod basics;
mod corruption;
mod crash;
mod elastic;
mod foreign;
mod harness;
mod model;
mod real_disk;
mod space;
mod unfilled;
mod zeros;
