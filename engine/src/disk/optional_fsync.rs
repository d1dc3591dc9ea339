//! A disk wrapper that can skip fsync, for `--unsafe-no-fsync`.

use std::os::fd::{AsFd, BorrowedFd};

use super::{Completion, Disk, Namespace, Operation, Outcome};

/// With fsync disabled, a durable write completes as soon as it is in the page cache: it survives the end of the process, but not
/// a power failure or a kernel crash. Explicit syncs still run, because no request waits for them.
#[derive(Debug)]
pub struct OptionalFsync<D> {
    disk: D,
    is_disabled: bool,
    /// The buffer addresses of the durable writes that were submitted as plain writes. Addresses identify them because tokens need
    /// not be unique.
    downgraded: Vec<usize>,
}

impl<D: Disk> OptionalFsync<D> {
    /// Passes every operation on unchanged until [`OptionalFsync::disable_fsync`] is called.
    pub fn new(disk: D) -> Self {
        OptionalFsync {
            disk,
            is_disabled: false,
            downgraded: Vec::new(),
        }
    }

    /// Disables fsync. Files opened afterwards do not use direct I/O.
    pub fn disable_fsync(&mut self) {
        self.is_disabled = true;
    }

    fn downgrade(&mut self, operation: Operation) -> Operation {
        match operation {
            Operation::WriteDurable {
                file,
                offset,
                buffer,
            } if !buffer.is_empty() => {
                self.downgraded.push(buffer.as_ptr().addr());
                Operation::Write {
                    file,
                    offset,
                    buffer,
                }
            }
            Operation::Open { path, mut options } => {
                options.direct = false;
                Operation::Open { path, options }
            }
            other => other,
        }
    }

    fn report_as_durable(&mut self, completions: &mut [Completion]) {
        if self.downgraded.is_empty() {
            return;
        }
        for completion in completions {
            let address = completion
                .buffer
                .as_ref()
                .map(|buffer| buffer.as_ptr().addr());
            if let Some(index) = self
                .downgraded
                .iter()
                .position(|known| Some(*known) == address)
            {
                self.downgraded.swap_remove(index);
                if let Ok(outcome) = &mut completion.result {
                    *outcome = Outcome::Durable;
                }
            }
        }
    }
}

impl<D: Disk> Disk for OptionalFsync<D> {
    fn submit(&mut self, token: u64, mut operation: Operation) {
        if self.is_disabled {
            operation = self.downgrade(operation);
        }
        self.disk.submit(token, operation);
    }

    fn reap(&mut self, into: &mut Vec<Completion>) {
        let before = into.len();
        self.disk.reap(into);
        self.report_as_durable(&mut into[before..]);
    }

    fn wait(&mut self, into: &mut Vec<Completion>) {
        let before = into.len();
        self.disk.wait(into);
        self.report_as_durable(&mut into[before..]);
    }

    fn outstanding(&self) -> usize {
        self.disk.outstanding()
    }

    fn namespace(&self) -> Option<&Namespace> {
        self.disk.namespace()
    }
}

impl<D: AsFd> AsFd for OptionalFsync<D> {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.disk.as_fd()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::{AlignedBuffer, BLOCK_BYTES, FileHandle};

    /// Completes writes in reverse order, and counts the durable ones.
    #[derive(Default)]
    struct CountingDisk {
        fsyncs: usize,
        done: Vec<Completion>,
    }

    impl Disk for CountingDisk {
        fn submit(&mut self, token: u64, operation: Operation) {
            let (outcome, buffer) = match operation {
                Operation::WriteDurable { buffer, .. } => (Outcome::Durable, buffer),
                Operation::Write { buffer, .. } => (Outcome::Done, buffer),
                other => panic!("{other:?}"),
            };
            self.fsyncs += usize::from(outcome == Outcome::Durable);
            self.done.insert(
                0,
                Completion {
                    token,
                    result: Ok(outcome),
                    buffer: Some(buffer),
                },
            );
        }

        fn reap(&mut self, into: &mut Vec<Completion>) {
            into.append(&mut self.done);
        }

        fn wait(&mut self, into: &mut Vec<Completion>) {
            self.reap(into);
        }

        fn outstanding(&self) -> usize {
            self.done.len()
        }
    }

    #[test]
    fn a_disabled_fsync_is_skipped_and_the_outcomes_stay_the_same() {
        let mut disk = OptionalFsync::new(CountingDisk::default());
        for _ in 0..2 {
            let (file, offset, block) = (FileHandle(0), 0, || AlignedBuffer::zeroed(BLOCK_BYTES));
            disk.submit(
                1,
                Operation::WriteDurable {
                    file,
                    offset,
                    buffer: block(),
                },
            );
            disk.submit(
                1,
                Operation::Write {
                    file,
                    offset,
                    buffer: block(),
                },
            );
            let mut done = Vec::new();
            disk.reap(&mut done);
            let outcomes: Vec<Outcome> = done
                .into_iter()
                .flat_map(|completion| completion.result)
                .collect();
            assert_eq!(outcomes, [Outcome::Done, Outcome::Durable]);
            assert_eq!(disk.disk.fsyncs, 1);
            disk.disable_fsync();
        }
    }
}
