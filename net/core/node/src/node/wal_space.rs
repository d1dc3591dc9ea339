//! Back-pressure for the WAL: a leader admits proposals only while it is sure that they fit.
//!
//! A full disk is detected only when the WAL starts its last allocated segment, so everything admitted before then must fit in that
//! segment. Otherwise those entries and their clients would wait for space, and would block the checkpoint records, which are the
//! only way to free segments.
//!
//! A segment of full length holds everything that can be pending. If the segments of an elastic WAL are shorter, less is admitted.

use super::ProposalRefusal;
use super::full_disk::{ENTRY_OVERHEAD, reserved_log_bytes};
use super::storage::Storage;
use bytes::Bytes;
use reeve_engine::btree::Store;
use reeve_engine::mvcc::{SpaceEstimate, SpacePurpose};
use reeve_engine::wal::{Space, Wal};
use std::collections::VecDeque;

/// Bytes of one origin that may await their fsync before further commands are held back. This is about six group commits; all
/// origins together fill little more than half a segment.
const BURST_BYTES: u64 = 6 << 20;

/// The source of a command. Each source has its own limit, so that none can starve the others.
#[derive(Clone, Copy, Debug)]
pub(super) enum Origin {
    /// Clients of this member.
    Clients,
    /// Clients of other members.
    Forwarded,
    /// Revokes of expired leases, and lease checkpoints.
    Expiry,
}

/// Byte counts indexed by [`Origin`].
type BytesByOrigin = [u64; 3];

/// Tracks the admitted bytes that are not durable yet.
#[derive(Debug, Default)]
pub(super) struct WalSpace {
    /// Bytes proposed but not yet appended to the WAL.
    proposed: BytesByOrigin,
    /// Batches appended but not yet durable, each with its last index.
    appended: VecDeque<(u64, BytesByOrigin)>,
    /// The sum of `proposed` and `appended`.
    unsynced: BytesByOrigin,
    /// `Some` if a command is waiting for WAL space; `Some(true)` once the WAL has made progress since.
    wakeup: Option<bool>,
}

impl WalSpace {
    /// Counts the bytes of entries that Raft is about to append.
    pub(super) fn reserve(&mut self, bytes: u64, origin: Origin) {
        self.proposed[origin as usize] += bytes;
        self.unsynced[origin as usize] += bytes;
    }

    /// Records that all proposals were appended to the WAL.
    pub(super) fn note_appended(&mut self, wal: &Wal) {
        let proposed = std::mem::take(&mut self.proposed);
        if proposed != BytesByOrigin::default() {
            self.appended.push_back((wal.last_index(), proposed));
        }
        self.release(wal);
    }

    /// Records that the WAL completed an fsync or a segment allocation.
    pub(super) fn note_progress(&mut self, wal: &Wal) {
        self.wakeup = self.wakeup.map(|_| true);
        self.release(wal);
    }

    fn release(&mut self, wal: &Wal) {
        // Entries that another leader has overwritten never become durable.
        while let Some(&(index, shares)) = self.appended.front()
            && (index <= wal.durable_index() || !wal.is_pending())
        {
            self.appended.pop_front();
            for (unsynced, share) in self.unsynced.iter_mut().zip(shares) {
                *unsynced -= share;
            }
        }
    }

    /// Whether a pending command may need the whole next segment. Small commands never add up to this threshold.
    fn has_large_pending(&self) -> bool {
        self.unsynced
            .iter()
            .any(|unsynced| *unsynced > 2 * BURST_BYTES)
    }

    /// Whether waiting commands should be retried now.
    pub(super) fn take_wakeup(&mut self) -> bool {
        self.wakeup
            .take_if(|has_progressed| *has_progressed)
            .is_some()
    }

    /// Asserts the invariants that hold between turns.
    pub(super) fn check_invariants(&self) {
        debug_assert!(
            !self.appended.is_empty() || self.unsynced == self.proposed,
            "unsynced bytes must belong to a proposal or an appended batch"
        );
    }

