//! Lease checkpoints: the leader records the remaining TTL of long leases, so that a later leader does not start them again.
//!
//! A checkpoint that is too low would end a lease early. These rules prevent that, whether or not this member writes checkpoints:
//!
//! - A renewal counts only if the log leaves its lease without a checkpoint. Otherwise the leader commits a reset, and renews again.
//! - A new leader uses checkpoints only once it has applied the first entry of its term, because an earlier entry may reset one.
//!   Requests for long leases wait until then, because an earlier entry may also set one.
//! - No checkpoint follows an unapplied grant or revocation of its lease, because it could meet a new lease with the same ID.
//! - A member whose log may have lost its tail resets all checkpoints before it starts (see `forcing`).

use crate::Planted;
use reeve_engine::command::{LeaseCheckpoint, MAX_LEASE_CHECKPOINTS};
use reeve_engine::lease::Lessor;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The leases that one turn inspects.
const LEASES_PER_TURN: usize = 4096;

/// A scan waits while this many entries are unapplied, so that a client's write never queues behind more.
const MAX_PENDING_ENTRIES: usize = 8;

/// After a scan that has written many checkpoints, the next one waits so long that their average rate stays below this.
const CHECKPOINTS_PER_SECOND: u64 = 4000;

/// Settings for lease checkpoints.
#[derive(Clone, Copy, Debug)]
pub struct LeaseCheckpointOptions {
    /// Whether this member writes checkpoints while it leads, once the cluster has agreed on their format. It resets them in any case.
    pub is_enabled: bool,
    /// The time that a leader change may add to a lease. Leases with no longer a TTL need no checkpoint. All members must agree on
    /// it, so only simulations change it.
    pub precision_ms: u64,
}

impl Default for LeaseCheckpointOptions {
    fn default() -> Self {
        LeaseCheckpointOptions {
            is_enabled: true,
            precision_ms: 60_000,
        }
    }
}

/// A pass over all leases, which can take many turns.
#[derive(Clone, Copy, Debug)]
struct Scan {
    /// The first lease that it has yet to inspect.
    position: i64,
    /// Whether it rewrites all stored checkpoints. They then fall due together, so an idle cluster writes once a minute.
    rewrites_all: bool,
    written: u64,
}

/// What only the leader knows.
#[derive(Debug, Default)]
struct Leading {
    since_ms: u64,
    /// Whether all entries of earlier terms are applied, and the deadlines follow their checkpoints.
    has_resumed: bool,
    /// The leases whose reset has yet to be proposed.
    resets_due: BTreeSet<i64>,
    /// The index and the seconds of each lease's last unapplied checkpoint.
    pending: BTreeMap<i64, (u64, i64)>,
    /// The index and the leases of each unapplied entry, in log order.
    pending_entries: VecDeque<(u64, Vec<i64>)>,
    scan: Option<Scan>,
    next_scan_ms: u64,
    /// The start of the last scan that has rewritten all checkpoints.
    rewritten_at_ms: u64,
}

impl Leading {
    /// Takes the running scan, or starts one.
    fn take_scan(&mut self, rewrite_interval_ms: u64, now_ms: u64) -> Scan {
        self.scan.take().unwrap_or_else(|| {
            let rewrites_all = now_ms - self.rewritten_at_ms >= rewrite_interval_ms;
            if rewrites_all {
                self.rewritten_at_ms = now_ms;
            }
            Scan {
                position: i64::MIN,
                rewrites_all,
                written: 0,
            }
        })
    }
}

#[derive(Debug)]
pub(crate) struct LeaseCheckpoints {
    options: LeaseCheckpointOptions,
    election_ms: u64,
    leading: Option<Leading>,
    planted: Planted,
}

impl LeaseCheckpoints {
    pub(super) fn new(options: &crate::NodeOptions) -> Self {
        LeaseCheckpoints {
            options: options.lease_checkpoints,
            election_ms: options.election_ms,
            leading: None,
            planted: options.planted,
        }
    }

    /// Handles a change of the leadership, after the lessor has.
    pub(super) fn restart(&mut self, leads: bool, lessor: &mut Lessor, now_ms: u64) {
        self.leading = leads.then(|| Leading {
            since_ms: now_ms,
            ..Leading::default()
        });
        if leads && self.planted.ignores_unapplied_resets() {
            lessor.resume_from_checkpoints(now_ms + self.election_ms);
        }
    }

    /// Follows the applied entries. Returns whether a waiting request may now be served.
    pub(super) fn note_applied(
        &mut self,
        applied_index: u64,
        is_term_applied: bool,
        lessor: &mut Lessor,
        now_ms: u64,
    ) -> bool {
        let Some(leading) = self.leading.as_mut().filter(|_| is_term_applied) else {
            return false;
        };

        let mut has_changed = !std::mem::replace(&mut leading.has_resumed, true);
        if has_changed {
            lessor.resume_from_checkpoints(now_ms + self.election_ms);
        }

        let entries = &mut leading.pending_entries;
        while let Some(&(index, _)) = entries.front()
            && index <= applied_index
            && let Some((_, ids)) = entries.pop_front()
        {
            for id in ids {
                if leading
                    .pending
                    .get(&id)
                    .is_some_and(|(last, _)| *last == index)
                {
                    leading.pending.remove(&id);
                }
            }
            has_changed = true;
        }
        has_changed
    }

