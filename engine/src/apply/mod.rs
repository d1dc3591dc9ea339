//! Applies committed commands to the store.
//!
//! Each command is a task that runs in slices, which are steps with a bounded amount of work. The node may do other work between
//! slices. It must not publish the store's changes to readers in between, because readers must not see a partly applied command.
//! Any slice may stop because a page is not in memory, and the next slice resumes the work.

mod auth;
mod cluster;
mod deletes;
mod guarded_put;
mod lease_checkpoints;
mod outcome;
mod parsed;
mod put;
mod quota;
mod txn;

use bytes::Bytes;

use crate::alarms::{AlarmTable, Effect};
use crate::auth::{AuthChange, AuthState, PermissionCache};
use crate::btree::{TreeId, View};
use crate::command::{
    AlarmChange, Body, Command, CommandError, Compact, Interval, LeaseCheckpoint, LeaseGrant,
    LeaseRevoke, Put, RequestId, TimeMark, Txn, has_packed_values,
};
use crate::jump::JumpState;
use crate::lease::{self, LeaseRow};
use crate::mvcc::{
    BatchedDelete, Change, Events, HistoryLedger, KeyValues, Mixer, NewValue, ReadPoint,
    ResponseBudget, ResponseMode, Revision, Scratch, State,
};
use crate::origin::{self, LogOrigin};
use crate::pages::Outcome;
use crate::quota::{QuotaTable, QuotaWork};
use crate::rows::{Budget, Refusal, Step, Writer};
use crate::settings::StoredSettings;
use crate::value::StoredValue;
use auth::CommandAuthorization;
use deletes::Deletes;
use guarded_put::GuardedPut;
use outcome::mix_outcome;
use put::PutWork;

pub use outcome::Applied;
use txn::TxnWork;

/// The writer's in-memory copy of the replicated state, and its reusable buffers. Each store has one.
#[derive(Debug)]
pub struct Applier {
    state: State,
    scratch: Scratch,
    alarms: AlarmTable,
    quotas: QuotaTable,
    auth: AuthState,
    identity: u64,
    settings: StoredSettings,
    /// The contents and the start of the [`LogOrigin`].
    origin: (u64, u64),
    jump_state: Option<JumpState>,
    /// The cached permissions of users who write.
    permission_cache: PermissionCache,
    /// Bytes of keys and values put since the last call of `take_put_bytes`.
    put_bytes: u64,
    ledger: HistoryLedger,
}

impl Applier {
    /// Loads the state from the store.
    ///
    /// # Errors
    /// [`PageAccessError`](crate::pages::PageAccessError) if pages must be loaded first, or if data is corrupt.
    pub fn open(view: &impl View) -> Outcome<Self> {
        let state = State::load(view)?;
        Ok(Self {
            state,
            ledger: HistoryLedger::load(view, &state)?,
            scratch: Scratch::default(),
            alarms: AlarmTable::load(view)?,
            quotas: QuotaTable::load(view)?,
            auth: AuthState::load(view)?,
            identity: crate::members::load_identity(view)?,
            settings: StoredSettings::load(view)?,
            origin: origin::load(view)?,
            jump_state: JumpState::load(view)?,
            permission_cache: PermissionCache::default(),
            put_bytes: 0,
        })
    }

    /// The state after the last finished command.
    #[must_use]
    pub fn state(&self) -> State {
        self.state
    }

    /// The active alarms after the last finished command.
    #[must_use]
    pub fn alarms(&self) -> &AlarmTable {
        &self.alarms
    }

    /// The sizes of the history after the last finished command.
    #[must_use]
    pub fn ledger(&self) -> &HistoryLedger {
        &self.ledger
    }

    /// The ledger, for its background work and for the reports of sweeps.
    pub fn ledger_mut(&mut self) -> &mut HistoryLedger {
        &mut self.ledger
    }

    /// The quotas on prefixes. Their usage includes the changes of an unfinished command.
    #[must_use]
    pub fn quotas(&self) -> &QuotaTable {
        &self.quotas
    }

    /// Whether authentication is enabled, and the auth revision.
    #[must_use]
    pub fn auth(&self) -> AuthState {
        self.auth
    }

    /// The random number that the cluster got when it was created, restored or imported; 0 until all members support it.
    #[must_use]
    pub fn identity(&self) -> u64 {
        self.identity
    }

    /// The cluster's settings after the last finished command.
    #[must_use]
    pub fn settings(&self) -> &StoredSettings {
        &self.settings
    }

    /// Whether a revision jump is due, or which entry made the last one.
    #[must_use]
    pub fn jump_state(&self) -> Option<JumpState> {
        self.jump_state
    }

