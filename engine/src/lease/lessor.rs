//! The leader's judgement of when leases run out.

use std::collections::BTreeMap;

use super::deadlines::Deadlines;
use super::rows::{self, LeaseRow};
use super::{FOREVER_SECONDS, MAX_TTL};
use crate::btree::{TreeId, View};
use crate::pages::Outcome;
use crate::rows::{Budget, Step};

/// No deadline.
const FOREVER: u64 = u64::MAX;

/// How a lessor behaves. Times are in milliseconds unless they say seconds.
#[derive(Clone, Copy, Debug)]
pub struct LessorOptions {
    /// The shortest time to live in seconds (see [`super::minimum_ttl`]).
    pub minimum_ttl: i64,
    /// After so long, a revoke that was proposed and has not happened is proposed again.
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

/// What a keepalive came to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Renewal {
    /// The lease lives on for so many seconds: its granted time to live.
    Renewed(i64),
    /// There is no such lease; the client is told a time to live of 0.
    Unknown,
    /// The lease has run out and its revoke is under way. The client waits until that has happened
    /// and is told 0; if leadership is lost before, it is asked again of the next leader.
    Expired,
    /// This member does not lead, so it cannot tell.
    NotPrimary,
}

/// One lease: its times, nothing of its keys.
#[derive(Clone, Copy, Debug)]
struct Lease {
    ttl: i64,
    remaining: i64,
    deadline_ms: u64,
    /// Under which time it stands among the deadlines, if it does.
    listed_ms: u64,
}

impl Lease {
    /// How long it lives when it is armed anew: what a checkpoint left it, or all.
    fn lifetime_ms(&self) -> u64 {
        let seconds = if self.remaining > 0 {
            self.remaining
        } else {
            self.ttl
        };
        u64::try_from(seconds).unwrap_or(0).saturating_mul(1000)
    }
}

/// All leases of a member. While it leads it is *primary*: leases have deadlines. Otherwise they
/// have none.
///
/// Time is given in milliseconds of a clock that never goes back.
#[derive(Debug)]
pub struct Lessor {
    options: LessorOptions,
    leases: BTreeMap<i64, Lease>,
    deadlines: Deadlines,
    primary: bool,
}

impl Lessor {
    /// A lessor without leases that does not lead.
    #[must_use]
    pub fn new(options: LessorOptions) -> Self {
        Self {
            options,
            leases: BTreeMap::new(),
            deadlines: Deadlines::default(),
            primary: false,
        }
    }

    /// Whether this member leads, as far as leases go.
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

    /// Whether the lease exists (it may have run out).
    #[must_use]
    pub fn contains(&self, id: i64) -> bool {
        self.leases.contains_key(&id)
    }

    /// The ids of all leases, ascending.
    pub fn ids(&self) -> impl Iterator<Item = i64> {
        self.leases.keys().copied()
    }

    /// Takes note of a lease that was granted (applied).
    pub fn granted(&mut self, id: i64, ttl: i64, now_ms: u64) {
        self.insert(id, LeaseRow { ttl, remaining: 0 }, now_ms);
    }

    /// Takes note that a lease was revoked (applied).
    pub fn revoked(&mut self, id: i64) {
        if let Some(lease) = self.leases.remove(&id) {
            self.deadlines.remove(lease.listed_ms, id);
        }
    }

    /// Takes note of a checkpoint (applied): what the lease has left if leadership changes.
    pub fn checkpointed(&mut self, id: i64, remaining: i64) {
        if let Some(lease) = self.leases.get_mut(&id) {
            lease.remaining = remaining;
        }
    }

    fn insert(&mut self, id: i64, row: LeaseRow, now_ms: u64) {
        let mut lease = Lease {
            ttl: row.ttl.max(self.options.minimum_ttl).min(MAX_TTL),
            remaining: row.remaining,
            deadline_ms: FOREVER,
            listed_ms: FOREVER,
        };
        if self.primary {
            lease.deadline_ms = now_ms.saturating_add(lease.lifetime_ms());
            lease.listed_ms = lease.deadline_ms;
            self.deadlines.insert(lease.listed_ms, id);
        }
        if let Some(before) = self.leases.insert(id, lease)
            && before.listed_ms != lease.listed_ms
        {
            self.deadlines.remove(before.listed_ms, id);
        }
    }

