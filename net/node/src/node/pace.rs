//! How fast pages go to the disk while clients write.
//!
//! A flush of the log waits for all that the disk was given before, and pages are given to it by the hundred megabytes. So as long as
//! clients write, they go at a steady pace, in small pieces, and what makes many of them waits. Nothing of that holds where
//! memory, the log or the disk runs full, or when nobody writes.
//!
//! One client's put takes a flush and little more, so it notices pieces that a thousand clients do not. It meets far smaller
//! ones, at a slower pace, as long as the pages are written in time all the same.

use super::checkpoints::CUT_BYTES;
use crate::node::{Node, Turn};
use reeve_engine::disk::{BLOCK_BYTES, Disk};
use reeve_engine::pages::PAGE_BYTES;
use std::iter::zip;

/// Milliseconds after an append for which clients are taken to go on writing.
const LATELY_MS: u64 = 200;

/// What may be written at once after a while without a turn.
const CREDIT_LIMIT: i64 = 1 << 20;

/// Bytes after which the page file is flushed.
const SYNC_BYTES: u64 = 1 << 20;

/// Slices that one turn writes while clients dirty pages faster than they are written back: about a millisecond of copying.
const CATCH_UP_SLICES: u64 = 64;

/// Groups of the log up to this length are of few clients.
const FEW_CLIENTS_BYTES: u64 = 2 * BLOCK_BYTES as u64;

/// Beside few clients the page file is flushed after so many bytes, which take about as long as a flush of the log,
const GENTLE_SYNC_BYTES: u64 = 64 << 10;

/// and is written at this part of the pace.
const GENTLE_PART: u64 = 4;

/// A defragmentation waits for a checkpoint when it has changed this part of the pages after which there is one anyway.
const MOVED_PART: u64 = 4;

#[derive(Debug, Default)]
pub(super) struct WritePace {
    /// Bytes that may be written; less than none after a large piece.
    credit: i64,
    /// Up to when it was reckoned.
    reckoned_ms: u64,
    /// The last entry of the log, and since when it is the last.
    last_append: (u64, u64),
    /// When the file may become shorter again.
    next_cut_ms: u64,
    /// When pages were moved the last time.
    moved_ms: u64,
    /// The amounts of the deadlines when the last write-out began.
    begun_at: [u64; 3],
}

/// What may be written in a turn.
#[derive(Clone, Copy, Debug)]
pub(super) struct Slice {
    /// Bytes, about.
    pub(super) bytes: u64,
    /// Bytes after which they are flushed.
    pub(super) sync_bytes: u64,
    /// Whether a start would take too long if the checkpoint did not end soon.
    pub(super) is_urgent: bool,
}

impl WritePace {
    /// Takes note of the last entry of the log.
    fn look(&mut self, last_index: u64, now_ms: u64) {
        if self.last_append.0 != last_index {
            self.last_append = (last_index, now_ms);
        }
    }

    fn is_written_to(&self, now_ms: u64) -> bool {
        now_ms.saturating_sub(self.last_append.1) < LATELY_MS
    }

    /// What may be written by now, at so many bytes a millisecond.
    fn credit(&mut self, bytes_per_ms: u64, now_ms: u64) -> u64 {
        let passed = now_ms.saturating_sub(self.reckoned_ms);
        self.reckoned_ms = now_ms;
        let earned = i64::try_from(passed.saturating_mul(bytes_per_ms)).unwrap_or(i64::MAX);
        self.credit = self.credit.saturating_add(earned).min(CREDIT_LIMIT);
        u64::try_from(self.credit).unwrap_or(0)
    }

    /// Takes note of what was written.
    pub(super) fn spend(&mut self, bytes: u64) {
        let bytes = i64::try_from(bytes).unwrap_or(i64::MAX);
        self.credit = self.credit.saturating_sub(bytes).max(-CREDIT_LIMIT);
    }
}

impl<D: Disk> Node<D> {
    /// Whether clients write, and nothing makes it urgent that pages are written.
    fn has_time_to_write(&self, now_ms: u64) -> bool {
        self.options.checkpoints.pace > 0
            && self.pace.is_written_to(now_ms)
            && !self.awaits_written_pages()
    }

    /// What may be written to the page file in this turn.
    pub(super) fn slice(&mut self, now_ms: u64) -> Slice {
        self.pace.look(self.wal.last_index(), now_ms);
        let options = self.options.checkpoints;
        let (pace, sync_bytes) = match self.may_write_gently() {
            true => (options.pace.div_ceil(GENTLE_PART), GENTLE_SYNC_BYTES),
            false => (options.pace, SYNC_BYTES),
        };
        let credit = self.pace.credit(pace, now_ms);
        if self.has_write_back_backlog() {
            return Slice {
                bytes: options.slice_bytes.saturating_mul(CATCH_UP_SLICES),
                sync_bytes: options.sync_bytes,
                is_urgent: true,
            };
        }
        let is_calm =
            self.store.dirty_bytes() < self.most_dirty_bytes() && !self.is_checkpoint_late();
        match is_calm && self.has_time_to_write(now_ms) {
            true => Slice {
                bytes: credit,
                sync_bytes: options.sync_bytes.min(sync_bytes),
                is_urgent: false,
            },
            false => self.largest_slice(),
        }
    }

    /// Whether clients dirty pages faster than the running job writes them, so that two more write-backs are due already.
    fn has_write_back_backlog(&self) -> bool {
        self.store.settled_bytes() / 2 >= self.options.checkpoints.settled_bytes
    }

