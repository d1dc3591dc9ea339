//! The atomics and locks of the data structures that reactors share. `net/server/tests/interleavings` substitutes an instrumented version
//! of this module.

pub(crate) use std::sync::Mutex;
pub(crate) use std::sync::atomic::{AtomicBool, AtomicU64, fence};