    /// Whether an unapplied entry of an earlier term may change this lease's deadline.
    pub(super) fn is_deadline_unknown(&self, lessor: &Lessor, id: i64) -> bool {
        let is_new_leader = (self.leading.as_ref()).is_some_and(|leading| !leading.has_resumed);
        is_new_leader
            && (lessor.granted_ttl(id)).is_some_and(|ttl| is_long(ttl, self.options.precision_ms))
    }

    /// Whether a renewal of this lease survives a leader change. If it needs a reset for that, one is scheduled.
    pub(super) fn admit_renewal(&mut self, lessor: &Lessor, id: i64) -> bool {
        if self.is_deadline_unknown(lessor, id) {
            return false;
        }
        let Some(leading) = &mut self.leading else {
            return true;
        };
        let pending = leading.pending.get(&id).map(|(_, seconds)| *seconds);
        let latest = pending.or_else(|| lessor.stored_checkpoint(id));
        if latest.is_some_and(|seconds| seconds > 0) {
            leading.resets_due.insert(id);
        }
        latest.is_none()
    }

    /// The resets for the next entry. They stay due until they are reported as proposed.
    pub(crate) fn due_resets(&self) -> Vec<LeaseCheckpoint> {
        let ids = self.leading.iter().flat_map(|leading| &leading.resets_due);
        let resets = ids.map(|id| LeaseCheckpoint::reset(*id));
        resets.take(MAX_LEASE_CHECKPOINTS).collect()
    }

    /// Whether [`Self::scan`] has work to do now.
    pub(crate) fn can_scan(&self, now_ms: u64) -> bool {
        let leading = self.leading.as_ref().filter(|_| self.options.is_enabled);
        leading.is_some_and(|leading| {
            leading.has_resumed
                && now_ms >= leading.next_scan_ms
                && leading.resets_due.is_empty()
                && leading.pending_entries.len() < MAX_PENDING_ENTRIES
        })
    }

    /// Inspects some leases, and returns the checkpoints for the next entry. If they cannot be proposed, the next scan finds them
    /// again. `is_settled` says whether every grant and revocation of a lease in the log is applied.
    pub(crate) fn scan(
        &mut self,
        lessor: &Lessor,
        is_settled: impl Fn(i64) -> bool,
        now_ms: u64,
    ) -> Vec<LeaseCheckpoint> {
        let (mut found, precision_ms) = (Vec::new(), self.options.precision_ms);
        let Some(leading) = &mut self.leading else {
            return found;
        };

        // A young term is likely to be short, so its checkpoints are closer together. Otherwise frequent elections would keep a
        // lease alive for ever. The gain and the pause add up to at most the precision.
        let age_ms = now_ms - leading.since_ms;
        let full_gain = (precision_ms * 5 / 6).max(1000) / 1000;
        let term_gain = (age_ms / 4000).clamp(1, full_gain);
        let pause_ms = (age_ms / 8).max(precision_ms / 60).min(precision_ms / 6);
        let inherited_at_ms = leading.since_ms + self.election_ms;

        let mut scan = leading.take_scan(term_gain * 1000, now_ms);
        let mut leases = lessor.deadlines_from(scan.position);
        for (id, ttl, deadline_ms) in leases.by_ref().take(LEASES_PER_TURN) {
            if !is_long(ttl, precision_ms) || deadline_ms <= now_ms {
                continue;
            }
            let stored = lessor.stored_checkpoint(id);
            let min_gain = match stored {
                Some(_) if scan.rewrites_all => 1,
                Some(_) => term_gain,
                None if deadline_ms == inherited_at_ms + ttl.unsigned_abs() * 1000 => term_gain,
                // It was granted or renewed in this term. It can gain time only once, and its next renewal would need a reset.
                None => full_gain,
            };

            let seconds = (deadline_ms - now_ms).div_ceil(1000).cast_signed();
            if stored.unwrap_or(ttl) - seconds >= min_gain.cast_signed()
                && !leading.pending.contains_key(&id)
                && is_settled(id)
            {
                found.push(LeaseCheckpoint { id, seconds });
            }
            if found.len() == MAX_LEASE_CHECKPOINTS {
                break;
            }
        }

        scan.written += found.len() as u64;
        leading.scan = leases
            .next()
            .map(|(position, ..)| Scan { position, ..scan });
        if leading.scan.is_none() {
            let paid_ms = scan.written * 1000 / CHECKPOINTS_PER_SECOND;
            leading.next_scan_ms = now_ms + pause_ms.max(paid_ms);
        }
        found
    }

    /// Records that the entry at `index` has these checkpoints.
    pub(crate) fn note_proposed(&mut self, index: u64, checkpoints: &[LeaseCheckpoint]) {
        let Some(leading) = &mut self.leading else {
            return;
        };
        for &LeaseCheckpoint { id, seconds } in checkpoints {
            leading.resets_due.remove(&id);
            leading.pending.insert(id, (index, seconds));
        }
        let ids = checkpoints.iter().map(|checkpoint| checkpoint.id);
        leading.pending_entries.push_back((index, ids.collect()));
    }
}

fn is_long(ttl: i64, precision_ms: u64) -> bool {
    ttl.unsigned_abs() * 1000 > precision_ms
}
