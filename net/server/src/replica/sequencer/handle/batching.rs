//! Sends the writes of a busy reactor to the sequencer in batches.
//!
//! Each item in the mailbox moves several cache lines between the two cores, and so does each command whose chunk of memory the
//! reactor is still filling. A batch shares that cost, and delays its writes until the reactor has run its other ready tasks.

use super::SequencerHandle;
use super::slots::Ticket;
use crate::replica::failure::Failure;
use crate::replica::sequencer::Submission;
use crate::runtime::reactor::{Full, Signal};
use std::cell::RefCell;

/// Writes are batched only while the reactor has more than this many pending. The sequencer then has work in the meantime.
const BUSY_WRITES: usize = 64;

/// A batch of this many writes is sent at once.
const BATCH_WRITES: usize = 32;

/// The writes that are not sent yet.
#[derive(Default)]
pub(super) struct Batch {
    writes: RefCell<Vec<Submission>>,
    begun: Signal,
}

impl SequencerHandle {
    /// Sends a proposal of `Priority::Client`, after all earlier ones.
    pub(super) fn send_write(&self, write: Submission) -> Result<(), Full<Submission>> {
        let mut writes = self.batch.writes.borrow_mut();
        if writes.is_empty() {
            if self.pending_writes.count.get() <= BUSY_WRITES {
                return self.sequencer.send_lazily(write, 1);
            }
            self.batch.begun.raise();
        }

        writes.push(write);
        if writes.len() == BATCH_WRITES {
            drop(writes);
            self.send_batch();
        }
        Ok(())
    }

    /// Sends each batch after the tasks that were ready when it began. Every reactor must run this.
    pub(crate) async fn send_batches(&self) {
        loop {
            self.batch.begun.wait().await;
            self.send_batch();
        }
    }

    pub(super) fn send_batch(&self) {
        let count = self.batch.writes.borrow().len();
        if count == 0 {
            return;
        }
        // The next batch will probably be about as large.
        let writes = self.batch.writes.replace(Vec::with_capacity(count));
        let sent = self.sequencer.send_lazily(Submission::Batch(writes), count);

        let Err(Full(Submission::Batch(writes))) = sent else {
            return;
        };
        for write in writes {
            if let Submission::Propose { request, .. } = write {
                self.abandon(Ticket::unpack(request.sequence), Failure::TooManyRequests);
            }
        }
    }
}
