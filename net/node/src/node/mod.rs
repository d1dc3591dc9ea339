//! The node: one turn of it takes what has arrived and gives out what has become of it.

mod admission;
mod auth_state;
mod auto_compaction;
mod checkpoint_options;
mod checkpoints;
mod comparison;
mod defragmentation;
mod entry_size;
mod exchange;
mod full_disk;
mod housekeeping;
mod large_store;
mod leases;
mod log_room;
mod members;
mod pace;
mod recovery;
mod slow_disk;
mod snapshots;
mod step;
mod turn;
mod version;

pub use auto_compaction::AutoCompaction;
pub use checkpoint_options::CheckpointOptions;
pub use entry_size::ProposalRefusal;
pub use leases::{LeaseAnswer, LeaseQuestion, TooManyQuestions};
pub use recovery::Started;
pub use snapshots::{PageFiles, SimulatedPageFiles, SnapshotOptions, recover_page_files};
pub use step::StepRefusal;
pub use turn::{PublishedRoot, Turn};
pub use version::CLUSTER_VERSION;

use crate::apply::{Limits, Pause, Pipeline};
use crate::cold_pages::Foresight;
use crate::forwarding::{Forwarding, Repeats};
use crate::reads::WaitingReads;
use crate::writes::Writes;
use crate::{NodeError, NodeOptions};
use admission::Admission;
use auth_state::AuthConfirmations;
use auto_compaction::Timetable;
use bytes::Bytes;
use checkpoints::Checkpoints;
use comparison::Comparisons;
use defragmentation::Defragmentation;
use housekeeping::Housekeeping;
use leases::{Expiry, LeaseQuestions, note_lease};
use log_room::{LogRoom, Origin};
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

/// Records that one turn applies before others have their turn.
const APPLY_BUDGET: u32 = 4096;

/// Pages that a record copies at most, nearly always: while a start applies what is left of the log, so much memory has to be there for
/// each.
const PAGES_PER_RECORD: u64 = 3;

/// Entries that one turn applies while pages are short: between two checkpoints they must not use up the room that is
/// kept for what frees space.
const ENTRIES_WHEN_SHORT: usize = 64;

/// One member. See the crate.
#[derive(Debug)]
pub struct Node<D> {
    options: NodeOptions,
    disk: D,
    raft: Raft,
    wal: Wal,
    store: Store,
    pipeline: Pipeline,
    lessor: Lessor,
    housekeeping: Housekeeping,
    foresight: Foresight,
    checkpoints: Checkpoints,
    pace: WritePace,
    admission: Admission,
    log_room: LogRoom,
    defragmentation: Defragmentation,
    writes: Writes,
    output: Output,
    completions: Vec<Completion>,
    events: Events,
    published_revision: i64,
    /// The last entry of the log when the node was started.
    recovered_index: u64,
    waits_for_pages: bool,
    /// The disk has refused room, for the log or for the page file, and has not granted any since.
    is_disk_full: bool,
    encoder: Encoder,
    version_proposals: VersionProposals,
    expiry: Expiry,
    /// Entries that are being read back, and for whom.
    log_reads: Vec<(Ticket, LogReadPurpose)>,
    reads: WaitingReads,
    auth_confirmations: AuthConfirmations,
    forwarding: Forwarding,
    repeats: Repeats,
    lease_questions: LeaseQuestions,
    slow_disk: SlowDisk,
    page_files: Box<dyn PageFiles>,
    /// Snapshots on their way to other members, and to this one.
    outgoing: Outgoing,
    incoming: Incoming,
    comparisons: Comparisons,
    auto_compaction: Option<Timetable>,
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
            repeats: Repeats::default(),
            slow_disk: SlowDisk::default(),
            lease_questions: LeaseQuestions::new(options.incarnation, options.election_ticks),
            reads: WaitingReads::default(),
            auth_confirmations: AuthConfirmations::default(),
            page_files,
            outgoing: Outgoing::default(),
            incoming: Incoming::default(),
            comparisons: Comparisons::default(),
            auto_compaction: options.auto_compaction.map(Timetable::new),
            options,
            disk,
            raft,
            recovered_index: wal.last_index(),
            wal,
            store,
            pipeline,
            lessor,
            housekeeping,
            foresight: Foresight::default(),
            checkpoints,
            pace: WritePace::default(),
            admission: Admission::default(),
            log_room: LogRoom::default(),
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

