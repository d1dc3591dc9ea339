//! The receiving side of a snapshot transfer: builds a new page file next to the one in use.
//!
//! Parts that arrive out of order are buffered, duplicates are acknowledged again, and probes get a report. The member keeps
//! serving its old state until the snapshot is installed.

use super::install::{Installation, Installed, TOKEN_BUILDER, TOKEN_RENAME};
use super::meter::{Meter, Sample};
use super::part::{Ack, AckStatus, Content, KIND_ACK, Part, SnapshotId};
use super::probe::{KIND_PROBE_REPORT, MAX_MISSING_PARTS, Probe, ProbeReport};
use super::{PageFiles, page_files};
use crate::measured::{Transfer, TransferStep};
use crate::node::Turn;
use crate::node::storage::Storage;
use crate::phrases::{SNAPSHOT_INSTALLED, SNAPSHOT_NOT_STORED};
use crate::{NodeError, NodeMessage, NodeOptions};
use reeve_engine::disk::{Completion, Disk, DiskError};
use reeve_engine::lease::{Lessor, LessorLoad, LessorOptions};
use reeve_engine::mvcc::{Budget, Step};
use reeve_engine::pages::PageAccessError;
use reeve_engine::snapshot::{BuildError, BuildStatus, BuilderOptions, SnapshotBuilder};
use reeve_engine::wal::{Position, Wal};
use reeve_raft::{Body, MemberId, Message, Raft, SnapshotPoint, StepError};
use std::collections::BTreeMap;

/// Leases loaded per turn.
const LEASES_PER_TURN: u32 = 1024;

/// Pages are written once this many bytes are dirty, and as much of the stream is received meanwhile. Records arrive in key order,
/// so holding pages longer would save no writes.
const BATCH_BYTES: u64 = 8 << 20;

/// Per-part overhead in bytes, counted against the buffer limit.
const PART_OVERHEAD: usize = 64;

#[derive(Debug)]
pub(crate) struct Incoming {
    page_files: Box<dyn PageFiles>,
    receiving: Option<IncomingSnapshot>,
    /// The sender, ID and final status of the last finished transfer.
    last_finished: Option<(MemberId, SnapshotId, AckStatus)>,
    /// Acknowledgements to send in the next turn.
    node_messages: Vec<NodeMessage>,
    /// State changes of transfers that were not yet reported to the host.
    transfers: Vec<Transfer>,
    /// Lines to log in the next turn.
    info_messages: Vec<String>,
}

/// A snapshot that is being received.
#[derive(Debug)]
struct IncomingSnapshot {
    from: MemberId,
    id: SnapshotId,
    term: u64,
    point: SnapshotPoint,
    builder: SnapshotBuilder,
    stage: Stage,
    /// Parts that were not yet fed to the builder, by sequence number.
    buffered: BTreeMap<u64, Content>,
    buffered_bytes: usize,
    /// The sequence number of the next part to feed.
    next_sequence: u64,
    /// An acknowledgement is due.
    needs_ack: bool,
    /// The builder has nothing to do until the next part arrives.
    waits_for_sender: bool,
    /// Ticks spent waiting for the sender since its last part.
    silent_ticks: u64,
    received_bytes: u64,
    meter: Meter,
}

/// The stage of an incoming snapshot.
#[derive(Debug)]
enum Stage {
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
    fn new(
        from: MemberId,
        id: SnapshotId,
        term: u64,
        point: SnapshotPoint,
        builder: SnapshotBuilder,
    ) -> Self {
        IncomingSnapshot {
            from,
            id,
            term,
            point,
            builder,
            stage: Stage::Building,
            buffered: BTreeMap::new(),
            buffered_bytes: 0,
            next_sequence: 1,
            needs_ack: true,
            waits_for_sender: false,
            silent_ticks: 0,
            received_bytes: 0,
            meter: Meter::default(),
        }
    }

    fn log_progress(&mut self, ms: u64, turn: &mut Turn) {
        let received = self.received_bytes;
        let remaining = self.id.estimated_bytes().saturating_sub(received);
        if self.meter.record(Sample {
            ms,
            received,
            remaining,
        }) {
            let from = self.from;
            turn.info(format!(
                "receiving a snapshot from member {from:x}: {}",
                self.meter
            ));
        }
    }

