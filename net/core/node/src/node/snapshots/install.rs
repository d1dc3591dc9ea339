//! Installs a received snapshot: records it in the WAL, renames its file, and replaces the store.

use super::incoming::{IncomingSnapshot, Stage};
use super::part::AckStatus;
use super::{TOKEN_BUILDER, TOKEN_CLOSE, TOKEN_RENAME, page_files};
use crate::NodeError;
use crate::apply::Pipeline;
use crate::measured::TransferStep;
use crate::node::defragmentation::Defragmentation;
use crate::node::housekeeping::Housekeeping;
use crate::node::large_store::LayoutMigration;
use crate::node::{Node, Turn};
use crate::phrases::SNAPSHOT_INSTALLED;
use crate::prefetch::with_pages;
use reeve_engine::apply::Applier;
use reeve_engine::disk::{Completion, Disk, Operation};
use reeve_engine::members::MemberTable;
use reeve_engine::wal::{Position, Record, SnapshotPoint as LogSnapshotPoint};
use reeve_raft::SnapshotPoint;
use std::sync::Arc;

/// The progress of an installation.
#[derive(Debug)]
pub(super) struct Installation {
    /// The WAL position of the snapshot's record.
    position: Position,
    /// The remaining disk operations of the rename, in reverse order; `None` until the snapshot's WAL record is durable.
    rename_steps: Option<Vec<Operation>>,
    /// A disk operation of the rename is in flight.
    rename_in_flight: bool,
}

impl<D: Disk> Node<D> {
    /// Appends the WAL record of an installed snapshot, which discards all entries.
    pub(crate) fn log_snapshot(&mut self, point: &SnapshotPoint) -> Result<Position, NodeError> {
        // The snapshot includes the committed entries that are not applied yet.
        self.pipeline.abandon();
        self.forwarding.entries_skipped();
        self.applying.resume();
        let Some(receiving) = &mut self.incoming.receiving else {
            unreachable!("Raft accepted a snapshot that was not offered to it")
        };
        self.wal.append(Record::SnapshotPoint(LogSnapshotPoint {
            index: point.point.index,
            term: point.point.term,
            data: page_files::record_of(receiving.builder.path()),
        }))?;
        // The store has no configuration row until an entry changes the membership, so the WAL records it too.
        let configuration = Record::Configuration(point.configuration.to_bytes());
        let position = self.wal.append(configuration)?;
        let stage = std::mem::replace(&mut receiving.stage, Stage::Aborting);
        let Stage::Offered(lessor) = stage else {
            unreachable!("Raft accepted a snapshot that was not offered to it")
        };
        let installation = Installation {
            position,
            rename_steps: None,
            rename_in_flight: false,
        };
        receiving.stage = Stage::Installing(lessor, installation);
        let from = receiving.from;
        self.incoming
            .record_transfer(from, TransferStep::Installing);
        Ok(position)
    }

    /// Handles a completed disk operation on a snapshot's files.
    pub(crate) fn on_snapshot_completion(
        &mut self,
        completion: Completion,
    ) -> Result<(), NodeError> {
        if completion.token == TOKEN_BUILDER {
            self.incoming.on_builder_completion(completion);
            return Ok(());
        }
        // The installation cannot be undone once its WAL record is written. An error is therefore fatal, and the next startup
        // retries the installation.
        completion.result?;
        if completion.token == TOKEN_RENAME
            && let Some(IncomingSnapshot {
                stage: Stage::Installing(_, installation),
                ..
            }) = &mut self.incoming.receiving
        {
            installation.rename_in_flight = false;
        }
        Ok(())
    }

    pub(super) fn continue_installing(
        &mut self,
        now_ms: u64,
        turn: &mut Turn,
    ) -> Result<(), NodeError> {
        let durable = self.wal.durable_position();
        let swaps_early = self.options.planted.swaps_early();
        let Some(IncomingSnapshot {
            stage: Stage::Installing(_, installation),
            builder,
            ..
        }) = &mut self.incoming.receiving
        else {
            unreachable!("a snapshot installation must be in progress")
        };
        if installation.rename_in_flight || (durable < installation.position && !swaps_early) {
            return Ok(());
        }
        let rename_steps = installation.rename_steps.get_or_insert_with(|| {
            let path = builder.path().to_path_buf();
            let mut operations = Vec::from(page_files::rename_steps(
                self.incoming.page_files.path(),
                path,
            ));
            operations.reverse();
            operations
        });
        if let Some(operation) = rename_steps.pop() {
            installation.rename_in_flight = true;
            self.disk.submit(TOKEN_RENAME, operation);
            return Ok(());
        }
        // Wait for I/O on the old file to finish.
        if self.checkpoints.is_idle() {
            self.swap_store(now_ms, turn)?;
        }
        Ok(())
    }

    /// Replaces the store with the snapshot's.
    fn swap_store(&mut self, now_ms: u64, turn: &mut Turn) -> Result<(), NodeError> {
        let Some(IncomingSnapshot {
            stage: Stage::Installing(lessor, _),
            builder,
            from,
            id,
            point,
            ..
        }) = self.incoming.receiving.take()
        else {
            unreachable!("a snapshot installation must be in progress")
        };
        let Some((store, file)) = builder.into_store() else {
            unreachable!("the snapshot file must be durable before it is installed")
        };
        let space = Arc::clone(store.space());
        // Blocking is acceptable, because the few pages needed were just written.
        let applier = with_pages(&space, || Applier::open(&store))?;
        self.housekeeping = Housekeeping::new(&store)?;
        self.layout_migration = LayoutMigration::default();
        let state = applier.state();
        let members = with_pages(&space, || MemberTable::load(&store))?;
        let response_limit = self.pipeline.response_limit();
        self.pipeline = Pipeline::new(applier, members, &self.options)?;
        self.pipeline.set_response_limit(response_limit);
        self.corruption_checks.discard_digests();
        self.lessor = *lessor;
        self.lease_requests.changed();
        if self.raft.is_leader() {
            self.lessor.promote(self.options.election_ms, now_ms);
        }
        let old_file = self.checkpoints.replace_file(file);
        self.disk
            .submit(TOKEN_CLOSE, Operation::Close { file: old_file });
        self.outgoing.clear();
        self.defragmentation = Defragmentation::default();
        self.store = store;
        self.applying.resume();
        turn.faults.clear();
        turn.background_faults.clear();
        turn.store_replaced = true;
        let root = self.publisher.advance_without_events(state.revision);
        turn.published.push(root);
        self.raft.applied(state.applied_index);
        self.incoming.end(from, id, AckStatus::Installed);
        self.incoming.record_transfer(from, TransferStep::Done);
        turn.work_left = true;
        turn.info(format!(
            "{SNAPSHOT_INSTALLED} of entry {} from member {from:x}",
            point.point.index
        ));
        Ok(())
    }
}
