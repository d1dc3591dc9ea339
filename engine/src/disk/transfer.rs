//! The state machine of one read or write, shared by both backends. It makes no system calls, so it can be tested with every result
//! that the kernel may return.

mod unflushed;

use std::mem;

use super::{Action, AlignedBuffer, BLOCK_BYTES, Outcome};

pub(super) use unflushed::{Effect, Unflushed};

/// The kind of transfer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    /// A read.
    Read,
    /// A write.
    Write,
    /// A write that must reach stable storage.
    WriteDurable,
}

/// The next request for the kernel. If it has both a write and an fsync, they are linked: the fsync starts if the write transfers
/// all its bytes, and is cancelled otherwise.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Request {
    /// Transfer the buffer from this offset to its end.
    pub(super) from: Option<usize>,
    /// Then fsync the file.
    pub(super) flush: bool,
    /// Use `RWF_DSYNC` instead of an fsync.
    pub(super) dsync: bool,
}

/// The state of a transfer after a result.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Progress {
    /// Submit the next [`Transfer::request`].
    Again,
    /// The transfer is complete, including any fsync.
    Done,
    /// It failed with this error number.
    Failed(Action, i32),
}

/// A read or write in progress.
#[derive(Debug)]
pub(super) struct Transfer {
    pub(super) buffer: AlignedBuffer,
    pub(super) offset: u64,
    direction: Direction,
    /// The file uses direct I/O, so only whole blocks can be transferred.
    direct: bool,
    transferred: usize,
    /// The data is durable: an fsync that started after the last write has succeeded, or an `RWF_DSYNC` write has.
    flushed: bool,
    /// The next write uses `RWF_DSYNC`.
    dsync: bool,
}

impl Transfer {
    pub(super) fn new(
        buffer: AlignedBuffer,
        offset: u64,
        direction: Direction,
        direct: bool,
    ) -> Self {
        Self {
            buffer,
            offset,
            direction,
            direct,
            transferred: 0,
            flushed: false,
            dsync: false,
        }
    }

    /// Makes a durable direct write try `RWF_DSYNC` instead of a separate fsync. Allowed only if the file has no unsynced changes;
    /// see [`Unflushed::is_empty`].
    pub(super) fn use_dsync(&mut self) {
        let is_durable = self.direction == Direction::WriteDurable;
        self.dsync = is_durable && self.direct && !self.buffer.is_empty();
    }

    pub(super) fn direction(&self) -> Direction {
        self.direction
    }

    /// The outcome of a finished transfer. It never reports a write as durable unless it is.
    pub(super) fn outcome(&self) -> Outcome {
        match self.direction {
            Direction::Read => Outcome::Read {
                length: self.transferred,
            },
            Direction::Write => Outcome::Done,
            Direction::WriteDurable => {
                self.assert_durable();
                Outcome::Durable
            }
        }
    }

    /// The next request for the kernel.
    pub(super) fn request(&self) -> Request {
        Request {
            from: (self.transferred < self.buffer.len()).then_some(self.transferred),
            flush: self.direction == Direction::WriteDurable && !self.dsync,
            dsync: self.dsync,
        }
    }

    /// Handles the results of the last request. Each is a byte count, zero, or a negative error number.
    pub(super) fn on_result(&mut self, transferred: Option<i32>, flushed: Option<i32>) -> Progress {
        // `RWF_DSYNC` is tried only once. If that write is short or rejected, the rest is written normally and an fsync covers all
        // of it.
        let dsync = mem::take(&mut self.dsync) && transferred.is_some();
        if let Some(result) = transferred {
            if dsync && [-libc::EOPNOTSUPP, -libc::EINVAL].contains(&result) {
                return Progress::Again;
            }
            match self.on_io_result(result) {
                Progress::Done => {}
                other => return other,
            }
        }
        if self.direction != Direction::WriteDurable {
            return Progress::Done;
        }
        if dsync {
            self.flushed = true;
            return Progress::Done;
        }
        match flushed {
            Some(0) => {
                self.flushed = true;
                Progress::Done
            }
            // The fsync was cancelled or interrupted before it started. It did not fail, so it may be retried.
            Some(code) if is_transient(code) || code == -libc::ECANCELED => Progress::Again,
            Some(code) if code < 0 => Progress::Failed(Action::Sync, -code),
            Some(_) | None => Progress::Failed(Action::Sync, libc::EIO),
        }
    }