    /// The origin of the log whose entries are applied.
    #[must_use]
    pub fn origin(&self) -> LogOrigin {
        LogOrigin {
            index: self.state.digest.since,
            contents: self.origin.0,
            start: self.origin.1,
            identity: self.identity,
            founding_entries: 0,
        }
    }

    /// Returns the hash of the key changes since the last call, or 0 if there were none.
    pub fn take_key_changes_hash(&mut self) -> u64 {
        self.scratch.key_changes.take()
    }

    /// Returns the bytes of keys and values put since the last call, and resets the counter.
    pub fn take_put_bytes(&mut self) -> u64 {
        std::mem::take(&mut self.put_bytes)
    }

    /// Marks an entry as applied and adds it to the state digest. The node calls this directly for entries that hold no command.
    pub fn skip(&mut self, index: u64, term: u64) {
        assert!(
            index > self.state.applied_index,
            "entries must apply in order"
        );
        self.state.applied_index = index;
        self.state.applied_term = term;
        let mut digest = Mixer::new(self.state.digest.value);
        digest.numbers([
            index.cast_signed(),
            term.cast_signed(),
            self.state.revision,
            self.state.compacted,
            self.scratch.changed.take().cast_signed(),
        ]);
        self.state.digest.value = digest.value();
        self.ledger.record(self.scratch.tally.take(), &self.state);
    }

    /// Writes the state into the store. Call it after the last command of a batch, before the changes are published to readers.
    ///
    /// # Errors
    /// [`PageAccessError`](crate::pages::PageAccessError). If it asks for pages or space, provide them and call `save` again.
    pub fn save(&mut self, store: &mut impl Writer) -> Outcome<()> {
        self.quotas.save(store)?;
        self.state.save(store)
    }

    /// The current and the compacted revision, as seen by a command that has made `changes` changes so far.
    pub(crate) fn read_point(&self, changes: i64) -> ReadPoint {
        ReadPoint {
            current: self.state.revision + i64::from(changes > 0),
            compacted: self.state.compacted,
        }
    }
}

/// The context in which a command is applied.
pub(crate) struct Context<'a, W> {
    pub(crate) applier: &'a mut Applier,
    pub(crate) store: &'a mut W,
    /// Changes that the command has made so far; also the sub revision of its next one.
    pub(crate) changes: &'a mut i64,
    pub(crate) response: &'a mut ResponseBudget,
    pub(crate) budget: &'a mut Budget,
    pub(crate) events: &'a mut Events,
    has_packed_values: bool,
}

impl<W: Writer> Context<'_, W> {
    /// The current and the compacted revision, as seen by this command. The current revision includes its changes so far.
    pub(crate) fn read_point(&self) -> ReadPoint {
        self.applier.read_point(*self.changes)
    }

    /// The revision of the next change.
    fn next_revision(&self) -> Revision {
        Revision::new(self.applier.state.revision + 1, *self.changes)
    }

    fn change(&mut self) -> Change<'_, W> {
        Change {
            store: self.store,
            scratch: &mut self.applier.scratch,
            events: self.events,
            compacted: self.applier.state.compacted,
        }
    }

    /// Applies a validated put. Returns the main revision, and the previous key-value if `prev_kv` is set and a client waits for
    /// the response.
    pub(crate) fn put(&mut self, put: &Put<'_>) -> Outcome<(i64, Option<KeyValues>)> {
        let written = self.put_if(put, None)?;
        Ok(written.unwrap_or_else(|| unreachable!("a put without a condition must be applied")))
    }

    /// Like [`put`](Self::put), but returns `None` and changes nothing if the key does not have the `expected` mod revision.
    fn put_if(
        &mut self,
        put: &Put<'_>,
        expected: Option<i64>,
    ) -> Outcome<Option<(i64, Option<KeyValues>)>> {
        let revision = self.next_revision();
        let wants_previous = put.prev_kv && self.response.is_wanted();
        let mut previous = wants_previous.then(KeyValues::default);
        let value = stored_value(put, self.has_packed_values);
        let new = NewValue {
            key: put.key,
            value: (!put.ignore_value).then_some(value),
            lease: (!put.ignore_lease).then_some(put.lease),
            expected,
        };

        // This is the only step that can fail. The counters change after it, so that a retry gets the same revision.
        if !self.change().put(revision, new, previous.as_mut())? {
            return Ok(None);
        }
        *self.changes += 1;
        self.applier.put_bytes += (put.key.len() + value.length()) as u64;
        self.count_put(put, value);
        self.response.take(bytes_of(previous.as_ref()));

        // Charge the budget for the old value. It may have been decompressed, which the command's length does not account for.
        let kept_bytes = self.applier.scratch.kept_value_bytes();
        self.budget
            .take_bytes(kept_bytes + bytes_of(previous.as_ref()));
        Ok(Some((revision.main, previous)))
    }

    /// Deletes a key, and appends its key-value to `previous` if a client waits for the response. Returns false if the key does not
    /// exist. See [`Change::delete`] for `batched`.
    pub(crate) fn delete(
        &mut self,
        key: &[u8],
        batched: Option<BatchedDelete<'_>>,
        previous: Option<&mut KeyValues>,
    ) -> Outcome<bool> {
        let revision = self.next_revision();
        let mut previous = previous.filter(|_| self.response.is_wanted());
        let before = bytes_of(previous.as_deref());
        let deleted = self
            .change()
            .delete(revision, key, batched, previous.as_deref_mut())?;
        *self.changes += i64::from(deleted);
        self.count_delete(key);
        let read = bytes_of(previous.as_deref()) - before;
        self.response.take(read);
        self.budget.take_bytes(read);
        Ok(deleted)
    }
}

