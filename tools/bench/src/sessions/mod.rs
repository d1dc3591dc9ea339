//! The client behaviour of each workload.

pub(crate) mod contention;
pub(crate) mod keep_alive;
pub(crate) mod mix;
