//! Applies committed entries to the store.
//!
//! Entries are applied in order. The changes of a batch become visible together, when the store's root is published to readers, and
//! only then are the batch's results returned. One entry, such as a delete of millions of keys, may take many turns (calls of
//! `Node::turn`); no root is published until that entry is complete.

use crate::applied_entries::{AppliedEntries, AppliedEntry};
use crate::measured::{AppliedCommands, Measurements, count_applied};
use crate::recent_digests::RecentDigests;
use crate::{NodeError, NodeOptions};
use bytes::Bytes;
use reeve_engine::alarms::Alarm;
use reeve_engine::apply::{Applied, Applier, ApplyTask};
use reeve_engine::auth::TokenChange;
use reeve_engine::btree::Store;
use reeve_engine::command::{LeaseCheckpoint, Refusal, RequestId};
use reeve_engine::members::{MemberRecord, MemberTable};
use reeve_engine::mvcc::{
    Budget, Digest, Events, HistoryLedger, ResponseMode, SpaceEstimate, Step, warm_cache,
    with_upcoming_pages,
};
use reeve_engine::pages::{PageAccessError, PageFault};
use reeve_engine::quota::PrefixQuota;
use reeve_raft::{Entry, EntryKind};
use std::collections::VecDeque;
use std::time::Instant;

/// The result of an applied command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommandResult {
    /// The request that proposed the command.
    pub request: RequestId,
    /// The command's effect, or why it was rejected.
    pub outcome: Result<Applied, Refusal>,
    /// The quota that a [`Refusal::OverQuota`] refers to. Later commands may renumber the quotas.
    pub exceeded_quota: Option<Box<PrefixQuota>>,
    /// Milliseconds spent applying it; 0 if it took a single turn.
    pub took_ms: u64,
}

/// An entry that took more than one event loop iteration to apply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LongEntry {
    /// The entry's command.
    pub command: Bytes,
    /// Milliseconds spent applying it.
    pub took_ms: u64,
}

/// Limits on how much one event loop iteration applies.
#[derive(Debug)]
pub(crate) struct Limits {
    /// Records that may be read or modified.
    pub(crate) budget: Budget,
    /// Entries that may start.
    pub(crate) entries: usize,
    /// No entry starts while the store uses more bytes than this.
    pub(crate) used_bytes: Option<u64>,
    /// If at least this many pages are free, an entry starts without an estimate of the space that it needs.
    pub(crate) estimate_threshold_pages: u64,
    /// Start the next entry even if too few pages are free.
    pub(crate) force_next: bool,
    /// The time of the current turn.
    pub(crate) now_ms: u64,
}

/// Why applying has paused.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Pause {
    /// Nothing is left to apply.
    Idle,
    /// The turn's work budget is used up, or finished entries should be published before a potentially slow entry starts.
    Budget,
    /// These pages must be loaded first.
    Pages(Vec<PageFault>),
    /// The page file must grow first.
    NoSpace,
    /// This many pages should be free before the next entry starts.
    FreePages(u64),
    /// The next entry is a membership change, which the node applies itself.
    Configuration,
}

impl Pause {
    /// Converts the reason why a store operation stopped into what to wait for.
    pub(crate) fn from_page_error(error: PageAccessError) -> Result<Self, NodeError> {
        match error {
            PageAccessError::NeedPages(faults) => Ok(Pause::Pages(faults)),
            PageAccessError::NoSpace(_) => Ok(Pause::NoSpace),
            error => Err(NodeError::from_page_error(error)),
        }
    }
}

/// Fails if the cluster uses a command format that this member cannot read, so that the member stops before the first entry in that
/// format.
fn check_format(members: &MemberTable, format: u64) -> Result<(), NodeError> {
    match &members.version {
        Some(version) if version.format > format => Err(NodeError::TooOld {
            agreed: version.format,
            own: format,
        }),
        _ => Ok(()),
    }
}

