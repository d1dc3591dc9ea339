//! The sending side of a snapshot transfer: streams a pinned version (root) of the store to a lagging member.
//!
//! The stream is split into numbered parts, which are pipelined within a byte window. Unacknowledged parts stay in memory and are
//! resent after a few ticks. No other part is sent until part 0 is acknowledged. An "unknown transfer" response therefore means
//! that the receiver lost its state, not that part 0 is delayed.

use super::SnapshotOptions;
use super::part::{Content, KIND_PART, Part, SnapshotId};
use crate::node_message::{NodeMessage, encode_node_message};
use bytes::Bytes;
use reeve_engine::btree::{Pinned, Reader};
use reeve_engine::pages::PageAccessError;
use reeve_engine::snapshot::SnapshotReader;
use reeve_raft::MemberId;
use std::collections::VecDeque;

/// Maximum number of parts in one resend.
const PARTS_PER_RESEND: usize = 16;

/// One snapshot transfer to one member.
#[derive(Debug)]
pub(super) struct OutgoingSnapshot {
    peer: MemberId,
    pub(super) id: SnapshotId,
    pub(super) term: u64,
    reader: Reader,
    pin: Pinned,
    stream: SnapshotReader,
    /// The whole stream has been read.
    at_eof: bool,
    /// Bytes that were read but not yet sent.
    unsent: Bytes,
    /// The sequence number of the next part.
    next: u64,
    /// The last part was sent.
    is_last_part_sent: bool,
    /// Unacknowledged node messages, with their sequence numbers.
    unacknowledged: VecDeque<(u64, Bytes)>,
    unacknowledged_bytes: usize,
    pub(super) acknowledged_bytes: u64,
    /// The node message of the last acknowledged part.
    last_acknowledged: Bytes,
    pub(super) last_ack_tick: u64,
    /// The tick of the last resend or acknowledged part.
    last_progress_tick: u64,
}

/// Why a transfer stopped sending in this turn.
pub(super) enum SendStatus {
    /// The transfer waits for an acknowledgement or the next tick.
    Throttled,
    /// There is more to send.
    MoreToSend,
    /// These pages must be loaded first.
    NeedsPages(Vec<reeve_engine::pages::PageFault>),
    /// The pin on the transfer's root was released.
    Unpinned,
}

impl OutgoingSnapshot {
    /// Pins the published root.
    pub(super) fn new(
        peer: MemberId,
        id: SnapshotId,
        term: u64,
        reader: Reader,
        tick: u64,
    ) -> Self {
        OutgoingSnapshot {
            peer,
            id,
            term,
            pin: reader.pin(),
            reader,
            stream: SnapshotReader::new(),
            at_eof: false,
            unsent: Bytes::new(),
            next: 0,
            is_last_part_sent: false,
            unacknowledged: VecDeque::new(),
            unacknowledged_bytes: 0,
            acknowledged_bytes: 0,
            last_acknowledged: Bytes::new(),
            last_ack_tick: tick,
            last_progress_tick: tick,
        }
    }

    fn part(&self, sequence: u64, content: Content) -> Part {
        let (id, term) = (self.id, self.term);
        Part {
            id,
            term,
            sequence,
            content,
        }
    }

    pub(super) fn send(&mut self, content: Content, node_messages: &mut Vec<NodeMessage>) -> u64 {
        let part = self.part(self.next, content);
        let bytes = encode_node_message(KIND_PART, &part.encode());
        self.next += 1;
        self.unacknowledged
            .push_back((part.sequence, bytes.clone()));
        self.unacknowledged_bytes += bytes.len();
        let length = bytes.len() as u64;
        node_messages.push(NodeMessage {
            to: self.peer,
            bulk: true,
            bytes,
        });
        length
    }

    /// Sends up to `parts` parts, as the window and the rate limit allow.
    pub(super) fn send_next(
        &mut self,
        parts: u64,
        options: &SnapshotOptions,
        byte_budget: &mut u64,
        node_messages: &mut Vec<NodeMessage>,
    ) -> Result<SendStatus, PageAccessError> {
        let is_first_unacknowledged = self
            .unacknowledged
            .front()
            .is_some_and(|(sequence, _)| *sequence == 0);
        for _ in 0..parts {
            let is_full = self.unacknowledged_bytes >= options.window_bytes;
            if self.is_last_part_sent || is_first_unacknowledged || is_full || *byte_budget == 0 {
                return Ok(SendStatus::Throttled);
            }
            if self.unsent.is_empty() && !self.at_eof {
                let mut bytes = Vec::with_capacity(options.part_bytes);
                let Some(view) = self.reader.view_pinned(&self.pin) else {
                    return Ok(SendStatus::Unpinned);
                };
                match self.stream.step(&view, options.part_bytes, &mut bytes) {
                    Ok(at_eof) => self.at_eof = at_eof,
                    Err(PageAccessError::NeedPages(faults)) if bytes.is_empty() => {
                        return Ok(SendStatus::NeedsPages(faults));
                    }
                    // Send the bytes already read before waiting for pages.
                    Err(PageAccessError::NeedPages(_)) => {}
                    Err(error) => return Err(error),
                }
                self.unsent = bytes.into();
            }
            let sent = if self.unsent.is_empty() {
                self.is_last_part_sent = true;
                self.send(Content::Last(self.stream.summary()), node_messages)
            } else {
                let bytes = self
                    .unsent
                    .split_to(options.part_bytes.min(self.unsent.len()));
                self.send(Content::Middle(bytes), node_messages)
            };
            *byte_budget = byte_budget.saturating_sub(sent);
        }
        Ok(SendStatus::MoreToSend)
    }

    /// Resends parts if none was acknowledged for `resend_ticks`.
    ///
    /// If all are acknowledged, the last one is repeated. The receiver then does not time out while either member waits for its
    /// disk, and reports at once if it has lost the transfer.
    pub(super) fn resend_if_due(
        &mut self,
        tick: u64,
        resend_ticks: u64,
        node_messages: &mut Vec<NodeMessage>,
    ) {
        if tick - self.last_progress_tick < resend_ticks {
            return;
        }
        self.last_progress_tick = tick;
        let keepalive = self
            .unacknowledged
            .is_empty()
            .then_some(&self.last_acknowledged);
        let parts = self.unacknowledged.iter().map(|(_, bytes)| bytes);
        for bytes in parts.take(PARTS_PER_RESEND).chain(keepalive) {
            node_messages.push(NodeMessage {
                to: self.peer,
                bulk: true,
                bytes: bytes.clone(),
            });
        }
    }

    /// Returns whether a further part was acknowledged.
    pub(super) fn acknowledge(&mut self, accepted_parts: u64, tick: u64) -> bool {
        let count = self
            .unacknowledged
            .partition_point(|(sequence, _)| *sequence < accepted_parts);
        for (_, bytes) in self.unacknowledged.drain(..count) {
            self.unacknowledged_bytes -= bytes.len();
            self.acknowledged_bytes += bytes.len() as u64;
            self.last_acknowledged = bytes;
            self.last_progress_tick = tick;
        }
        count > 0
    }
}
