//! A member's copy of the replicated state: its files, the sequencer that owns the node, what the sequencer shares with the reactors
//! (status, events and pages), the journal, the connections to its peers, and authentication.

pub(crate) mod auth;
pub(crate) mod events;
pub(crate) mod failure;
pub(crate) mod journal;
pub(crate) mod pager;
pub(crate) mod peer;
pub(crate) mod published;
mod scrubber;
pub(crate) mod sequencer;
pub(crate) mod storage;
pub(crate) mod store_reader;
