//! The sending side of a snapshot transfer: streams a pinned version (root) of the store to a lagging member.
//!
//! The stream is split into numbered parts, which are pipelined within a byte window. Unacknowledged parts stay in memory. A timer
//! cannot tell a lost part from a slow link, on which duplicates would delay the rest further. So when acknowledgements stall, the
//! sender only [probes](super::probe), and resends the parts that the receiver reports as missing.
//!
//! No other part is sent until part 0 is acknowledged. An "unknown transfer" response therefore means that the receiver lost its
//! state, not that part 0 is delayed.

use super::SnapshotOptions;
use super::options::MIN_WINDOW_BYTES;
use super::part::{Content, KIND_PART, Part, SnapshotId};
use super::probe::{Probe, ProbeReport};
use crate::node_message::{NodeMessage, encode_node_message};
use bytes::Bytes;
use reeve_engine::btree::{Pinned, Reader};
use reeve_engine::pages::PageAccessError;
use reeve_engine::snapshot::SnapshotReader;
use reeve_raft::MemberId;
use std::collections::VecDeque;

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
    pub(super) last_ack_tick: u64,
    /// The tick of the last probe, resend or acknowledged part.
    last_progress_tick: u64,
    /// The window that the receiver has stated.
    receiver_window_bytes: usize,
    /// The number of probes sent so far.
    probes: u64,
    /// Reports on the probes up to this one are outdated, because parts were resent after them.
    outdated_probes: u64,
    /// The sequence numbers of the parts to resend in the next turn, in ascending order.
    lost: Vec<u64>,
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
            last_ack_tick: tick,
            last_progress_tick: tick,
            receiver_window_bytes: MIN_WINDOW_BYTES,
            probes: 0,
            outdated_probes: 0,
            lost: Vec::new(),
        }
    }

    fn message(&self, bytes: Bytes) -> NodeMessage {
        NodeMessage {
            to: self.peer,
            bulk: true,
            bytes,
        }
    }

    pub(super) fn send(&mut self, content: Content, node_messages: &mut Vec<NodeMessage>) -> u64 {
        let part = Part {
            id: self.id,
            term: self.term,
            sequence: self.next,
            content,
        };
        let bytes = encode_node_message(KIND_PART, &part.encode());

        self.unacknowledged.push_back((self.next, bytes.clone()));
        self.unacknowledged_bytes += bytes.len();
        self.next += 1;

        let length = bytes.len() as u64;
        node_messages.push(self.message(bytes));
        length
    }

    fn is_first_unacknowledged(&self) -> bool {
        matches!(self.unacknowledged.front(), Some((0, _)))
    }

    /// Sends up to `parts` parts, as the window and the rate limit allow.
    pub(super) fn send_next(
        &mut self,
        parts: u64,
        options: &SnapshotOptions,
        byte_budget: &mut u64,
        node_messages: &mut Vec<NodeMessage>,
    ) -> Result<SendStatus, PageAccessError> {
        let is_first_unacknowledged = self.is_first_unacknowledged();
        let window_bytes = options.window_bytes.min(self.receiver_window_bytes);

        for _ in 0..parts {
            let is_full = self.unacknowledged_bytes >= window_bytes;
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

    /// Resends the parts that are known to be lost, and probes if none was acknowledged for `resend_ticks`.
    ///
    /// Probes are also keepalives. The receiver does not time out while either member waits for its disk, and reports at once if it
    /// has lost the transfer.
    pub(super) fn recover_losses(
        &mut self,
        tick: u64,
        resend_ticks: u64,
        node_messages: &mut Vec<NodeMessage>,
    ) {
        let is_stalled = tick - self.last_progress_tick >= resend_ticks;
        if is_stalled {
            self.last_progress_tick = tick;
        }

        // A receiver ignores the first part until it knows the leader, and cannot be probed without it. That part is small.
        if self.is_first_unacknowledged() {
            return self.resend(|_| is_stalled, node_messages);
        }

        if !self.lost.is_empty() {
            self.outdated_probes = self.probes;
            let lost = std::mem::take(&mut self.lost);
            self.resend(
                |sequence| lost.binary_search(&sequence).is_ok(),
                node_messages,
            );
        }

        // The first probe asks for the receiver's window.
        if is_stalled || self.probes == 0 {
            self.probes += 1;
            let probe = Probe {
                id: self.id,
                term: self.term,
                number: self.probes,
                sent_parts: self.next,
            };
            let bytes = encode_node_message(KIND_PART, &probe.encode());
            node_messages.push(self.message(bytes));
        }
    }

    fn resend(&self, is_lost: impl Fn(u64) -> bool, node_messages: &mut Vec<NodeMessage>) {
        let lost = self
            .unacknowledged
            .iter()
            .filter(|(sequence, _)| is_lost(*sequence));
        node_messages.extend(lost.map(|(_, bytes)| self.message(bytes.clone())));
    }

    /// Handles the response to a probe.
    pub(super) fn handle_report(&mut self, report: ProbeReport) {
        self.receiver_window_bytes = usize::try_from(report.window_bytes).unwrap_or(usize::MAX);
        if report.probe_number > self.outdated_probes {
            self.lost = report.missing;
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
            self.last_progress_tick = tick;
        }
        count > 0
    }
}
