//! The [`Node`] and its main loop. Each iteration (a *turn*) consumes the pending input and produces responses and messages.

mod admission;
mod applying;
mod auth_state;
mod auto_compaction;
mod background;
mod checkpoint_options;
mod checkpoints;
mod corruption_check;
mod entry_size;
mod forced_jump;
#[cfg(test)]
mod forced_jump_test;
mod forcing;
mod full_disk;
mod held_appends;
mod inputs;
mod internal_commands;
mod invariants;
mod iops_limit;
mod jump;
mod lease_proposals;
mod leases;
mod log_io;
mod lost_files;
mod members;
mod progress;
mod publisher;
mod quota_proposals;
mod reading;
mod recovery;
mod replication;
mod retention;
mod snapshots;
mod space_usage;
mod status;
mod storage;
mod sweep_debt;
mod time_marks;
mod turn;
mod version;
mod wal_space;

pub use auto_compaction::{AutoCompaction, RevisionAge};
pub use checkpoint_options::CheckpointOptions;
pub use entry_size::ProposalRefusal;
pub use forcing::{force_with_jump, has_other_voters, reset_copied_checkpoints};
pub use inputs::StepRefusal;
pub use leases::{LeaseCheckpointOptions, LeaseRequest, LeaseResponse, TooManyLeaseRequests};
pub use progress::{HandoverWait, Obstacle, Stall};
pub use recovery::Started;
pub use retention::LogRetention;
pub use snapshots::{CatchUpStatus, PageFiles, SnapshotOptions, recover_page_files};
pub use space_usage::{SpaceUsage, counted_bytes};
pub use status::Status;
pub use turn::{PublishedRoot, Turn, TurnStage};
pub use version::CLUSTER_VERSION;

use crate::forwarding::{DedupTable, Forwarding};
use crate::{NodeError, NodeOptions};
use admission::Admission;
use applying::Applying;
use auto_compaction::{AutoCompactor, Proposer};
use background::Background;
use checkpoints::{Activity, Checkpoints, PageFile, Slice};
use corruption_check::CorruptionChecks;
use iops_limit::IopsLimit;
use leases::Leases;
use log_io::LogIo;
use progress::{Progress, WatchedDisk, Work};
use quota_proposals::QuotaProposals;
use reading::Reads;
use reeve_engine::disk::{Completion, Disk};
use reeve_engine::wal::Event as LogEvent;
use reeve_raft::{Output, Raft};
use retention::Retention;
use snapshots::{Incoming, Outgoing};
use storage::Storage;
use time_marks::TimeMarks;
use version::VersionProposals;

/// One member of a cluster. See the [crate documentation](crate).
#[derive(Debug)]
pub struct Node<D> {
    // The node only holds components and calls them in order. No component sees the node: each gets what it needs as arguments.
    options: NodeOptions,
    disk: WatchedDisk<D>,
    /// A buffer that is reused between turns.
    completions: Vec<Completion>,
    storage: Storage,

    // Consensus and the WAL.
    raft: Raft,
    /// A buffer that is reused between turns.
    output: Output,
    log_io: LogIo,
    progress: Progress,
    iops_limit: IopsLimit,

    // Proposals.
    forwarding: Forwarding,
    dedup: DedupTable,
    admission: Admission,
    time_marks: TimeMarks,
    version_proposals: VersionProposals,
    quota_proposals: QuotaProposals,
    auto_compaction: AutoCompactor,

    // The state machine and its readers.
    applying: Applying,
    reads: Reads,
    leases: Leases,

    // Background work.
    checkpoints: Checkpoints,
    retention: Retention,
    background: Background,
    corruption_checks: CorruptionChecks,

    // Snapshot transfers.
    outgoing: Outgoing,
    incoming: Incoming,
}

impl<D: Disk> Node<D> {
    /// Advances the node's timers by one heartbeat interval.
    pub fn tick(&mut self) {
        self.judge_progress();
        self.raft.tick();
        self.forwarding.tick();
        self.leases.requests.tick(self.raft.is_leader());
        self.leases.answering.tick();
        self.reads.auth.tick();
        self.incoming.tick();
        self.corruption_checks.tick();
        self.outgoing.tick();
        self.checkpoints.tick();
        self.admission.tick(&mut self.raft);
    }