    fn is_aborting(&self) -> bool {
        matches!(self.stage, Stage::Aborting)
    }

    fn abort(&mut self) {
        self.builder.abandon();
        self.stage = Stage::Aborting;
        self.waits_for_sender = false;
        self.buffered.clear();
    }

    /// Buffers a part. A part that would exceed `window` bytes is dropped, and the next probe finds it missing.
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

    /// The response to a probe.
    fn report(&self, probe: Probe, window_bytes: usize) -> ProbeReport {
        let unfed = self.next_sequence..probe.sent_parts;
        let missing = unfed.filter(|sequence| !self.buffered.contains_key(sequence));
        ProbeReport {
            id: self.id,
            probe_number: probe.number,
            window_bytes: window_bytes as u64,
            missing: missing.take(MAX_MISSING_PARTS).collect(),
        }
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
                Content::Middle(bytes) => {
                    self.received_bytes += bytes.len() as u64;
                    self.builder.feed(&bytes);
                }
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
            receiving: None,
            last_finished: None,
            node_messages: Vec::new(),
            transfers: Vec::new(),
            info_messages: Vec::new(),
        }
    }

    pub(crate) fn page_files(&self) -> &dyn PageFiles {
        &*self.page_files
    }

    pub(crate) fn tick(&mut self) {
        if let Some(receiving) = &mut self.receiving {
            // Acknowledge on every tick, so that the sender does not time out on a slow disk.
            receiving.needs_ack |= !receiving.is_aborting();
            receiving.silent_ticks += u64::from(receiving.waits_for_sender);
        }
    }

    /// Handles a completed disk operation on a snapshot's files.
    pub(crate) fn on_completion(&mut self, completion: Completion) -> Result<(), NodeError> {
        if completion.token == TOKEN_BUILDER {
            let Some(receiving) = &mut self.receiving else {
                unreachable!("I/O completion without an incoming snapshot")
            };
            receiving.builder.on_completion(completion);
            return Ok(());
        }
        // The installation cannot be undone once its WAL record is written. An error is therefore fatal, and the next startup
        // retries the installation.
        completion.result?;
        if completion.token == TOKEN_RENAME
            && let Some(receiving) = &mut self.receiving
            && let Stage::Installing(_, installation) = &mut receiving.stage
        {
            installation.rename_in_flight = false;
        }
        Ok(())
    }

    /// Whether Raft has accepted a snapshot that is not in use yet. Until the snapshot is in use, nothing may be applied or written
    /// to the page file.
    pub(crate) fn is_installing(&self) -> bool {
        let stage = self.receiving.as_ref().map(|receiving| &receiving.stage);
        matches!(stage, Some(Stage::Installing(..)))
    }

    /// Whether a transfer waits for this member rather than for the next part.
    pub(crate) fn is_busy(&self) -> bool {
        self.receiving
            .as_ref()
            .is_some_and(|receiving| !receiving.waits_for_sender)
    }

    fn record_transfer(&mut self, peer: MemberId, step: TransferStep) {
        self.transfers.push(Transfer {
            peer,
            is_sent: false,
            step,
        });
    }

    fn send_ack(&mut self, to: MemberId, ack: Ack) {
        let message = NodeMessage::new(to, KIND_ACK, &ack.encode());
        self.node_messages.push(message);
    }

    /// Records the final status of a transfer and sends it to the sender.
    fn end(&mut self, from: MemberId, id: SnapshotId, status: AckStatus) {
        self.last_finished = Some((from, id, status));
        let accepted_parts = 0;
        let ack = Ack {
            id,
            accepted_parts,
            status,
        };
        self.send_ack(from, ack);
    }

    /// Aborts the running transfer, logs the cause and informs the sender.
    fn abort(&mut self, status: AckStatus, cause: &str) {
        let Some(receiving) = &mut self.receiving else {
            return;
        };
        receiving.abort();
        let IncomingSnapshot { from, id, .. } = *receiving;
        let index = receiving.point.point.index;
        self.info_messages.push(format!(
            "the snapshot of entry {index} from member {from:x} was aborted: {cause}"
        ));
        self.end(from, id, status);
    }

    /// Passes the due acknowledgements and the state changes of transfers to the host.
    pub(crate) fn report(&mut self, now_ms: u64, turn: &mut Turn) {
        if let Some(receiving) = &mut self.receiving
            && std::mem::take(&mut receiving.needs_ack)
            && !receiving.is_aborting()
        {
            let ack = Ack {
                id: receiving.id,
                accepted_parts: receiving.next_sequence,
                status: AckStatus::Receiving,
            };
            receiving.log_progress(now_ms, turn);
            let to = receiving.from;
            self.send_ack(to, ack);
        }
        turn.node_messages.append(&mut self.node_messages);
        turn.info_messages.append(&mut self.info_messages);
        turn.measured.note_transfers(&mut self.transfers);
    }

    /// Handles a snapshot part.
    pub(crate) fn handle_part(
        &mut self,
        from: MemberId,
        part: Part,
        raft: &mut Raft,
        storage: &Storage,
        options: &NodeOptions,
    ) {
        let Part {
            id,
            term,
            sequence,
            content,
        } = part;
        if let Some(receiving) = self.note_arrival(from, id) {
            let window = options.snapshots.window_bytes;
            return receiving.buffer_part(sequence, content, window.saturating_mul(2));
        }

        match content {
            Content::First(point) if self.final_status(from, id).is_none() => {
                self.begin_receiving((from, id, term), point, raft, storage, options)
            }
            _ => self.reject(from, id),
        }
    }

    /// Responds to a probe with the parts that are missing.
    pub(crate) fn handle_probe(&mut self, from: MemberId, probe: Probe, options: &NodeOptions) {
        let Some(receiving) = self.note_arrival(from, probe.id) else {
            return self.reject(from, probe.id);
        };

        let report = receiving.report(probe, options.snapshots.window_bytes);
        let message = NodeMessage::new(from, KIND_PROBE_REPORT, &report.encode());
        self.node_messages.push(message);
    }

    /// Records that a message of a transfer has arrived. Returns that transfer if it is running.
    fn note_arrival(&mut self, from: MemberId, id: SnapshotId) -> Option<&mut IncomingSnapshot> {
        let receiving = self.receiving.as_mut()?;
        if (receiving.from, receiving.id) != (from, id) || receiving.is_aborting() {
            return None;
        }
        receiving.silent_ticks = 0;
        Some(receiving)
    }

    /// The status with which a transfer has ended, if it is the last finished one.
    fn final_status(&self, from: MemberId, id: SnapshotId) -> Option<AckStatus> {
        let (last_sender, last_id, status) = self.last_finished?;
        ((last_sender, last_id) == (from, id)).then_some(status)
    }

    /// Responds to a message of a transfer that is not running.
    ///
    /// The sender sends later parts and probes only after the first part was acknowledged. If the transfer has not finished, this
    /// member has therefore lost its state.
    fn reject(&mut self, from: MemberId, id: SnapshotId) {
        let ack = Ack {
            id,
            accepted_parts: 0,
            status: self.final_status(from, id).unwrap_or(AckStatus::Unknown),
        };
        self.send_ack(from, ack);
    }

    /// Fails the transfer that an undecodable part belongs to. Such a part may come from a newer release.
    pub(crate) fn handle_unreadable_part(&mut self, from: MemberId, body: &[u8]) {
        let Some(id) = SnapshotId::of_body(body) else {
            return;
        };
        if let Some(receiving) = &mut self.receiving
            && (receiving.from, receiving.id) == (from, id)
        {
            if matches!(receiving.stage, Stage::Building) {
                self.abort(AckStatus::Failed, "a part cannot be decoded");
            }
            return;
        }
        self.end(from, id, AckStatus::Failed);
    }

    /// Starts receiving a snapshot, if it comes from the leader and is needed.
    fn begin_receiving(
        &mut self,
        (from, id, term): (MemberId, SnapshotId, u64),
        point: SnapshotPoint,
        raft: &mut Raft,
        storage: &Storage,
        options: &NodeOptions,
    ) {
        let is_leader = raft.leader() == Some(from) && raft.term() == term;
        if !is_leader {
            // The sender may be a new leader whose heartbeat has not arrived yet. It will resend the part.
            return;
        }
        if let Some(other) = &self.receiving {
            // The leader's newest snapshot replaces the running transfer. Its first part is resent after the cleanup.
            if matches!(other.stage, Stage::Building | Stage::Leases(_)) {
                self.abort(AckStatus::Unknown, "the leader sends another one");
            }
            return;
        }
        if !raft.wants_snapshot(&point) {
            // Pass the snapshot to Raft anyway: Raft does not install it, but responds to the leader with this member's log
            // position.
            let _ = offer(raft, from, term, point);
            return self.end(from, id, AckStatus::Unwanted);
        }
        let checkpoints = &options.checkpoints;
        let batch_bytes = checkpoints.dirty_bytes.min(BATCH_BYTES);
        let format = id
            .format()
            .max(storage.pipeline.agreed_format())
            .min(options.format);
        let sizes = BuilderOptions {
            store: self.page_files.sizes(),
            identity: storage.store.newest_checkpoint().identity,
            dirty_bytes: batch_bytes,
            slice_bytes: checkpoints.slice_bytes,
            sync_bytes: checkpoints.sync_bytes,
            input_bytes: batch_bytes as usize,
            format,
        };
        let path = page_files::path_of(self.page_files.path(), point.point);
        let builder = SnapshotBuilder::new(path, TOKEN_BUILDER, sizes);
        self.receiving = Some(IncomingSnapshot::new(from, id, term, point, builder));
        self.record_transfer(from, TransferStep::Begun);
    }

    /// Advances the incoming snapshot. Returns whether its file has become the page file; see [`Incoming::finish`].
    pub(crate) fn advance(
        &mut self,
        raft: &mut Raft,
        wal: &Wal,
        disk: &mut impl Disk,
        options: &NodeOptions,
        turn: &mut Turn,
    ) -> Result<bool, NodeError> {
        self.abort_if_superseded(raft.term(), options.snapshots.patience_ticks);
        match self.receiving.as_mut().map(|snapshot| &mut snapshot.stage) {
            None | Some(Stage::Offered(_)) => {}
            Some(Stage::Building | Stage::Aborting) => self.continue_building(disk, options, turn),
            Some(Stage::Leases(_)) => self.load_snapshot_leases(raft, turn)?,
            Some(Stage::Installing(_, installation)) => {
                let is_durable = wal.durable_position() >= installation.position;
                let may_rename = is_durable || options.planted.swaps_early();
                return Ok(may_rename && installation.rename(disk));
            }
        }
        Ok(false)
    }

    /// Starts installing the snapshot that Raft has accepted. Returns the WAL position of its record.
    pub(crate) fn install(
        &mut self,
        wal: &mut Wal,
        point: &SnapshotPoint,
    ) -> Result<Position, NodeError> {
        let Some(mut receiving) = self.receiving.take() else {
            unreachable!("Raft accepted a snapshot that was not offered to it")
        };
        let Stage::Offered(lessor) = receiving.stage else {
            unreachable!("Raft accepted a snapshot that was not offered to it")
        };
        let (path, pages) = (receiving.builder.path(), self.page_files.path());
        let installation = Installation::begin(wal, point, path, pages)?;
        let position = installation.position;
        receiving.stage = Stage::Installing(lessor, installation);
        self.record_transfer(receiving.from, TransferStep::Installing);
        self.receiving = Some(receiving);
        Ok(position)
    }

    /// Ends the transfer of an installed snapshot. The caller must switch to its contents.
    pub(crate) fn finish(&mut self, turn: &mut Turn) -> Installed {
        let Some(snapshot) = self.receiving.take() else {
            unreachable!("a snapshot installation must be in progress")
        };
        let (Stage::Installing(lessor, _), Some((store, file))) =
            (snapshot.stage, snapshot.builder.into_store())
        else {
            unreachable!("the snapshot file must be durable before it is installed")
        };
        let (from, index, lessor) = (snapshot.from, snapshot.point.point.index, *lessor);
        self.end(from, snapshot.id, AckStatus::Installed);
        self.record_transfer(from, TransferStep::Done);
        turn.info(format!(
            "{SNAPSHOT_INSTALLED} of entry {index} from member {from:x}"
        ));
        Installed {
            store,
            file,
            lessor,
        }
    }

    /// Aborts the transfer if the term has changed or the sender has timed out.
    fn abort_if_superseded(&mut self, term: u64, timeout_ticks: u64) {
        let Some(receiving) = &mut self.receiving else {
            return;
        };
        if !matches!(receiving.stage, Stage::Building | Stage::Leases(_)) {
            return;
        }
        if receiving.term != term {
            self.abort(AckStatus::Unknown, "the term has changed");
        } else if receiving.silent_ticks > timeout_ticks {
            self.abort(AckStatus::Unknown, "the leader has stopped sending it");
        }
    }

    fn continue_building(&mut self, disk: &mut impl Disk, options: &NodeOptions, turn: &mut Turn) {
        let Some(receiving) = &mut self.receiving else {
            return;
        };
        if !receiving.is_aborting() {
            receiving.feed_builder();
        }
        let files = &self.page_files;
        let step_result = receiving.builder.step(disk, &mut |path| files.source(path));
        receiving.waits_for_sender = matches!(step_result, Ok(BuildStatus::Hungry));
        match step_result {
            Ok(BuildStatus::Waiting) => {}
            Ok(BuildStatus::Hungry) => {
                // The next part may already be buffered.
                turn.work_left |= receiving.buffered.contains_key(&receiving.next_sequence);
            }
            Ok(BuildStatus::Busy) => turn.work_left = true,
            Ok(BuildStatus::Durable) => {
                let lessor = Lessor::new(LessorOptions {
                    minimum_ttl: options.minimum_lease_ttl,
                    retry_ms: options.lease_retry_ms,
                });
                receiving.stage = Stage::Leases(Box::new((lessor, LessorLoad::default())));
                turn.work_left = true;
            }
            Ok(BuildStatus::Gone) => {
                let from = receiving.from;
                self.receiving = None;
                self.record_transfer(from, TransferStep::Failed);
                turn.work_left = true;
            }
            Err(error) => self.receiving_failed(&error, turn),
        }
    }

    fn receiving_failed(&mut self, error: &BuildError, turn: &mut Turn) {
        let Some(receiving) = &mut self.receiving else {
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
        self.end(from, id, status);
    }

    /// Loads the new store's leases in advance, so that the installation is quick.
    fn load_snapshot_leases(&mut self, raft: &mut Raft, turn: &mut Turn) -> Result<(), NodeError> {
        let Some(IncomingSnapshot {
            stage,
            builder,
            from,
            term,
            point,
            ..
        }) = &mut self.receiving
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
        if offer(raft, from, term, point).is_err() {
            self.snapshot_refused();
        }
        Ok(())
    }

    /// Aborts a snapshot that Raft did not accept because this member's log has advanced in the meantime.
    pub(crate) fn snapshot_refused(&mut self) {
        if let Some(receiving) = &mut self.receiving
            && matches!(receiving.stage, Stage::Offered(_))
        {
            self.abort(AckStatus::Unwanted, "this member no longer needs it");
        }
    }
}

fn offer(
    raft: &mut Raft,
    from: MemberId,
    term: u64,
    point: SnapshotPoint,
) -> Result<(), StepError> {
    let (to, body) = (raft.id(), Body::Snapshot { point });
    raft.step(Message {
        from,
        to,
        term,
        body,
    })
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
            format: 0,
        };
        let point = SnapshotPoint {
            point: LogPoint { index: 1, term: 1 },
            configuration: ConfigurationState::default(),
        };
        let builder = SnapshotBuilder::new("/pages".into(), TOKEN_BUILDER, options);
        IncomingSnapshot::new(1, SnapshotId::new(1, 1, 0, 0), 1, point, builder)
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
