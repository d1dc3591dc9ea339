//! Deprecated aliases for the items that moved to `reeve-cli`.

mod deprecated;

#[allow(deprecated)]
pub use deprecated::*;
