//! The [`Node`] and its main loop. Each iteration (a *turn*) consumes the pending input and produces responses and messages.

mod admission;
mod auth_state;
mod auto_compaction;
mod checkpoint_options;
mod checkpoints;
mod corruption_check;
mod defragmentation;
mod entry_size;
mod exchange;
mod full_disk;
mod held_appends;
mod housekeeping;
mod large_store;
mod leases;
mod load;
mod members;
mod pace;
mod recovery;
mod slow_disk;
mod snapshots;
mod step;
mod turn;
mod version;
mod wal_space;

pub use auto_compaction::AutoCompaction;
pub use checkpoint_options::CheckpointOptions;
pub use entry_size::ProposalRefusal;
pub use leases::{LeaseRequest, LeaseResponse, TooManyLeaseRequests};
#[doc(hidden)]
pub use load::LogRetention;
pub use recovery::Started;
pub use snapshots::{PageFiles, SimulatedPageFiles, SnapshotOptions, recover_page_files};
pub use step::StepRefusal;
pub use turn::{PublishedRoot, Turn};
pub use version::CLUSTER_VERSION;

use crate::apply::{Limits, Pause, Pipeline};
use crate::forwarding::{DedupTable, Forwarding};
use crate::lookahead::Lookahead;
use crate::prefetch::Prefetcher;
use crate::reads::WaitingReads;
use crate::writes::Writes;
use crate::{NodeError, NodeOptions};
use admission::Admission;
use auth_state::AuthConfirmations;
use auto_compaction::CompactionSchedule;
use bytes::Bytes;
use checkpoints::Checkpoints;
use corruption_check::CorruptionChecks;
use defragmentation::Defragmentation;
use held_appends::HeldAppends;
use housekeeping::Housekeeping;
use leases::{Expiry, LeaseRequests, note_lease};
use load::Load;
use pace::WritePace;
use reeve_engine::apply::Applied;
use reeve_engine::auth::AuthState;
use reeve_engine::btree::{Reader, Store};
use reeve_engine::command::{Encoder, RequestId};
use reeve_engine::disk::{Completion, Disk};
use reeve_engine::lease::Lessor;
use reeve_engine::mvcc::{Budget, Events, State};
use reeve_engine::pages::PAGE_BYTES;
use reeve_engine::wal::{Event as LogEvent, Ticket, Wal};
use reeve_raft::{LogReadPurpose, Output, Raft};
use slow_disk::SlowDisk;
use snapshots::{Incoming, Outgoing};
use version::VersionProposals;
use wal_space::{Origin, WalSpace};

/// Records that one event loop iteration applies before it yields.
const APPLY_BUDGET: u32 = 4096;

/// The budget of a turn that continues an entry which has already used up one. A renewal needs about twenty event loop iterations,
/// and each of them waits for a turn. Nothing is published within an entry, so short turns cost little.
const LONG_ENTRY_BUDGET: u32 = 256;

/// Pages copied per applied record; rarely exceeded. The replay at startup budgets this much
/// memory per record.
const PAGES_PER_RECORD: u64 = 3;

/// Entries applied per turn while free pages are scarce, so that applying does not exhaust the reserve between two checkpoints.
const LOW_SPACE_ENTRIES_PER_TURN: usize = 64;

/// One member of a cluster. See the [crate documentation](crate).
#[derive(Debug)]
pub struct Node<D> {
    options: NodeOptions,
    disk: D,
    raft: Raft,
    wal: Wal,
    store: Store,
    pipeline: Pipeline,
    lookahead: Lookahead,
    lessor: Lessor,
    housekeeping: Housekeeping,
    prefetcher: Prefetcher,
    checkpoints: Checkpoints,
    pace: WritePace,
    admission: Admission,
    wal_space: WalSpace,
    held_appends: HeldAppends,
    /// Set by [`Node::follow_load`].
    load: Option<Load>,
    defragmentation: Defragmentation,
    writes: Writes,
    output: Output,
    completions: Vec<Completion>,
    events: Events,
    published_revision: i64,
    /// The last index of the WAL at startup.
    recovered_index: u64,
    waits_for_pages: bool,
    /// An allocation for the WAL or the page file has failed, and none has succeeded since.
    is_disk_full: bool,
    encoder: Encoder,
    version_proposals: VersionProposals,
    expiry: Expiry,
    /// WAL reads in flight, and their purposes.
    log_reads: Vec<(Ticket, LogReadPurpose)>,
    reads: WaitingReads,
    auth_confirmations: AuthConfirmations,
    forwarding: Forwarding,
    dedup: DedupTable,
    lease_requests: LeaseRequests,
    slow_disk: SlowDisk,
    page_files: Box<dyn PageFiles>,
    /// Snapshots being sent to other members.
    outgoing: Outgoing,
    incoming: Incoming,
    corruption_checks: CorruptionChecks,
    auto_compaction: Option<CompactionSchedule>,
}

