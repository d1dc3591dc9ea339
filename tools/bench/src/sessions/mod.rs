//! The client behaviour of each workload.

pub mod contention;
pub mod keep_alive;
pub mod mix;
