//! The receiving side of a snapshot transfer: builds a new page file next to the one in use.
//!
//! Parts that arrive out of order are buffered, and duplicates are acknowledged again. The member keeps serving its old state until
//! the snapshot is installed.

use super::install::Installation;
use super::part::{Ack, AckStatus, Content, KIND_ACK, Part, SnapshotId};
use super::{PageFiles, TOKEN_BUILDER, page_files};
use crate::NodeError;
use crate::measured::{Transfer, TransferStep};
use crate::node::{Node, Turn};
use crate::node_message::{NodeMessage, encode_node_message};
use crate::phrases::SNAPSHOT_NOT_STORED;
use reeve_engine::disk::{Completion, Disk, DiskError};
use reeve_engine::lease::{Lessor, LessorLoad, LessorOptions};
use reeve_engine::mvcc::{Budget, Step};
use reeve_engine::pages::PageAccessError;
use reeve_engine::snapshot::{BuildError, BuildStatus, BuilderOptions, SnapshotBuilder};
use reeve_raft::{Body, MemberId, Message, SnapshotPoint, StepError};
use std::collections::BTreeMap;

/// Leases loaded per turn.
const LEASES_PER_TURN: u32 = 1024;

/// Per-part overhead in bytes, counted against the buffer limit.
const PART_OVERHEAD: usize = 64;

#[derive(Debug)]
pub(crate) struct Incoming {
    pub(super) page_files: Box<dyn PageFiles>,
    tick: u64,
    pub(super) receiving: Option<IncomingSnapshot>,
    /// The sender, ID and final status of the last finished transfer.
    last_finished: Option<(MemberId, SnapshotId, AckStatus)>,
    /// Acknowledgements to send in the next turn.
    node_messages: Vec<NodeMessage>,
    /// State changes of transfers that were not yet reported to the host.
    transfers: Vec<Transfer>,
}

/// A snapshot that is being received.
#[derive(Debug)]
pub(super) struct IncomingSnapshot {
    pub(super) from: MemberId,
    pub(super) id: SnapshotId,
    term: u64,
    pub(super) point: SnapshotPoint,
    pub(super) builder: SnapshotBuilder,
    pub(super) stage: Stage,
    /// Parts that were not yet fed to the builder, by sequence number.
    buffered: BTreeMap<u64, Content>,
    buffered_bytes: usize,
    /// The sequence number of the next part to feed.
    next_sequence: u64,
    /// An acknowledgement is due.
    needs_ack: bool,
    last_part_tick: u64,
}

/// The stage of an incoming snapshot.
#[derive(Debug)]
pub(super) enum Stage {
    /// Parts are being inserted into the trees.
    Building,
    /// The file is durable, and its leases are being loaded.
    Leases(Box<(Lessor, LessorLoad)>),
    /// The snapshot was offered to Raft.
    Offered(Box<Lessor>),
    /// Raft accepted the snapshot, and it is being installed.
    Installing(Box<Lessor>, Installation),
    /// The transfer was aborted, and its file is being removed.
    Aborting,
}

/// The size of a part for the buffer limit.
fn buffered_size(content: &Content) -> usize {
    PART_OVERHEAD
        + match content {
            Content::Middle(bytes) => bytes.len(),
            Content::First(_) | Content::Last(_) => 0,
        }
}

impl IncomingSnapshot {
    fn is_aborting(&self) -> bool {
        matches!(self.stage, Stage::Aborting)
    }

    fn abort(&mut self) {
        self.builder.abandon();
        self.stage = Stage::Aborting;
        self.buffered.clear();
    }

    /// Buffers a part. A part that would exceed `window` bytes is dropped, and the sender resends it.
    fn buffer_part(&mut self, sequence: u64, content: Content, window: usize) {
        self.needs_ack = true;
        let bytes = buffered_size(&content);
        let fits = self.buffered_bytes + bytes <= window || sequence == self.next_sequence;
        if sequence < self.next_sequence || !fits || self.buffered.contains_key(&sequence) {
            return;
        }
        self.buffered_bytes += bytes;
        self.buffered.insert(sequence, content);
    }

    /// Feeds the next parts to the builder, in order.
    fn feed_builder(&mut self) {
        while self.builder.needs_input() {
            let Some(content) = self.buffered.remove(&self.next_sequence) else {
                return;
            };
            self.next_sequence += 1;
            self.needs_ack = true;
            self.buffered_bytes -= buffered_size(&content);
            match content {
                Content::First(_) => {}
                Content::Middle(bytes) => self.builder.feed(&bytes),
                Content::Last(summary) => {
                    let point = self.point.point;
                    self.builder.finish(summary, (point.index, point.term));
                }
            }
        }
    }
}