    /// Handles the result of the read or write. `Done` means that no bytes are left to transfer.
    fn on_io_result(&mut self, result: i32) -> Progress {
        let action = if self.direction == Direction::Read {
            Action::Read
        } else {
            Action::Write
        };
        let Ok(count) = usize::try_from(result) else {
            return if is_transient(result) {
                Progress::Again
            } else {
                Progress::Failed(action, -result)
            };
        };
        if count > self.buffer.len() - self.transferred {
            return Progress::Failed(action, libc::EIO);
        }
        let total_bytes = self.transferred + count;
        if self.direction == Direction::Read {
            self.transferred = total_bytes;
            // A direct read stops within a block only at the end of the file.
            let at_end = count == 0 || (self.direct && !total_bytes.is_multiple_of(BLOCK_BYTES));
            return if at_end || total_bytes == self.buffer.len() {
                Progress::Done
            } else {
                Progress::Again
            };
        }
        if total_bytes == self.buffer.len() {
            self.transferred = total_bytes;
            return Progress::Done;
        }
        let resumable = if self.direct {
            total_bytes - total_bytes % BLOCK_BYTES
        } else {
            total_bytes
        };
        if resumable == self.transferred {
            return Progress::Failed(action, libc::EIO);
        }
        self.transferred = resumable;
        Progress::Again
    }

    /// Asserts, in release builds too, that this transfer is durable.
    fn assert_durable(&self) {
        assert!(
            self.flushed && self.transferred == self.buffer.len(),
            "a write must not be reported durable before its fsync has succeeded \
             ({} of {} bytes written, flushed: {})",
            self.transferred,
            self.buffer.len(),
            self.flushed
        );
    }
}

/// Whether the call did nothing and can be retried.
pub(super) fn is_transient(code: i32) -> bool {
    code == -libc::EINTR || code == -libc::EAGAIN
}

#[cfg(test)]
mod transfer_test {
    use super::*;

    fn write(length: usize, direction: Direction, direct: bool) -> Transfer {
        Transfer::new(AlignedBuffer::zeroed(length), 0, direction, direct)
    }

    #[test]
    fn a_short_write_resumes_and_fsyncs_at_the_end() {
        let mut transfer = write(3 * BLOCK_BYTES, Direction::WriteDurable, true);
        assert_eq!(
            transfer.request(),
            Request {
                from: Some(0),
                flush: true,
                dsync: false
            }
        );
        // The write stops after one and a half blocks, which cancels the linked fsync. Direct I/O resumes at the block boundary.
        assert_eq!(
            transfer.on_result(Some(6144), Some(-libc::ECANCELED)),
            Progress::Again
        );
        assert_eq!(
            transfer.request(),
            Request {
                from: Some(BLOCK_BYTES),
                flush: true,
                dsync: false
            }
        );
        assert_eq!(
            transfer.on_result(Some(2 * BLOCK_BYTES as i32), Some(0)),
            Progress::Done
        );
        transfer.assert_durable();
    }

    #[test]
    fn an_fsync_after_a_short_write_does_not_count() {
        let mut transfer = write(2 * BLOCK_BYTES, Direction::WriteDurable, false);
        assert_eq!(transfer.on_result(Some(100), Some(0)), Progress::Again);
        assert_eq!(
            transfer.request(),
            Request {
                from: Some(100),
                flush: true,
                dsync: false
            }
        );
        assert!(!transfer.flushed);
    }

    #[test]
    fn a_cancelled_fsync_after_a_full_write_is_retried_alone() {
        let mut transfer = write(BLOCK_BYTES, Direction::WriteDurable, true);
        assert_eq!(
            transfer.on_result(Some(4096), Some(-libc::ECANCELED)),
            Progress::Again
        );
        assert_eq!(
            transfer.request(),
            Request {
                from: None,
                flush: true,
                dsync: false
            }
        );
        assert_eq!(
            transfer.on_result(None, Some(-libc::EINTR)),
            Progress::Again
        );
        assert_eq!(transfer.on_result(None, Some(0)), Progress::Done);
        transfer.assert_durable();
    }