#[inline]
fn stored_value<'a>(put: &Put<'a>, is_packed: bool) -> StoredValue<'a> {
    if !is_packed {
        return StoredValue::Plain(put.value);
    }
    let value = StoredValue::from_packed(put.value);
    value.unwrap_or_else(|| unreachable!("invalid packed value header in a parsed command"))
}

fn bytes_of(pairs: Option<&KeyValues>) -> u64 {
    pairs.map_or(0, |pairs| pairs.encoded_bytes() as u64)
}

/// The task that applies one committed command.
#[derive(Debug)]
pub struct ApplyTask {
    index: u64,
    term: u64,
    command: Bytes,
    request: RequestId,
    user: Bytes,
    name: &'static str,
    response: ResponseBudget,
    work: Work,
    /// Determines which alarms block the command.
    effect: Effect,
    /// The permission check, until it has passed.
    authorization: Option<CommandAuthorization>,
    /// Changes made so far; also the sub revision of the next one.
    changes: i64,
    has_packed_values: bool,
}

#[derive(Debug)]
enum Work {
    Put(PutWork),
    DeleteRange(DeleteWork),
    GuardedPut(GuardedPut),
    Txn(Box<TxnWork>),
    Compact(Compact),
    LeaseGrant(LeaseGrant),
    LeaseRevoke(LeaseRevoke, Deletes),
    /// Stores these lease checkpoints, and then sets the cluster version.
    LeaseCheckpoints(std::vec::IntoIter<LeaseCheckpoint>),
    /// Sets member attributes, the cluster version, the downgrade target or the settings.
    Members,
    Alarm(AlarmChange),
    Auth(AuthChange),
    Quota(Box<QuotaWork>),
}

#[derive(Debug)]
struct DeleteWork {
    key: Bytes,
    range_end: Bytes,
    prev_kv: bool,
    deletes: Deletes,
    previous: KeyValues,
}

impl ApplyTask {
    /// Parses the command of the entry with this index and term.
    ///
    /// # Errors
    /// The command is corrupt or comes from a later release. The node must stop.
    pub fn new(
        index: u64,
        term: u64,
        command: &Bytes,
        response: ResponseMode,
    ) -> Result<Self, CommandError> {
        let (parsed, expected) = match Command::parse_guarded_put(command) {
            Some((put, expected)) => (put, Some(expected)),
            None => (Command::parse(command)?, None),
        };
        let effect = Effect::of(&parsed.body);
        let name = match expected {
            Some(_) => Body::Txn(Txn::default()).name(),
            None => parsed.body.name(),
        };

        let work = match parsed.body {
            Body::Put(put) => match expected {
                Some(expected) => Work::GuardedPut(GuardedPut::new(command, &put, expected)),
                None => Work::Put(PutWork::new(command, &put)),
            },
            Body::DeleteRange(delete) => Work::DeleteRange(DeleteWork {
                key: command.slice_ref(delete.key),
                range_end: command.slice_ref(delete.range_end),
                prev_kv: delete.prev_kv,
                deletes: Deletes::default(),
                previous: KeyValues::default(),
            }),
            Body::Txn(_) => Work::Txn(Box::default()),
            Body::Compact(compact) => Work::Compact(compact),
            Body::LeaseGrant(grant) => Work::LeaseGrant(grant),
            Body::LeaseRevoke(revoke) => Work::LeaseRevoke(revoke, Deletes::default()),
            Body::LeaseCheckpoints(body) => Work::LeaseCheckpoints(body.checkpoints.into_iter()),
            Body::MemberAttributes(_)
            | Body::ClusterVersion(_)
            | Body::Downgrade(_)
            | Body::Settings(_) => Work::Members,
            Body::Alarm(change) => Work::Alarm(change),
            Body::Auth(_) => Work::Auth(AuthChange::default()),
            Body::Quota(_) => Work::Quota(Box::default()),
        };
        Ok(Self {
            index,
            term,
            command: command.clone(),
            request: parsed.header.request,
            user: command.slice_ref(parsed.header.user),
            name,
            response: ResponseBudget::new(response),
            work,
            effect,
            authorization: Some(CommandAuthorization::default()),
            changes: 0,
            has_packed_values: has_packed_values(command),
        })
    }