    /// Keeps a lease alive: its deadline is its whole time to live from now.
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
        lease.remaining = 0;
        lease.deadline_ms = now_ms.saturating_add(lease.lifetime_ms());
        Renewal::Renewed(lease.ttl)
    }

    /// The granted time to live in seconds.
    #[must_use]
    pub fn granted_ttl(&self, id: i64) -> Option<i64> {
        self.leases.get(&id).map(|lease| lease.ttl)
    }

    /// Seconds that the lease has left, in whole ones towards zero; negative when it has run out and
    /// still waits for its revoke. [`FOREVER_SECONDS`] while this member does not lead.
    #[must_use]
    pub fn remaining_ttl(&self, id: i64, now_ms: u64) -> Option<i64> {
        let lease = self.leases.get(&id)?;
        if lease.deadline_ms == FOREVER {
            return Some(FOREVER_SECONDS);
        }
        let seconds = i64::try_from(lease.deadline_ms.abs_diff(now_ms) / 1000).ok()?;
        let left = lease.deadline_ms >= now_ms;
        Some(if left { seconds } else { -seconds })
    }

    /// Becomes primary: every lease gets its full TTL again (or what a checkpoint left of it) plus
    /// `extend_ms`, one election timeout, because no client could renew it while there was no leader.
    pub fn promote(&mut self, extend_ms: u64, now_ms: u64) {
        self.primary = true;
        self.deadlines.clear();
        for (&id, lease) in &mut self.leases {
            let life = lease.lifetime_ms().saturating_add(extend_ms);
            lease.deadline_ms = now_ms.saturating_add(life);
            lease.listed_ms = lease.deadline_ms;
            self.deadlines.insert(lease.listed_ms, id);
        }
    }

    /// Stops being primary: no lease runs out any more on this member's word.
    pub fn demote(&mut self) {
        self.primary = false;
        self.deadlines.clear();
        for lease in self.leases.values_mut() {
            lease.deadline_ms = FOREVER;
        }
    }

    /// Names up to `limit` leases that have run out, for which a revoke is to be proposed. Each is
    /// named again after the retry time, until its revoke was applied.
    pub fn expired(&mut self, now_ms: u64, limit: usize, into: &mut Vec<i64>) {
        let mut named = 0;
        while named < limit
            && let Some(id) = self.deadlines.pop_due(now_ms)
        {
            let Some(lease) = self.leases.get_mut(&id) else {
                continue;
            };
            let is_renewed = lease.deadline_ms > now_ms;
            lease.listed_ms = if is_renewed {
                lease.deadline_ms
            } else {
                now_ms.saturating_add(self.options.retry_ms.max(1))
            };
            self.deadlines.insert(lease.listed_ms, id);
            if !is_renewed {
                into.push(id);
                named += 1;
            }
        }
    }

    /// No revoke could be proposed for a lease that was named: it is named again at the next call, behind those that wait longer.
    pub fn retry_later(&mut self, id: i64, now_ms: u64) {
        if let Some(lease) = self.leases.get_mut(&id) {
            self.deadlines.remove(lease.listed_ms, id);
            lease.listed_ms = now_ms;
            self.deadlines.insert(now_ms, id);
        }
    }

    /// Before this time [`Lessor::expired`] has nothing to name.
    #[must_use]
    pub fn next_deadline_ms(&self) -> Option<u64> {
        self.deadlines.next()
    }
}

/// Loads all leases from a store at start, in slices.
#[derive(Debug, Default)]
pub struct LessorLoad {
    resume: Vec<u8>,
}

impl LessorLoad {
    /// Goes on; done when all leases are in the lessor.
    ///
    /// # Errors
    /// [`Stop`](crate::pages::Stop).
    pub fn step(
        &mut self,
        view: &impl View,
        lessor: &mut Lessor,
        now_ms: u64,
        budget: &mut Budget,
    ) -> Outcome<Step<()>> {
        let mut cursor = view.cursor(TreeId::Leases);
        let mut entry = cursor.seek(&self.resume)?;
        while let Some(here) = entry {
            let key = &*here.key()?;
            if !budget.take() {
                return Ok(Step::Yield);
            }
            let row = rows::decode(key, here.record().inline())?;
            let Ok(id) = key.try_into().map(i64::from_be_bytes) else {
                return crate::rows::bad_record(TreeId::Leases, key, "the key is no lease id");
            };
            lessor.insert(id, row, now_ms);
            self.resume.clear();
            self.resume.extend_from_slice(key);
            self.resume.push(0);
            entry = cursor.next()?;
        }
        Ok(Step::Done(()))
    }
}
