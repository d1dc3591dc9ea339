//! The steps of a turn that move entries and snapshots between Raft and the other components.

use super::background::Background;
use super::snapshots::{Installed, TOKEN_CLOSE};
use super::{Node, Turn};
use crate::NodeError;
use crate::apply::Pipeline;
use crate::forwarding::Group;
use crate::prefetch::with_pages;
use reeve_engine::apply::{Applied, Applier};
use reeve_engine::disk::{Disk, Operation};
use reeve_engine::members::MemberTable;
use reeve_raft::{Body, EntryKind};

impl<D: Disk> Node<D> {
    /// Forwards the queued proposals to the leader. Then drains Raft and executes its output until there is none left.
    pub(super) fn exchange(&mut self, now_ms: u64, turn: &mut Turn) -> Result<(), NodeError> {
        let (raft, output, storage) = (&mut self.raft, &mut self.output, &mut self.storage);
        for Group { id, proposal } in self.forwarding.take_groups(raft.term()) {
            if raft
                .forward(id, EntryKind::Command, proposal.encode())
                .is_err()
            {
                turn.refused.extend(self.forwarding.refused(id));
            }
        }

        loop {
            raft.drain(output);
            if output.is_empty() {
                self.incoming.snapshot_refused();
                self.admission.wal_space.note_appended(&storage.wal);
                return Ok(());
            }

            self.leases.appended.note(raft, &output.entries);

            // Messages may be sent before this output's write is durable, because Raft holds back the messages that must wait.
            // Raft's snapshot messages are dropped, because the first part of a snapshot transfer carries the same information.
            let messages = output.messages.drain(..);
            let messages =
                messages.filter(|message| !matches!(message.body, Body::Snapshot { .. }));
            turn.messages.extend(messages);

            if output.install.is_some() {
                // The snapshot includes the committed entries that are not applied yet.
                storage.pipeline.abandon();
                self.forwarding.entries_skipped();
                self.applying.resume();
            }
            (self.log_io).write(output, storage, &mut self.incoming, &mut self.disk)?;
            storage.pipeline.queue(output.committed.drain(..));
            (self.log_io).start_reads(output, raft, &mut storage.wal, &mut self.disk)?;

            self.reads.take_from(&mut output.reads, &mut self.leases);
            for id in output.refused.drain(..) {
                turn.refused.extend(self.forwarding.refused(id));
            }
            for peer in output.snapshots_needed.drain(..) {
                self.outgoing.enqueue(peer);
            }
            if let Some(leadership) = output.leadership {
                (self.leases).follow_leadership(leadership.role, &self.options, now_ms);
                turn.work_left |= self.leases.requests.has_unsent();
                turn.leadership = Some(leadership);
            }
        }
    }

    /// Applies committed entries, publishes the root and returns the results.
    pub(super) fn apply(&mut self, now_ms: u64, turn: &mut Turn) -> Result<(), NodeError> {
        if self.incoming.is_installing() {
            return Ok(());
        }
        let (raft, storage, admission) = (&mut self.raft, &mut self.storage, &mut self.admission);
        let checkpoints = &mut self.checkpoints;
        (self.applying).run(raft, storage, admission, checkpoints, now_ms, turn)?;

        let pipeline = &mut storage.pipeline;
        turn.token_changes.extend(pipeline.take_token_changes());
        turn.long_entries.extend(pipeline.take_long_entries());
        for result in pipeline.take_results() {
            self.leases.note_applied(&result, now_ms, turn);
            if result.request.member == self.options.request_nonce {
                if let Ok(Applied::Compacted { physical: true, .. }) = result.outcome {
                    self.background.housekeeping.await_all();
                }
                self.forwarding.answered(result.request);
                turn.results.push(result);
            }
        }

        // Raft learns the applied index only once it is published, because linearizable reads are released up to that index.
        if !pipeline.is_dirty() {
            let state = pipeline.applier().state();
            raft.applied(state.applied_index);
            let is_term_applied = state.applied_term == raft.term();
            (self.leases).note_published(pipeline, is_term_applied, now_ms, turn);
            // All results have been returned, so these forwarded requests were lost in a leader change. The host proposes them
            // again instead of letting their clients time out.
            let lost = self.forwarding.take_lost(state.applied_term);
            turn.retry_proposals_if(!lost.is_empty());
            turn.refused.extend(lost);
        }
        admission.release_reservations(raft, storage, turn);
        Ok(())
    }

    /// Advances the incoming snapshot, and switches to its store once it is installed.
    pub(super) fn receive_snapshot(
        &mut self,
        now_ms: u64,
        turn: &mut Turn,
    ) -> Result<(), NodeError> {
        let (raft, wal, disk) = (&mut self.raft, &self.storage.wal, &mut self.disk);
        let is_installed = (self.incoming).advance(raft, wal, disk, &self.options, turn)?;
        // Wait for I/O on the old file to finish.
        if is_installed && self.checkpoints.file.is_idle() {
            self.swap_store(now_ms, turn)?;
        }
        self.incoming.report(now_ms, turn);
        Ok(())
    }

    fn swap_store(&mut self, now_ms: u64, turn: &mut Turn) -> Result<(), NodeError> {
        let Installed {
            store,
            file,
            lessor,
        } = self.incoming.finish(turn);
        // Blocking is acceptable, because the few pages needed were just written.
        let applier = with_pages(store.space(), || Applier::open(&store))?;
        self.background = Background::new(&store, self.options.large_store_keys)?;
        let state = applier.state();
        let members = with_pages(store.space(), || MemberTable::load(&store))?;
        let response_limit = self.storage.pipeline.response_limit();
        self.storage.pipeline = Pipeline::new(applier, members, &self.options)?;
        self.storage.pipeline.set_response_limit(response_limit);
        self.corruption_checks.discard_digests();
        self.leases.lessor = lessor;
        self.leases.answering.changed();
        if self.raft.is_leader() {
            self.leases.lessor.promote(self.options.election_ms, now_ms);
        }
        let file = self.checkpoints.replace_file(file);
        self.disk.submit(TOKEN_CLOSE, Operation::Close { file });
        self.retention.store_replaced();
        self.outgoing.clear(turn);
        self.storage.store = store;
        self.applying.resume();
        turn.faults.clear();
        turn.background_faults.clear();
        turn.store_replaced = true;
        let root = (self.applying.publisher).advance_without_events(state.revision);
        turn.published.push(root);
        self.raft.applied(state.applied_index);
        turn.work_left = true;
        Ok(())
    }
}
