//! Holds back the leader's entries on a follower until its WAL has allocated space for them.
//!
//! An elastic WAL has short segments while its load is low, and a sudden burst or a large entry can exceed them. If the disk then
//! turned out to be full, those entries would block the checkpoint records that free segments; see the module `full_disk`. To Raft,
//! a held message is one that the network has delayed.

use super::Node;
use super::wal_space::{Origin, wal_bytes};
use reeve_engine::disk::Disk;
use reeve_engine::wal::Space;
use reeve_raft::{Body, Message};
use std::collections::VecDeque;

/// Further messages are dropped once this many are held, or this many bytes. The leader's flow control normally stops it earlier.
const MAX_MESSAGES: usize = 4096;
const MAX_BYTES: u64 = 32 << 20;

/// Append messages in the order of their arrival.
#[derive(Debug, Default)]
pub(super) struct HeldAppends {
    messages: VecDeque<Message>,
    bytes: u64,
}

impl HeldAppends {
    /// Asserts the invariants that hold between turns.
    pub(super) fn check_invariants(&self) {
        debug_assert!(
            !self.messages.is_empty() || self.bytes == 0,
            "held bytes must belong to a message"
        );
        debug_assert!(
            self.messages.len() <= MAX_MESSAGES,
            "held messages must be bounded"
        );
    }
}

/// The WAL bytes of the entries in a message.
fn entry_bytes(body: &Body) -> u64 {
    match body {
        Body::Append { entries, .. } => wal_bytes(entries.iter().map(|entry| &entry.data)),
        _ => 0,
    }
}

impl<D: Disk> Node<D> {
    /// Returns an append message if Raft may have it now. Otherwise keeps it for a later turn.
    pub(super) fn admit_append(&mut self, message: Message) -> Option<Message> {
        if !self.wal.is_elastic() || message.term < self.raft.term() {
            return Some(message);
        }
        let bytes = entry_bytes(&message.body);
        if self.held_appends.messages.is_empty() && self.reserve_for_append(bytes) {
            return Some(message);
        }
        let held = &mut self.held_appends;
        if held.messages.len() < MAX_MESSAGES && held.bytes < MAX_BYTES {
            held.bytes += bytes;
            held.messages.push_back(message);
        }
        None
    }

    /// Passes the held messages that fit now to Raft, and drops those for which the disk has no space.
    pub(super) fn retry_held_appends(&mut self) {
        while let Some(message) = self.held_appends.messages.pop_front() {
            let bytes = entry_bytes(&message.body);
            let has_space = self.has_space_for(&message.body);
            if has_space && !self.reserve_for_append(bytes) {
                return self.held_appends.messages.push_front(message);
            }
            self.held_appends.bytes -= bytes;
            if has_space {
                // An error has no effect here and is the sender's fault.
                let _ = self.raft.step(message);
            }
        }
    }

    /// Counts entries that [`Node::has_space_for`] has accepted against the WAL's space. Returns false if they must wait.
    fn reserve_for_append(&mut self, bytes: u64) -> bool {
        let has_space = bytes == 0
            || self.fits_current_segment(bytes)
            || match self.wal.space() {
                Space::Ready => self.fits_next_segment(bytes),
                // `has_space_for` has decided how much of the segment's reserve the entries may use.
                _ if self.disk_space.is_full() => true,
                Space::Preparing => !self.is_segment_short(),
                Space::Full => false,
            };
        if has_space {
            self.wal_space.reserve(bytes, Origin::Forwarded);
        }
        has_space
    }
}
