//! Carries watch events from the sequencer to the reactors that watch their keys.

mod event_ring;
#[cfg(test)]
mod event_ring_test;
mod watch_filter;

pub(crate) use event_ring::{EventBatch, EventRing};
pub(crate) use watch_filter::{KeyPattern, ReactorSet, Subscriptions};

/// The watch filter has two to the power of this many slots. A reactor with 100 patterns then gets a false positive in about one of
/// 1,700 lookups.
const FILTER_SLOT_BITS: u32 = 13;