impl<D: Disk> Node<D> {
    #[allow(clippy::too_many_arguments)]
    fn assemble(
        options: NodeOptions,
        disk: D,
        raft: Raft,
        wal: Wal,
        store: Store,
        pipeline: Pipeline,
        lessor: Lessor,
        housekeeping: Housekeeping,
        checkpoints: Checkpoints,
        page_files: Box<dyn PageFiles>,
    ) -> Self {
        let published_revision = pipeline.applier().state().revision;
        Node {
            forwarding: Forwarding::new(
                options.incarnation,
                options.request_nonce,
                options.election_ticks,
            ),
            dedup: DedupTable::default(),
            slow_disk: SlowDisk::default(),
            lease_requests: LeaseRequests::new(options.incarnation, options.election_ticks),
            reads: WaitingReads::default(),
            auth_confirmations: AuthConfirmations::default(),
            page_files,
            outgoing: Outgoing::default(),
            incoming: Incoming::default(),
            corruption_checks: CorruptionChecks::default(),
            auto_compaction: options.auto_compaction.map(CompactionSchedule::new),
            options,
            disk,
            raft,
            recovered_index: wal.last_index(),
            wal,
            store,
            pipeline,
            lookahead: Lookahead::default(),
            lessor,
            housekeeping,
            prefetcher: Prefetcher::default(),
            checkpoints,
            pace: WritePace::default(),
            admission: Admission::default(),
            wal_space: WalSpace::default(),
            held_appends: HeldAppends::default(),
            load: None,
            defragmentation: Defragmentation::default(),
            writes: Writes::default(),
            output: Output::default(),
            completions: Vec::new(),
            events: Events::new(),
            published_revision,
            waits_for_pages: false,
            is_disk_full: false,
            encoder: Encoder::new(),
            version_proposals: VersionProposals::default(),
            expiry: Expiry::default(),
            log_reads: Vec::new(),
        }
    }

    /// The disk, so that the host can wait for its I/O completions.
    pub fn disk(&self) -> &D {
        &self.disk
    }

    /// Creates a reader of the store. Each reactor thread needs its own.
    #[must_use]
    pub fn reader(&self) -> Reader {
        self.store.reader()
    }

    /// The replicated state, including entries that are applied but not yet published.
    #[must_use]
    pub fn state(&self) -> State {
        self.pipeline.applier().state()
    }