fn exceeded_quota(
    applier: &Applier,
    outcome: &Result<Applied, Refusal>,
) -> Option<Box<PrefixQuota>> {
    let Err(Refusal::OverQuota { number, .. }) = outcome else {
        return None;
    };
    applier.quotas().all().get(*number).cloned().map(Box::new)
}

#[derive(Debug, Default)]
pub(crate) struct CommandTotals {
    pub(crate) count: u64,
    pub(crate) bytes: u64,
}

impl CommandTotals {
    fn add(&mut self, command: &[u8]) {
        self.count += 1;
        self.bytes += command.len() as u64;
    }
}

/// Applies entries to a store.
#[derive(Debug)]
pub(crate) struct Pipeline {
    entries: VecDeque<Entry>,
    current: Option<ApplyTask>,
    /// The entries that have started since the root was last published. `current` applies the last one.
    started: Vec<Entry>,
    /// The time of the turn in which `current` started.
    current_since_ms: u64,
    /// The latest entry ran out of budget before it finished. Its results are published before the next entry starts. Otherwise a
    /// series of such entries could end every turn in the middle of an entry, and unpublished results would pile up.
    has_yielded: bool,
    /// Entries that took more than one event loop iteration and were not yet reported.
    long_entries: Vec<LongEntry>,
    /// Counts of applied commands that were not yet reported.
    applied: Vec<AppliedCommands>,
    applier: Applier,
    recent_digests: RecentDigests,
    applied_entries: AppliedEntries,
    /// Results that wait for the root to be published.
    unpublished: Vec<CommandResult>,
    /// The requests of other members that were not yet reported.
    pub(crate) foreign_commands: CommandTotals,
    /// Disarmed alarms that were not yet reported.
    disarmed_alarms: Vec<Alarm>,
    /// Lease checkpoints that were not yet reported, in log order.
    lease_checkpoints: Vec<LeaseCheckpoint>,
    /// Auth token changes that were not yet reported.
    token_changes: Vec<TokenChange>,
    /// Whether the store differs from the published root.
    dirty: bool,
    /// The last unpublished entry is a lease expiry that finished without a pause.
    follows_short_expiry: bool,
    /// The `RequestId::member` value of this process.
    nonce: u64,
    /// The limit on the bytes of key-values in the response to a write.
    response_limit: u64,
    /// The members as of the entries applied so far.
    members: MemberTable,
    /// The highest command format that this member supports.
    format: u64,
    /// Planted bug: skip the entries whose index modulo 16 equals this value.
    skipped_index_remainder: Option<u64>,
    /// Planted bug: apply the first entry twice.
    applies_first_entry_twice: bool,
}

impl Pipeline {
    /// Creates a pipeline that continues after the store's applied index. `members` is the membership at that index.
    ///
    /// # Errors
    /// [`NodeError::TooOld`] if the cluster uses a command format that this member does not support.
    pub(crate) fn new(
        applier: Applier,
        members: MemberTable,
        options: &NodeOptions,
    ) -> Result<Self, NodeError> {
        let (nonce, format) = (options.request_nonce, options.format);
        check_format(&members, format)?;
        let skips_entries = options.planted.loses_entries();
        Ok(Pipeline {
            members,
            format,
            skipped_index_remainder: skips_entries.then_some(options.member_id % 16),
            recent_digests: RecentDigests::new(&applier.state()),
            applied_entries: AppliedEntries::default(),
            applies_first_entry_twice: options.planted.applies_twice(),
            entries: VecDeque::new(),
            current: None,
            started: Vec::new(),
            current_since_ms: 0,
            has_yielded: false,
            long_entries: Vec::new(),
            applied: Vec::new(),
            applier,
            unpublished: Vec::new(),
            foreign_commands: CommandTotals::default(),
            disarmed_alarms: Vec::new(),
            lease_checkpoints: Vec::new(),
            token_changes: Vec::new(),
            dirty: false,
            follows_short_expiry: false,
            nonce,
            response_limit: u64::MAX,
        })
    }