    /// Shows the waiting work to [`Progress`], which decides whether this member is stalled.
    fn judge_progress(&mut self) {
        let (raft, reads) = (&mut self.raft, &self.reads);
        let applied = raft.applied_index();
        let steps = applied + self.applying.slices();
        let work = Work {
            admission: self.admission.wait(self.options.election_ticks),
            applying: (raft.commit_index() > applied).then_some(steps),
            read_index: (raft.waiting_reads() > 0).then_some(reads.indexes_received()),
            page_loads: self.progress.page_loads,
            highest_read_index: reads.highest_index(),
            waits_for_pages: self.applying.waits_for_pages(),
            lacks_space: self.admission.lacks_space(),
            holds_entries: self.admission.holds_appends() || self.incoming.is_busy(),
            awaits_lease_responses: self.leases.requests.is_overdue(),
            oldest_operation: self.disk.tick(),
        };
        let awaits_snapshot = |peer| self.outgoing.is_queued(peer);
        (self.progress).tick(&work, raft, &self.storage, awaits_snapshot);
    }

    /// Does all work that is possible now. `now_ms` comes from a monotonic clock.
    ///
    /// # Errors
    /// [`NodeError`]; the node must not be used afterwards.
    pub fn turn(&mut self, now_ms: u64, turn: &mut Turn) -> Result<(), NodeError> {
        self.serve_requests(now_ms, turn)?;
        self.finish_turn(now_ms, turn)
    }

    /// Like [`turn`](Self::turn), but returns early if responses or messages would otherwise wait for a slice of background work.
    pub fn begin_turn(&mut self, now_ms: u64, turn: &mut Turn) -> Result<TurnStage, NodeError> {
        self.serve_requests(now_ms, turn)?;

        let has_slices = self.background.is_busy()
            || self.checkpoints.file.is_writing()
            || self.outgoing.min_needed_index().is_some();
        if has_slices && turn.has_output() {
            self.end_turn(now_ms, turn)?;
            return Ok(TurnStage::BeforeBackgroundWork);
        }
        self.finish_turn(now_ms, turn)?;
        Ok(TurnStage::Finished)
    }

    fn serve_requests(&mut self, now_ms: u64, turn: &mut Turn) -> Result<(), NodeError> {
        (turn.work_left, turn.work_later) = (false, false);
        // The phases must keep this order. Each one documents the order of its own steps.
        //
        // 1. A member that is fenced, or has lost a file, must not send or acknowledge anything.
        self.corruption_checks.check_fence(self.options.member_id)?;
        self.check_files()?;
        // 2. Input comes before replication, so that all its entries share one group commit.
        self.feed_raft(now_ms, turn)?;
        // 3. Requests come before background work, which would add to their latency.
        self.replicate_and_apply(now_ms, turn)?;
        // 4. A read is served from the published root, so it must follow applying.
        self.complete_reads(now_ms, turn);
        Ok(())
    }

    /// Runs the rest of a turn that has reached [`TurnStage::BeforeBackgroundWork`].
    pub fn finish_turn(&mut self, now_ms: u64, turn: &mut Turn) -> Result<(), NodeError> {
        // 5. Background work may modify the store only while all applied entries are published. The entries that it proposes
        //    wait for the next `exchange`.
        self.run_background_work(now_ms, turn)?;
        // 6. Background work appends WAL records and retires pages, so the WAL and the store come last.
        self.end_turn(now_ms, turn)
    }

    /// Passes disk completions, held messages and the node's own requests to Raft.
    ///
    /// Completions come first, because they free the space that held messages wait for. Held messages come before new proposals,
    /// which compete for that space.
    fn feed_raft(&mut self, now_ms: u64, turn: &mut Turn) -> Result<(), NodeError> {
        self.collect_completions(now_ms)?;
        // The notice of a requested transfer leaves together with Raft's messages.
        self.progress.ranks.flush(turn);
        if self.options.checkpoints.pace > 0 {
            (self.iops_limit).space_commits(&mut self.storage.wal, now_ms, turn);
        }
        for message in self.admission.take_held_groups() {
            // An error has no effect here and is the sender's fault.
            let _ = self.step_group(message);
        }
        (self.admission).retry_appends(&mut self.raft, &mut self.storage);
        let (raft, marks) = (&mut self.raft, &mut self.time_marks);
        let (pipeline, has_quotas) = (&self.storage.pipeline, self.quota_proposals.has_quotas());
        (self.version_proposals).propose_if_due(raft, marks, pipeline, &self.options, has_quotas);
        self.receive_snapshot(now_ms, turn)?;
        self.leases.start_requests(&mut self.raft, now_ms, turn);
        Ok(())
    }

