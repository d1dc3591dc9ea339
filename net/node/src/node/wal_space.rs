//! What a leader proposes, it takes only as fast as its log can be known to have room.
//!
//! That the disk has no further segment shows when the log begins the last one. What was taken before has to fit into that one:
//! otherwise it waits for room, its clients with it, and behind it the records of checkpoints, which alone make segments free.

use super::full_disk::{ENTRY_OVERHEAD, reserved_log_bytes};
use super::{Node, ProposalRefusal};
use bytes::Bytes;
use reeve_engine::disk::Disk;
use reeve_engine::mvcc::{Room, RoomFor};
use reeve_engine::wal::{Space, Wal};
use std::collections::VecDeque;

/// While so many bytes of one origin are not durable, its further commands wait before the log. That is work for six flushes; all
/// origins together take little more than half a segment.
const BURST_BYTES: u64 = 6 << 20;

/// Whose commands they are. Each waits only for its own, so that none can keep the others out.
#[derive(Clone, Copy, Debug)]
pub(super) enum Origin {
    /// Clients of this member.
    Clients,
    /// Those of other members.
    Forwarded,
    /// Leases that have run out.
    Expiry,
}

/// Bytes by [`Origin`].
type BytesByOrigin = [u64; 3];

/// See the module.
#[derive(Debug, Default)]
pub(super) struct WalSpace {
    /// What was proposed, and the log has not been given yet.
    proposed: BytesByOrigin,
    /// What it has been given and is not durable, each with its last index.
    appended: VecDeque<(u64, BytesByOrigin)>,
    /// The sum of both.
    open: BytesByOrigin,
    /// Somebody waits, and whether the log has got on since.
    awaited: Option<bool>,
}

impl WalSpace {
    /// These commands are proposed.
    pub(super) fn take(&mut self, commands: &[Bytes], origin: Origin) {
        let bytes = log_bytes(commands);
        self.proposed[origin as usize] += bytes;
        self.open[origin as usize] += bytes;
    }

    /// The log has been given all that was proposed.
    pub(super) fn note_appended(&mut self, wal: &Wal) {
        let proposed = std::mem::take(&mut self.proposed);
        if proposed != BytesByOrigin::default() {
            self.appended.push_back((wal.last_index(), proposed));
        }
        self.release(wal);
    }

    /// The log has flushed something, or knows more of its next segment.
    pub(super) fn note_progress(&mut self, wal: &Wal) {
        self.awaited = self.awaited.map(|_| true);
        self.release(wal);
    }

    fn release(&mut self, wal: &Wal) {
        // What another leader has cut off never becomes durable.
        while let Some(&(index, shares)) = self.appended.front()
            && (index <= wal.durable_index() || !wal.is_pending())
        {
            self.appended.pop_front();
            for (open, share) in self.open.iter_mut().zip(shares) {
                *open -= share;
            }
        }
    }

    /// Whether commands are not durable that may need all of the next segment. Smaller ones never add up to so much.
    fn awaits_large(&self) -> bool {
        self.open.iter().any(|open| *open > 2 * BURST_BYTES)
    }

    /// Whether those who wait should ask again.
    pub(super) fn take_wakeup(&mut self) -> bool {
        self.awaited
            .take_if(|has_progressed| *has_progressed)
            .is_some()
    }
}

fn log_bytes(commands: &[Bytes]) -> u64 {
    let lengths = commands.iter().map(|command| command.len() as u64);
    let bytes: u64 = lengths.map(|length| length + ENTRY_OVERHEAD).sum();
    // Blocks have headers, too.
    bytes + bytes / 64
}

impl<D: Disk> Node<D> {
    /// Whether the log can take these commands now.
    pub(super) fn check_wal_space(
        &mut self,
        commands: &[Bytes],
        origin: Origin,
    ) -> Result<(), ProposalRefusal> {
        let (bytes, before) = (
            log_bytes(commands),
            self.wal_space.proposed.iter().sum::<u64>(),
        );
        let room = self.wal.segment_room();
        let space = match self.wal.space() {
            // A disk that was full is being asked again.
            Space::Preparing if self.is_disk_full => Space::Full,
            space => space,
        };
        let fits = match space {
            _ if self.wal_space.open[origin as usize] > BURST_BYTES => false,
            _ if before + bytes + reserved_log_bytes(room.segment) <= room.left => true,
            Space::Full if self.grows_the_store(commands) => return Err(ProposalRefusal::NoSpace),
            // The disk may yet refuse it.
            Space::Preparing => false,
            _ if bytes <= BURST_BYTES => !self.wal_space.awaits_large(),
            // It may need all of the next segment.
            Space::Ready => before < room.left || self.wal_space.open == BytesByOrigin::default(),
            Space::Full => false,
        };
        if fits {
            return Ok(());
        }
        self.wal_space.awaited.get_or_insert(false);
        Err(ProposalRefusal::AwaitsRoom)
    }

    fn grows_the_store(&self, commands: &[Bytes]) -> bool {
        let room = Room::of(&self.store, commands.iter().map(|command| &command[..]));
        room.is_ok_and(|room| room.purpose == RoomFor::Growth)
    }
}
