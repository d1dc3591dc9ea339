//! The lessor, which tracks lease deadlines and with which the leader decides when leases expire.

use std::collections::BTreeMap;

use super::deadlines::Deadlines;
use super::rows;
use super::{FOREVER_SECONDS, MAX_TTL};
use crate::btree::{TreeId, View};
use crate::pages::Outcome;
use crate::rows::{Budget, Step};

/// No deadline.
const NO_DEADLINE: u64 = u64::MAX;

/// The settings of a lessor.
#[derive(Clone, Copy, Debug)]
pub struct LessorOptions {
    /// The minimum TTL in seconds (see [`super::minimum_ttl`]).
    pub minimum_ttl: i64,
    /// Milliseconds after which a revocation that has not been applied is proposed again.
    pub retry_ms: u64,
}

impl Default for LessorOptions {
    fn default() -> Self {
        Self {
            minimum_ttl: 2,
            retry_ms: 7000,
        }
    }
}

/// The result of a keepalive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Renewal {
    /// The lease was renewed for its granted TTL, in seconds.
    Renewed(i64),
    /// The lease does not exist. The client gets a TTL of 0.
    Unknown,
    /// The lease has expired and is being revoked. The client waits for the revocation and then gets a TTL of 0. If leadership
    /// changes first, the keepalive is retried on the new leader.
    Expired,
    /// This member is not the leader and cannot decide.
    NotPrimary,
}

/// The timing state of one lease. Its keys are only in the store.
#[derive(Clone, Copy, Debug)]
struct Lease {
    ttl: i64,
    deadline_ms: u64,
    /// The time under which it is queued in `deadlines`, or [`NO_DEADLINE`] if it is not queued.
    queued_ms: u64,
}

impl Lease {
    /// The granted TTL in milliseconds.
    fn lifetime_ms(&self) -> u64 {
        u64::try_from(self.ttl).unwrap_or(0).saturating_mul(1000)
    }
}

/// All leases known to a member. On the leader the lessor is *primary*, and only then do leases have deadlines.
///
/// Times are milliseconds of a monotonic clock.
#[derive(Debug)]
pub struct Lessor {
    options: LessorOptions,
    leases: BTreeMap<i64, Lease>,
    deadlines: Deadlines,
    /// The checkpoints in the leases' rows, in seconds. A renewal does not change them.
    stored_checkpoints: BTreeMap<i64, i64>,
    primary: bool,
}

impl Lessor {
    /// Creates an empty lessor that is not primary.
    #[must_use]
    pub fn new(options: LessorOptions) -> Self {
        Self {
            options,
            leases: BTreeMap::new(),
            deadlines: Deadlines::default(),
            stored_checkpoints: BTreeMap::new(),
            primary: false,
        }
    }

    /// Whether this lessor is primary.
    #[must_use]
    pub fn is_primary(&self) -> bool {
        self.primary
    }

    /// How many leases there are.
    #[must_use]
    pub fn len(&self) -> usize {
        self.leases.len()
    }