    /// The request ID, which identifies the waiting client.
    #[must_use]
    pub fn request(&self) -> RequestId {
        self.request
    }

    /// The authenticated user; empty if there was none.
    #[must_use]
    pub fn user(&self) -> &Bytes {
        &self.user
    }

    /// The leader's time mark, if the command has one.
    #[must_use]
    pub fn time_mark(&self) -> Option<TimeMark> {
        TimeMark::of(&self.command)
    }

    /// The encoded command, unless it can change only keys.
    #[must_use]
    pub fn command_unless_kv(&self) -> Option<&Bytes> {
        match self.work {
            Work::Put(_) | Work::DeleteRange(_) | Work::GuardedPut(_) | Work::Txn(_) => None,
            _ => Some(&self.command),
        }
    }

    /// The command's name. See [`Body::name`].
    #[must_use]
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// Lowers the limit of the response from [`MAX_RESPONSE_BYTES`](crate::mvcc::MAX_RESPONSE_BYTES) to `bytes`. Call it before
    /// the first step.
    pub fn limit_response(&mut self, bytes: u64) {
        self.response.limit(bytes);
    }

    /// Stops collecting a response, because no client waits for one on this member.
    pub fn discard_response(&mut self) {
        self.response = ResponseBudget::new(ResponseMode::Unwanted);
    }

    /// Whether the command may change an unbounded number of keys. If so, the changes of earlier commands should be published
    /// first, so that their responses do not wait for this command.
    #[must_use]
    pub fn may_change_many_keys(&self) -> bool {
        match &self.work {
            Work::DeleteRange(delete) => !delete.range_end.is_empty(),
            Work::LeaseRevoke(..) => true,
            _ => false,
        }
    }

    /// Runs one slice: as much of the work as `budget` allows. Once the command is done or refused, the applier counts its entry as
    /// applied.
    ///
    /// # Errors
    /// [`PageAccessError`](crate::pages::PageAccessError). If it asks for pages or space, provide them and call this again. Any
    /// other error is permanent. In both cases the command is partly applied, so the store's root must not be published.
    pub fn step<W: Writer>(
        &mut self,
        applier: &mut Applier,
        store: &mut W,
        budget: &mut Budget,
        events: &mut Events,
    ) -> Outcome<Step<Applied>> {
        let used_bytes = store.used_bytes();
        let step = self.work(applier, store, budget, events);
        let growth = store.used_bytes().wrapping_sub(used_bytes).cast_signed();
        applier.scratch.tally.add_growth(growth);
        let mut step = step?;

        // A refused command counts as applied too. The revision advances first, because `skip` adds it to the state digest.
        match &step {
            Step::Done(applied) => {
                mix_outcome(&mut applier.scratch.changed, applied);
                applier.state.revision += i64::from(self.changes > 0);
                applier.skip(self.index, self.term);
            }
            Step::Refused(_) => {
                assert!(self.changes == 0, "a refused command must change nothing");
                applier.skip(self.index, self.term);
            }
            Step::Yield => return Ok(step),
        }

        // Only the member that responds collects a response, so its size must not affect the digest above.
        if self.response.is_exceeded() && matches!(step, Step::Done(_)) {
            step = Step::Done(Applied::TooLargeToAnswer);
        }
        Ok(step)
    }