    /// Executes Raft's output, and applies the committed entries.
    ///
    /// The fsync starts first, so that it overlaps with applying. The first exchange also decides whether a received snapshot is
    /// installed, in which case nothing may be applied.
    fn replicate_and_apply(&mut self, now_ms: u64, turn: &mut Turn) -> Result<(), NodeError> {
        self.exchange(now_ms, turn)?;
        // Entries of earlier turns may have waited for the group commit that has just completed.
        self.storage.wal.pump(&mut self.disk)?;
        self.apply(now_ms, turn)?;
        // Applying may have unblocked Raft, and its new writes should not wait for the next turn.
        let waiting = self.storage.pipeline.waiting();
        self.exchange(now_ms, turn)?;
        turn.work_left |= self.storage.pipeline.waiting() > waiting;
        self.check_lessor();
        Ok(())
    }

    /// Completes linearizable reads, lease requests and auth confirmations.
    fn complete_reads(&mut self, now_ms: u64, turn: &mut Turn) {
        let (pipeline, leases) = (&self.storage.pipeline, &mut self.leases);
        let planted = self.options.planted;
        (self.reads).complete(&self.raft, pipeline, leases, planted, now_ms, turn);
    }

    /// Runs one bounded step of each background task.
    ///
    /// `write_out` follows the tasks that rewrite the store, because it must see the pages that they have dirtied and the
    /// truncation that defragmentation has scheduled.
    fn run_background_work(&mut self, now_ms: u64, turn: &mut Turn) -> Result<(), NodeError> {
        self.checkpoint_leases(now_ms, turn);
        self.expire_leases(now_ms, turn);
        let (raft, marks, storage) = (&mut self.raft, &mut self.time_marks, &mut self.storage);
        turn.work_left |= self.leases.can_expire_more(raft.applied_index(), now_ms);
        let files = self.incoming.page_files();
        self.outgoing.advance(raft, storage, files, now_ms, turn)?;
        (self.corruption_checks).run(raft, marks, &mut storage.pipeline, turn);
        turn.work_left |= self.quota_proposals.run(raft, marks, &storage.pipeline);
        self.background.run(background::Context {
            storage,
            checkpoints: &mut self.checkpoints,
            turn,
            now_ms,
            is_installing: self.incoming.is_installing(),
            yields_to_entries: self.applying.waits_for_pages()
                || self.admission.has_reserved_runs(),
            waits_for_pages: self.background.waits_for_pages,
        })?;
        self.compact_automatically(now_ms, turn);
        self.write_out(now_ms, turn)?;
        let target = self.admission.take_transfer_target();
        if self.progress.act(&mut self.raft, target, turn) {
            // Send the transfer's messages immediately.
            self.exchange(now_ms, turn)?;
        }
        let is_file_idle = self.checkpoints.file.is_idle() && !self.incoming.is_installing();
        let (raft, storage) = (&mut self.raft, &mut self.storage);
        let (outgoing, files) = (&self.outgoing, self.incoming.page_files());
        (self.retention).adapt_to_load(raft, storage, outgoing, files, is_file_idle, now_ms)
    }

    /// It follows the sweep, so that writes which wait for room resume in the turn that frees it.
    fn compact_automatically(&mut self, now_ms: u64, turn: &mut Turn) {
        let proposer = &mut Proposer {
            raft: &mut self.raft,
            marks: &mut self.time_marks,
            forwarding: &mut self.forwarding,
        };
        let is_sweeping = (self.background.housekeeping).has_work(self.storage.state().compacted);
        (self.auto_compaction).run(proposer, &mut self.storage, is_sweeping, now_ms, turn);
    }

    /// Starts or continues a write-out, and resizes the page file.
    fn write_out(&mut self, now_ms: u64, turn: &mut Turn) -> Result<(), NodeError> {
        let activity = Activity {
            is_installing: self.incoming.is_installing(),
            waits_for_pages: self.applying.waits_for_pages(),
            follows_load: self.retention.follows_load(),
            min_write_charge: self.iops_limit.min_write_charge(now_ms),
            ..self.background.activity()
        };
        if (self.checkpoints).start_if_due(&mut self.storage, &activity, now_ms, turn) {
            self.background.checkpoint_begun();
        }
        let slice = self.checkpoints.slice(&self.storage, &activity, now_ms);
        self.write(slice, now_ms, turn)?;
        let (checkpoints, storage) = (&mut self.checkpoints, &mut self.storage);
        // This is needed even during a snapshot installation, because the snapshot's WAL record may be waiting for a segment.
        checkpoints.retry_wal_allocation(&mut storage.wal, now_ms);
        if activity.is_installing {
            return Ok(());
        }
        let has_resize_finished = checkpoints.resize(storage, &mut self.disk, now_ms, turn);
        self.admission.wake_waiters(has_resize_finished, turn);
        storage.update_disk_full(checkpoints.file.is_out_of_space(), turn);
        if storage.is_disk_full() {
            (self.retention).truncate_log(&mut self.raft, storage, &self.outgoing);
        }
        self.admission.report_space(now_ms, turn);
        Ok(())
    }