    /// The disk, for a host that waits for its completions.
    pub fn disk(&self) -> &D {
        &self.disk
    }

    /// A read side for one more reactor.
    #[must_use]
    pub fn reader(&self) -> Reader {
        self.store.reader()
    }

    /// Where the common history stands, unpublished entries included.
    #[must_use]
    pub fn state(&self) -> State {
        self.pipeline.applier().state()
    }

    /// Whether somebody wants the events of the roots to come, as is assumed at first.
    pub fn keep_events(&mut self, keep: bool) {
        self.events.want(keep);
    }

    /// Proposes an encoded command. Its answer comes out of a later turn, under its request id, once this member has
    /// applied it; or its refusal. If another member leads, the command goes there with the next turn.
    ///
    /// # Errors
    /// [`ProposalRefusal`]; nothing of it is in the log.
    pub fn propose(&mut self, command: Bytes) -> Result<(), ProposalRefusal> {
        self.check_entry_size(command.len())?;
        if self.raft.is_leader() {
            let demand = self.find_room(std::slice::from_ref(&command), Origin::Clients)?;
            let point = self.raft.propose(command)?;
            self.admission.promise(point.index, demand);
        } else if self.raft.leader().is_none() {
            self.raft.propose(command)?;
        } else {
            self.forwarding.add(command);
        }
        Ok(())
    }

    /// One heartbeat interval has passed.
    pub fn tick(&mut self) {
        self.raft.tick();
        self.forwarding.tick();
        self.lease_questions.tick(self.raft.is_leader());
        self.auth_confirmations.tick();
        self.incoming.tick();
        self.comparisons.tick();
        self.tick_sendings();
        self.tick_admission();
    }

    /// The pages of [`Turn::background_faults`] are there.
    pub fn background_pages_arrived(&mut self) {
        self.outgoing.pages_arrived();
        self.housekeeping.pages_arrived();
    }

    /// The pages that the last turn asked for are there.
    pub fn pages_arrived(&mut self) {
        self.waits_for_pages = false;
    }

    /// The leases, as this member knows them.
    #[must_use]
    pub fn lessor(&self) -> &Lessor {
        &self.lessor
    }

    /// Does what can be done now. `now_ms` is a clock that never goes back.
    ///
    /// # Errors
    /// [`NodeError`]: the node must not be used any more.
    pub fn turn(&mut self, now_ms: u64, turn: &mut Turn) -> Result<(), NodeError> {
        (turn.work_left, turn.work_later) = (false, false);
        self.check_fence()?;
        self.collect_completions(now_ms)?;
        self.take_held_groups();
        self.expire_leases(now_ms);
        self.propose_version();
        self.receive_snapshot(now_ms, turn)?;
        self.begin_lease_questions(now_ms, turn);
        self.exchange(now_ms, turn)?;
        self.apply(now_ms, turn)?;
        // What has been applied may let the core go on, and what it then wants written should not wait.
        let waiting = self.pipeline.waiting();
        self.exchange(now_ms, turn)?;
        turn.work_left |= self.pipeline.waiting() > waiting;
        let readable = if self.options.planted.reads_before_applied() {
            u64::MAX
        } else {
            self.raft.applied_index()
        };
        self.reads.take_ready(readable, &mut turn.reads);
        self.end_lease_rounds(now_ms, turn);
        self.advance_auth_confirmations(turn);
        turn.work_left |= self.can_expire_more(now_ms);
        self.send_snapshots(turn)?;
        self.compare(turn);
        self.compact_by_timetable(now_ms, turn);
        self.housekeep(turn)?;
        self.separate_keys(now_ms, turn)?;
        self.defragment_further(now_ms, turn)?;
        self.write_out(now_ms, turn)?;
        self.give_way(now_ms, turn)?;
        self.wal.pump(&mut self.disk)?;
        turn.room_settled |= self.log_room.take_news();
        turn.early_faults = self.foresight.take();
        turn.work_left |= self.store.collect();
        // Whatever comes next may take long: what readers have left behind must not wait for it.
        self.store.rest();
        Ok(())
    }