    fn use_dsync() -> Transfer {
        let mut transfer = write(2 * BLOCK_BYTES, Direction::WriteDurable, true);
        transfer.use_dsync();
        let request = Request {
            from: Some(0),
            flush: false,
            dsync: true,
        };
        assert_eq!(transfer.request(), request);
        transfer
    }

    #[test]
    fn a_dsync_write_needs_no_fsync() {
        let mut transfer = use_dsync();
        assert_eq!(transfer.on_result(Some(8192), None), Progress::Done);
        assert_eq!(transfer.outcome(), Outcome::Durable);
        let progress = use_dsync().on_result(Some(-libc::EIO), None);
        assert_eq!(progress, Progress::Failed(Action::Write, libc::EIO));
    }

    #[test]
    fn an_incomplete_dsync_write_falls_back_to_fsync() {
        let results = [
            (4096, BLOCK_BYTES),
            (-libc::EINTR, 0),
            (-libc::EOPNOTSUPP, 0),
            (-libc::EINVAL, 0),
        ];
        for (result, from) in results {
            let mut transfer = use_dsync();
            assert_eq!(transfer.on_result(Some(result), None), Progress::Again);
            let request = Request {
                from: Some(from),
                flush: true,
                dsync: false,
            };
            assert_eq!(transfer.request(), request, "{result}");
        }
    }

    #[test]
    fn only_durable_direct_writes_use_dsync() {
        for (direction, direct) in [
            (Direction::Read, true),
            (Direction::Write, true),
            (Direction::WriteDurable, false),
        ] {
            let mut transfer = write(BLOCK_BYTES, direction, direct);
            transfer.use_dsync();
            assert!(!transfer.request().dsync, "{direction:?}");
        }
    }

    #[test]
    fn a_failed_flush_is_final() {
        let mut transfer = write(BLOCK_BYTES, Direction::WriteDurable, true);
        let progress = transfer.on_result(Some(4096), Some(-libc::EIO));
        assert_eq!(progress, Progress::Failed(Action::Sync, libc::EIO));
    }

    #[test]
    #[should_panic(expected = "must not be reported durable")]
    fn an_unflushed_write_is_never_durable() {
        let mut transfer = write(BLOCK_BYTES, Direction::WriteDurable, true);
        assert_eq!(
            transfer.on_result(Some(4096), Some(-libc::EAGAIN)),
            Progress::Again
        );
        transfer.assert_durable();
    }

    #[test]
    fn interruptions_are_retried_and_errors_are_not() {
        let mut transfer = write(BLOCK_BYTES, Direction::Write, true);
        assert_eq!(
            transfer.on_result(Some(-libc::EINTR), None),
            Progress::Again
        );
        assert_eq!(
            transfer.on_result(Some(-libc::EAGAIN), None),
            Progress::Again
        );
        let progress = transfer.on_result(Some(-libc::EIO), None);
        assert_eq!(progress, Progress::Failed(Action::Write, libc::EIO));
    }

    #[test]
    fn a_write_that_makes_no_progress_fails_rather_than_spins() {
        for accepted in [0, 100, 4095] {
            let mut transfer = write(BLOCK_BYTES, Direction::Write, true);
            let progress = transfer.on_result(Some(accepted), None);
            assert_eq!(
                progress,
                Progress::Failed(Action::Write, libc::EIO),
                "{accepted}"
            );
        }
    }

    #[test]
    fn a_read_ends_at_the_end_of_the_file() {
        let mut buffered = write(BLOCK_BYTES, Direction::Read, false);
        assert_eq!(buffered.on_result(Some(100), None), Progress::Again);
        assert_eq!(buffered.on_result(Some(0), None), Progress::Done);
        assert_eq!(buffered.outcome(), Outcome::Read { length: 100 });
        let mut direct = write(BLOCK_BYTES, Direction::Read, true);
        assert_eq!(direct.on_result(Some(100), None), Progress::Done);
        assert_eq!(direct.outcome(), Outcome::Read { length: 100 });
    }
}