    /// The members as of the entries applied so far.
    pub(crate) fn members(&self) -> &MemberTable {
        &self.members
    }

    /// The highest command format that may be proposed; 0 until the cluster version is set.
    pub(crate) fn agreed_format(&self) -> u64 {
        (self.members.version.as_ref()).map_or(0, |version| version.format)
    }

    /// Records the result of a membership change: the member's new record, or `None` if it was removed.
    pub(crate) fn note_member(&mut self, id: u64, record: Option<MemberRecord>) {
        match record {
            Some(record) => {
                self.members.members.insert(id, record);
            }
            None => {
                self.members.members.remove(&id);
                self.members.removed.insert(id);
            }
        }
    }

    pub(crate) fn applier(&self) -> &Applier {
        &self.applier
    }

    pub(crate) fn ledger_mut(&mut self) -> &mut HistoryLedger {
        self.applier.ledger_mut()
    }

    /// The `RequestId::member` value of this process.
    pub(crate) fn nonce(&self) -> u64 {
        self.nonce
    }

    pub(crate) fn response_limit(&self) -> u64 {
        self.response_limit
    }

    pub(crate) fn set_response_limit(&mut self, bytes: u64) {
        self.response_limit = bytes;
    }

    /// Takes the entries that were applied since the last call.
    pub(crate) fn take_applied_entries(&mut self) -> std::vec::Drain<'_, AppliedEntry> {
        self.applied_entries.take()
    }

    /// Takes the alarms that were disarmed since the last call.
    pub(crate) fn take_disarmed_alarms(&mut self) -> Vec<Alarm> {
        std::mem::take(&mut self.disarmed_alarms)
    }

    /// Takes the entries that needed more than one event loop iteration since the last call.
    pub(crate) fn take_long_entries(&mut self) -> std::vec::Drain<'_, LongEntry> {
        self.long_entries.drain(..)
    }

    /// Whether there is nothing to apply.
    pub(crate) fn is_idle(&self) -> bool {
        self.entries.is_empty() && self.current.is_none()
    }

    /// Moves the counters into `measured`, or discards them if the host does not measure.
    pub(crate) fn report_counts(
        &mut self,
        started_at: Option<Instant>,
        measured: &mut Measurements,
    ) {
        let put_bytes = self.applier.take_put_bytes();
        match started_at {
            Some(started_at) => measured.note_applied(started_at, &mut self.applied, put_bytes),
            None => self.applied.clear(),
        }
    }

    /// Takes the lease checkpoints since the last call. Call it after [`Self::take_results`], once the root is published.
    pub(crate) fn take_lease_checkpoints(&mut self) -> std::vec::Drain<'_, LeaseCheckpoint> {
        self.lease_checkpoints.drain(..)
    }

    /// Takes the auth token changes since the last call.
    pub(crate) fn take_token_changes(&mut self) -> std::vec::Drain<'_, TokenChange> {
        self.token_changes.drain(..)
    }

    /// The state digest at `index`, if that entry was applied recently.
    pub(crate) fn digest_at(&self, index: u64) -> Option<Digest> {
        self.recent_digests.at(index)
    }

    /// Queues committed entries.
    pub(crate) fn queue(&mut self, entries: impl Iterator<Item = Entry>) {
        self.entries.extend(entries);
        if let Some(first) = self
            .entries
            .front()
            .filter(|_| self.applies_first_entry_twice)
        {
            self.entries.push_front(first.clone());
            self.applies_first_entry_twice = false;
        }
    }

    /// The number of queued entries that have not started.
    pub(crate) fn waiting(&self) -> usize {
        self.entries.len()
    }

    /// Drops all unpublished work, because a snapshot replaces it.
    pub(crate) fn abandon(&mut self) {
        self.entries.clear();
        self.current = None;
        self.started.clear();
        self.unpublished.clear();
        self.lease_checkpoints.clear();
    }

    /// The unpublished entries after `index`, whether they have started or not.
    pub(crate) fn unpublished_after(&self, index: u64) -> impl Iterator<Item = &Entry> {
        let is_earlier = |entry: &Entry| entry.index <= index;
        let started = &self.started[self.started.partition_point(is_earlier)..];
        let queued = self
            .entries
            .range(self.entries.partition_point(is_earlier)..);
        started.iter().chain(queued)
    }

    /// Whether an entry is partly applied. While it is, the store must not be published or modified by anything else.
    pub(crate) fn is_inside_entry(&self) -> bool {
        self.current.is_some()
    }

    /// Whether an entry is partly applied because it ran out of budget.
    pub(crate) fn is_inside_long_entry(&self) -> bool {
        self.is_inside_entry() && self.has_yielded
    }

    /// Applies entries until a limit is reached.
    pub(crate) fn run(
        &mut self,
        store: &mut Store,
        limits: &mut Limits,
        events: &mut Events,
    ) -> Result<Pause, NodeError> {
        // Consecutive lease expiries are batched only within one turn. Otherwise they could delay publication without bound.
        self.follows_short_expiry = false;
        let mut warm_entries = 0;
        loop {
            let pause = if self.current.is_none() {
                self.start_next(store, limits, &mut warm_entries)?
            } else if limits.budget.take() {
                self.step(store, limits, events)?
            } else {
                Some(Pause::Budget)
            };
            if let Some(pause) = pause {
                return Ok(pause);
            }
        }
    }

    /// Starts the next entry, unless applying has to pause first. `warm_entries` counts the queued entries whose rows were already
    /// loaded into the CPU's cache.
    fn start_next(
        &mut self,
        store: &Store,
        limits: &mut Limits,
        warm_entries: &mut usize,
    ) -> Result<Option<Pause>, NodeError> {
        let has_yielded = std::mem::take(&mut self.has_yielded);
        // The host revokes tokens after the turn. Until then they are valid, so the root must not show any later write.
        let revokes_tokens = matches!(
            self.token_changes.last(),
            Some(TokenChange::RevokedOf(_) | TokenChange::AllRevoked)
        );
        let must_yield = has_yielded
            || revokes_tokens
            || limits.entries == 0
            || limits.budget.left() == 0
            || limits
                .used_bytes
                .is_some_and(|limit| store.used_bytes() > limit);
        if must_yield && !self.entries.is_empty() {
            // Publish the finished entries and respond before the next one starts.
            return Ok(Some(Pause::Budget));
        }
        if let Some(pages) = self.lacks_free_pages(store, limits) {
            return Ok(Some(Pause::FreePages(pages)));
        }
        limits.entries = limits.entries.saturating_sub(1);

        // Searching for several keys together is faster, because their cache misses overlap.
        if *warm_entries == 0 && self.entries.len() > 1 {
            let commands = self.entries.iter().map(|entry| &entry.data[..]);
            *warm_entries = warm_cache(store, commands);
        }
        *warm_entries = warm_entries.saturating_sub(1);

        let Some(entry) = self.entries.pop_front() else {
            return Ok(Some(Pause::Idle));
        };
        match entry.kind {
            EntryKind::Command if self.skipped_index_remainder == Some(entry.index % 16) => {
                self.skip(entry);
            }
            EntryKind::Command => return self.start_command(entry, limits.now_ms),
            EntryKind::Empty => self.skip(entry),
            EntryKind::Configuration => {
                self.entries.push_front(entry);
                return Ok(Some(Pause::Configuration));
            }
        }
        Ok(None)
    }

    /// Makes `entry` the current one, or puts it back if the finished entries should be published first.
    fn start_command(&mut self, entry: Entry, now_ms: u64) -> Result<Option<Pause>, NodeError> {
        let task = self.task(&entry)?;

        // Nothing is published within an entry, so a long one would delay the responses to earlier ones. No client waits for a lease
        // expiry, so consecutive expiries are published together.
        let is_expiry = task.may_change_many_keys() && task.request() == RequestId::default();
        let joins_expiry_batch = is_expiry && self.follows_short_expiry;
        if self.dirty && task.may_change_many_keys() && !joins_expiry_batch {
            self.entries.push_front(entry);
            return Ok(Some(Pause::Budget));
        }

        self.follows_short_expiry = is_expiry;
        self.current = Some(task);
        self.started.push(entry);
        self.current_since_ms = now_ms;
        Ok(None)
    }

    /// The number of free pages that the next entry needs, if fewer are free. Pages replaced by copy-on-write are not reclaimed in
    /// the middle of an entry, so this is checked before the entry starts.
    fn lacks_free_pages(&self, store: &Store, limits: &mut Limits) -> Option<u64> {
        let next = self.entries.front();
        let next = next.filter(|entry| entry.kind == EntryKind::Command)?;
        let force_next = std::mem::take(&mut limits.force_next);
        let free = store.free_pages();
        if force_next || free >= limits.estimate_threshold_pages {
            return None;
        }
        let needed = SpaceEstimate::free_before(store, &next.data);
        (free < needed).then_some(needed)
    }

    /// The next entry to apply, unless one is in progress.
    pub(crate) fn next_entry(&self) -> Option<&Entry> {
        self.entries.front().filter(|_| self.current.is_none())
    }

    /// Marks the next entry, which is not a command, as applied with the given result.
    pub(crate) fn finish_next(&mut self, result: CommandResult) {
        if let Some(entry) = self.entries.pop_front() {
            self.skip(entry);
        }
        if result.request.member == self.nonce {
            self.unpublished.push(result);
        }
    }

    fn task(&self, entry: &Entry) -> Result<ApplyTask, NodeError> {
        let index = entry.index;
        let task = ApplyTask::new(index, entry.term, &entry.data, ResponseMode::Wanted);
        let mut task = task.map_err(|source| NodeError::Entry { index, source })?;
        task.limit_response(self.response_limit);
        // Only the process that proposed the command needs the response. Skip it if that was another member, or this member before
        // a restart.
        if task.request().member != self.nonce {
            task.discard_response();
        }
        Ok(task)
    }

    fn skip(&mut self, entry: Entry) {
        self.applier.skip(entry.index, entry.term);
        self.started.push(entry);
        self.applied_entries.record(&mut self.applier, None, false);
        self.follows_short_expiry = false;
        self.recent_digests.note(&self.applier.state());
        self.dirty = true;
    }

    /// Runs one slice of the current entry. Returns `None` if that has finished the entry.
    fn step(
        &mut self,
        store: &mut Store,
        limits: &mut Limits,
        events: &mut Events,
    ) -> Result<Option<Pause>, NodeError> {
        store.allow_format(self.agreed_format());
        let (Some(task), Some(entry)) = (&mut self.current, self.started.last()) else {
            unreachable!("an entry must be in progress");
        };

        let outcome = match task.step(&mut self.applier, store, &mut limits.budget, events) {
            Ok(Step::Yield) => {
                self.has_yielded = true;
                return Ok(Some(Pause::Budget));
            }
            Ok(Step::Done(applied)) => Ok(applied),
            Ok(Step::Refused(refusal)) => Err(refusal),
            Err(PageAccessError::NeedPages(faults)) => {
                // Request the pages of the following commands too, so that they do not each wait for the disk in turn.
                let next = self.entries.iter();
                let next = next.filter(|entry| entry.kind == EntryKind::Command);
                let commands = [entry].into_iter().chain(next).map(|entry| &entry.data[..]);
                let faults = with_upcoming_pages(store, faults, commands, Some(self.nonce));
                return Ok(Some(Pause::Pages(faults)));
            }
            Err(error) => return Pause::from_page_error(error).map(Some),
        };

        self.applied_entries
            .record(&mut self.applier, Some(task), outcome.is_ok());
        let request = task.request();
        // As in etcd, compacting an already compacted revision counts as a success.
        let is_success = matches!(outcome, Ok(_) | Err(Refusal::Compacted { .. }));
        count_applied(&mut self.applied, task.name(), is_success);
        self.recent_digests.note(&self.applier.state());
        self.current = None;
        self.dirty = true;

        if request.member != self.nonce && request != RequestId::default() {
            self.foreign_commands.add(&entry.data);
        }
        let took_ms = limits.now_ms.saturating_sub(self.current_since_ms);
        if took_ms > 0 {
            let command = entry.data.clone();
            self.long_entries.push(LongEntry { command, took_ms });
        }
        self.note_effects(&outcome)?;

        // Every member tracks all leases, so the node also needs the grants and revocations that other members proposed.
        let changes_leases = matches!(
            outcome,
            Ok(Applied::LeaseGranted { .. } | Applied::LeaseRevoked { .. })
        );
        if request.member == self.nonce || changes_leases {
            self.unpublished.push(CommandResult {
                request,
                exceeded_quota: exceeded_quota(&self.applier, &outcome),
                outcome,
                took_ms,
            });
        }
        Ok(None)
    }

    /// Records what a finished command has changed in the state that is kept outside the store.
    fn note_effects(&mut self, outcome: &Result<Applied, Refusal>) -> Result<(), NodeError> {
        match outcome {
            Ok(Applied::MemberAttributes(record)) => {
                self.note_member(record.id, Some(record.clone()));
            }
            Ok(Applied::ClusterVersion(version)) => {
                self.members.version = Some(version.clone());
                check_format(&self.members, self.format)?;
                if let Some(entry) = self.started.last() {
                    (self.lease_checkpoints).extend(LeaseCheckpoint::all_in(&entry.data));
                }
            }
            // Checkpoints are reported after the grants, so one for an earlier lease with this ID must be undone.
            Ok(Applied::LeaseGranted { id, .. }) if !self.lease_checkpoints.is_empty() => {
                self.lease_checkpoints.push(LeaseCheckpoint::reset(*id));
            }
            Ok(Applied::AlarmEnded(Some(alarm))) => self.disarmed_alarms.push(*alarm),
            Ok(Applied::Auth {
                tokens: Some(change),
                ..
            }) => self.token_changes.push(change.clone()),
            _ => {}
        }
        Ok(())
    }

    /// Publishes the root if entries have finished and none is in progress. Returns what publishing has to wait for, if anything.
    pub(crate) fn publish(&mut self, store: &mut Store) -> Result<Option<Pause>, NodeError> {
        if !self.dirty || self.is_inside_entry() {
            return Ok(None);
        }

        // The revision and the applied index are saved first, so that every root describes its own contents.
        if let Err(error) = self.applier.save(store) {
            return Pause::from_page_error(error).map(Some);
        }
        store.publish();
        self.started.clear();
        self.dirty = false;
        Ok(None)
    }

    /// Whether the store holds finished entries that are not published.
    pub(crate) fn is_dirty(&self) -> bool {
        self.dirty
    }

    /// Takes the results that may be sent to clients. Empty until the root is published.
    pub(crate) fn take_results(&mut self) -> std::vec::Drain<'_, CommandResult> {
        let all = if self.dirty {
            0
        } else {
            self.unpublished.len()
        };
        self.unpublished.drain(..all)
    }

    /// Asserts the invariants that hold between turns.
    pub(crate) fn check_invariants(&self) {
        debug_assert!(
            !self.is_inside_entry() || !self.started.is_empty(),
            "the entry in progress must be tracked"
        );
        debug_assert!(
            self.dirty || self.is_inside_entry() || self.started.is_empty(),
            "published entries must not be tracked"
        );
        debug_assert!(
            self.dirty || self.unpublished.is_empty(),
            "results must be returned in the turn that publishes them"
        );
    }
}
