//! A member's copy of the replicated state: its files, the sequencer that owns the node, the connections to its peers, and
//! authentication.

pub(crate) mod auth;
pub(crate) mod peer;
pub(crate) mod sequencer;
pub mod storage;
