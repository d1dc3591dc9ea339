//! Bad input must cause a clear rejection, etcd's error or a closed connection. It must never cause a panic, change stored data,
//! use much memory or block other clients.

mod bit_rot;
mod connections;
mod corruption;
mod disk_full;
mod frames;
mod invalid_requests;
mod large;
mod locked_memory;
mod slow_readers;
mod slow_watch;
mod startup;

pub use startup::contents;