    /// Whether there is no lease.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.leases.is_empty()
    }

    /// Whether the lease exists. It may have expired.
    #[must_use]
    pub fn contains(&self, id: i64) -> bool {
        self.leases.contains_key(&id)
    }

    /// The ids of all leases, ascending.
    pub fn ids(&self) -> impl Iterator<Item = i64> {
        self.leases.keys().copied()
    }

    /// Records an applied lease grant.
    pub fn granted(&mut self, id: i64, ttl: i64, now_ms: u64) {
        self.insert(id, ttl, now_ms);
    }

    /// Records an applied lease revocation.
    pub fn revoked(&mut self, id: i64) {
        if let Some(lease) = self.leases.remove(&id) {
            self.deadlines.remove(lease.queued_ms, id);
        }
        self.stored_checkpoints.remove(&id);
    }

    /// Records that a lease's row now has this checkpoint, or none if `seconds` is 0. It has no effect on the deadline until
    /// [`Lessor::resume_from_checkpoints`].
    pub fn set_stored_checkpoint(&mut self, id: i64, seconds: i64) {
        if seconds > 0 && self.contains(id) {
            self.stored_checkpoints.insert(id, seconds);
        } else {
            self.stored_checkpoints.remove(&id);
        }
    }

    /// The seconds of the checkpoint in a lease's row.
    #[must_use]
    pub fn stored_checkpoint(&self, id: i64) -> Option<i64> {
        self.stored_checkpoints.get(&id).copied()
    }

    /// On a primary, shortens each lease with a stored checkpoint to that time, counted from `start_ms`.
    pub fn resume_from_checkpoints(&mut self, start_ms: u64) {
        for (&id, seconds) in self.stored_checkpoints.iter().filter(|_| self.primary) {
            let deadline_ms = start_ms.saturating_add(seconds.unsigned_abs().saturating_mul(1000));
            if let Some(lease) = self.leases.get_mut(&id)
                && deadline_ms < lease.deadline_ms
            {
                self.deadlines.remove(lease.queued_ms, id);
                (lease.deadline_ms, lease.queued_ms) = (deadline_ms, deadline_ms);
                self.deadlines.insert(deadline_ms, id);
            }
        }
    }

    /// On a primary, the ID, the granted TTL and the deadline of each lease from `first` on, ascending by ID.
    pub fn deadlines_from(&self, first: i64) -> impl Iterator<Item = (i64, i64, u64)> {
        let leases = self.leases.range(first..);
        leases.map(|(id, lease)| (*id, lease.ttl, lease.deadline_ms))
    }

    fn insert(&mut self, id: i64, ttl: i64, now_ms: u64) {
        let mut lease = Lease {
            ttl: ttl.max(self.options.minimum_ttl).min(MAX_TTL),
            deadline_ms: NO_DEADLINE,
            queued_ms: NO_DEADLINE,
        };
        if self.primary {
            lease.deadline_ms = now_ms.saturating_add(lease.lifetime_ms());
            lease.queued_ms = lease.deadline_ms;
            self.deadlines.insert(lease.queued_ms, id);
        }
        if let Some(before) = self.leases.insert(id, lease)
            && before.queued_ms != lease.queued_ms
        {
            self.deadlines.remove(before.queued_ms, id);
        }
    }

    /// Renews a lease, setting its deadline to its full TTL from now.
    pub fn renew(&mut self, id: i64, now_ms: u64) -> Renewal {
        if !self.primary {
            return Renewal::NotPrimary;
        }
        let Some(lease) = self.leases.get_mut(&id) else {
            return Renewal::Unknown;
        };
        if lease.deadline_ms <= now_ms {
            return Renewal::Expired;
        }
        lease.deadline_ms = now_ms.saturating_add(lease.lifetime_ms());
        Renewal::Renewed(lease.ttl)
    }

    /// The granted TTL in seconds.
    #[must_use]
    pub fn granted_ttl(&self, id: i64) -> Option<i64> {
        self.leases.get(&id).map(|lease| lease.ttl)
    }

    /// The remaining TTL in seconds, rounded towards zero. It is negative if the lease has expired and awaits revocation, and
    /// `FOREVER_SECONDS` if this lessor is not primary.
    #[must_use]
    pub fn remaining_ttl(&self, id: i64, now_ms: u64) -> Option<i64> {
        let lease = self.leases.get(&id)?;
        if lease.deadline_ms == NO_DEADLINE {
            return Some(FOREVER_SECONDS);
        }
        let seconds = i64::try_from(lease.deadline_ms.abs_diff(now_ms) / 1000).ok()?;
        let left = lease.deadline_ms >= now_ms;
        Some(if left { seconds } else { -seconds })
    }

    /// Becomes primary. Every lease gets its full TTL again, plus `extend_ms`.
    /// That extension is one election timeout, because no client could renew a lease while there was no leader.
    pub fn promote(&mut self, extend_ms: u64, now_ms: u64) {
        self.primary = true;
        self.deadlines.clear();
        for (&id, lease) in &mut self.leases {
            let duration_ms = lease.lifetime_ms().saturating_add(extend_ms);
            lease.deadline_ms = now_ms.saturating_add(duration_ms);
            lease.queued_ms = lease.deadline_ms;
            self.deadlines.insert(lease.queued_ms, id);
        }
    }

    /// Stops being primary, so that this member no longer expires leases.
    pub fn demote(&mut self) {
        self.primary = false;
        self.deadlines.clear();
        for lease in self.leases.values_mut() {
            lease.deadline_ms = NO_DEADLINE;
        }
    }

    /// Appends up to `limit` expired leases, whose revocation the caller should propose. Each is returned again after the retry
    /// interval until its revocation has been applied.
    pub fn expired(&mut self, now_ms: u64, limit: usize, into: &mut Vec<i64>) {
        let mut found = 0;
        while found < limit
            && let Some(id) = self.deadlines.pop_due(now_ms)
        {
            let Some(lease) = self.leases.get_mut(&id) else {
                continue;
            };
            let is_renewed = lease.deadline_ms > now_ms;
            lease.queued_ms = if is_renewed {
                lease.deadline_ms
            } else {
                now_ms.saturating_add(self.options.retry_ms.max(1))
            };
            self.deadlines.insert(lease.queued_ms, id);
            if !is_renewed {
                into.push(id);
                found += 1;
            }
        }
    }

    /// Requeues an expired lease whose revocation could not be proposed. The next call of [`Lessor::expired`] returns it again,
    /// after those that have waited longer.
    pub fn retry_later(&mut self, id: i64, now_ms: u64) {
        if let Some(lease) = self.leases.get_mut(&id) {
            self.deadlines.remove(lease.queued_ms, id);
            lease.queued_ms = now_ms;
            self.deadlines.insert(now_ms, id);
        }
    }

    /// The earliest time at which [`Lessor::expired`] can return a lease.
    #[cfg(test)]
    pub(super) fn next_deadline_ms(&self) -> Option<u64> {
        self.deadlines.next()
    }
}

/// Loads all leases from a store at startup, in slices (bounded steps).
#[derive(Debug, Default)]
pub struct LessorLoad {
    resume: Vec<u8>,
}

impl LessorLoad {
    /// Runs one slice: as much of the work as `budget` allows. The task is done when all leases are in the lessor.
    ///
    /// # Errors
    /// [`PageAccessError`](crate::pages::PageAccessError) if pages must be loaded first, or if data is corrupt.
    pub fn step(
        &mut self,
        view: &impl View,
        lessor: &mut Lessor,
        now_ms: u64,
        budget: &mut Budget,
    ) -> Outcome<Step<()>> {
        let mut cursor = view.cursor(TreeId::Leases).for_full_scan();
        let mut entry = cursor.seek(&self.resume)?;
        while let Some(current_entry) = entry {
            let key = &*current_entry.key()?;
            if !budget.take() {
                return Ok(Step::Yield);
            }
            let row = rows::decode(key, current_entry.record().inline())?;
            let Ok(id) = key.try_into().map(i64::from_be_bytes) else {
                return crate::rows::bad_record(TreeId::Leases, key, "the key is not a lease ID");
            };
            lessor.insert(id, row.ttl, now_ms);
            lessor.set_stored_checkpoint(id, row.checkpoint());
            self.resume.clear();
            self.resume.extend_from_slice(key);
            self.resume.push(0);
            entry = cursor.next()?;
        }
        Ok(Step::Done(()))
    }
}
