//! Detects whether a light client shares the Raft log with a heavy one. Only then is a short log worth smaller batches.

use super::{OPERATION_COST, Origin};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The load is compared once per period. Costs then decay by a quarter, because a stalled flood sends nothing for several periods.
const PERIOD: Duration = Duration::from_millis(100);

/// How long the log stays short after a light client's write. Kubernetes' leader election writes every 2 s.
const HOLD: Duration = Duration::from_secs(3);

/// A connection is light if another one has this many times its pending cost.
const LIGHT_CONNECTION_RATIO: u32 = 8;

/// The other members' clients are light if this member's clients write this many times their cost.
const LIGHT_MEMBERS_RATIO: u64 = 4;

#[derive(Debug, Default)]
struct Demand {
    /// The connection's highest pending cost.
    peak: u32,
    has_written: bool,
}

#[derive(Debug)]
pub(super) struct Contention {
    period_start: Instant,
    /// The connections that wrote in this period, and those that were heavy recently.
    connections: BTreeMap<u32, Demand>,
    first_user: Option<u32>,
    has_several_users: bool,
    own_cost: u64,
    foreign_cost: u64,
    has_foreign_writes: bool,
    /// The highest pending cost and `own_cost` at the end of the previous period. Clients are compared with these, because in a flood's
    /// first period some of its own connections still look light.
    earlier_peak: u32,
    earlier_own_cost: u64,
    short_log_until: Instant,
}

impl Contention {
    pub(super) fn new(now: Instant) -> Self {
        Contention {
            period_start: now,
            connections: BTreeMap::new(),
            first_user: None,
            has_several_users: false,
            own_cost: 0,
            foreign_cost: 0,
            has_foreign_writes: false,
            earlier_peak: 0,
            earlier_own_cost: 0,
            short_log_until: now,
        }
    }

    pub(super) fn record_write(&mut self, origin: Origin) {
        let demand = self.connections.entry(origin.connection).or_default();
        demand.peak = demand.peak.max(origin.pending_cost);
        demand.has_written = true;
        self.has_several_users |= *self.first_user.get_or_insert(origin.user) != origin.user;
        self.own_cost += u64::from(origin.cost);
    }

    /// Records the cost of applied entries that other members proposed.
    pub(super) fn record_foreign(&mut self, cost: u64) {
        self.foreign_cost += cost;
        self.has_foreign_writes |= cost > 0;
    }

    /// Evaluates the period if it is over.
    pub(super) fn advance(&mut self, now: Instant) {
        let elapsed = now.saturating_duration_since(self.period_start);
        if elapsed >= HOLD {
            *self = Contention::new(now);
        } else if elapsed >= PERIOD {
            if self.has_light_client() {
                self.short_log_until = now + HOLD;
            }
            let peaks = self.connections.values().map(|demand| demand.peak);
            (self.earlier_peak, self.earlier_own_cost) = (peaks.max().unwrap_or(0), self.own_cost);
            self.connections.retain(|_, demand| {
                demand.peak -= demand.peak / 4;
                demand.has_written = false;
                demand.peak >= LIGHT_CONNECTION_RATIO * OPERATION_COST
            });
            (self.first_user, self.has_several_users) = (None, false);
            self.own_cost -= self.own_cost.div_ceil(4);
            self.foreign_cost -= self.foreign_cost.div_ceil(4);
            (self.has_foreign_writes, self.period_start) = (false, now);
        }
    }

    /// Whether a light client has recently written next to a heavy one.
    pub(super) fn is_contended(&self, now: Instant) -> bool {
        now < self.short_log_until
    }

    fn has_light_client(&self) -> bool {
        let light = self.earlier_peak / LIGHT_CONNECTION_RATIO;
        let is_light = |demand: &Demand| demand.has_written && demand.peak <= light;
        let light_members = self.earlier_own_cost / LIGHT_MEMBERS_RATIO;
        // A user can spread a flood over any number of connections, so users always count as competing.
        self.has_several_users
            || self.connections.values().any(is_light)
            || (self.has_foreign_writes && self.foreign_cost <= light_members)
    }
}