    /// Takes the entries that were applied since the last call. The first call starts collecting them, as does the first call
    /// after a snapshot was installed.
    #[doc(hidden)]
    pub fn take_applied_entries(&mut self) -> std::vec::Drain<'_, crate::AppliedEntry> {
        self.pipeline.applied_entries.take()
    }

    /// Sets whether watch events are collected for the roots that are published from now on. The default is `true`.
    pub fn keep_events(&mut self, keep: bool) {
        self.events.set_enabled(keep);
    }

    /// Limits the bytes of key-values in the response to a write, because that response is built in memory. A write whose response
    /// exceeds the limit is still applied.
    pub fn limit_responses(&mut self, bytes: u64) {
        self.pipeline.response_limit = bytes;
    }

    /// Proposes an encoded command. A later turn returns its result under its request ID, once this member has applied it, or
    /// reports its rejection. A follower forwards the command to the leader in the next turn.
    ///
    /// # Errors
    /// [`ProposalRefusal`]; nothing was appended to the Raft log.
    pub fn propose(&mut self, command: Bytes) -> Result<(), ProposalRefusal> {
        self.check_entry_size(command.len())?;
        if self.raft.is_leader() {
            let demand = self.admit(std::slice::from_ref(&command), Origin::Clients)?;
            let point = self.raft.propose(command)?;
            self.admission.reserve(point.index, demand);
        } else if self.raft.leader().is_none() {
            self.raft.propose(command)?;
        } else {
            self.forwarding.add(command);
        }
        Ok(())
    }

    /// Advances the node's timers by one heartbeat interval.
    pub fn tick(&mut self) {
        self.raft.tick();
        self.forwarding.tick();
        self.lease_requests.tick(self.raft.is_leader());
        self.auth_confirmations.tick();
        self.incoming.tick();
        self.corruption_checks.tick();
        self.tick_outgoing();
        self.tick_admission();
    }

    /// Reports that the pages in [`Turn::background_faults`] were loaded.
    pub fn background_pages_arrived(&mut self) {
        self.outgoing.pages_arrived();
        self.housekeeping.pages_arrived();
    }

    /// Reports that the pages in [`Turn::faults`] were loaded.
    pub fn pages_arrived(&mut self) {
        self.waits_for_pages = false;
    }

    /// This member's view of the leases.
    #[must_use]
    pub fn lessor(&self) -> &Lessor {
        &self.lessor
    }

    /// Does all work that is possible now. `now_ms` comes from a monotonic clock.
    ///
    /// # Errors
    /// [`NodeError`]; the node must not be used afterwards.
    pub fn turn(&mut self, now_ms: u64, turn: &mut Turn) -> Result<(), NodeError> {
        (turn.work_left, turn.work_later) = (false, false);
        self.check_fence()?;
        self.collect_completions(now_ms)?;
        self.retry_held_groups();
        self.retry_held_appends();
        self.expire_leases(now_ms);
        self.propose_version();
        self.receive_snapshot(now_ms, turn)?;
        self.start_lease_requests(now_ms, turn);
        self.exchange(now_ms, turn)?;
        self.apply(now_ms, turn)?;
        // Applying may have unblocked Raft, and its new writes should not wait for the next turn.
        let waiting = self.pipeline.waiting();
        self.exchange(now_ms, turn)?;
        turn.work_left |= self.pipeline.waiting() > waiting;
        let readable_index = if self.options.planted.reads_before_applied() {
            u64::MAX
        } else {
            self.raft.applied_index()
        };
        self.reads.take_ready(readable_index, &mut turn.reads);
        self.look_ahead(turn);
        self.end_lease_rounds(now_ms, turn);
        self.advance_auth_confirmations(turn);
        turn.work_left |= self.can_expire_more(now_ms);
        self.send_snapshots(turn)?;
        self.check_corruption(turn);
        self.run_auto_compaction(now_ms, turn);
        self.housekeep(turn)?;
        self.migrate_layout(now_ms, turn)?;
        self.advance_defragmentation(now_ms, turn)?;
        self.write_out(now_ms, turn)?;
        self.transfer_leadership_if_needed(now_ms, turn)?;
        self.adapt_to_load(now_ms)?;
        self.wal.pump(&mut self.disk)?;
        turn.retry_proposals_if(self.wal_space.take_wakeup());
        turn.early_faults = self.prefetcher.take();
        turn.work_left |= self.store.collect();
        // The next turn may be far off. Unpin the store's epoch, so that retired pages can be reclaimed meanwhile.
        self.store.unpin();
        Ok(())
    }

    /// Scans the unpublished entries if lease renewals or auth confirmations would otherwise wait for them.
    fn look_ahead(&mut self, turn: &mut Turn) {
        self.lookahead.published(self.raft.applied_index());
        let scanned = self.lookahead.scanned();
        if self.lease_requests.waits_beyond(scanned)
            || self.auth_confirmations.waits_beyond(scanned)
        {
            turn.work_left |= self
                .lookahead
                .scan(self.pipeline.unpublished_after(scanned));
        }
    }

    /// Dispatches completed disk operations.
    fn collect_completions(&mut self, now_ms: u64) -> Result<(), NodeError> {
        let mut completions = std::mem::take(&mut self.completions);
        self.disk.reap(&mut completions);
        for completion in completions.drain(..) {
            if self.wal.owns(completion.token) {
                let event = self.wal.on_completion(&mut self.disk, completion)?;
                match event {
                    Some(LogEvent::Read { ticket, entries }) => self.read_back(ticket, entries)?,
                    Some(_) => self.wal_space.note_progress(&self.wal),
                    None => {}
                }
            } else if Checkpoints::owns(completion.token) {
                let (store, disk) = (&mut self.store, &mut self.disk);
                self.checkpoints
                    .on_completion(completion, store, disk, now_ms)?;
            } else if snapshots::owns(completion.token) {
                self.on_snapshot_completion(completion)?;
            } else {
                unreachable!("completion with an unknown token: {completion:?}");
            }
        }
        self.completions = completions;
        if let Some(number) = self.writes.take_durable(self.wal.durable_position()) {
            self.raft.persisted(number);
        }
        Ok(())
    }

    /// Applies committed entries, publishes the root and returns the results.
    fn apply(&mut self, now_ms: u64, turn: &mut Turn) -> Result<(), NodeError> {
        if self.incoming.is_installing() {
            return Ok(());
        }
        if !self.waits_for_pages
            && (self.is_over_dirty_limit()
                || self.awaits_write_back()
                || self.is_regaining_pages()
                || self.awaits_wal(now_ms)
                || self.awaits_free_pages())
        {
            // Respond to the finished entries. The remaining entries wait until pages have been written.
            self.publish(turn)?;
        } else if !self.waits_for_pages {
            match self.run_pipeline(now_ms, turn)? {
                Pause::Idle => {}
                Pause::Budget => turn.work_left = true,
                pause => self.wait(pause, turn),
            }
            self.publish(turn)?;
        }
        turn.token_changes
            .extend(self.pipeline.take_token_changes());
        turn.long_entries.extend(self.pipeline.take_long_entries());
        for result in self.pipeline.take_results() {
            if let Ok(Applied::LeaseRevoked { .. }) = result.outcome {
                turn.leases_revoked += 1;
                // The revoke of an expired lease has no request ID.
                let has_expired = result.request == RequestId::default();
                turn.leases_expired += u64::from(has_expired && self.lessor.is_primary());
            }
            if note_lease(&mut self.lessor, &result, now_ms) {
                self.lease_requests.changed();
                turn.work_left |= self.lease_requests.awaits_revoke();
            }
            if result.request.member == self.options.request_nonce {
                if let Ok(Applied::Compacted { physical: true, .. }) = result.outcome {
                    self.housekeeping.await_all();
                }
                self.forwarding.answered(result.request);
                turn.results_mut().push(result);
            }
        }
        if !self.pipeline.is_dirty() {
            self.raft
                .applied(self.pipeline.applier().state().applied_index);
            self.report_lost_requests(turn);
        }
        self.release_reservations(turn);
        Ok(())
    }

    fn run_pipeline(&mut self, now_ms: u64, turn: &mut Turn) -> Result<Pause, NodeError> {
        self.admission.lacks_space = false;
        if self.pipeline.is_idle() {
            return Ok(Pause::Idle);
        }
        let started_at = turn.measured.begin();
        let pause = self.apply_entries(now_ms, turn)?;
        self.pipeline.report_counts(started_at, &mut turn.measured);
        Ok(pause)
    }

    fn apply_entries(&mut self, now_ms: u64, turn: &mut Turn) -> Result<Pause, NodeError> {
        let records = match self.record_budget() {
            APPLY_BUDGET if self.pipeline.is_inside_long_entry() => LONG_ENTRY_BUDGET,
            records => records,
        };
        let mut limits = Limits {
            budget: Budget::new(records),
            entries: if self.is_short_of_pages() {
                LOW_SPACE_ENTRIES_PER_TURN
            } else {
                usize::MAX
            },
            estimate_threshold_pages: self.estimate_threshold_pages(),
            // If an entry was waiting for free pages, it now has them or no more can be provided, so it starts regardless.
            force_next: self.admission.take_next_entry_pages() > 0,
            now_ms,
        };
        loop {
            let pause = self
                .pipeline
                .run(&mut self.store, &mut limits, &mut self.events)?;
            let records = match pause {
                Pause::Configuration => {
                    if let Some(pause) = self.change_members(turn)? {
                        return Ok(pause);
                    }
                    // The budget depends on whether this is the only member, which the membership change may have altered.
                    self.record_budget()
                }
                // The replay budget assumes that each record copies `PAGES_PER_RECORD` pages. If fewer pages were copied, this turn
                // can apply more records.
                Pause::Budget if limits.budget.left() == 0 => match self.record_budget() {
                    APPLY_BUDGET => return Ok(pause),
                    more => more,
                },
                pause => return Ok(pause),
            };
            limits.budget = Budget::new(records);
        }
    }

    /// The number of records that this turn may apply. Each turn publishes the store, after which every page is copied again before
    /// it is modified. So a single-member cluster replays its WAL at startup in few large turns. With other members, turns stay
    /// short so that their messages are handled promptly.
    fn record_budget(&self) -> u32 {
        let applied = self.pipeline.applier().state().applied_index;
        if applied >= self.recovered_index || !self.is_alone() {
            return APPLY_BUDGET;
        }
        let limit = self.options.checkpoints.dirty_limit;
        let pages = limit.saturating_sub(self.store.dirty_bytes()) / PAGE_BYTES as u64;
        let records = u32::try_from(pages / PAGES_PER_RECORD);
        records.unwrap_or(u32::MAX).max(APPLY_BUDGET)
    }

    /// Whether this is the only member.
    #[must_use]
    pub fn is_alone(&self) -> bool {
        let own = self.options.member_id;
        let configuration = self.raft.configuration();
        configuration.members().all(|member| member == own)
    }

    fn publish(&mut self, turn: &mut Turn) -> Result<(), NodeError> {
        if let Some(pause) = self.pipeline.publish(&mut self.store)? {
            self.wait(pause, turn);
        }
        let revision = self.pipeline.applier().state().revision;
        if self.pipeline.is_dirty() || revision == self.published_revision {
            return Ok(());
        }
        let after_revision = std::mem::replace(&mut self.published_revision, revision);
        let events = if self.events.has_gap() {
            self.events.clear();
            None
        } else {
            Some(std::mem::take(&mut self.events))
        };
        turn.published.push(PublishedRoot {
            after_revision,
            revision,
            events,
        });
        Ok(())
    }

    fn wait(&mut self, pause: Pause, turn: &mut Turn) {
        match pause {
            Pause::Pages(faults) => {
                self.prefetcher.activate();
                self.waits_for_pages = true;
                turn.faults = faults;
            }
            // The file is grown at the end of the turn, and the completion triggers another turn.
            Pause::NoSpace => self.admission.lacks_space = true,
            Pause::FreePages(pages) => {
                self.admission.next_entry_pages = pages;
                turn.work_left = true;
            }
            Pause::Idle | Pause::Budget | Pause::Configuration => {}
        }
    }
}

