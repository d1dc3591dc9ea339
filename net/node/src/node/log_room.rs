//! What a leader proposes, it takes only as fast as its log can be known to have room.
//!
//! That the disk has no further segment shows when the log begins the last one. What was taken before has to fit into that one:
//! otherwise it waits for room, its clients with it, and behind it the records of checkpoints, which alone make segments free.

use super::full_disk::{ENTRY_OVERHEAD, reserved_log_bytes};
use super::{Node, ProposalRefusal};
use bytes::Bytes;
use reeve_engine::disk::Disk;
use reeve_engine::mvcc::{Room, RoomFor};
use reeve_engine::wal::Space;

/// While so many bytes wait for a flush, further commands wait before the log. That is work for eight flushes, and a quarter of a
/// segment.
const BURST_BYTES: u64 = 8 << 20;

/// See the module.
#[derive(Debug, Default)]
pub(super) struct LogRoom {
    /// Bytes that were proposed and that the log has not been given yet.
    proposed: u64,
    /// Somebody waits, and whether the log has got on since.
    awaited: Option<bool>,
}

impl LogRoom {
    /// These commands are proposed.
    pub(super) fn take(&mut self, commands: &[Bytes]) {
        self.proposed += log_bytes(commands);
    }

    /// The log has been given all that was proposed.
    pub(super) fn note_appended(&mut self) {
        self.proposed = 0;
    }

    /// The log has flushed something, or knows more of its next segment.
    pub(super) fn note_progress(&mut self) {
        self.awaited = self.awaited.map(|_| true);
    }

    /// Whether those who wait should ask again.
    pub(super) fn take_news(&mut self) -> bool {
        self.awaited.take_if(|has_got_on| *has_got_on).is_some()
    }
}

fn log_bytes(commands: &[Bytes]) -> u64 {
    let lengths = commands.iter().map(|command| command.len() as u64);
    lengths.map(|length| length + ENTRY_OVERHEAD).sum()
}

impl<D: Disk> Node<D> {
    /// Whether the log can take these commands now.
    pub(super) fn check_log_room(&mut self, commands: &[Bytes]) -> Result<(), ProposalRefusal> {
        let (bytes, before) = (log_bytes(commands), self.log_room.proposed);
        let room = self.wal.segment_room();
        // Blocks have headers.
        let wanted = (before + bytes) / 64 * 65 + reserved_log_bytes(room.segment);
        let fits = match self.wal.space() {
            _ if before + self.wal.waiting_bytes() > BURST_BYTES => false,
            _ if wanted <= room.left => true,
            Space::Full if self.grows_the_store(commands) => return Err(ProposalRefusal::NoSpace),
            _ if bytes <= BURST_BYTES => true,
            // It may need all of the next segment.
            Space::Ready => before / 64 * 65 < room.left || before + self.wal.waiting_bytes() == 0,
            Space::Preparing | Space::Full => false,
        };
        if fits {
            return Ok(());
        }
        self.log_room.awaited.get_or_insert(false);
        Err(ProposalRefusal::AwaitsRoom)
    }

    fn grows_the_store(&self, commands: &[Bytes]) -> bool {
        let room = Room::of(&self.store, commands.iter().map(|it| &it[..]));
        room.is_ok_and(|room| room.purpose == RoomFor::Growth)
    }
}