    fn work<W: Writer>(
        &mut self,
        applier: &mut Applier,
        store: &mut W,
        budget: &mut Budget,
        events: &mut Events,
    ) -> Outcome<Step<Applied>> {
        // Alarms cannot change between the slices of a command.
        if let Some(refusal) = applier.alarms.refusal(self.effect) {
            return Ok(Step::Refused(refusal));
        }

        // Permissions cannot change between slices either, so they are checked only once.
        if let Some(authorization) = &mut self.authorization {
            if applier.auth.enabled {
                match authorization.step(&self.command, applier, store, budget)? {
                    Step::Done(()) => {}
                    Step::Refused(refusal) => return Ok(Step::Refused(refusal)),
                    Step::Yield => return Ok(Step::Yield),
                }
            }
            self.authorization = None;
        }

        let mut context = Context {
            applier,
            store,
            changes: &mut self.changes,
            response: &mut self.response,
            budget,
            events,
            has_packed_values: self.has_packed_values,
        };
        let command = &self.command;
        match &mut self.work {
            Work::Put(put) => put.step(command, &mut context),
            Work::GuardedPut(put) => match put.step(command, &mut context)? {
                Some(step) => Ok(step),
                None => {
                    self.work = Work::Txn(Box::default());
                    self.work(applier, store, budget, events)
                }
            },
            Work::DeleteRange(delete) => delete.step(&mut context),
            Work::Txn(txn) => txn.step(command, &mut context),
            Work::Compact(compact) => Ok(context.applier.compact(*compact)),
            Work::LeaseGrant(grant) => context.grant(*grant),
            Work::LeaseRevoke(revoke, deletes) => context.revoke(*revoke, deletes, self.term),
            Work::LeaseCheckpoints(unsaved) => match context.save_lease_checkpoints(unsaved)? {
                Step::Yield => Ok(Step::Yield),
                _ => context.set_members(command),
            },
            Work::Members => context.set_members(command),
            Work::Alarm(change) => context.set_alarm(*change),
            Work::Auth(change) => context.change_auth(command, change, self.index),
            Work::Quota(work) => context.change_quota(command, work),
        }
    }
}

impl DeleteWork {
    fn step<W: Writer>(&mut self, context: &mut Context<'_, W>) -> Outcome<Step<Applied>> {
        if self.key.is_empty() {
            return Ok(Step::Refused(Refusal::KeyNotProvided));
        }
        let interval = Interval::new(&self.key, &self.range_end);
        let previous = self.prev_kv.then_some(&mut self.previous);
        if self.deletes.step(&interval, context, previous)? == Step::Yield {
            return Ok(Step::Yield);
        }
        Ok(Step::Done(Applied::DeleteRange {
            revision: context.read_point().current,
            deleted: self.deletes.deleted(),
            previous: std::mem::take(&mut self.previous),
        }))
    }
}

impl Applier {
    /// Logical compaction: makes older revisions unreadable. [`CompactTask`](crate::mvcc::CompactTask) reclaims their space later.
    fn compact(&mut self, compact: Compact) -> Step<Applied> {
        let State {
            revision,
            compacted,
            ..
        } = self.state;
        if compact.revision <= compacted {
            return Step::Refused(Refusal::Compacted { compacted });
        }
        if compact.revision > revision {
            return Step::Refused(Refusal::FutureRevision { current: revision });
        }
        self.state.compacted = compact.revision;
        Step::Done(Applied::Compacted {
            revision,
            compacted: compact.revision,
            physical: compact.physical,
        })
    }
}

impl<W: Writer> Context<'_, W> {
    fn grant(&mut self, grant: LeaseGrant) -> Outcome<Step<Applied>> {
        let LeaseGrant { id, ttl } = grant;
        if id == 0 {
            return Ok(Step::Refused(Refusal::LeaseNotFound));
        }
        if ttl > lease::MAX_TTL {
            return Ok(Step::Refused(Refusal::LeaseTtlTooLarge));
        }
        if lease::load_lease(self.store, id)?.is_some() {
            return Ok(Step::Refused(Refusal::LeaseExists));
        }
        let row = LeaseRow { ttl, remaining: 0 };
        lease::save_lease(self.store, id, row)?;
        Ok(Step::Done(Applied::LeaseGranted {
            revision: self.applier.state.revision,
            id,
            ttl,
        }))
    }

    /// Deletes the keys attached to a lease, in bytewise order, then the lease.
    fn revoke(
        &mut self,
        revoke: LeaseRevoke,
        deletes: &mut Deletes,
        term: u64,
    ) -> Outcome<Step<Applied>> {
        let LeaseRevoke {
            id,
            expired_in_term,
        } = revoke;
        if expired_in_term != 0 && expired_in_term != term {
            return Ok(Step::Refused(Refusal::StaleTerm));
        }
        if lease::load_lease(self.store, id)?.is_none() {
            return Ok(Step::Refused(Refusal::LeaseNotFound));
        }
        if deletes.step_lease(id, self)? == Step::Yield {
            return Ok(Step::Yield);
        }
        self.store
            .remove(TreeId::Leases, &lease::lease_row_key(id))?;
        Ok(Step::Done(Applied::LeaseRevoked {
            revision: self.read_point().current,
            id,
            deleted: deletes.deleted(),
        }))
    }
}