/// The status of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// Current term.
    pub term: u64,
    /// The leader's ID; 0 if none is known.
    pub leader: u64,
    /// The last entry known to be committed.
    pub committed: u64,
    /// The last entry whose effect is published.
    pub applied: u64,
    /// Whether reads of the published root are linearizable without a ReadIndex round.
    pub local_reads_valid: bool,
    /// Bytes of the page file that are in use or were freed. Preallocated space that was never used is not counted.
    pub file_bytes: u64,
    /// Bytes of the page file that are in use.
    pub used_bytes: u64,
    /// Whether the disk is full, so that requests that grow the store must be rejected.
    pub no_space: bool,
    /// See [`Self::waits_for_space`].
    #[deprecated(note = "use `waits_for_space`")]
    pub waits_for_room: bool,
    /// Whether this member is a learner.
    pub learner: bool,
    /// Whether the cluster version is committed.
    pub version_settled: bool,
    /// Whether auth is enabled, and the auth revision.
    pub auth: AuthState,
}

impl Status {
    /// Whether applying has been stalled for a while by lack of disk space.
    #[must_use]
    #[allow(deprecated, reason = "replaces direct use of the field")]
    pub fn waits_for_space(&self) -> bool {
        self.waits_for_room
    }
}

impl<D: Disk> Node<D> {
    /// The node's current status.
    #[allow(deprecated, reason = "fills in every field")]
    #[must_use]
    pub fn status(&self) -> Status {
        Status {
            term: self.raft.term(),
            leader: self.raft.leader().unwrap_or(0),
            committed: self.raft.commit_index(),
            applied: self.raft.applied_index(),
            // Every acknowledged write was published before its response.
            local_reads_valid: self.raft.local_reads_valid(),
            file_bytes: self.store.occupied_bytes(),
            used_bytes: self.store.used_bytes(),
            no_space: self.is_disk_full,
            waits_for_room: self.waits_for_space(),
            learner: self.members().is_learner(self.options.member_id),
            version_settled: self.member_records().version.is_some(),
            auth: self.pipeline.applier().auth(),
        }
    }

    /// Shuts down cleanly: completes pending I/O, writes a final checkpoint and seals the WAL. Blocks.
    ///
    /// # Errors
    /// [`NodeError`]; acknowledged writes are safe regardless.
    pub fn seal(&mut self, now_ms: u64, turn: &mut Turn) -> Result<(), NodeError> {
        while self.wal.is_pending() && self.disk.outstanding() > 0 {
            self.wait_for_disk(now_ms)?;
            self.turn(now_ms, turn)?;
        }
        self.checkpoint_and_wait(now_ms, turn)?;
        self.wal.seal();
        self.wal.pump(&mut self.disk)?;
        while !self.wal.is_sealed() && self.disk.outstanding() > 0 {
            self.wait_for_disk(now_ms)?;
            self.wal.pump(&mut self.disk)?;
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