    /// Checks that the WAL can accept these commands now.
    pub(super) fn check(
        &mut self,
        commands: &[Bytes],
        origin: Origin,
        storage: &mut Storage,
    ) -> Result<(), ProposalRefusal> {
        let (bytes, before) = (wal_bytes(commands), self.proposed.iter().sum::<u64>());
        let segment_space = storage.wal.segment_space();
        let space = match storage.wal.space() {
            // An allocation is being retried on a full disk.
            Space::Preparing if storage.is_disk_full() => Space::Full,
            space => space,
        };
        let fits = match space {
            _ if self.unsynced[origin as usize] > BURST_BYTES => false,
            _ if self.fits_current_segment(bytes, &storage.wal) => true,
            Space::Full if grows_the_store(&storage.store, commands) => {
                return Err(ProposalRefusal::NoSpace);
            }
            // The allocation of the next segment may still fail.
            Space::Preparing => false,
            Space::Ready if !self.fits_next_segment(bytes, &mut storage.wal) => false,
            // Deletes and compactions may use half of the reserve. A burst of them could fill a short segment.
            Space::Full if storage.is_segment_short() => {
                before + bytes + reserved_log_bytes(segment_space.segment) / 2 <= segment_space.left
            }
            _ if bytes <= BURST_BYTES => !self.has_large_pending(),
            // A large command may need the whole next segment.
            Space::Ready => {
                before < segment_space.left || self.unsynced == BytesByOrigin::default()
            }
            Space::Full => false,
        };
        if fits {
            return Ok(());
        }
        self.wakeup.get_or_insert(false);
        Err(ProposalRefusal::AwaitsRoom)
    }

    /// Counts a leader's entries that `has_space_for` has accepted against the WAL's space. Returns false if they must wait.
    pub(super) fn reserve_for_append(&mut self, bytes: u64, storage: &mut Storage) -> bool {
        let has_space = bytes == 0
            || self.fits_current_segment(bytes, &storage.wal)
            || match storage.wal.space() {
                Space::Ready => self.fits_next_segment(bytes, &mut storage.wal),
                // `has_space_for` has decided how much of the segment's reserve the entries may use.
                _ if storage.is_disk_full() => true,
                Space::Preparing => !storage.is_segment_short(),
                Space::Full => false,
            };
        if has_space {
            self.reserve(bytes, Origin::Forwarded);
        }
        has_space
    }

    /// Whether `bytes` more fit in the current segment without using its reserve.
    fn fits_current_segment(&self, bytes: u64, wal: &Wal) -> bool {
        let space = wal.segment_space();
        let proposed: u64 = self.proposed.iter().sum();
        proposed + bytes + reserved_log_bytes(space.segment) <= space.left
    }

    /// Whether the next segment, which must be ready, is long enough for `bytes` and everything that is pending. If it is too short
    /// for `bytes` alone, a longer one is requested.
    fn fits_next_segment(&self, bytes: u64, wal: &mut Wal) -> bool {
        let Some(next) = wal.next_segment_bytes() else {
            return !wal.is_elastic();
        };
        if next >= wal.longest_segment_bytes() {
            return true;
        }
        // The rest is for the segment's reserve and for block padding.
        let capacity = next / 4 * 3;
        if bytes > capacity {
            wal.require_segment(bytes / 3 * 4 + 4);
        }
        bytes + self.unsynced.iter().sum::<u64>() <= capacity
    }
}

/// An upper bound on the bytes that these commands take in the WAL.
pub(super) fn wal_bytes<'a>(commands: impl IntoIterator<Item = &'a Bytes>) -> u64 {
    let lengths = commands.into_iter().map(|command| command.len() as u64);
    let bytes: u64 = lengths.map(|length| length + ENTRY_OVERHEAD).sum();
    // Allow for the block headers.
    bytes + bytes / 64
}

fn grows_the_store(store: &Store, commands: &[Bytes]) -> bool {
    let space = SpaceEstimate::of(store, commands.iter().map(|command| &command[..]));
    space.is_ok_and(|space| space.purpose == SpacePurpose::Growth)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::storage::testing;

    #[test]
    fn a_command_that_exceeds_its_burst_is_retried_after_the_next_fsync() {
        let (mut storage, _, _disk) = testing::empty();
        let (mut space, commands) = (WalSpace::default(), [Bytes::from("command")]);
        space.reserve(BURST_BYTES + 1, Origin::Clients);
        let checked = space.check(&commands, Origin::Clients, &mut storage);
        assert_eq!(checked, Err(ProposalRefusal::AwaitsRoom));
        space.note_appended(&storage.wal);
        assert!(!space.take_wakeup());
        space.note_progress(&storage.wal);
        assert!(space.take_wakeup());
        assert_eq!(
            space.check(&commands, Origin::Clients, &mut storage),
            Ok(())
        );
    }
}