    /// Writes a slice of the running write-out, and truncates the WAL if that ends a checkpoint.
    fn write(&mut self, slice: Slice, now_ms: u64, turn: &mut Turn) -> Result<(), NodeError> {
        let (checkpoints, storage) = (&mut self.checkpoints, &mut self.storage);
        if checkpoints.write(slice, &mut storage.store, &mut self.disk, now_ms, turn)? {
            self.background.defragmentation.checkpoint_ended();
            let is_timed = checkpoints.is_timed();
            (self.retention).checkpoint_ended(is_timed, &mut self.raft, storage, &self.outgoing)?;
        }
        Ok(())
    }

    /// Submits the remaining WAL writes, and releases the store until the next turn.
    fn end_turn(&mut self, now_ms: u64, turn: &mut Turn) -> Result<(), NodeError> {
        self.storage.wal.pump(&mut self.disk)?;
        (self.iops_limit).track_commit(&self.storage.wal, now_ms, turn);
        let has_wal_space = self.admission.wal_space.take_wakeup();
        self.admission.retry_if(has_wal_space, turn);
        turn.early_faults = self.storage.prefetcher.take();
        turn.work_left |= self.storage.store.collect();
        // The next turn may be far off. Unpin the store's epoch, so that retired pages can be reclaimed meanwhile.
        self.storage.store.unpin();
        self.check_invariants();
        Ok(())
    }

    /// Dispatches completed disk operations.
    fn collect_completions(&mut self, now_ms: u64) -> Result<(), NodeError> {
        let mut completions = std::mem::take(&mut self.completions);
        self.disk.reap(&mut completions);
        for completion in completions.drain(..) {
            if self.storage.wal.owns(completion.token) {
                let event = self.storage.wal.on_completion(&mut self.disk, completion)?;
                match event {
                    Some(LogEvent::Read { ticket, entries }) => {
                        self.log_io.read_back(&mut self.raft, ticket, entries)?
                    }
                    Some(_) => self.admission.wal_space.note_progress(&self.storage.wal),
                    None => {}
                }
            } else if PageFile::owns(completion.token) {
                let (store, disk) = (&mut self.storage.store, &mut self.disk);
                (self.checkpoints.file).on_completion(completion, store, disk, now_ms)?;
            } else if snapshots::owns(completion.token) {
                self.incoming.on_completion(completion)?;
            } else {
                unreachable!("completion with an unknown token: {completion:?}");
            }
        }
        self.completions = completions;
        (self.log_io).report_durable(&mut self.raft, &self.storage.wal);
        Ok(())
    }

    /// Shuts down cleanly: completes pending I/O, writes a final checkpoint and seals the WAL. Blocks.
    ///
    /// # Errors
    /// [`NodeError`]; acknowledged writes are safe regardless.
    pub fn seal(&mut self, now_ms: u64, turn: &mut Turn) -> Result<(), NodeError> {
        self.iops_limit = IopsLimit::default();
        self.storage.wal.delay_commits(false);
        self.storage.wal.pump(&mut self.disk)?;
        while self.storage.wal.is_pending() && self.disk.outstanding() > 0 {
            self.wait_for_disk(now_ms)?;
            self.turn(now_ms, turn)?;
        }
        self.finish_write_out(now_ms, turn)?;
        if !self.incoming.is_installing() && self.checkpoints.start_final(&mut self.storage, now_ms)
        {
            self.background.checkpoint_begun();
        }
        self.finish_write_out(now_ms, turn)?;
        self.storage.wal.seal();
        self.storage.wal.pump(&mut self.disk)?;
        while !self.storage.wal.is_sealed() && self.disk.outstanding() > 0 {
            self.wait_for_disk(now_ms)?;
            self.storage.wal.pump(&mut self.disk)?;
        }
        Ok(())
    }

    /// Blocks until the running write-out has ended, unless the disk is too full.
    fn finish_write_out(&mut self, now_ms: u64, turn: &mut Turn) -> Result<(), NodeError> {
        while self.checkpoints.file.is_writing() {
            if self.checkpoints.file.waits_for_disk() {
                self.wait_for_disk(now_ms)?;
            }
            self.write(self.checkpoints.largest_slice(&self.storage), now_ms, turn)?;
        }
        Ok(())
    }

    /// Blocks until a disk operation completes, and dispatches it.
    fn wait_for_disk(&mut self, now_ms: u64) -> Result<(), NodeError> {
        let mut completions = std::mem::take(&mut self.completions);
        self.disk.wait(&mut completions);
        self.completions = completions;
        self.collect_completions(now_ms)
    }
}