impl Incoming {
    pub(crate) fn new(page_files: Box<dyn PageFiles>) -> Self {
        Incoming {
            page_files,
            tick: 0,
            receiving: None,
            last_finished: None,
            node_messages: Vec::new(),
            transfers: Vec::new(),
        }
    }

    pub(crate) fn tick(&mut self) {
        self.tick += 1;
        if let Some(receiving) = &mut self.receiving {
            // Acknowledge on every tick, so that the sender does not time out on a slow disk.
            receiving.needs_ack |= !receiving.is_aborting();
        }
    }

    /// Handles a completed disk operation of the builder.
    pub(crate) fn on_builder_completion(&mut self, completion: Completion) {
        let Some(receiving) = &mut self.receiving else {
            unreachable!("I/O completion without an incoming snapshot")
        };
        receiving.builder.on_completion(completion);
    }

    /// Whether Raft has accepted a snapshot that is not in use yet. Until the snapshot is in use, nothing may be applied or written
    /// to the page file.
    pub(crate) fn is_installing(&self) -> bool {
        let stage = self.receiving.as_ref().map(|receiving| &receiving.stage);
        matches!(stage, Some(Stage::Installing(..)))
    }

    pub(super) fn record_transfer(&mut self, peer: MemberId, step: TransferStep) {
        self.transfers.push(Transfer {
            peer,
            is_sent: false,
            step,
        });
    }

    fn send_ack(&mut self, to: MemberId, ack: Ack) {
        self.node_messages.push(NodeMessage {
            to,
            bulk: false,
            bytes: encode_node_message(KIND_ACK, &ack.encode()),
        });
    }

    /// Records the final status of a transfer and sends it to the sender.
    pub(super) fn end(&mut self, from: MemberId, id: SnapshotId, status: AckStatus) {
        self.last_finished = Some((from, id, status));
        let accepted_parts = 0;
        let ack = Ack {
            id,
            accepted_parts,
            status,
        };
        self.send_ack(from, ack);
    }

    /// Moves the due acknowledgements into `node_messages`.
    fn collect(&mut self, node_messages: &mut Vec<NodeMessage>) {
        if let Some(receiving) = &mut self.receiving
            && std::mem::take(&mut receiving.needs_ack)
            && !receiving.is_aborting()
        {
            let ack = Ack {
                id: receiving.id,
                accepted_parts: receiving.next_sequence,
                status: AckStatus::Receiving,
            };
            let to = receiving.from;
            self.send_ack(to, ack);
        }
        node_messages.append(&mut self.node_messages);
    }
}

impl<D: Disk> Node<D> {
    /// Handles a snapshot part.
    pub(crate) fn handle_snapshot_part(&mut self, from: MemberId, part: Part) {
        let Part {
            id,
            term,
            sequence,
            content,
        } = part;
        if let Some(receiving) = &mut self.incoming.receiving
            && (receiving.from, receiving.id) == (from, id)
            && !receiving.is_aborting()
        {
            receiving.last_part_tick = self.incoming.tick;
            let window = self.options.snapshots.window_bytes;
            return receiving.buffer_part(sequence, content, window.saturating_mul(2));
        }
        if let Some((last_sender, last, status)) = self.incoming.last_finished
            && (last_sender, last) == (from, id)
        {
            return self.incoming.end(from, id, status);
        }
        match content {
            Content::First(point) => self.begin_receiving(from, id, term, point),
            // The sender sends later parts only after the first was acknowledged. A later part of an unknown transfer therefore
            // means that this member has lost the transfer's state.
            Content::Middle(_) | Content::Last(_) => {
                let (accepted_parts, status) = (0, AckStatus::Unknown);
                let ack = Ack {
                    id,
                    accepted_parts,
                    status,
                };
                self.incoming.send_ack(from, ack);
            }
        }
    }

    /// Fails the transfer that an undecodable part belongs to. Such a part may come from a newer release.
    pub(crate) fn handle_unreadable_part(&mut self, from: MemberId, body: &[u8]) {
        let Some(id) = SnapshotId::of_body(body) else {
            return;
        };
        if let Some(receiving) = &mut self.incoming.receiving
            && (receiving.from, receiving.id) == (from, id)
        {
            if !matches!(receiving.stage, Stage::Building) {
                return;
            }
            receiving.abort();
        }
        self.incoming.end(from, id, AckStatus::Failed);
    }