    /// Takes what the disk has finished.
    fn collect_completions(&mut self, now_ms: u64) -> Result<(), NodeError> {
        let mut completions = std::mem::take(&mut self.completions);
        self.disk.reap(&mut completions);
        for completion in completions.drain(..) {
            if self.wal.owns(completion.token) {
                let event = self.wal.on_completion(&mut self.disk, completion)?;
                match event {
                    Some(LogEvent::Read { ticket, entries }) => self.read_back(ticket, entries)?,
                    Some(_) => self.log_room.note_progress(&self.wal),
                    None => {}
                }
            } else if Checkpoints::owns(completion.token) {
                let (store, disk) = (&mut self.store, &mut self.disk);
                self.checkpoints
                    .on_completion(completion, store, disk, now_ms)?;
            } else if snapshots::owns(completion.token) {
                self.on_snapshot_completion(completion)?;
            } else {
                unreachable!("an operation of nobody has ended: {completion:?}");
            }
        }
        self.completions = completions;
        if let Some(number) = self.writes.take_durable(self.wal.durable_position()) {
            self.raft.persisted(number);
        }
        Ok(())
    }

    /// Applies what is committed, publishes it, and gives out the answers.
    fn apply(&mut self, now_ms: u64, turn: &mut Turn) -> Result<(), NodeError> {
        if self.incoming.is_installing() {
            return Ok(());
        }
        if !self.waits_for_pages
            && (self.is_behind_with_pages()
                || self.awaits_write_back()
                || self.is_regaining_pages()
                || self.awaits_own_log(now_ms)
                || self.awaits_free_pages())
        {
            // What is finished is answered; the rest follows when pages have been written.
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
        for answered in self.pipeline.take_answers() {
            if let Ok(Applied::LeaseRevoked { .. }) = answered.outcome {
                turn.leases_revoked += 1;
                // Nobody waits for the end of a lease that has run out.
                let has_expired = answered.request == RequestId::default();
                turn.leases_expired += u64::from(has_expired && self.lessor.is_primary());
            }
            if note_lease(&mut self.lessor, &answered, now_ms) {
                self.lease_questions.changed();
                turn.work_left |= self.lease_questions.wait_for_an_end();
            }
            if answered.request.member == self.options.request_nonce {
                if let Ok(Applied::Compacted { physical: true, .. }) = answered.outcome {
                    self.housekeeping.await_all();
                }
                self.forwarding.answered(answered.request);
                turn.answers.push(answered);
            }
        }
        if !self.pipeline.is_dirty() {
            self.raft
                .applied(self.pipeline.applier().state().applied_index);
            self.report_lost_requests(turn);
        }
        self.settle_room(turn);
        Ok(())
    }

    fn run_pipeline(&mut self, now_ms: u64, turn: &mut Turn) -> Result<Pause, NodeError> {
        self.admission.lacks_room = false;
        if self.pipeline.is_idle() {
            return Ok(Pause::Idle);
        }
        let begun = turn.measured.begin();
        let pause = self.apply_entries(now_ms, turn)?;
        self.pipeline.hand_over_counts(begun, &mut turn.measured);
        Ok(pause)
    }

    fn apply_entries(&mut self, now_ms: u64, turn: &mut Turn) -> Result<Pause, NodeError> {
        let mut limits = Limits {
            budget: Budget::new(self.records_at_once()),
            entries: match self.is_short_of_pages() {
                true => ENTRIES_WHEN_SHORT,
                false => usize::MAX,
            },
            plenty: self.plenty_of_pages(),
            // Whoever has waited for free pages has got them, or all that there are.
            presses_on: self.admission.take_next_wants() > 0,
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
                    // There may be others now.
                    self.records_at_once()
                }
                // It was reckoned with pages that were not copied after all.
                Pause::Budget if limits.budget.left() == 0 => match self.records_at_once() {
                    APPLY_BUDGET => return Ok(pause),
                    more => more,
                },
                pause => return Ok(pause),
            };
            limits.budget = Budget::new(records);
        }
    }

    /// Records that this turn may apply. Between two turns the store is published, and from then on each page is copied before it
    /// is changed. So what the log has more than the page file is applied in few turns, unless other members wait for this one.
    fn records_at_once(&self) -> u32 {
        let applied = self.pipeline.applier().state().applied_index;
        if applied >= self.recovered_index || !self.is_alone() {
            return APPLY_BUDGET;
        }
        let limit = self.options.checkpoints.dirty_limit;
        let pages = limit.saturating_sub(self.store.dirty_bytes()) / PAGE_BYTES as u64;
        let records = u32::try_from(pages / PAGES_PER_RECORD);
        records.unwrap_or(u32::MAX).max(APPLY_BUDGET)
    }

    /// Whether there is no other member.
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
        let events = match self.events.has_gap() {
            false => Some(std::mem::take(&mut self.events)),
            true => {
                self.events.clear();
                None
            }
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
                self.foresight.note_wait();
                self.waits_for_pages = true;
                turn.faults = faults;
            }
            // It is asked for at the end of the turn, and its arrival begins another.
            Pause::Room => self.admission.lacks_room = true,
            Pause::FreePages(pages) => {
                self.admission.next_wants = pages;
                turn.work_left = true;
            }
            Pause::Idle | Pause::Budget | Pause::Configuration => {}
        }
    }
}