    /// Whether applying waits for the running job. With a backlog, clients may add one byte to it for every two that the job writes.
    /// Otherwise large values would fill memory up to the dirty-page limit, and the WAL would grow by as much.
    pub(super) fn awaits_write_back(&self) -> bool {
        self.checkpoints.progress().is_some_and(|(written, _)| {
            let backlog = self.store.settled_bytes().saturating_sub(written / 2);
            // On a full disk the job may never finish, and deletes have to go on.
            backlog / 2 >= self.options.checkpoints.settled_bytes
                && !self.checkpoints.is_out_of_room()
        })
    }

    /// What brings the time nearer at which a write-out gives up the pace, each with the amount at which it does: the log that counts,
    /// all of the log, whose padding begins to count at some point, and changed pages.
    fn deadlines(&self) -> [(u64, u64); 3] {
        let (counted, late) = self.log_until_late();
        let padded = late.saturating_add(self.options.checkpoints.padding_bytes);
        [
            (counted, late),
            (self.written_log_bytes(), padded),
            (self.store.dirty_bytes(), self.most_dirty_bytes()),
        ]
    }

    /// What is being written counts until all of it is, and clients change others meanwhile.
    fn most_dirty_bytes(&self) -> u64 {
        let dirty_bytes = self.options.checkpoints.dirty_bytes;
        dirty_bytes + dirty_bytes / 2
    }

    /// Takes note that a write-out has begun.
    pub(super) fn begin_pace(&mut self) {
        self.pace.begun_at = self.deadlines().map(|(amount, _)| amount);
    }

    /// Whether few clients write, nothing waits for the pages, and these are ahead of all their deadlines.
    fn may_write_gently(&self) -> bool {
        let Some(progress) = self.checkpoints.progress() else {
            return false;
        };
        let is_ahead_of = |((amount, limit), begun): ((u64, u64), u64)| {
            let since = (amount.saturating_sub(begun), limit.saturating_sub(begun));
            is_ahead(progress, since)
        };
        self.wal.last_group_bytes() <= FEW_CLIENTS_BYTES
            && self.housekeeping.is_idle()
            && !self.is_defragmenting()
            && !self.incoming.is_installing()
            && zip(self.deadlines(), self.pace.begun_at).all(is_ahead_of)
    }

    /// Whether a defragmentation has moved so much that clients would notice if it went on before that is written.
    pub(super) fn has_moved_enough(&self, now_ms: u64) -> bool {
        self.defragmentation.unwritten() >= self.options.checkpoints.dirty_bytes / MOVED_PART
            && self.has_time_to_write(now_ms)
    }

    /// How many pages a defragmentation may look at now, `most` if nobody else writes: what it moves has to be written, and while it
    /// is at it, puts wait.
    pub(super) fn pages_to_move(&mut self, most: u32, now_ms: u64) -> Option<u32> {
        if !self.has_time_to_write(now_ms) {
            return Some(most);
        }
        if self.has_moved_enough(now_ms) || now_ms == self.pace.moved_ms {
            return None;
        }
        self.pace.moved_ms = now_ms;
        // Not all that it looks at moves.
        let pages = 2 * self.options.checkpoints.pace / PAGE_BYTES as u64;
        Some(u32::try_from(pages).map_or(most, |pages| pages.clamp(1, most)))
    }

    /// Whether the file may become shorter by a further piece: the disk is busy with what is let go of, too.
    pub(super) fn may_cut(&mut self, now_ms: u64, turn: &mut Turn) -> bool {
        if !self.checkpoints.awaits_cut() {
            return false;
        }
        if self.has_time_to_write(now_ms) && now_ms < self.pace.next_cut_ms {
            turn.work_later = true;
            return false;
        }
        let pace = self.options.checkpoints.pace.max(1);
        // It costs a disk less than to write as much.
        self.pace.next_cut_ms = now_ms + CUT_BYTES / pace / 4;
        true
    }
}

/// Whether so much of some work is done that it ends before half of its time is used; each is a part and the whole. It is given
/// the first sixteenth to get going.
fn is_ahead((done, work): (u64, u64), (used, time): (u64, u64)) -> bool {
    let [done, work, used, time] = [done, work, used, time].map(u128::from);
    16 * used * work < time * (work + 7 * done)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_written_follows_the_time_that_passes() {
        let mut pace = WritePace::default();
        assert_eq!(pace.credit(1000, 5), 5000);
        pace.spend(7500);
        assert_eq!(pace.credit(1000, 5), 0);
        assert_eq!(pace.credit(1000, 7), 0);
        assert_eq!(pace.credit(1000, 8), 500);
        // Neither a long wait nor a long piece is made up for.
        assert_eq!(pace.credit(1000, 1_000_000), CREDIT_LIMIT as u64);
        pace.spend(u64::MAX);
        assert_eq!(
            pace.credit(1000, 1_001_050),
            1_050_000 - CREDIT_LIMIT as u64
        );
    }

    #[test]
    fn work_is_ahead_if_it_ends_in_half_of_its_time() {
        assert!(is_ahead((0, 10), (99, 1600)) && !is_ahead((0, 10), (100, 1600)));
        assert!(is_ahead((10, 10), (799, 1600)) && !is_ahead((10, 10), (800, 1600)));
        assert!(!is_ahead((10, 10), (0, 0)), "it has no time");
    }

    #[test]
    fn clients_write_until_a_while_after_the_last_append() {
        let mut pace = WritePace::default();
        pace.look(7, 1000);
        pace.look(7, 1150);
        assert!(pace.is_written_to(1199) && !pace.is_written_to(1200));
        pace.look(8, 1300);
        assert!(pace.is_written_to(1400));
    }
}