    /// Starts receiving a snapshot, if it comes from the leader and is needed.
    fn begin_receiving(&mut self, from: MemberId, id: SnapshotId, term: u64, point: SnapshotPoint) {
        let is_leader = self.raft.leader() == Some(from) && self.raft.term() == term;
        if !is_leader {
            // The sender may be a new leader whose heartbeat has not arrived yet. It will resend the part.
            return;
        }
        if let Some(other) = &mut self.incoming.receiving {
            // The leader's newest snapshot replaces the running transfer. Its first part is resent after the cleanup.
            if !matches!(other.stage, Stage::Installing(..) | Stage::Offered(_)) {
                other.abort();
            }
            return;
        }
        if !self.raft.wants_snapshot(&point) {
            // Pass the snapshot to Raft anyway: Raft does not install it, but responds to the leader with this member's log
            // position.
            let _ = self.offer_snapshot_to_raft(from, term, point);
            return self.incoming.end(from, id, AckStatus::Unwanted);
        }
        let checkpoints = &self.options.checkpoints;
        let options = BuilderOptions {
            store: self.incoming.page_files.sizes(),
            identity: self.store.newest_checkpoint().identity,
            dirty_bytes: checkpoints.dirty_bytes,
            slice_bytes: checkpoints.slice_bytes,
            sync_bytes: checkpoints.sync_bytes,
            input_bytes: self.options.snapshots.part_bytes,
        };
        let format = id
            .format()
            .max(self.agreed_format())
            .min(self.options.format);
        let path = page_files::path_of(self.incoming.page_files.path(), point.point);
        self.incoming.receiving = Some(IncomingSnapshot {
            from,
            id,
            term,
            builder: SnapshotBuilder::new(path, TOKEN_BUILDER, options).with_format(format),
            point,
            stage: Stage::Building,
            buffered: BTreeMap::new(),
            buffered_bytes: 0,
            next_sequence: 1,
            needs_ack: true,
            last_part_tick: self.incoming.tick,
        });
        self.incoming.record_transfer(from, TransferStep::Begun);
    }

    /// Advances the incoming snapshot.
    pub(crate) fn receive_snapshot(
        &mut self,
        now_ms: u64,
        turn: &mut Turn,
    ) -> Result<(), NodeError> {
        self.abort_if_superseded();
        let stage = self
            .incoming
            .receiving
            .as_ref()
            .map(|receiving| &receiving.stage);
        match stage {
            None => {}
            Some(Stage::Building | Stage::Aborting) => self.continue_building(turn),
            Some(Stage::Leases(_)) => self.load_snapshot_leases(turn)?,
            Some(Stage::Offered(_)) => {}
            Some(Stage::Installing(..)) => self.continue_installing(now_ms, turn)?,
        }
        self.incoming.collect(turn.node_messages_mut());
        turn.measured.note_transfers(&mut self.incoming.transfers);
        Ok(())
    }

    /// Aborts the transfer if the term has changed or the sender has timed out.
    fn abort_if_superseded(&mut self) {
        let Some(receiving) = &mut self.incoming.receiving else {
            return;
        };
        if !matches!(receiving.stage, Stage::Building | Stage::Leases(_)) {
            return;
        }
        let idle_ticks = self.incoming.tick - receiving.last_part_tick;
        let is_building = matches!(receiving.stage, Stage::Building);
        if receiving.term != self.raft.term()
            || is_building && idle_ticks > self.options.snapshots.patience_ticks
        {
            receiving.abort();
        }
    }

    fn continue_building(&mut self, turn: &mut Turn) {
        let Some(receiving) = &mut self.incoming.receiving else {
            return;
        };
        if !receiving.is_aborting() {
            receiving.feed_builder();
        }
        let files = &self.incoming.page_files;
        let step_result = receiving
            .builder
            .step(&mut self.disk, &mut |path| files.source(path));
        match step_result {
            Ok(BuildStatus::Waiting) => {}
            Ok(BuildStatus::Hungry) => {
                // The next part may already be buffered.
                turn.work_left |= receiving.buffered.contains_key(&receiving.next_sequence);
            }
            Ok(BuildStatus::Busy) => turn.work_left = true,
            Ok(BuildStatus::Durable) => {
                let lessor = Lessor::new(LessorOptions {
                    minimum_ttl: self.options.minimum_lease_ttl,
                    retry_ms: self.options.lease_retry_ms,
                });
                receiving.stage = Stage::Leases(Box::new((lessor, LessorLoad::default())));
                turn.work_left = true;
            }
            Ok(BuildStatus::Gone) => {
                let from = receiving.from;
                self.incoming.receiving = None;
                self.incoming.record_transfer(from, TransferStep::Failed);
                turn.work_left = true;
            }
            Err(error) => self.receiving_failed(&error, turn),
        }
    }