/// Where a node stands.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// Current term.
    pub term: u64,
    /// The leader's id; 0 if none is known.
    pub leader: u64,
    /// The last entry known to be committed.
    pub committed: u64,
    /// The last entry whose effect is published.
    pub applied: u64,
    /// Whether reads from the published root are linearizable without asking anybody.
    pub local_reads_valid: bool,
    /// Bytes of the page file that hold pages, or have held some and are free again; room that was never used is not
    /// counted.
    pub file_bytes: u64,
    /// Bytes of it that are in use.
    pub used_bytes: u64,
    /// Whether requests that grow the store have to be refused.
    pub no_space: bool,
    /// Whether nothing has been applied for a while because the disk has no room for it.
    pub waits_for_room: bool,
    /// Whether this member has no vote.
    pub learner: bool,
    /// Whether the cluster version is committed.
    pub version_settled: bool,
    /// Whether authorization is on, and of which revision users and roles are.
    pub auth: AuthState,
}

impl<D: Disk> Node<D> {
    /// Where the node stands now.
    #[must_use]
    pub fn status(&self) -> Status {
        Status {
            term: self.raft.term(),
            leader: self.raft.leader().unwrap_or(0),
            committed: self.raft.commit_index(),
            applied: self.raft.applied_index(),
            // Whatever was answered was published before.
            local_reads_valid: self.raft.local_reads_valid(),
            file_bytes: self.store.occupied_bytes(),
            used_bytes: self.store.used_bytes(),
            no_space: self.is_disk_full,
            waits_for_room: self.waits_for_room(),
            learner: self.members().is_learner(self.options.member_id),
            version_settled: self.member_records().version.is_some(),
            auth: self.pipeline.applier().auth(),
        }
    }

    /// Finishes what is under way on the disk, writes a last checkpoint, and seals the log. Blocks: it is for a clean stop.
    ///
    /// # Errors
    /// [`NodeError`]; what was acknowledged is safe all the same.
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

    /// Waits until the disk has finished something, and takes note of it.
    fn wait_for_disk(&mut self, now_ms: u64) -> Result<(), NodeError> {
        let mut completions = std::mem::take(&mut self.completions);
        self.disk.wait(&mut completions);
        self.completions = completions;
        self.collect_completions(now_ms)
    }
}
