//! Replaces `net/server/src/runtime/sync.rs` with shuttle's types, whose operations are scheduling points.

pub(crate) use shuttle::sync::Mutex;
pub(crate) use shuttle::sync::atomic::{AtomicBool, AtomicU64, fence};