    fn receiving_failed(&mut self, error: &BuildError, turn: &mut Turn) {
        let Some(receiving) = &mut self.incoming.receiving else {
            return;
        };
        receiving.abort();
        turn.work_left = true;
        let (from, id) = (receiving.from, receiving.id);
        let status = match error {
            BuildError::Disk(DiskError::NoSpace { .. }) => AckStatus::NoSpace,
            _ => AckStatus::Failed,
        };
        turn.warn(format!(
            "a snapshot from member {from:x} {SNAPSHOT_NOT_STORED}: {error}. The member keeps its current state, and the leader \
             will retry later"
        ));
        self.incoming.end(from, id, status);
    }

    /// Loads the new store's leases in advance, so that the installation is quick.
    fn load_snapshot_leases(&mut self, turn: &mut Turn) -> Result<(), NodeError> {
        let Some(IncomingSnapshot {
            stage,
            builder,
            from,
            term,
            point,
            ..
        }) = &mut self.incoming.receiving
        else {
            return Ok(());
        };
        let (Stage::Leases(leases), Some(store)) = (&mut *stage, builder.store()) else {
            unreachable!("the snapshot must be in the lease loading stage and have a store")
        };
        let (lessor, load) = &mut **leases;
        turn.work_left = true;
        // The time is irrelevant for a lessor that is not primary.
        match load.step(store, lessor, 0, &mut Budget::new(LEASES_PER_TURN)) {
            Ok(Step::Done(())) => {}
            Ok(_) => return Ok(()),
            // Blocking is acceptable, because these pages were just written.
            Err(PageAccessError::NeedPages(faults)) => {
                return store.space().load_pages(&faults).map_err(NodeError::Damage);
            }
            Err(error) => return Err(NodeError::from_page_error(error)),
        }
        let lessor = std::mem::replace(
            lessor,
            Lessor::new(LessorOptions {
                minimum_ttl: 0,
                retry_ms: 0,
            }),
        );
        let (from, term, point) = (*from, *term, point.clone());
        *stage = Stage::Offered(Box::new(lessor));
        // Raft's next output shows whether it accepted the snapshot.
        if self.offer_snapshot_to_raft(from, term, point).is_err() {
            self.snapshot_refused();
        }
        Ok(())
    }

    fn offer_snapshot_to_raft(
        &mut self,
        from: MemberId,
        term: u64,
        point: SnapshotPoint,
    ) -> Result<(), StepError> {
        let to = self.options.member_id;
        let body = Body::Snapshot { point };
        self.raft.step(Message {
            from,
            to,
            term,
            body,
        })
    }

    /// Aborts a snapshot that Raft did not accept because this member's log has advanced in the meantime.
    pub(crate) fn snapshot_refused(&mut self) {
        if let Some(receiving) = &mut self.incoming.receiving
            && matches!(receiving.stage, Stage::Offered(_))
        {
            receiving.abort();
            let (from, id) = (receiving.from, receiving.id);
            self.incoming.end(from, id, AckStatus::Unwanted);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use reeve_engine::btree::StoreOptions;
    use reeve_raft::{ConfigurationState, LogPoint};

    fn receiving() -> IncomingSnapshot {
        let options = BuilderOptions {
            store: StoreOptions::default(),
            identity: [1, 2],
            dirty_bytes: 1 << 20,
            slice_bytes: 1 << 16,
            sync_bytes: 1 << 16,
            input_bytes: 1 << 16,
        };
        IncomingSnapshot {
            from: 1,
            id: SnapshotId {
                incarnation: 1,
                number: 1,
            },
            term: 1,
            point: SnapshotPoint {
                point: LogPoint { index: 1, term: 1 },
                configuration: ConfigurationState::default(),
            },
            builder: SnapshotBuilder::new("/pages".into(), TOKEN_BUILDER, options),
            stage: Stage::Building,
            buffered: BTreeMap::new(),
            buffered_bytes: 0,
            next_sequence: 1,
            needs_ack: false,
            last_part_tick: 0,
        }
    }

    #[test]
    fn empty_parts_count_towards_the_buffer_limit() {
        let mut receiving = receiving();
        for sequence in 2..100_000 {
            receiving.buffer_part(sequence, Content::Middle(Bytes::new()), 1 << 16);
        }
        assert_eq!(receiving.buffered.len(), (1 << 16) / PART_OVERHEAD);
        receiving.buffer_part(1, Content::Middle(Bytes::new()), 1 << 16);
        assert!(
            receiving.buffered.contains_key(&1),
            "the next part in sequence must be accepted"
        );
    }
}
