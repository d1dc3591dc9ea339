//! Replaces `clock_gettime`, `getrandom` and the allocator in the program that links this crate.
//!
//! The linker prefers these definitions to the C library's, so they also cover the standard library (`Instant`, `SystemTime` and
//! the keys of `HashMap`) and all dependencies. The server therefore needs no clock parameter, and new code cannot bypass the
//! simulated clock. All settings apply to one thread; other threads get the real time and real random numbers.
#![allow(unsafe_code)]

mod allocator;
mod system_calls;

pub use allocator::{OWNERS, live_bytes, outside, set_owner, take_allocator_calls};
pub use system_calls::{seed_random, set_time};
